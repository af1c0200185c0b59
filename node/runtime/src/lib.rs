//! Shared infrastructure of a node: configuration, errors, the catalog cache, Raft group and peer clients, memory budgets and metrics.
//!
//! Every service crate depends on this one. Keep domain logic out of it.

pub mod context;
pub mod config;
pub mod error;
pub mod caller;
pub mod control;
pub mod group_client;
pub mod artifacts;
pub mod peers;
pub mod memory;
pub mod metrics;
pub mod clock;
pub mod disk;
pub mod identity;
pub mod liveness;
pub mod issuer;
pub mod supervisor;
pub mod trace;
pub mod rows;
pub mod service_plan;
pub mod stored_rows;
pub mod running_jobs;
pub mod declared;
pub mod recent_log;
pub mod byte_count;
pub mod pipeline_trigger;
