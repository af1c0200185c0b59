//! Asks all nodes for their replicas, to find the groups that have no quorum.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use covey_cluster::Consistency;
use covey_cluster::survey::{GroupSurvey, ReplicaSurvey};
use covey_proto::node::v1 as node_v1;
use covey_proto::node::v1::survey_replicas_reply::{Replica, Voters};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_state::governance::restore::group_time;
use covey_state::topology::NodeState;
use covey_state::{ClusterFeature, GroupId, Key, NodeId, Timestamp};
use futures::future::{BoxFuture, join_all};
use tokio::time::{Instant, timeout};

use crate::Membership;

/// How long a node may take to respond.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(2);

/// A node's replicas, each with the time of the last entry in its state.
type Replicas = BTreeMap<GroupId, (ReplicaSurvey, Timestamp)>;

/// The groups that are lost, and the nodes that do not respond.
#[derive(Debug, Default)]
pub(crate) struct Survey {
    pub(crate) reachable: BTreeSet<NodeId>,
    pub(super) unreachable: BTreeSet<NodeId>,
    /// The best replica of each lost group, if it has any.
    pub(crate) lost: BTreeMap<GroupId, Option<Survivor>>,
}

/// The replica that a recovery keeps.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Survivor {
    pub(super) node: NodeId,
    pub(super) last_index: u64,
    /// It has every write that was acknowledged before this time.
    pub(super) complete_until: Timestamp,
}

/// The data groups without a quorum among the reachable nodes, which also do not respond within `probe`.
pub fn lost_groups(context: &Context, probe: Duration) -> BoxFuture<'_, BTreeSet<GroupId>> {
    Box::pin(async move {
        let survey = Survey::take(context, &context.control.current(), probe).await;
        survey
            .lost
            .into_keys()
            .filter(|group| *group != GroupId::CONTROL)
            .collect()
    })
}

/// Whether a group serves a linearizable read within `limit`.
pub async fn has_quorum(context: &Context, group: GroupId, limit: Duration) -> bool {
    let caller = Caller::internal("recovery").restart(Instant::now() + limit);
    let read = context
        .groups
        .get(&caller, group, Key::Clock, Consistency::Linearizable);
    matches!(timeout(limit, read).await, Ok(Ok(_)))
}

impl Survey {
    /// Surveys the cluster. Below version 4, it finds nothing.
    pub(crate) async fn take(context: &Context, catalog: &ControlState, probe: Duration) -> Self {
        let mut survey = Self::default();
        let started = context.clock.now();
        if catalog.version().lacks(ClusterFeature::GroupRecovery) {
            return survey;
        }
        let nodes = catalog
            .nodes
            .values()
            .filter(|node| node.state != NodeState::Removed);
        let responses = nodes.map(async |node| {
            if node.id == context.groups.node() {
                (node.id, Some(local_replicas(context)))
            } else {
                (node.id, survey_peer(context, node.id, SURVEY_TIMEOUT).await)
            }
        });
        let mut found: BTreeMap<GroupId, (GroupSurvey, Timestamp)> = catalog
            .created_groups()
            .map(|group| (group, (GroupSurvey::default(), Timestamp::from_micros(0))))
            .collect();
        for (node, replicas) in join_all(responses).await {
            if replicas.is_some() {
                survey.reachable.insert(node);
            } else {
                survey.unreachable.insert(node);
            };
            for (group, (replica, clock)) in replicas.into_iter().flatten() {
                if let Some((group_survey, complete_until)) = found.get_mut(&group) {
                    *complete_until = (*complete_until).max(confirmed_at(&replica, clock, started));
                    group_survey.0.insert(node, replica);
                }
            }
        }
        found.retain(|_, (replicas, _)| replicas.is_lost());
        let responses = join_all(found.keys().map(|group| has_quorum(context, *group, probe))).await;
        for ((group, (replicas, complete_until)), _) in found.into_iter().zip(responses).filter(|(_, it)| !it)
        {
            let survivor = replicas.best().map(|(node, replica)| Survivor {
                node,
                last_index: replica.last.map_or(0, |(_, index)| index),
                complete_until,
            });
            survey.lost.insert(group, survivor);
        }
        survey
    }

    /// The survivor of a lost ancestor that has not reached the split of this group, and so still has its rows.
    pub(super) fn in_ancestor(&self, catalog: &ControlState, group: GroupId) -> Option<Survivor> {
        let cut = catalog.slots.origin(group)?;
        match self.lost.get(&cut.parent)? {
            Some(survivor) => Some(*survivor).filter(|it| it.last_index < cut.index),
            None => self.in_ancestor(catalog, cut.parent),
        }
    }
}

/// The time before which a replica has every acknowledged write. A better replica has all that this one has applied.
fn confirmed_at(replica: &ReplicaSurvey, clock: Timestamp, surveyed_at: Timestamp) -> Timestamp {
    if !replica.is_intact {
        return Timestamp::MIN;
    }
    let staleness = replica
        .staleness
        .and_then(|it| i64::try_from(it.as_micros()).ok());
    staleness.map_or(clock, |micros| clock.max(surveyed_at.plus_micros(-micros)))
}

fn local_replicas(context: &Context) -> Replicas {
    let host = context.groups.host();
    let found = host
        .group_ids()
        .into_iter()
        .filter_map(|group| Some((group, host.survey(group)?)));
    found
        .map(|(group, replica)| (group, (replica, clock_of(context, group))))
        .collect()
}

fn clock_of(context: &Context, group: GroupId) -> Timestamp {
    group_time(&context.groups.statedb().group(group).read()).unwrap_or(Timestamp::MIN)
}

impl Membership {
    /// Describes this node's replicas to a peer.
    pub fn survey_replicas(&self) -> node_v1::SurveyReplicasReply {
        let voters = |nodes: &BTreeSet<NodeId>| Voters {
            nodes: nodes.iter().map(|node| node.get()).collect(),
        };
        let replicas = self.members.survey().into_iter().map(|(group, replica)| {
            let wire = Replica {
                last_index: replica.last.map(|(_, index)| index),
                last_term: replica.last.map_or(0, |(term, _)| term),
                term: replica.term,
                applied: replica.applied,
                staleness_micros: replica
                    .staleness
                    .and_then(|it| u64::try_from(it.as_micros()).ok()),
                voters: replica.voters.iter().map(voters).collect(),
                is_intact: replica.is_intact,
                is_recovering: replica.is_recovering,
                clock_micros: clock_of(&self.context, group).micros(),
            };
            (group.get(), wire)
        });
        node_v1::SurveyReplicasReply {
            replicas: replicas.collect(),
        }
    }
}

/// The replicas of another node; `None` if it does not respond within `limit`.
pub(crate) async fn survey_peer(context: &Context, node: NodeId, limit: Duration) -> Option<Replicas> {
    let caller = Caller::internal("recovery").with_deadline(Instant::now() + limit);
    let mut peer = context.peers.node_peer(node).ok()?;
    let request = peer.survey_replicas(caller.request(node_v1::SurveyReplicasRequest {}));
    let replicas = timeout(limit, request).await.ok()?.ok()?.into_inner().replicas;
    let voters = |voters: Voters| voters.nodes.into_iter().map(NodeId::new).collect();
    let replicas = replicas.into_iter().map(|(group, wire)| {
        let replica = ReplicaSurvey {
            last: wire.last_index.map(|index| (wire.last_term, index)),
            term: wire.term,
            applied: wire.applied,
            staleness: wire.staleness_micros.map(Duration::from_micros),
            voters: wire.voters.into_iter().map(voters).collect(),
            is_intact: wire.is_intact,
            is_recovering: wire.is_recovering,
        };
        (
            GroupId::new(group),
            (replica, Timestamp::from_micros(wire.clock_micros)),
        )
    });
    Some(replicas.collect())
}
