//! Group membership. The placement planner runs here instead of on the control group's leader. Each node learns its decisions
//! with a delay, and runs the production passes of [`covey_cluster::Membership`] on the placement that it knows.

mod peer_calls;

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::time::Duration;

use covey_cluster::Peer;
use covey_placement::{Demand, Problem, place};
use covey_state::topology::split::SlotTable;
use covey_state::topology::{self, NodeState, Placement};
use covey_state::{GroupId, NodeId, Timestamp};
use tokio::runtime::Runtime;
use tokio::time::{Instant, sleep};

use self::peer_calls::{Decisions, NodeView, SimPeerCalls};
use super::Simulation;
use crate::event::Event;
use crate::network::Network;
use crate::node::{GROUP, Node};
use crate::sim_time::SimTime;
use crate::splits::SPAN;
use crate::trace::Trace;
use crate::workload::Workload;

/// Milliseconds without power after which a node should not lead, and after which its replicas are rebuilt elsewhere.
const SILENT_AFTER_MS: u64 = 400;
const DEAD_AFTER_MS: u64 = 1_500;
/// The probability that a node learns of the newest decision at a check.
const PROPAGATION_PROBABILITY: f64 = 0.5;
/// How often a node repeats each pass, on its own clock.
const PASS_INTERVAL: Duration = Duration::from_millis(100);
/// The timeout of the setup requests.
const SETUP_TIMEOUT: Duration = Duration::from_secs(60);

/// The planner's inputs and decisions.
pub(super) struct Membership {
    replication: u32,
    decisions: Decisions,
    /// Nodes that must give up their replicas.
    pub(super) leaving: BTreeSet<NodeId>,
    /// Nodes that a recovery has removed.
    pub(super) removed: BTreeSet<NodeId>,
    /// When each node was last seen running.
    last_seen: BTreeMap<NodeId, SimTime>,
    /// The last incarnation of each node whose passes were started.
    started_incarnations: BTreeMap<NodeId, u64>,
    /// Whether the setup requests were sent.
    setup_sent: bool,
}

impl Membership {
    /// `first` is the node that creates the group.
    pub(super) fn new(replication: u32, first: NodeId) -> Self {
        let placement = Placement {
            revision: 1,
            voters: [first].into(),
            preferred_leader: Some(first),
            ..Placement::default()
        };
        Self {
            replication,
            decisions: Decisions::new(placement),
            leaving: BTreeSet::new(),
            removed: BTreeSet::new(),
            last_seen: BTreeMap::new(),
            started_incarnations: BTreeMap::new(),
            setup_sent: false,
        }
    }

    /// The planned placement of each published group.
    pub(super) fn placements(&self) -> BTreeMap<GroupId, Placement> {
        self.decisions.lock().placements.clone()
    }

    /// The membership of a running node, once its passes have started.
    pub(super) fn of(&self, node: &Node) -> Option<covey_cluster::Membership<SimPeerCalls>> {
        let is_started = node.is_up() && self.started_incarnations.get(&node.id) == Some(&node.incarnation());
        if is_started { self.decisions.members_of(node.id) } else { None }
    }

    /// Whether no replica is waiting to be rebuilt.
    pub(super) fn is_healthy(&self) -> bool {
        self.decisions.lock().corrupt.is_none()
    }

    /// Plans the placements again. Returns the voters of those that have changed.
    fn replan(
        &mut self,
        now: SimTime,
        nodes: &[Node],
        table: &SlotTable,
    ) -> Vec<(GroupId, BTreeSet<NodeId>)> {
        for node in nodes {
            let last_seen = self.last_seen.entry(node.id).or_insert(now);
            if node.is_up() {
                *last_seen = now;
            }
        }
        let down_for = |limit: u64| -> BTreeSet<NodeId> {
            let expired = |(_, last_seen): &(&NodeId, &SimTime)| now.ms_since(**last_seen) >= limit;
            self.last_seen
                .iter()
                .filter(expired)
                .map(|(node, _)| *node)
                .collect()
        };
        let problem = Problem {
            nodes: nodes.iter().map(|node| self.describe(node)).collect(),
            unresponsive: down_for(SILENT_AFTER_MS),
            dead: down_for(DEAD_AFTER_MS),
            groups: table
                .groups(SPAN)
                .into_iter()
                .map(|group| (group, Demand::default()))
                .collect(),
            replication_factor: self.replication,
        };
        let mut decisions = self.decisions.lock();
        // A published child starts with its parent's placement. Parents have lower numbers.
        for cut in table.cuts.values().flatten() {
            if let Some(parent) = decisions.placements.get(&cut.parent).cloned() {
                decisions.placements.entry(cut.child).or_insert(parent);
            }
        }
        let mut changed = Vec::new();
        for (group, placed) in place(&problem, &decisions.placements) {
            if decisions.placements.get(&group) != Some(&placed) && placed.is_created() {
                changed.push((group, placed.voters.clone()));
            }
            decisions.placements.insert(group, placed);
        }
        changed
    }

    fn describe(&self, node: &Node) -> topology::Node {
        let Peer {
            node,
            peer_addr,
            api_addr,
        } = node.peer();
        topology::Node {
            id: node,
            peer_addr,
            api_addr,
            region: String::new(),
            zone: node.to_string(),
            binary: String::new(),
            state: if self.removed.contains(&node) {
                NodeState::Removed
            } else if self.leaving.contains(&node) {
                NodeState::Decommissioning
            } else {
                NodeState::Active
            },
            joined_at: Timestamp::from_micros(0),
            certificate: None,
            serves_only: false,
        }
    }

    /// Starts the passes on every node that has started since the last check. A node's known placement survives restarts.
    fn start_passes(&mut self, nodes: &[Node], network: &Network, trace: &Trace) {
        for node in nodes {
            let Some((host, runtime)) = node.host() else {
                continue;
            };
            if self.started_incarnations.insert(node.id, node.incarnation()) == Some(node.incarnation()) {
                continue;
            }
            let peer_calls = SimPeerCalls::new(
                node.peer(),
                self.decisions.clone(),
                network.clone(),
                trace.clone(),
            );
            let members = covey_cluster::Membership::new(host.clone(), peer_calls);
            self.decisions.lock().members.insert(node.id, members.clone());
            let failures = tokio::sync::watch::Sender::new(BTreeMap::new());
            repeat(runtime, members.clone(), move |members| {
                std::future::ready(members.reconcile(&failures))
            });
            repeat(runtime, members.clone(), async |members| {
                members.bootstrap_groups().await
            });
            repeat(runtime, members.clone(), async |members| members.release().await);
            repeat(runtime, members.clone(), async |members| members.repair().await);
            let id = node.id;
            let decisions = self.decisions.clone();
            repeat(runtime, members.clone(), move |members| {
                let table = decisions.known_table(id);
                async move { members.rejoin_children(&table).await }
            });
            let gateway = node.gateway();
            let decisions = self.decisions.clone();
            repeat(runtime, members, move |_| {
                let gateway = gateway.clone();
                let is_coordinator = decisions.lock().coordinator == Some(id);
                async move {
                    if is_coordinator {
                        gateway.coordinate().await;
                    }
                }
            });
        }
    }

    /// Sends the setup requests from the group's creator.
    fn send_setup(&mut self, nodes: &[Node]) {
        let maker = self
            .placements()
            .get(&GROUP)
            .and_then(|placement| placement.maker);
        if self.setup_sent {
            return;
        }
        let Some(creator) = maker else {
            return;
        };
        let creator = nodes.iter().find(|node| node.id == creator);
        let Some((host, runtime)) = creator.and_then(Node::host) else {
            return;
        };
        self.setup_sent = true;
        let host = host.clone();
        runtime.spawn(async move {
            for request in Workload::setup_requests() {
                drop(host.propose(GROUP, request, Instant::now() + SETUP_TIMEOUT).await);
            }
        });
    }
}

/// Repeats a pass for as long as the node runs.
fn repeat<P>(
    runtime: &Runtime,
    members: covey_cluster::Membership<SimPeerCalls>,
    pass: impl Fn(covey_cluster::Membership<SimPeerCalls>) -> P + Send + 'static,
) where
    P: Future + Send,
{
    runtime.spawn(async move {
        loop {
            // The next pass retries after a failure.
            drop(pass(members.clone()).await);
            // sleep: this is simulated time, which passes quickly.
            sleep(PASS_INTERVAL).await;
        }
    });
}

impl Simulation {
    /// Replans the placement and advances everything that depends on it.
    pub(super) fn reconcile_members(&mut self) {
        let table = self.control.table();
        for (group, voters) in self.membership.replan(self.now, &self.nodes, &table) {
            self.trace.event_in(group, Event::Placed { voters });
        }
        self.membership
            .start_passes(&self.nodes, &self.network, &self.trace);
        self.membership.send_setup(&self.nodes);
        self.report_corruption();
        let mut decisions = self.membership.decisions.lock();
        // The coordinator changes constantly, so that several of them work on one split.
        decisions.coordinator = self.rng.pick(&self.nodes).map(|node| node.id);
        let view = NodeView {
            placements: decisions.placements.clone(),
            table,
        };
        for node in &self.nodes {
            if self.rng.gen_bool(PROPAGATION_PROBABILITY) && !self.membership.removed.contains(&node.id) {
                decisions.node_views.insert(node.id, view.clone());
            }
        }
    }

    /// Corrupts a node's replica. The others must form a quorum, so only one is corrupt at a time, and a child is spared while a
    /// voter lacks its replica.
    pub(super) fn corrupt_replica(&self, node: NodeId, group: GroupId) {
        let statuses: BTreeMap<NodeId, _> = self
            .nodes
            .iter()
            .filter_map(|node| Some((node.id, node.status(group)?)))
            .collect();
        let mut voters = statuses.values().flat_map(|status| &status.voters);
        if group == GROUP
            || (statuses.contains_key(&node) && voters.all(|voter| statuses.contains_key(voter)))
        {
            self.membership
                .decisions
                .lock()
                .corrupt
                .get_or_insert((node, group));
        }
    }

    /// Reports the corruption to the affected node, and again after each restart until the replica is erased.
    fn report_corruption(&self) {
        let Some((id, group)) = self.membership.decisions.lock().corrupt else {
            return;
        };
        let node = self.nodes.iter().find(|node| node.id == id);
        let Some((host, _)) = node.and_then(Node::host) else {
            return;
        };
        if host.group(group).is_some() {
            host.mark_corrupt(group, "a block does not match its checksum");
        } else {
            self.membership.decisions.lock().corrupt = None;
        }
    }
}
