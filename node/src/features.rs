//! The feature store on top of the consensus groups: writing rows, reading feature vectors, and building training sets.
//!
//! The groups make all exact decisions. This module translates names to positions, splits requests into one command or query for
//! each group, and assembles the responses. Online reads and training sets use the same code ([`lookup`]), so that served features
//! equal training features.

pub(crate) mod batches;
pub(crate) mod catalog;
pub(crate) mod consistency;
pub(crate) mod dataset;
pub(crate) mod dead_letters;
pub(crate) mod frames;
pub(crate) mod group;
pub(crate) mod installer;
pub(crate) mod load;
pub(crate) mod lookup;
pub(crate) mod nearest;
pub(crate) mod online;
pub(crate) mod plan;
pub(crate) mod profile;
pub(crate) mod push;
pub(crate) mod retention;
pub(crate) mod scan;
pub(crate) mod schema;
mod transform;
