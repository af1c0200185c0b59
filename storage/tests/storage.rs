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
mod log_damage;
mod log_rewrite;
mod log_sizes;
mod raftdb;
pub(crate) mod sample;
mod scour;
mod side_by_side;
mod statedb;
mod sums;
mod torn_tail;
mod weights;
