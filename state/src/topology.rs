//! The cluster's own description: its identity, its nodes and the desired placement of its groups.

use std::collections::BTreeSet;
use std::fmt;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::id::{NodeId, Timestamp};
use crate::version::ClusterVersion;

/// The cluster as a whole.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct Cluster {
    /// Random identity, 128 bits.
    #[n(0)]
    pub id: u128,
    /// A name for people.
    #[n(1)]
    pub name: String,
    /// Data groups of the namespace `default`, a power of two, fixed for ever.
    #[n(2)]
    pub groups: u64,
    /// Voters per group when there are enough nodes.
    #[n(3)]
    pub replication_factor: u32,
    /// The cluster version that every node understands; commands that need a newer one are refused.
    #[n(4)]
    pub version: ClusterVersion,
    /// The number that the next group gets: those of `default` came first.
    #[n(5)]
    pub next_group: u64,
    /// The id that the next node gets.
    #[n(6)]
    pub next_node: u64,
    /// The id that the next view gets.
    #[n(7)]
    pub next_view: u32,
    /// When it was made.
    #[n(8)]
    pub created_at: Timestamp,
}

/// Whether a node takes part.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[serde(rename_all = "snake_case")]
#[cbor(index_only)]
pub enum NodeState {
    /// Holds replicas and leads.
    #[n(0)]
    Active,
    /// Holds replicas but leads nothing and serves no models.
    #[n(1)]
    Draining,
    /// Gives up its replicas.
    #[n(2)]
    Decommissioning,
    /// Gone for good; its id is never used again.
    #[n(3)]
    Removed,
}

impl fmt::Display for NodeState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Active => "active",
            Self::Draining => "draining",
            Self::Decommissioning => "decommissioning",
            Self::Removed => "removed",
        })
    }
}

/// A node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct Node {
    /// Its id.
    #[n(0)]
    pub id: NodeId,
    /// Where peers reach it, `host:port`.
    #[n(1)]
    pub peer_addr: String,
    /// Where clients reach it, `host:port`.
    #[n(2)]
    pub api_addr: String,
    /// Region label.
    #[n(3)]
    pub region: String,
    /// Zone label.
    #[n(4)]
    pub zone: String,
    /// The binary's version.
    #[n(5)]
    pub binary: String,
    /// Whether it takes part.
    #[n(6)]
    pub state: NodeState,
    /// When it joined.
    #[n(7)]
    pub joined_at: Timestamp,
    /// The name in its certificate, which never changes. `None` until it has shown one.
    #[n(8)]
    #[serde(skip)]
    pub certificate: Option<String>,
    /// Whether it only serves models, and holds nothing but a copy of the catalog. It never changes.
    #[n(9)]
    #[cbor(skip_if = "crate::request::is_false")]
    #[serde(skip)]
    pub serves_only: bool,
}

impl Node {
    /// Whether it takes replicas of groups, and work on their data.
    pub fn takes_data(&self) -> bool {
        self.state == NodeState::Active && !self.serves_only
    }
}

/// A node that asks to join.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct NodeSpec {
    /// Where peers reach it, `host:port`.
    #[n(0)]
    pub peer_addr: String,
    /// Where clients reach it, `host:port`.
    #[n(1)]
    pub api_addr: String,
    /// Region label.
    #[n(2)]
    pub region: String,
    /// Zone label.
    #[n(3)]
    pub zone: String,
    /// The binary's version.
    #[n(4)]
    pub binary: String,
    /// The name in its certificate, if it has one.
    #[n(5)]
    #[serde(skip)]
    pub certificate: Option<String>,
    /// Whether it only serves models. It counts when the node joins.
    #[n(6)]
    #[cbor(skip_if = "crate::request::is_false")]
    #[serde(skip)]
    pub serves_only: bool,
}

/// What a group weighs when it is placed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, Encode, Decode)]
pub struct Weight {
    /// Bytes of its state.
    #[n(0)]
    pub bytes: u64,
    /// Entries and reads per second, smoothed.
    #[n(1)]
    pub load: u64,
}

/// What an operator has decided about a group. The planner keeps to it where it can.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, Encode, Decode)]
pub struct Pins {
    /// Its replicas are not moved to even out the nodes; only away from nodes that leave, or to keep its policy.
    #[n(0)]
    pub replicas: bool,
    /// Its preferred leader stays for as long as it may lead, and is preferred again when it is back.
    #[n(1)]
    pub leader: bool,
}

/// The desired members of a group.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, Encode, Decode)]
pub struct Placement {
    /// Counts up with every change.
    #[n(0)]
    pub revision: u64,
    /// The members that vote.
    #[n(1)]
    pub voters: BTreeSet<NodeId>,
    /// The members that replicate the log without a vote.
    #[n(2)]
    pub learners: BTreeSet<NodeId>,
    /// The node that should lead, if it can.
    #[n(3)]
    pub preferred_leader: Option<NodeId>,
    /// What it weighed when it was placed.
    #[n(4)]
    pub weight: Weight,
    /// What an operator has decided about it.
    #[n(5)]
    pub pins: Pins,
    /// The node that has created the group. `None` until then; its only voter is the node that is to create it.
    #[n(6)]
    pub maker: Option<NodeId>,
    /// The leader that an operator has chosen, while it is silent or draining and another one is preferred.
    #[n(7)]
    #[serde(skip)]
    pub absent_leader: Option<NodeId>,
}

impl Placement {
    /// Every member.
    pub fn members(&self) -> impl Iterator<Item = NodeId> {
        self.voters.iter().chain(&self.learners).copied()
    }

    /// Whether the group has been made.
    pub fn is_made(&self) -> bool {
        self.maker.is_some()
    }

    /// Whether a node is a member.
    pub fn holds(&self, node: NodeId) -> bool {
        self.voters.contains(&node) || self.learners.contains(&node)
    }
}
