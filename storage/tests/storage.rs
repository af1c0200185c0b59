//! The guarantees of the stores, on real files.

mod artifacts;
mod corruption;
pub(crate) mod data_dir;
mod encryption;
mod flipped_tail;
mod hot;
mod hot_windows;
mod in_place;
mod install;
mod keys;
mod log_crash;
mod log_corruption;
mod log_rewrite;
mod log_sizes;
mod raftdb;
pub(crate) mod sample;
mod compaction;
mod concurrent_writes;
mod statedb;
mod range_checksums;
mod torn_tail;
mod usage;
