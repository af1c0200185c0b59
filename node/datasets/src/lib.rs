//! Training sets: building them by point-in-time joins, storing them as Parquet, and reading them as frames.
//!
//! For example, a build takes the payments of March as its spine, and reads each payment's features as of its own time, with the code
//! that serves online reads. Its manifest records the log positions, so the same training set can be rebuilt and verified.

pub mod batches;
pub mod dataset;
pub mod frames;
