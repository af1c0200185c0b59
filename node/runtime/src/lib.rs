//! Shared infrastructure of a node: configuration, errors, the catalog cache, Raft group and peer clients, memory budgets and metrics.
//!
//! Services take a `Context`, which holds the node's components, and a `Caller`, which holds a request's user, ID and deadline. For
//! example, a push finds its view in `control`, this node's copy of the control group's state, reserves its size in `memory`, and
//! proposes its rows through `groups`, which retries with the same request ID until the deadline.
//!
//! Every service crate depends on this one. Keep domain logic out of it.

pub mod artifacts;
pub mod blocking;
pub mod byte_count;
pub mod caller;
pub mod catalog_sync;
pub mod clock;
pub mod config;
pub mod context;
pub mod control;
pub mod disk;
pub mod error;
pub mod group_client;
pub mod identity;
pub mod issuer;
pub mod lineage;
pub mod liveness;
pub mod memory;
pub mod metrics;
pub mod model_lock;
pub mod nearest;
pub mod owners;
pub mod peers;
pub mod periodic;
pub mod pipeline_trigger;
pub mod read_bounds;
pub mod recent_log;
pub mod record_watch;
pub mod revisions;
pub mod rows;
pub mod running_jobs;
pub mod schedule;
pub mod scheduler;
pub mod service_plan;
pub mod stored_rows;
pub mod supervisor;
pub mod trace;
