//! Ensembles: serves several models as one deployment on this node.
//!
//! A deployment's additional models have their own entries in the replica table ([`entries`]), so each has as many local replicas
//! as the deployment, with a queue, a cache and metrics. Once all are loaded and compatible they become the active ensemble
//! ([`team`]), which serves the deployment's requests ([`answering`]).
//!
//! Invariants:
//! - the features of a request are read once, and all models of the ensemble see the same ones;
//! - an ensemble switches atomically: the previous one serves until the models of a new spec are loaded and compatible;
//! - a row counts as served only by the models whose prediction was returned;
//! - the fallback is used only if no other replica can respond in time, and never for an invalid request.

mod answering;
mod check;
mod combining;
mod entries;
mod fallback;
mod reading;
mod team;

pub(super) use answering::answer;
pub(super) use check::{check, described};
pub(super) use combining::gather;
pub(super) use entries::{beside, declared, deployment_of, records};
pub(super) use fallback::{has_fallback, predict};
pub(super) use team::{Lineup, Meaning, Who, renew};
