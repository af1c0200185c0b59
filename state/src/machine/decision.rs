//! The interface of the state transition function, which `covey-plan` implements.

use serde::{Deserialize, Serialize};

use crate::id::GroupId;
use crate::machine::change::Change;
use crate::machine::output::CommandOutput;
use crate::machine::rejection::Rejection;
use crate::machine::request::Request;
use crate::machine::state_reader::{Fault, StateReader};

/// The type of `covey_plan::plan`. The binary passes it to the server's crates, so that a change to it does not recompile them.
pub type PlanFn = fn(&dyn StateReader, Position, &Request) -> Result<Decision, Fault>;

/// The position of a log entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    pub group: GroupId,
    /// The index in the group's log.
    pub index: u64,
}

/// The result of deciding a request.
#[derive(Debug, Clone, PartialEq)]
pub struct Decision {
    /// The response to the caller.
    pub outcome: Result<CommandOutput, Rejection>,
    /// The changes to apply; empty for a duplicate request.
    pub changes: Vec<Change>,
}
