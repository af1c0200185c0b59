//! The feature store on top of the consensus groups: writing rows, reading feature vectors, and building training sets.
//!
//! The groups make all exact decisions. This crate translates names to positions, splits requests into one command or query for each
//! group, and assembles the responses. For example, a push of 1,000 payments is divided by the hash of each card's key, each data group
//! commits its part, and the response adds up their counts. A *feature vector* holds the requested features of one entity, such as a
//! card. Online reads and training sets compute it with the same code ([`lookup`]), so that served features equal training features.

pub mod arrays;
pub mod backfill;
pub mod catalog;
pub mod completeness;
pub mod consistency;
pub mod events;
pub mod examples;
pub mod export;
pub mod future;
pub mod group;
pub mod input_lag;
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
pub mod stream;
pub mod suppression;
mod transform;
