//! The feature store on top of the consensus groups: writing rows, reading feature vectors, and building training sets.
//!
//! The groups make all exact decisions. This module translates names to positions, splits requests into one command or query for
//! each group, and assembles the responses. Online reads and training sets use the same code ([`lookup`]), so that served features
//! equal training features.

pub mod arrays;
pub mod backfill;
pub mod catalog;
pub mod consistency;
pub mod export;
pub mod future;
pub mod group;
pub mod installer;
pub mod load;
pub mod lookup;
pub mod nearest;
pub mod online;
pub mod plan;
pub mod prediction_log;
pub mod profile;
pub mod push;
pub mod retention;
pub mod scan;
pub mod schema;
pub mod snapshot;
pub mod suppression;
mod transform;
pub mod vector_index;
