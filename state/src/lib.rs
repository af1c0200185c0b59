//! Covey's replicated state machine, as pure data and pure functions.
//!
//! A group's replicated state is an ordered map from [`Key`] to [`Record`]. For a committed [`Request`], `covey-plan` reads that map
//! through a [`StateReader`] and returns [`Change`]s, the only way to modify it. There is no clock, file, socket or randomness here.

pub mod access;
pub mod catalog;
pub mod command;
pub mod governance;
pub mod jobs;
pub mod key;
pub mod machine;
pub mod monitoring;
pub mod record;
pub mod registry;
pub mod rows;
pub mod serving;
pub mod topology;

pub use covey_values::{entity, exact_sum, example_hash, id, partial, producer, row, slot, time_span, value};

pub use command::Command;
pub use id::{Digest, GroupId, NodeId, Timestamp, ViewId};
pub use key::Key;
pub use machine::change::Change;
pub use machine::decision::{Decision, PlanFn, Position};
pub use machine::rejection::Rejection;
pub use machine::request::{Request, RequestId};
pub use machine::state_reader::{Fault, MemoryState, StateReader};
pub use machine::version::{ClusterFeature, ClusterVersion};
pub use record::Record;
pub use row::Row;
pub use time_span::TimeSpan;
pub use value::{DataType, Value};
