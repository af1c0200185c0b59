//! How proposals enter the logs: admission, batching, replication rounds and quiescence.

pub(crate) mod admission;
pub(crate) mod proposals;
pub(crate) mod quiescence;
pub(crate) mod round_scheduler;
