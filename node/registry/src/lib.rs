//! The model registry: versions, aliases, imports, and the scorers that run stored models.
//!
//! A *version* is an immutable trained model, an *alias* is a movable name for one, and a *scorer* is a version that is loaded for
//! prediction. For example, an import of an XGBoost file checks that the model loads, matches its feature service and reproduces any
//! recorded outputs, and registers it as version 3 of `fraud`. Once the alias `champion` moves to it, the deployments that follow that
//! alias load its scorer.

pub mod comparison;
pub mod external;
pub mod import;
pub mod inputs;
mod model_table;
pub mod python;
pub mod readers;
mod reference_rows;
pub mod registry;
pub mod scorer;
mod scores;
pub mod stale_inputs;
pub mod verification;
