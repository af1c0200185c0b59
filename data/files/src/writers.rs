//! Writes, concatenates and rewrites Parquet files.

pub mod chunks;
pub mod encode;
pub mod footer;
pub(crate) mod regroup;
