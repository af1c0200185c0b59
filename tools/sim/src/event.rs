//! Node and client events, which the property checkers consume.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use covey_cluster::Consistency;
use covey_state::NodeId;

use crate::ledger::{Counts, Ledger};
use crate::sim_time::SimTime;

/// An event in a simulation step.
#[derive(Debug, Clone, PartialEq)]
pub enum Event {
    /// A node has started from its on-disk state.
    Started {
        node: NodeId,
        /// The number of times that it has started.
        incarnation: u64,
        /// The recovered state.
        durable: Durable,
    },
    /// A node has stopped.
    Stopped { node: NodeId },
    /// A node has erased its replica of the group, because it is no longer a member.
    Forgot { node: NodeId },
    /// A change of the group's voters was requested.
    VotersRequested {
        /// The new voters.
        voters: BTreeSet<NodeId>,
    },
    /// The planner has decided which nodes should vote.
    Placed {
        /// The planned voters.
        voters: BTreeSet<NodeId>,
    },
    /// A leader is asked to remove a corrupt replica from the group.
    LetGo {
        /// The node with the replica.
        node: NodeId,
    },
    /// A node has granted its vote to a candidate.
    Granted {
        /// The node that votes.
        node: NodeId,
        /// The term of the vote.
        term: u64,
        /// The candidate that gets the vote.
        candidate: NodeId,
    },
    /// A node's state machine has applied an entry.
    Applied(Applied),
    /// A client's append was acknowledged.
    Appended(Appended),
    /// A client sends a push of rows or a flush of drift counters.
    Requested {
        request: String,
        /// The rows or counters in the request.
        counts: Counts,
    },
    /// A client's push or flush was acknowledged.
    Counted(Counted),
    /// A client's read has completed.
    Read(Read),
    /// The counts of a node were read.
    Recounted(Recounted),
}

/// A node's on-disk state at startup.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Durable {
    /// The term of the vote, 0 if there was none.
    pub term: u64,
    /// The candidate that got the vote.
    pub candidate: Option<NodeId>,
    /// The last entry applied to the state.
    pub applied: u64,
    /// The versions of each model in the state.
    pub counts: BTreeMap<String, u64>,
    /// The rows and counters in the state.
    pub ledger: Ledger,
}

/// An entry that a state machine has applied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Applied {
    pub node: NodeId,
    /// The index of the entry.
    pub index: u64,
    /// The term it was proposed in.
    pub term: u64,
    /// The checksum of the entry.
    pub entry: u32,
    /// The checksum of the response.
    pub answer: u32,
    /// The request that it carries.
    pub request: String,
    /// The model and version number that it created.
    pub made: Option<(String, u64)>,
    /// The rows or counters that the request added, unless it was rejected.
    pub counts: Option<Counts>,
}

/// An append that was acknowledged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Appended {
    pub request: String,
    pub model: String,
    /// The version's number.
    pub number: u64,
    /// When the client first sent the request.
    pub invoked: SimTime,
    /// When the client received the response.
    pub answered: SimTime,
}

/// A push or a flush that was acknowledged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Counted {
    pub request: String,
    /// The number of accepted rows in the response; `None` for a flush.
    pub accepted: Option<u64>,
    /// When the client received the response.
    pub answered: SimTime,
}

/// The counts of a node when it was read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Recounted {
    pub node: NodeId,
    /// The requested consistency.
    pub consistency: Consistency,
    /// The last entry applied to the state.
    pub index: u64,
    /// The counts.
    pub ledger: Ledger,
    /// When they were requested.
    pub invoked: SimTime,
}

/// A completed read.
#[derive(Debug, Clone, PartialEq)]
pub struct Read {
    pub client: usize,
    /// The node that served it.
    pub node: NodeId,
    /// The requested consistency.
    pub consistency: Consistency,
    pub model: String,
    /// The model's version count.
    pub count: u64,
    /// The last entry that the state is known to include.
    pub index: u64,
    /// The staleness bound of the state.
    pub staleness: Duration,
    /// When the client sent the request.
    pub invoked: SimTime,
    /// When the client received the response.
    pub answered: SimTime,
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?}")
    }
}
