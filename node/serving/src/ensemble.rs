//! Ensembles: several models that answer as one deployment, as far as this node is concerned.
//!
//! The other models of a deployment have entries of their own in the replica table ([`entries`]), so each has as many replicas on a
//! node as the deployment, with a queue, a cache and metrics. As soon as all of them are loaded and fit together they become the
//! deployment's team ([`team`]), which answers its requests ([`answering`]).
//!
//! Invariants:
//! - the features of a request are read once, and all models of the team see the same ones;
//! - a team changes as a whole: until the models of a new declaration are loaded and fit together, the previous team answers;
//! - a row counts as served by the models whose answer was given, and by no others;
//! - the fallback answers only if no replica of the others can in time, and never a request that is wrong.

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
