//! Topology: the cluster, its nodes and namespaces, and the desired placement of its groups.
//!
//! A [`namespace`] is a range of data groups with one placement policy. For example, a namespace `eu` with four groups that must survive
//! the loss of a zone gets three voters per group, each in another zone. `covey-placement` computes those members, the control group stores
//! them, and each group's leader moves towards them. A [`split`] adds a group, and a [`recovery`] rebuilds one that has lost its majority.

pub mod backup;
pub mod namespace;
pub mod recovery;
pub mod regions;
pub mod schedule;
pub mod skip;
pub mod split;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::id::{NodeId, Timestamp};
use crate::machine::rejection::Rejection;
use crate::machine::validation::wrong_state;
use crate::machine::version::ClusterVersion;
use crate::topology::recovery::Recoveries;

/// The cluster as a whole.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct Cluster {
    /// Random identity, 128 bits.
    #[n(0)]
    pub id: u128,
    #[n(1)]
    pub name: String,
    /// Data groups of the namespace `default`, a power of two, immutable.
    #[n(2)]
    pub groups: u64,
    /// Voters per group when there are enough nodes.
    #[n(3)]
    pub replication_factor: u32,
    /// The cluster version that every node supports; commands that need a newer one are rejected.
    #[n(4)]
    pub version: ClusterVersion,
    /// The next group number. The groups of `default` come first.
    #[n(5)]
    pub next_group: u64,
    /// The next node id.
    #[n(6)]
    pub next_node: u64,
    /// The next view id.
    #[n(7)]
    pub next_view: u32,
    #[n(8)]
    pub created_at: Timestamp,
    /// The newest completed backup has every write that was acknowledged before this time. Since cluster version 3.
    #[n(9)]
    #[serde(skip)]
    pub backup_as_of: Option<Timestamp>,
    /// The same for the most current mirror.
    #[n(10)]
    #[serde(skip)]
    pub mirror_as_of: Option<Timestamp>,
    /// The id of the previous [history](crate::topology::recovery), and the time before which no group lacks an acknowledged write.
    /// Since cluster version 3.
    #[n(11)]
    #[serde(skip)]
    pub restored_from: Option<Box<(u128, Timestamp)>>,
    /// The backup schedules by name. Since cluster version 3.
    #[n(15)]
    #[cbor(skip_if = "BTreeMap::is_empty")]
    #[serde(skip)]
    pub backup_schedules: BTreeMap<String, crate::topology::backup::ScheduleState>,
    /// Fenced nodes and pending repairs. Since cluster version 4.
    #[n(16)]
    #[cbor(skip_if = "Recoveries::is_empty")]
    #[serde(skip)]
    pub recoveries: Box<Recoveries>,
}

/// A node's membership state.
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
    /// Moves its replicas to other nodes.
    #[n(2)]
    Decommissioning,
    /// Permanently removed; its id is never reused.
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

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct Node {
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
    /// Its membership state.
    #[n(6)]
    pub state: NodeState,
    #[n(7)]
    pub joined_at: Timestamp,
    /// The name in its certificate, which never changes. `None` until it has presented one.
    #[n(8)]
    #[serde(skip)]
    pub certificate: Option<String>,
    /// Whether it only serves models, and holds nothing but a copy of the catalog. It never changes.
    #[n(9)]
    #[cbor(skip_if = "crate::machine::request::is_false")]
    #[serde(skip)]
    pub serves_only: bool,
}

impl Node {
    /// Whether it accepts group replicas and work on their data.
    pub fn accepts_data(&self) -> bool {
        self.state == NodeState::Active && !self.serves_only
    }

    /// Checks that a joining node can take this one's place, with its replicas.
    pub fn check_replacement(&self, spec: &NodeSpec) -> Result<(), Rejection> {
        let needed = if spec.peer_addr != self.peer_addr {
            format!("with peer address {}", self.peer_addr)
        } else if spec.region != self.region {
            format!("with --region {}", self.region)
        } else if spec.serves_only && !self.serves_only {
            "without --serve-only".to_owned()
        } else if self.serves_only && !spec.serves_only {
            "with --serve-only".to_owned()
        } else {
            return Ok(());
        };
        let state = "configured differently from the node that would replace it";
        let hint = format!("start that node {needed}");
        Err(wrong_state("node", &self.id.to_string(), state, hint))
    }
}

/// A joining node.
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
    /// Whether it only serves models. Applies only when the node joins.
    #[n(6)]
    #[cbor(skip_if = "crate::machine::request::is_false")]
    #[serde(skip)]
    pub serves_only: bool,
}

/// A group's size and load, for placement.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, Encode, Decode)]
pub struct Weight {
    /// State size, in bytes.
    #[n(0)]
    pub bytes: u64,
    /// Entries and reads per second, smoothed.
    #[n(1)]
    pub load: u64,
}

/// An operator's pins on a group, which the planner honors where possible.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, Encode, Decode)]
pub struct Pins {
    /// Its replicas never move for balance, only off leaving nodes or to satisfy its policy.
    #[n(0)]
    pub replicas: bool,
    /// Its preferred leader is kept while eligible, and is preferred again when it returns.
    #[n(1)]
    pub leader: bool,
}

/// The desired members of a group.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, Encode, Decode)]
pub struct Placement {
    /// Increments with every change.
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
    /// Its weight when it was placed.
    #[n(4)]
    pub weight: Weight,
    /// Operator pins.
    #[n(5)]
    pub pins: Pins,
    /// The node that created the group. Until then `None`, and its only voter is the node that will create it.
    #[n(6)]
    pub maker: Option<NodeId>,
    /// The pinned leader, while it is unresponsive or draining and another node is preferred.
    #[n(7)]
    #[serde(skip)]
    pub absent_leader: Option<NodeId>,
}

impl Placement {
    /// Every member.
    pub fn members(&self) -> impl Iterator<Item = NodeId> {
        self.voters.iter().chain(&self.learners).copied()
    }

    /// Whether the group has been created.
    pub fn is_created(&self) -> bool {
        self.maker.is_some()
    }

    /// Whether a node is a member.
    pub fn contains(&self, node: NodeId) -> bool {
        self.voters.contains(&node) || self.learners.contains(&node)
    }
}
