//! The guarantees of the stores, on real files.

mod artifacts;
mod compaction;
mod concurrent_writes;
mod corruption;
pub(crate) mod data_dir;
mod encryption;
mod flipped_tail;
mod hot;
mod in_place;
mod install;
mod keys;
mod log_corruption;
mod log_crash;
mod log_rewrite;
mod log_sizes;
mod purge;
mod raftdb;
mod range_checksums;
pub(crate) mod sample;
mod splits;
mod statedb;
mod torn_tail;
mod usage;
mod value_index;
