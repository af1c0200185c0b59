//! Collects the reports of the nodes about their replicas.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use covey_cluster::{GroupStatus, Members, Role};
use covey_proto::node::v1 as node_v1;
use covey_proto::v1;
use covey_proto::v1::list_groups_reply::Replica;
use covey_runtime::caller::Caller;
use covey_runtime::config::Config;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::liveness::{HeartbeatRound, LivenessSnapshot};
use covey_state::catalog::Phase;
use covey_state::topology::{Node, NodeState, Placement};
use covey_state::{ClusterFeature, GroupId, NodeId, ViewId};
use covey_tls::Identity;
use futures::future::{BoxFuture, join_all};
use tokio::time::Instant;

use super::admin::REPORT_TIMEOUT;
use super::machine;

/// The minimum silence that is reported for a node. Anything shorter is just the polling interval.
const SILENCE_MIN: Duration = Duration::from_secs(4);

/// The reports of all reachable nodes.
#[derive(Debug, Clone, Default)]
pub struct Reports {
    by_node: BTreeMap<NodeId, node_v1::ReportReply>,
    /// The control group leader's liveness observations.
    observed: Option<LivenessSnapshot>,
}

impl Reports {
    /// Queries all nodes in the catalog concurrently, omitting those that do not respond within `limit`.
    pub fn gather<'a>(
        context: &'a Context,
        caller: &'a Caller,
        catalog: &'a ControlState,
        limit: Duration,
    ) -> BoxFuture<'a, Self> {
        Box::pin(async move {
            let local_id = context.groups.node();
            let caller = caller.clone().with_deadline(Instant::now() + limit);
            let others = catalog
                .nodes
                .values()
                .filter(|node| node.state != NodeState::Removed && node.id != local_id);
            let requests = others.map(|node| fetch_report(context, &caller, node.id, limit));
            let mut reports = Self {
                by_node: BTreeMap::from([(local_id, local_report(context))]),
                observed: context.liveness.snapshot(),
            };
            for (node, mut reply) in join_all(requests).await.into_iter().flatten() {
                reports.observed = reports
                    .observed
                    .or(reply.census.take().map(LivenessSnapshot::from_wire));
                reports.by_node.insert(node, reply);
            }
            reports.omit_vacated_learners(catalog);
            reports
        })
    }

    /// A decommissioned node follows the control group until it is removed. Once it has erased its other replicas, that no longer counts
    /// as a membership that must move.
    fn omit_vacated_learners(&mut self, catalog: &ControlState) {
        let Some(placement) = catalog.placements.get(&GroupId::CONTROL) else {
            return;
        };
        let is_control = |replica: &Replica| replica.group == GroupId::CONTROL.get();
        let mut vacated = Vec::new();
        for node in catalog.nodes.values() {
            let report = self.by_node.get(&node.id);
            let has_data = report.is_some_and(|it| !it.groups.iter().all(is_control));
            if node.state == NodeState::Decommissioning && !placement.contains(node.id) && !has_data {
                vacated.push(node.id.to_string());
            }
        }
        for replica in self.by_node.values_mut().flat_map(|report| &mut report.groups) {
            if is_control(replica) {
                replica.learners.retain(|node| !vacated.contains(node));
            }
        }
    }

    /// The input for liveness tracking.
    pub fn heartbeat_round(&self) -> HeartbeatRound<'_> {
        let unfit = self.by_node.iter().filter(|(_, report)| !may_lead(report));
        HeartbeatRound {
            responded: self.by_node.keys().copied().collect(),
            unfit: unfit.map(|(node, _)| *node).collect(),
            replicas: self.replicas().collect(),
        }
    }

    /// The control group leader's liveness observations, if it responded.
    pub fn observed(&self) -> Option<LivenessSnapshot> {
        self.observed.clone()
    }

    /// All replicas with the nodes that they are on.
    pub fn replicas(&self) -> impl Iterator<Item = (NodeId, &Replica)> {
        let reports = self.by_node.iter();
        reports.flat_map(|(node, report)| report.groups.iter().map(|replica| (*node, replica)))
    }

    /// The desired number of members across all groups, and how many of them have caught up.
    pub fn progress(&self, placements: &BTreeMap<GroupId, Placement>) -> (u64, u64) {
        let leaders = self.leaders();
        let mut desired = 0;
        let mut caught_up = 0;
        for (group, placement) in placements {
            for node in placement.members() {
                desired += 1;
                let ready = |leader: &&Replica| leader.caught_up.contains(&node.to_string());
                caught_up += u64::from(leaders.get(group).is_some_and(ready));
            }
        }
        (desired, caught_up)
    }

    /// The log entries at which replicas have stopped, unless another replica has got past them.
    pub fn stopped_entries(&self) -> Vec<v1::StoppedEntry> {
        let mut stopped: BTreeMap<(u64, u64), Vec<String>> = BTreeMap::new();
        for (node, replica) in self.replicas().filter(|(_, it)| it.stopped_at > 0) {
            let nodes = stopped.entry((replica.group, replica.stopped_at)).or_default();
            nodes.push(node.to_string());
        }
        stopped.retain(|(group, index), _| {
            let mut replicas = self.replicas();
            !replicas.any(|(_, it)| it.group == *group && it.applied_index >= *index)
        });
        let entry = |((group, index), nodes)| v1::StoppedEntry { group, index, nodes };
        stopped.into_iter().map(entry).collect()
    }

    /// Whether the node responded.
    pub fn has_responded(&self, node: NodeId) -> bool {
        self.by_node.contains_key(&node)
    }

    /// Whether a node has verified that it stores nothing of a namespace that excludes its region.
    pub(crate) fn has_vacated(&self, node: NodeId, namespace: &str) -> bool {
        let report = self.by_node.get(&node);
        report.is_some_and(|report| report.vacated_namespaces.iter().any(|name| name == namespace))
    }

    /// The nodes of the catalog that did not respond.
    pub fn unreachable(&self, catalog: &ControlState) -> BTreeSet<NodeId> {
        catalog
            .nodes
            .keys()
            .copied()
            .filter(|node| !self.has_responded(*node))
            .collect()
    }

    /// The state of the artifacts at each leader's latest periodic check.
    pub fn artifacts(&self) -> v1::ArtifactHealth {
        self.by_node.values().filter_map(|report| report.artifacts).sum()
    }

    /// A node's machine details; `None` if it did not respond or runs an older release.
    pub fn machine(&self, node: NodeId) -> Option<&node_v1::Machine> {
        self.by_node.get(&node)?.machine.as_ref()
    }

    /// All replicas, by node and group.
    pub fn into_replicas(self) -> Vec<Replica> {
        let reports = self.by_node.into_values();
        reports.flat_map(|report| report.groups).collect()
    }

    /// Each group's leader replica. If two claim leadership, the higher term wins.
    pub fn leaders(&self) -> BTreeMap<GroupId, &Replica> {
        let mut leaders: BTreeMap<GroupId, &Replica> = BTreeMap::new();
        let replicas = self.replicas().map(|(_, replica)| replica);
        for replica in replicas.filter(|replica| replica.role == "leader") {
            let current = leaders.entry(GroupId::new(replica.group)).or_insert(replica);
            if current.term < replica.term {
                *current = replica;
            }
        }
        leaders
    }

    /// The replica that best knows each group's members: its leader, or else the one that has applied the most entries.
    fn best_informed(&self) -> BTreeMap<GroupId, &Replica> {
        let mut best: BTreeMap<GroupId, &Replica> = BTreeMap::new();
        let replicas = self.replicas().map(|(_, replica)| replica);
        for replica in replicas.filter(|replica| !replica.voters.is_empty()) {
            let current = best.entry(GroupId::new(replica.group)).or_insert(replica);
            if current.applied_index < replica.applied_index {
                *current = replica;
            }
        }
        best.extend(self.leaders());
        best
    }

    /// Describes a node, with the facts from the reports.
    pub fn describe(&self, node: &Node) -> v1::Node {
        let leaders = self.leaders();
        let id = node.id.to_string();
        let votes = self
            .best_informed()
            .values()
            .filter(|replica| replica.voters.contains(&id))
            .count();
        let leads = leaders.values().filter(|leader| leader.node == id).count();
        let observed = self.observed.as_ref();
        let silence = observed
            .and_then(|current| current.since_last_response.get(&node.id))
            .copied();
        let silence = silence
            .filter(|silence| *silence >= SILENCE_MIN)
            .unwrap_or_default();
        let report = self.by_node.get(&node.id);
        let machine = self.machine(node.id);
        v1::Node {
            clock_ahead_ms: report.map_or(0, |report| report.clock_ahead_ms),
            clock_doubted: report.is_some_and(|report| report.clock_doubted),
            certificate_ends_at_micros: report.map_or(0, |report| report.certificate_ends_at_micros),
            disk_bytes: machine.map_or(0, |machine| machine.disk_bytes),
            disk_free_bytes: machine.map_or(0, |machine| machine.disk_free_bytes),
            reclaimable_bytes: machine.map_or(0, |machine| machine.reclaimable_bytes),
            disk_full: machine.is_some_and(|machine| machine.disk_full),
            unheard_ms: u64::try_from(silence.as_millis()).unwrap_or(u64::MAX),
            dead: observed.is_some_and(|current| current.dead.contains(&node.id)),
            reachable: self.has_responded(node.id),
            replicas: votes as u64,
            leaders: leads as u64,
            ..node.clone().into()
        }
    }

    /// The groups of which a node is still a member, according to their leaders.
    pub fn groups_of(&self, node: NodeId) -> Vec<GroupId> {
        let id = node.to_string();
        let leaders = self.leaders().into_iter();
        let holding =
            leaders.filter(|(_, leader)| leader.voters.contains(&id) || leader.learners.contains(&id));
        holding.map(|(group, _)| group).collect()
    }
}

/// Whether a group's members are as desired.
pub fn is_settled(leader: &Replica, placement: &Placement) -> bool {
    let same = |found: &[String], desired: &BTreeSet<NodeId>| {
        found.iter().cloned().collect::<BTreeSet<_>>() == desired.iter().map(NodeId::to_string).collect()
    };
    same(&leader.voters, &placement.voters) && same(&leader.learners, &placement.learners) && !leader.joint
}

/// This node's report, without deployments.
pub fn local_report(context: &Context) -> node_v1::ReportReply {
    let clock = context.clock.assessment();
    node_v1::ReportReply {
        deployments: Vec::new(),
        groups: local_replicas(context),
        census: context.liveness.snapshot().map(|observed| observed.to_wire()),
        clock_ahead_ms: clock.ahead_micros / 1_000,
        clock_doubted: clock.is_suspect(),
        certificate_ends_at_micros: certificate_expires_at(&context.config),
        machine: Some(machine::describe_local(context)),
        artifacts: Some(context.metrics.artifacts.total()),
        vacated_namespaces: context.vacated.get().into_iter().collect(),
        fills: local_fills(context).into_iter().collect(),
    }
}

/// The progress of the views that are being filled from their streams, by ID. It is the sum over the nodes that respond.
pub async fn fills(context: &Context, caller: &Caller) -> BTreeMap<u64, v1::Fill> {
    let catalog = context.control.current();
    let reports = Reports::gather(context, caller, &catalog, REPORT_TIMEOUT).await;
    let mut fills = BTreeMap::<u64, v1::Fill>::new();
    for (view, fill) in reports.by_node.into_values().flat_map(|report| report.fills) {
        let total = fills.entry(view).or_default();
        total.events_done += fill.events_done;
        total.events_found += fill.events_found;
        total.has_more |= fill.has_more;
    }
    fills
}

fn local_fills(context: &Context) -> BTreeMap<u64, v1::Fill> {
    let mut fills = BTreeMap::new();
    for view in views_to_fill(context) {
        // Until this node has begun its groups, the others have only a part of the total.
        let pending = v1::Fill {
            has_more: true,
            ..v1::Fill::default()
        };
        fills.insert(view.get().into(), pending);
    }
    for progress in context.fills.lock().iter() {
        let fill = v1::Fill {
            events_done: progress.done,
            events_found: progress.found,
            has_more: progress.has_more,
        };
        fills.insert(progress.view.get().into(), fill);
    }
    fills
}

/// The new views of which this node fills a part.
fn views_to_fill(context: &Context) -> Vec<ViewId> {
    let catalog = context.control.current();
    let mut views = Vec::new();
    if catalog.version().lacks(ClusterFeature::LeaderMaintenance) {
        return views;
    }
    for view in catalog
        .views
        .values()
        .filter(|it| it.is_derived() && it.phase == Phase::Installing)
    {
        let stream = view
            .definition
            .stream
            .as_ref()
            .and_then(|it| catalog.views.get(it));
        let groups = stream.map(|it| catalog.slots.groups(it.span)).unwrap_or_default();
        if groups.into_iter().any(|group| context.groups.leads(group)) {
            views.push(view.id);
        }
    }
    views
}

/// Whether a node that reports this should lead groups: its clock is trusted, and its disk is not full.
pub fn may_lead(report: &node_v1::ReportReply) -> bool {
    !report.clock_doubted && report.machine.as_ref().is_none_or(|machine| !machine.disk_full)
}

/// When this node's certificate expires, in Unix microseconds; 0 if it has none.
pub fn certificate_expires_at(config: &Config) -> i64 {
    let subject = config.tls.as_ref().and_then(Identity::subject);
    subject.map_or(0, |subject| subject.expires_at.saturating_mul(1_000_000))
}

/// The replicas on this node.
pub fn local_replicas(context: &Context) -> Vec<Replica> {
    let host = context.groups.host();
    let node = context.groups.node();
    let statuses = host.groups();
    let catalog = context.control.current();
    let replicas = statuses.iter().map(|status| {
        let state = context.groups.statedb().group(status.group);
        let is_pending = catalog.slots.pending.contains_key(&status.group);
        let copied = if is_pending { state.copied_child().ok().flatten() } else { None };
        let is_parent = !catalog.slots.cuts_of(status.group).is_empty();
        Replica {
            bytes: state.bytes_in_files(),
            reads: context.groups.reads(status.group),
            copied_child: copied.map_or(0, GroupId::get),
            has_leftovers: is_parent && state.has_leftovers().unwrap_or(true),
            stopped_at: host.stopped_at(status.group).unwrap_or(0),
            ..replica(node, status)
        }
    });
    replicas.collect()
}

async fn fetch_report(
    context: &Context,
    caller: &Caller,
    node: NodeId,
    limit: Duration,
) -> Option<(NodeId, node_v1::ReportReply)> {
    let mut peer = context.peers.node_peer(node).ok()?;
    let request = caller.request(node_v1::ReportRequest {
        deployments: Some(node_v1::DeploymentFilter::default()),
    });
    let started = Instant::now();
    let reply = tokio::time::timeout(limit, peer.report(request))
        .await
        .ok()?
        .ok()?;
    context.peers.record_latency(node, started.elapsed());
    Some((node, reply.into_inner()))
}

fn replica(node: NodeId, status: &GroupStatus) -> Replica {
    let names = |nodes: &[NodeId]| nodes.iter().map(NodeId::to_string).collect();
    Replica {
        group: status.group.get(),
        node: node.to_string(),
        role: status.role.to_string(),
        term: status.term,
        leader: status.leader.map(|leader| leader.to_string()).unwrap_or_default(),
        voters: names(&status.voters),
        learners: names(&status.learners),
        last_log_index: status.last_log_index.unwrap_or(0),
        applied_index: status.applied_index.unwrap_or(0),
        snapshot_index: status.snapshot_index.unwrap_or(0),
        fault: status.fault.clone().unwrap_or_default(),
        damaged: status.corruption.clone().unwrap_or_default(),
        joint: status.joint,
        bytes: 0,
        reads: 0,
        copied_child: 0,
        has_leftovers: false,
        stopped_at: 0,
        caught_up: match status.role {
            Role::Leader => Members::from_status(node, status)
                .caught_up
                .iter()
                .map(NodeId::to_string)
                .collect(),
            Role::Follower | Role::Learner | Role::Candidate | Role::Stopped => Vec::new(),
        },
    }
}
