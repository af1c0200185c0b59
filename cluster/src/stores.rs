//! A group's log and state on this node: the adapters for the consensus library, and their upkeep.

pub(crate) mod activity;
pub(crate) mod apply_queue;
pub(crate) mod corruption;
pub(crate) mod entry_stops;
pub(crate) mod flush;
pub(crate) mod log_check;
pub(crate) mod log_store;
pub(crate) mod pinned_views;
pub(crate) mod retention;
pub(crate) mod split_watch;
pub(crate) mod state_store;
