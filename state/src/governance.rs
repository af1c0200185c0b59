//! Governance: the rules that concern objects of every kind.
//!
//! They share one dependency [`graph`]. For example, if a model was trained on a view with the PII column `email`, [`lifecycle`] does not
//! delete the view, [`lineage`] traces the model's inputs to that column, [`residency`] keeps the model in the view's regions, and an
//! [`erasure`] finds the training set. The [`audit`] log records each change.

pub mod audit;
pub mod erasure;
pub mod graph;
pub mod lifecycle;
pub mod lineage;
pub mod references;
pub mod residency;
pub mod restore;
pub(crate) mod stored_files;
