//! Covey's replicated state machine, as pure data and pure functions.
//!
//! A group's replicated state is an ordered map from [`Key`] to [`Record`]. For a committed [`Request`], [`plan()`] reads that map
//! through a [`StateReader`] and returns [`Change`]s, the only way to modify it. There is no clock, file, socket or randomness here.
//!
//! Invariants: `plan` is deterministic; a retried request changes nothing and returns its original response; a rejection changes
//! only the response cache; every predicate in [`invariants`] holds after every request.

pub mod access;
pub mod alerting;
pub mod audit;
pub mod backfill;
pub mod backup;
pub mod block;
pub mod catalog;
pub mod change;
pub mod clock;
pub mod columnar_push;
pub mod command;
pub mod comparison;
pub mod custom_job;
pub mod dataset;
pub mod dead_letter;
pub mod deployment;
pub mod dry_run;
pub mod ensemble;
pub mod entity;
pub mod erasure;
pub mod event;
pub mod evolution;
pub mod exact_sum;
pub mod expiry;
pub mod graph;
pub mod history;
pub mod id;
pub mod invariants;
pub mod job;
pub mod key;
pub mod labels;
pub mod lifecycle;
pub mod load;
pub mod monitor;
pub mod namespace;
pub mod notes;
pub mod output;
pub mod output_files;
pub mod outputs;
mod packed;
pub mod pipeline;
pub mod placement;
pub mod plan;
pub mod prediction_log;
pub mod producer;
pub mod project;
pub mod quality;
pub mod read;
pub mod receipt;
pub mod record;
pub mod registry;
pub mod rejection;
pub mod request;
pub mod residency;
pub mod restore;
pub mod retrieval;
pub mod revision;
pub mod rollout;
pub mod row;
pub mod scaling;
pub mod schedule;
pub mod slot;
pub mod source;
pub mod split;
pub mod state_reader;
mod stored_files;
pub mod stream;
pub mod suppression;
pub mod tile;
pub mod time_span;
pub mod topology;
pub mod tracking;
pub mod transformation;
pub mod value;
pub mod vector_index;
pub mod version;
pub mod window;

pub use change::Change;
pub use command::Command;
pub use id::{Digest, GroupId, NodeId, Timestamp, ViewId};
pub use key::Key;
pub use plan::{Decision, Position, plan};
pub use record::Record;
pub use rejection::Rejection;
pub use request::{Request, RequestId};
pub use row::Row;
pub use state_reader::{Fault, MemoryState, StateReader};
pub use time_span::TimeSpan;
pub use value::{DataType, Value};
pub use version::ClusterVersion;
