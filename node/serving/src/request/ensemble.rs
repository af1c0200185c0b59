//! Ensembles: serves several models as one deployment on this node.
//!
//! A deployment's additional models have their own entries in the replica table ([`entries`]), so each has as many local replicas
//! as the deployment, with a queue, a cache and metrics. Once all are loaded and compatible they become the active ensemble
//! ([`active`]), which serves the deployment's requests ([`execution`]).
//!
//! Invariants:
//! - the features of a request are read once, and all models of the ensemble see the same ones;
//! - an ensemble switches atomically: the previous one serves until the models of a new spec are loaded and compatible;
//! - a row counts as served only by the models whose prediction was returned;
//! - the fallback is used only if no other replica can respond in time, and never for an invalid request.

mod active;
mod check;
mod combine;
mod embeddings;
mod entries;
mod execution;
mod fallback;
mod pinned;
mod revision;
mod signature;
mod vector_origin;
mod vector_steps;

pub(crate) use active::{ModelRouting, OutputSchema, ServingMode, update_routing};
pub(crate) use check::{check, public_version};
pub(crate) use combine::gather_scores;
pub(crate) use embeddings::{count_query_vectors, withheld_steps, withhold};
pub(crate) use entries::{deployment_of, find_deployment, member_entry, member_reports, records};
pub(crate) use execution::{execute, run_steps};
pub(crate) use fallback::{has_fallback, predict};
pub use pinned::{ModelSelection, PinnedDeployment, select_models, select_models_of};
