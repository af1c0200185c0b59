//! This node's replicas: the actors that start them and follow versions, and their queues, caches and model calls.

pub(crate) mod admission;
pub(crate) mod batch_window;
pub(crate) mod cache;
pub(crate) mod call;
pub(crate) mod cost_model;
pub(crate) mod default_service;
pub(crate) mod follower;
pub(crate) mod incarnation;
pub(crate) mod loaded;
pub(crate) mod queue_slot;
pub(crate) mod reconciler;
pub(crate) mod replica;
pub(crate) mod replica_slot;
pub(crate) mod replica_table;
pub(crate) mod sample;
pub(crate) mod takeover;
pub(crate) mod timeout;
pub(crate) mod warm_up;
pub(crate) mod worklist;
