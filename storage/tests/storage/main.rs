//! The guarantees of the stores, on real files.

// Clippy does not treat test helpers as test code.
#![allow(clippy::unwrap_used)]

mod artifacts;
mod corruption;
mod data_dir;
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
mod sample;
mod scour;
mod side_by_side;
mod statedb;
mod sums;
mod torn_tail;
mod weights;
