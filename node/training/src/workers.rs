//! Distributes the computation of a job to the workers of all nodes, and runs it there.

pub(crate) mod fan_out;
pub(crate) mod fitting;
pub(crate) mod grower;
pub(crate) mod growth;
pub(crate) mod order;
pub(crate) mod spill;
pub(crate) mod worker;
pub(crate) mod worker_pool;
