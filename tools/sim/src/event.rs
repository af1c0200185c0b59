//! The events that are reported to the properties: what happened to nodes and to clients.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use covey_cluster::Consistency;
use covey_state::NodeId;

use crate::ledger::{Counts, Ledger};
use crate::moment::Moment;

/// Something that happened in a step.
#[derive(Debug, Clone, PartialEq)]
pub enum Event {
    /// A node has started with what its disk held.
    Started {
        /// The node.
        node: NodeId,
        /// Counts its starts.
        incarnation: u64,
        /// What the disk held.
        durable: Durable,
    },
    /// A node is gone.
    Stopped {
        /// The node.
        node: NodeId,
    },
    /// A node has erased its replica of the group, because it is not a member any more.
    Forgot {
        /// The node.
        node: NodeId,
    },
    /// A node was asked to make these the voters of the group.
    VotersAsked {
        /// The new voters.
        voters: BTreeSet<NodeId>,
    },
    /// The planner has decided which nodes should vote.
    Placed {
        /// These nodes.
        voters: BTreeSet<NodeId>,
    },
    /// A leader is asked to remove a damaged replica from the group.
    LetGo {
        /// The node with the replica.
        node: NodeId,
    },
    /// A node has told a candidate that it votes for it.
    Granted {
        /// The node that votes.
        node: NodeId,
        /// The term of the vote.
        term: u64,
        /// The candidate that gets the vote.
        candidate: NodeId,
    },
    /// The state machine of a node was given an entry.
    Applied(Applied),
    /// A client's append was acknowledged.
    Appended(Appended),
    /// A client sends a push of rows or a flush of drift counters.
    Asked {
        /// The request.
        request: String,
        /// What it asks to be counted.
        counts: Counts,
    },
    /// A client's push or flush was acknowledged.
    Counted(Counted),
    /// A client has read.
    Read(Read),
    /// The counts of a node were read.
    Recounted(Recounted),
}

/// What the disk of a node held when it started.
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
    /// What the state has counted.
    pub ledger: Ledger,
}

/// An entry that a state machine was given.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Applied {
    /// The node.
    pub node: NodeId,
    /// The index of the entry.
    pub index: u64,
    /// The term it was proposed in.
    pub term: u64,
    /// The checksum of the entry.
    pub entry: u32,
    /// The checksum of the answer.
    pub answer: u32,
    /// The request that it carries.
    pub request: String,
    /// The model and the number of the version that it made.
    pub made: Option<(String, u64)>,
    /// What the request has counted, unless it was refused.
    pub counts: Option<Counts>,
}

/// An append that was acknowledged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Appended {
    /// The request.
    pub request: String,
    /// The model.
    pub model: String,
    /// The version's number.
    pub number: u64,
    /// When the client asked for the first time.
    pub invoked: Moment,
    /// When the client got the answer.
    pub answered: Moment,
}

/// A push or a flush that was acknowledged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Counted {
    /// The request.
    pub request: String,
    /// The number of accepted rows in the answer; `None` for a flush.
    pub accepted: Option<u64>,
    /// When the client got the answer.
    pub answered: Moment,
}

/// The counts of a node when it was read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Recounted {
    /// The node.
    pub node: NodeId,
    /// The requested consistency.
    pub consistency: Consistency,
    /// The last entry applied to the state.
    pub index: u64,
    /// The counts.
    pub ledger: Ledger,
    /// When they were requested.
    pub invoked: Moment,
}

/// A read that was answered.
#[derive(Debug, Clone, PartialEq)]
pub struct Read {
    /// The client.
    pub client: usize,
    /// The node that answered.
    pub node: NodeId,
    /// The requested consistency.
    pub consistency: Consistency,
    /// The model.
    pub model: String,
    /// How many versions it had.
    pub count: u64,
    /// The last entry that the state is known to include.
    pub index: u64,
    /// How old the state may be.
    pub staleness: Duration,
    /// When the client asked.
    pub invoked: Moment,
    /// When the client got the answer.
    pub answered: Moment,
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?}")
    }
}
