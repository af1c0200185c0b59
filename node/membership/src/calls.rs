//! The calls that membership makes to other nodes, over `node.v1`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use covey_cluster::membership::{MemberStatus, MembershipAction, MembershipError, PeerReport};
use covey_cluster::survey::ReplicaSurvey;
use covey_cluster::{Peer, PeerCalls, Probation};
use covey_proto::node::v1 as node_v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::{Failure, chain};
use covey_runtime::peers::{Peers, peer_of};
use covey_state::topology::{NodeState, Placement};
use covey_state::{Command, GroupId, NodeId, Rejection};
use futures::future::BoxFuture;
use tokio::time::{Instant, timeout, timeout_at};

use super::report::may_lead;
use crate::{durability, recovery};

/// The calls of one node; see [`PeerCalls`].
#[derive(Clone)]
pub struct NodeCalls {
    context: Context,
}

impl NodeCalls {
    /// The calls of the node that `context` belongs to.
    pub fn new(context: Context) -> Self {
        Self { context }
    }
}

impl PeerCalls for NodeCalls {
    fn placed_groups(&self) -> Vec<GroupId> {
        let catalog = self.context.control.current();
        catalog.placements.keys().copied().collect()
    }

    fn placement(&self, group: GroupId) -> Option<Placement> {
        self.context.control.current().placements.get(&group).cloned()
    }

    /// A decommissioned node needs the catalog until it is removed, or it would accept revoked tokens.
    fn keeps_following(&self, node: NodeId) -> bool {
        let state = self.context.control.current().nodes.get(&node).map(|it| it.state);
        let observed = self.context.liveness.snapshot();
        state == Some(NodeState::Decommissioning) && !observed.is_some_and(|it| it.dead.contains(&node))
    }

    fn peer(&self, node: NodeId) -> Option<Peer> {
        self.context.control.current().nodes.get(&node).map(peer_of)
    }

    async fn claim(&self, group: GroupId) -> Result<bool, MembershipError> {
        let node = self.context.groups.node();
        let caller = Caller::internal("founding");
        let command = Command::FoundGroup { group, node };
        let proposal = self
            .context
            .groups
            .propose_unique(&caller, GroupId::CONTROL, command);
        match proposal.await {
            Ok(_) => Ok(true),
            Err(Failure::Rejected(Rejection::Conflict { .. })) => Ok(false),
            Err(failure) => Err(to_obstacle(&failure)),
        }
    }

    async fn report(&self, node: NodeId, limit: Duration) -> Option<PeerReport> {
        let caller = Caller::internal("membership").with_deadline(Instant::now() + limit);
        let request = caller.request(node_v1::ReportRequest {
            deployments: Some(node_v1::DeploymentFilter::default()),
        });
        let mut peer = self.context.peers.node_peer(node).ok()?;
        let reply = timeout(limit, peer.report(request))
            .await
            .ok()?
            .ok()?
            .into_inner();
        let replicas = reply.groups.iter().map(|replica| {
            let intact = replica.damaged.is_empty() && replica.fault.is_empty();
            (GroupId::new(replica.group), intact)
        });
        Some(PeerReport {
            replicas: BTreeMap::from_iter(replicas),
            may_lead: may_lead(&reply),
        })
    }

    async fn survey(&self, node: NodeId, limit: Duration) -> Option<BTreeMap<GroupId, ReplicaSurvey>> {
        let replicas = recovery::survey_peer(&self.context, node, limit)
            .await?
            .into_iter();
        Some(replicas.map(|(group, (replica, _))| (group, replica)).collect())
    }

    async fn open_replica(
        &self,
        node: NodeId,
        group: GroupId,
        probation: Probation,
        deadline: Instant,
    ) -> Result<(), MembershipError> {
        let caller = Caller::internal("placement").with_deadline(deadline);
        let request = caller.request(node_v1::OpenReplicaRequest {
            group: group.get(),
            term: probation.term,
            last_log_index: probation.index,
        });
        let mut peer = self
            .context
            .peers
            .node_peer(node)
            .map_err(|failure| to_obstacle(&failure))?;
        let opened = peer.open_replica(request).await;
        opened
            .map(drop)
            .map_err(|status| to_obstacle(&Failure::from_peer(node, status)))
    }

    async fn prepare_voters(&self, group: GroupId, voters: &BTreeSet<NodeId>) -> Result<(), MembershipError> {
        let planned = || {
            self.placement(group)
                .map(|placement| (placement.voters, placement.learners))
        };
        let before = planned();
        let prepared = durability::prepare_voters(&self.context, group, voters).await;
        prepared.map_err(|failure| to_obstacle(&failure))?;
        // A long copy can outlive the plan that the step was derived from.
        if planned() == before {
            Ok(())
        } else {
            Err(MembershipError::Unavailable(format!(
                "a stable placement of group {group}"
            )))
        }
    }

    async fn part_here(&self, leader: NodeId, group: GroupId, deadline: Instant) -> MemberStatus {
        let caller = Caller::internal("release").with_deadline(deadline);
        let request = caller.request(node_v1::IsMemberRequest {
            group: group.get(),
            node: self.context.groups.node().to_string(),
        });
        let Ok(mut peer) = self.context.peers.node_peer(leader) else {
            return MemberStatus::Unknown;
        };
        match peer.is_member(request).await.map(tonic::Response::into_inner) {
            Ok(node_v1::IsMemberReply { known: true, member }) if member => MemberStatus::Member,
            Ok(node_v1::IsMemberReply { known: true, .. }) => MemberStatus::NonMember,
            Ok(_) | Err(_) => MemberStatus::Unknown,
        }
    }

    async fn dismiss(
        &self,
        leader: NodeId,
        group: GroupId,
        deadline: Instant,
    ) -> Result<(), MembershipError> {
        request_dismissal(
            &self.context.peers,
            leader,
            group,
            self.context.groups.node(),
            deadline,
        )
        .await
    }

    /// Does nothing, because the steps are logged where they are taken.
    fn note(&self, _: GroupId, _: &MembershipAction) {}
}

/// Asks a node that may lead a group to remove another node's corrupt replica from it.
pub fn request_dismissal(
    peers: &Peers,
    leader: NodeId,
    group: GroupId,
    node: NodeId,
    deadline: Instant,
) -> BoxFuture<'_, Result<(), MembershipError>> {
    Box::pin(async move {
        let caller = Caller::internal("repair").with_deadline(deadline);
        let request = caller.request(node_v1::DismissRequest {
            group: group.get(),
            node: node.to_string(),
        });
        let mut peer = peers.node_peer(leader).map_err(|failure| to_obstacle(&failure))?;
        let result = timeout_at(deadline, peer.dismiss(request)).await;
        let result =
            result.map_err(|_| MembershipError::Unavailable(format!("a response from node {leader}")))?;
        result
            .map(drop)
            .map_err(|status| to_obstacle(&Failure::from_peer(leader, status)))
    })
}

/// The failure of a pass that could not change a group.
pub(crate) fn to_failure(error: MembershipError) -> Failure {
    match error {
        MembershipError::Host(error) => error.into(),
        MembershipError::Unavailable(what) => Failure::unavailable(what),
        MembershipError::Rejected(_) | MembershipError::NoMajority { .. } => {
            Failure::internal("changing a group", error)
        }
    }
}

pub(crate) fn to_obstacle(failure: &Failure) -> MembershipError {
    if failure.is_transient() {
        MembershipError::Unavailable(chain(failure))
    } else {
        MembershipError::Rejected(chain(failure))
    }
}
