//! Serving: deployments, and the ways in which they change versions.
//!
//! For example, the [`deployment`] `scores` follows the alias `live` with two replicas. When the alias moves, a [`rollout`] sends a growing
//! share of the entities to the new version, and a [`comparison`] of both versions on mature [`labels`] promotes it or rolls it back.

pub mod approval;
pub mod checks;
pub mod comparison;
pub mod deployment;
pub mod ensemble;
pub mod labels;
pub mod outputs;
pub mod receipt;
pub mod retrieval;
pub mod rollout;
pub mod scaling;
