//! The calls that membership makes to other nodes, over `node.v1`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use covey_cluster::membership::{Act, Obstacle, Part, PeerReport};
use covey_cluster::{Peer, PeerCalls, Probation};
use covey_proto::node::v1 as node_v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::{Failure, chain};
use covey_runtime::peers::{Peers, peer_of};
use covey_state::topology::Placement;
use covey_state::{Command, GroupId, NodeId, Rejection};
use tokio::time::{Instant, timeout, timeout_at};

use super::report::may_lead;
use crate::durability;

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
        let copy = self.context.control.current();
        copy.placements.keys().copied().collect()
    }

    fn placement(&self, group: GroupId) -> Option<Placement> {
        self.context.control.current().placements.get(&group).cloned()
    }

    fn peer(&self, node: NodeId) -> Option<Peer> {
        self.context.control.current().nodes.get(&node).map(peer_of)
    }

    async fn claim(&self, group: GroupId) -> Result<bool, Obstacle> {
        let node = self.context.groups.node();
        let caller = Caller::internal("founding");
        let command = Command::FoundGroup { group, node };
        let noted = self.context.groups.ask_unique(&caller, GroupId::CONTROL, command);
        match noted.await {
            Ok(_) => Ok(true),
            Err(Failure::Rejected(Rejection::Conflict { .. })) => Ok(false),
            Err(failure) => Err(obstacle(&failure)),
        }
    }

    async fn report(&self, node: NodeId, limit: Duration) -> Option<PeerReport> {
        let caller = Caller::internal("membership").by_deadline(Instant::now() + limit);
        let request = caller.request(node_v1::ReportRequest {});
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

    async fn open_replica(
        &self,
        node: NodeId,
        group: GroupId,
        probation: Probation,
        deadline: Instant,
    ) -> Result<(), Obstacle> {
        let caller = Caller::internal("placement").by_deadline(deadline);
        let request = caller.request(node_v1::OpenReplicaRequest {
            group: group.get(),
            term: probation.term,
            last_log_index: probation.index,
        });
        let mut peer = self
            .context
            .peers
            .node_peer(node)
            .map_err(|failure| obstacle(&failure))?;
        let opened = peer.open_replica(request).await;
        opened
            .map(drop)
            .map_err(|status| obstacle(&Failure::from_peer(node, status)))
    }

    async fn prepare_voters(&self, group: GroupId, voters: &BTreeSet<NodeId>) -> Result<(), Obstacle> {
        let planned = || {
            self.placement(group)
                .map(|placement| (placement.voters, placement.learners))
        };
        let before = planned();
        let prepared = durability::prepare_voters(&self.context, group, voters).await;
        prepared.map_err(|failure| obstacle(&failure))?;
        // A long copy can outlive the plan that the step was derived from.
        match planned() == before {
            true => Ok(()),
            false => Err(Obstacle::Waits(format!("a stable placement of group {group}"))),
        }
    }

    async fn part_here(&self, leader: NodeId, group: GroupId, deadline: Instant) -> Part {
        let caller = Caller::internal("release").by_deadline(deadline);
        let request = caller.request(node_v1::IsMemberRequest {
            group: group.get(),
            node: self.context.groups.node().to_string(),
        });
        let Ok(mut peer) = self.context.peers.node_peer(leader) else {
            return Part::Unknown;
        };
        match peer.is_member(request).await.map(tonic::Response::into_inner) {
            Ok(node_v1::IsMemberReply { known: true, member }) if member => Part::Member,
            Ok(node_v1::IsMemberReply { known: true, .. }) => Part::Stranger,
            Ok(_) | Err(_) => Part::Unknown,
        }
    }

    async fn dismiss(&self, leader: NodeId, group: GroupId, deadline: Instant) -> Result<(), Obstacle> {
        ask_dismissal(
            &self.context.peers,
            leader,
            (group, self.context.groups.node()),
            deadline,
        )
        .await
    }

    /// Does nothing, because the steps are logged where they are taken.
    fn note(&self, _: GroupId, _: &Act) {}
}

/// Asks a node that may lead a group to remove another node's corrupt replica from it.
pub async fn ask_dismissal(
    peers: &Peers,
    leader: NodeId,
    (group, node): (GroupId, NodeId),
    deadline: Instant,
) -> Result<(), Obstacle> {
    let caller = Caller::internal("repair").by_deadline(deadline);
    let request = caller.request(node_v1::DismissRequest {
        group: group.get(),
        node: node.to_string(),
    });
    let mut peer = peers.node_peer(leader).map_err(|failure| obstacle(&failure))?;
    let asked = timeout_at(deadline, peer.dismiss(request)).await;
    let asked = asked.map_err(|_| Obstacle::Waits(format!("a response from node {leader}")))?;
    asked
        .map(drop)
        .map_err(|status| obstacle(&Failure::from_peer(leader, status)))
}

fn obstacle(failure: &Failure) -> Obstacle {
    if failure.may_pass() {
        Obstacle::Waits(chain(failure))
    } else {
        Obstacle::Refused(chain(failure))
    }
}
