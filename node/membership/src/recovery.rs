//! Recovers the groups that have lost their quorum, in the running cluster (`docs/internals/design/recovery.md`).
//!
//! 1. If the control group is lost, it restarts from its best replica.
//! 2. One entry removes and fences the lost nodes, and begins a new history.
//! 3. Once their membership leases have ended, each lost data group restarts from its best replica, or from a state that the client loads.
//! 4. The control group's leader repairs those groups in the background.
//!
//! The *best* replica is the intact one with the newest log. A *fenced* node is rejected by its peers if it returns. A *history* is the
//! period between restores or recoveries, each of which can drop acknowledged writes. For example, group 3 has voters on `n1`, `n2` and
//! `n3`, and the last two are destroyed. It restarts with `n1` as its only member, without the writes that `n1` had not received, and
//! placement then adds replicas. The repair repeats the schemas, deletions and erasures that it has missed. Groups that still have a
//! quorum keep their rows, and return to a stored stream the events of which they have the last copies.
//!
//! Invariants: every node is either declared lost or responds; each step may be repeated.

mod load;
mod streams;
mod survey;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use covey_cluster::RecoverySource;
use covey_cluster::membership::Recovery;
use covey_proto::node::v1 as node_v1;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::liveness::LivenessSnapshot;
use covey_state::id::ParseIdError;
use covey_state::machine::validation::wrong_state;
use covey_state::topology::recovery::{Loss, RecoveryCommand};
use covey_state::topology::{NodeState, Placement};
use covey_state::{ClusterFeature, Command, GroupId, NodeId, Timestamp};
use futures::future::{BoxFuture, try_join_all};
use tokio::time::sleep;
use uuid::Uuid;

pub use self::streams::stream_recoveries;
pub(crate) use self::survey::{Survey, survey_peer};
pub use self::survey::{has_quorum, lost_groups};
use crate::Membership;
use crate::admin::{fresh_catalog, require_cluster};
use crate::clocks::MEMBERSHIP_LEASE;
use crate::plan::{build_problem, place_around_splits};

/// How long a group that seems lost gets to respond before it is recovered.
pub(crate) const PROBE_TIMEOUT: Duration = Duration::from_millis(500);

/// Describes what a recovery would do.
pub fn plan<'a>(
    context: &'a Context,
    caller: &'a Caller,
    request: v1::PlanRecoveryRequest,
) -> BoxFuture<'a, Result<v1::RecoveryPlan, Failure>> {
    Box::pin(async move {
        let probe = Duration::from_millis(request.probe_ms).min(caller.remaining() / 2);
        let catalog = context.control.current();
        describe(&catalog, &Survey::take(context, &catalog, probe).await)
    })
}

impl Membership {
    /// Recovers the lost groups, except for the restart of those that the caller loads afterwards.
    pub fn recover_groups<'a>(
        &'a self,
        caller: &'a Caller,
        request: v1::RecoverGroupsRequest,
    ) -> BoxFuture<'a, Result<v1::RecoveryPlan, Failure>> {
        Box::pin(async move {
            let context = &self.context;
            let order = Order::parse(request)?;
            let mut catalog = ControlState::clone(&context.control.current());
            let mut survey = order.check(context, &catalog).await?;
            let control = survey.lost.get(&GroupId::CONTROL).copied().flatten();
            if let Some(survivor) = control {
                self.order_restart(caller, survivor.node, order.restart(GroupId::CONTROL, &survey))
                    .await?;
            }
            catalog = fresh_catalog(context, caller).await?;
            survey = order.check(context, &catalog).await?;
            survey
                .lost
                .extend(control.map(|survivor| (GroupId::CONTROL, Some(survivor))));
            if survey.lost.is_empty() && survey.unreachable.is_empty() {
                return describe(&catalog, &survey);
            }
            let begin = Command::Recover(RecoveryCommand::Begin(order.loss(&catalog, &survey)).into());
            let applied = context
                .groups
                .propose_unique(caller, GroupId::CONTROL, begin)
                .await?;
            let index = applied.position.index;
            try_join_all(
                survey
                    .reachable
                    .iter()
                    .map(|node| await_catalog(context, caller, *node, index)),
            )
            .await?;
            // An interrupted recovery may have fenced the nodes just now.
            let has_fenced_before = !require_cluster(&catalog)?.recoveries.fenced.is_empty();
            if !order.nodes.is_empty() || has_fenced_before {
                // sleep: until its lease ends, a lost node that was only paused would serve reads that miss new writes.
                sleep(MEMBERSHIP_LEASE).await;
            }
            for (group, survivor) in survey
                .lost
                .iter()
                .filter(|(group, _)| **group != GroupId::CONTROL)
            {
                if let Some(survivor) = survivor
                    && !order.loads.contains_key(group)
                {
                    self.order_restart(caller, survivor.node, order.restart(*group, &survey))
                        .await?;
                }
            }
            describe(&catalog, &survey)
        })
    }

    async fn order_restart(
        &self,
        caller: &Caller,
        node: NodeId,
        request: node_v1::RecoverGroupRequest,
    ) -> Result<(), Failure> {
        if node == self.context.groups.node() {
            return self.restart_replica(request).await;
        }
        let restarted = self
            .context
            .peers
            .node_peer(node)?
            .recover_group(caller.request(request))
            .await;
        restarted
            .map(drop)
            .map_err(|status| Failure::from_peer(node, status))
    }

    /// Restarts a lost group from this node's replica.
    pub async fn restart_replica(&self, request: node_v1::RecoverGroupRequest) -> Result<(), Failure> {
        let source = RecoverySource::Replica {
            slots: self.context.control.current().slots.clone(),
            orphans: request.orphans.into_iter().map(GroupId::new).collect(),
        };
        let lost = request.lost_nodes.into_iter().map(NodeId::new).collect();
        self.restart(GroupId::new(request.group), lost, source, ()).await
    }

    /// Restarts a lost group on this node. That continues if the request is cancelled, and `guard` is kept until it has ended.
    async fn restart(
        &self,
        group: GroupId,
        lost: BTreeSet<NodeId>,
        source: RecoverySource,
        guard: impl Send + 'static,
    ) -> Result<(), Failure> {
        let catalog = self.context.control.current();
        let present = catalog
            .nodes
            .values()
            .filter(|node| node.state != NodeState::Removed);
        let recovery = Recovery {
            group,
            survivors: present
                .map(|node| node.id)
                .filter(|node| !lost.contains(node))
                .collect(),
            lost,
            // No log has more than one entry per microsecond.
            index: self.context.clock.now().micros().unsigned_abs(),
            source,
        };
        let members = self.members.clone();
        let restarting = tokio::spawn(async move {
            let _guard = guard;
            members.recover(recovery).await
        });
        let restarted = restarting
            .await
            .map_err(|error| Failure::internal("recovering a group", error))?;
        Ok(restarted?)
    }
}

/// What the operator has accepted.
struct Order {
    nodes: BTreeSet<NodeId>,
    loads: BTreeMap<GroupId, Timestamp>,
}

impl Order {
    fn parse(request: v1::RecoverGroupsRequest) -> Result<Self, Failure> {
        let nodes: Result<_, ParseIdError> = request.lost_nodes.iter().map(|node| node.parse()).collect();
        let load = |(group, micros)| (GroupId::new(group), Timestamp::from_micros(micros));
        Ok(Self {
            nodes: nodes.map_err(|error| Failure::invalid("lost_nodes", error.to_string()))?,
            loads: request.loads.into_iter().map(load).collect(),
        })
    }

    /// Surveys the cluster, and fails unless the order covers exactly what is lost.
    async fn check(&self, context: &Context, catalog: &ControlState) -> Result<Survey, Failure> {
        if catalog.version().lacks(ClusterFeature::GroupRecovery) {
            let hint = "stop the surviving nodes and run `covey recover`, or restore a backup";
            let version = catalog.version().to_string();
            return Err(wrong_state(
                "cluster version",
                &version,
                "too old to recover single groups",
                hint,
            )
            .into());
        }
        if let Some(node) = self.nodes.iter().find(|node| !catalog.nodes.contains_key(node)) {
            return Err(Failure::not_found("node", node.to_string()));
        }
        let survey = Survey::take(context, catalog, PROBE_TIMEOUT).await;
        if let Some(node) = survey.reachable.intersection(&self.nodes).next() {
            return Err(Failure::invalid(
                "lost_nodes",
                format!("{node} responds, so it is not lost"),
            ));
        }
        if let Some(node) = survey.unreachable.difference(&self.nodes).next() {
            let hint = "start it, or add it to the lost nodes";
            return Err(wrong_state("node", &node.to_string(), "unreachable", hint).into());
        }
        let is_loadable = |group: &&GroupId| **group != GroupId::CONTROL && survey.lost.contains_key(group);
        if let Some(group) = self.loads.keys().find(|group| !is_loadable(group)) {
            return Err(Failure::invalid(
                "loads",
                format!("{group} is not a lost data group"),
            ));
        }
        if let Some(group) = survey
            .lost
            .keys()
            .find(|it| self.as_of(catalog, &survey, **it).is_none())
        {
            let hint = "recover it with --from-backup, or give up its data with --empty";
            return Err(wrong_state("group", &group.to_string(), "without an intact replica", hint).into());
        }
        Ok(survey)
    }

    /// The time up to which a lost group will be complete; `None` if there is nothing to recover it from.
    fn as_of(&self, catalog: &ControlState, survey: &Survey, group: GroupId) -> Option<Timestamp> {
        let survivor = survey.lost[&group].or_else(|| survey.in_ancestor(catalog, group));
        self.loads
            .get(&group)
            .copied()
            .or(survivor.map(|it| it.complete_until))
    }

    fn restart(&self, group: GroupId, survey: &Survey) -> node_v1::RecoverGroupRequest {
        let orphans = survey
            .lost
            .iter()
            .filter(|(group, it)| it.is_none() && !self.loads.contains_key(group));
        node_v1::RecoverGroupRequest {
            group: group.get(),
            lost_nodes: self.nodes.iter().map(|node| node.get()).collect(),
            orphans: orphans.map(|(group, _)| group.get()).collect(),
        }
    }

    fn loss(&self, catalog: &ControlState, survey: &Survey) -> Loss {
        let as_of = |group: &GroupId| Some((*group, self.as_of(catalog, survey, *group)?));
        Loss {
            nodes: self.nodes.clone(),
            placements: self.placements(catalog),
            groups: survey.lost.keys().filter_map(as_of).collect(),
            history: Uuid::new_v4().as_u128(),
            origin: None,
        }
    }

    /// The placements without the lost nodes.
    fn placements(&self, catalog: &ControlState) -> BTreeMap<GroupId, Placement> {
        let Some(mut problem) = build_problem(catalog, &LivenessSnapshot::default()) else {
            return BTreeMap::new();
        };
        for node in problem
            .nodes
            .iter_mut()
            .filter(|node| self.nodes.contains(&node.id))
        {
            node.state = NodeState::Removed;
        }
        let splitting: Vec<GroupId> = catalog.slots.pending.keys().copied().collect();
        place_around_splits(&problem, catalog.placements.clone(), &splitting)
    }
}

/// Waits until a node's catalog has applied an entry.
async fn await_catalog(context: &Context, caller: &Caller, node: NodeId, index: u64) -> Result<(), Failure> {
    if node == context.groups.node() {
        let is_applied = |catalog: &ControlState| catalog.index >= index;
        return context
            .control
            .wait_for(is_applied, caller.deadline)
            .await
            .map(drop);
    }
    let request = caller.request(node_v1::AwaitCatalogRequest { index });
    let applied = context.peers.node_peer(node)?.await_catalog(request).await;
    applied
        .map(drop)
        .map_err(|status| Failure::from_peer(node, status))
}

fn describe(catalog: &ControlState, survey: &Survey) -> Result<v1::RecoveryPlan, Failure> {
    let cluster = require_cluster(catalog)?;
    let groups = survey.lost.iter().map(|(group, survivor)| {
        let survivor = survivor.or_else(|| survey.in_ancestor(catalog, *group));
        let views = catalog
            .views
            .iter()
            .filter(|(_, view)| catalog.slots.groups(view.span).contains(group));
        v1::LostGroup {
            group: group.get(),
            namespace: catalog
                .namespace_of(*group)
                .map(|it| it.name.clone())
                .unwrap_or_default(),
            views: views.map(|(name, _)| name.clone()).collect(),
            node: survivor.map(|it| it.node.to_string()).unwrap_or_default(),
            last_index: survivor.map_or(0, |it| it.last_index),
            complete_until_micros: survivor.map_or(0, |it| it.complete_until.micros()),
        }
    });
    let origin = cluster.recoveries.origin;
    let lost: BTreeSet<GroupId> = survey.lost.keys().copied().collect();
    let mut restored = BTreeSet::new();
    if survey.unreachable.is_empty() && cluster.version.supports(ClusterFeature::StreamRecovery) {
        restored.extend(cluster.recoveries.repairs.keys());
    }
    Ok(v1::RecoveryPlan {
        streams: streams::losses(catalog, &lost, &restored),
        cluster_version: cluster.version.get(),
        splits: catalog
            .slots
            .cuts
            .values()
            .flatten()
            .map(|cut| (*cut).into())
            .collect(),
        cluster_id: Uuid::from_u128(cluster.id).to_string(),
        unreachable_nodes: survey.unreachable.iter().map(NodeId::to_string).collect(),
        groups: groups.collect(),
        origin_cluster_id: origin
            .map(|(id, _)| Uuid::from_u128(id).to_string())
            .unwrap_or_default(),
        origin_as_of_micros: origin.map_or(0, |(_, at)| at.micros()),
    })
}
