//! External dependencies of membership: the control group's placements, and peer RPCs.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::time::Duration;

use covey_state::topology::Placement;
use covey_state::{GroupId, NodeId};
use tokio::time::Instant;

use super::MembershipError;
use crate::identity::Peer;
use crate::recovery::probation::Probation;
use crate::recovery::survey::ReplicaSurvey;
use crate::status::GroupStatus;
use crate::steps::Step;

/// The seam between membership and the network: `node.v1` in production, the simulated network in `sim`.
pub trait PeerCalls: Clone + Send + Sync + 'static {
    /// The groups that have a placement, as far as this node knows.
    fn placed_groups(&self) -> Vec<GroupId>;

    /// The placement of a group, as far as this node knows.
    fn placement(&self, group: GroupId) -> Option<Placement>;

    /// Whether a node that the control group's placement has dropped stays its learner, because it still serves clients.
    fn keeps_following(&self, _node: NodeId) -> bool {
        false
    }

    /// The addresses of a node.
    fn peer(&self, node: NodeId) -> Option<Peer>;

    /// Registers this node with the control group as a new group's creator. Returns false if another node is the creator.
    fn claim(&self, group: GroupId) -> impl Future<Output = Result<bool, MembershipError>> + Send;

    /// The report of another node; `None` if it does not respond within `limit`.
    fn report(&self, node: NodeId, limit: Duration) -> impl Future<Output = Option<PeerReport>> + Send;

    /// The replicas of another node, from [`super::Membership::survey`]; `None` if it does not respond within `limit`.
    fn survey(
        &self,
        node: NodeId,
        limit: Duration,
    ) -> impl Future<Output = Option<BTreeMap<GroupId, ReplicaSurvey>>> + Send;

    /// Requests that another node open a replica; see [`super::Membership::open_replica`].
    fn open_replica(
        &self,
        node: NodeId,
        group: GroupId,
        probation: Probation,
        deadline: Instant,
    ) -> impl Future<Output = Result<(), MembershipError>> + Send;

    /// Copies the data that a group keeps outside its log to `voters`. The leader changes voters or dismisses a member only after
    /// this has succeeded. It may take as long as the copying does.
    fn prepare_voters(
        &self,
        group: GroupId,
        voters: &BTreeSet<NodeId>,
    ) -> impl Future<Output = Result<(), MembershipError>> + Send;

    /// Asks another node whether this one belongs to a group; see [`super::Membership::member_status`].
    fn part_here(
        &self,
        leader: NodeId,
        group: GroupId,
        deadline: Instant,
    ) -> impl Future<Output = MemberStatus> + Send;

    /// Asks another node to remove this node's corrupt replica from a group; see [`super::Membership::dismiss`].
    fn dismiss(
        &self,
        leader: NodeId,
        group: GroupId,
        deadline: Instant,
    ) -> impl Future<Output = Result<(), MembershipError>> + Send;

    /// Called before each membership action by this node, or after it for [`MembershipAction::Erased`].
    fn note(&self, group: GroupId, act: &MembershipAction);
}

/// A change that a node makes to the members of a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MembershipAction {
    /// This node bootstraps the group with these voters.
    Begin(BTreeSet<NodeId>),
    /// Its leader takes a step towards the placement.
    Take(Step),
    /// Its leader removes a voter whose replica is corrupt; these voters stay.
    LetGo(NodeId, BTreeSet<NodeId>),
    /// This node has erased its replica.
    Erased,
}

/// Whether a node belongs to a group, according to the group's leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberStatus {
    /// A current or planned member.
    Member,
    /// Not a member.
    NonMember,
    /// The queried node cannot currently determine this.
    Unknown,
}

/// A node's report on its own health.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerReport {
    /// The groups that it has a replica of, and whether the replica is intact.
    pub replicas: BTreeMap<GroupId, bool>,
    /// Whether it may lead: its clock agrees with the others.
    pub may_lead: bool,
}

impl PeerReport {
    /// The report of the node whose host has these replicas.
    pub fn new(statuses: &[GroupStatus], may_lead: bool) -> Self {
        let intact = |status: &GroupStatus| status.corruption.is_none() && status.fault.is_none();
        let replicas = statuses.iter().map(|status| (status.group, intact(status)));
        Self {
            replicas: replicas.collect(),
            may_lead,
        }
    }

    /// Whether the node has an intact replica of the group.
    pub fn is_intact(&self, group: GroupId) -> bool {
        self.replicas.get(&group).copied().unwrap_or(false)
    }
}
