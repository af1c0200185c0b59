//! Group membership. The placement planner runs here instead of on the control group's leader. Each node learns its decisions
//! with a delay, and runs the production passes of [`covey_cluster::Membership`] on the placement that it knows.

mod station;

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::time::Duration;

use covey_cluster::Peer;
use covey_state::placement::{Demand, Problem, place};
use covey_state::topology::{self, NodeState, Placement};
use covey_state::{NodeId, Timestamp};
use tokio::runtime::Runtime;
use tokio::time::{Instant, sleep};

use self::station::{Decisions, Station};
use super::World;
use crate::event::Event;
use crate::moment::Moment;
use crate::network::Network;
use crate::node::{GROUP, Node};
use crate::trace::Trace;
use crate::workload::Workload;

/// Milliseconds without power after which a node should not lead, and after which its replicas are rebuilt elsewhere.
const SILENT_AFTER_MS: u64 = 400;
const DEAD_AFTER_MS: u64 = 1_500;
/// The probability that a node learns of the newest decision at a check.
const HEARS: f64 = 0.5;
/// How often a node repeats each pass, on its own clock.
const PASS_EVERY: Duration = Duration::from_millis(100);
/// The timeout of the setup requests.
const FOUNDING_LIMIT: Duration = Duration::from_secs(60);

/// The planner's inputs and decisions.
pub(super) struct Membership {
    replication: u32,
    decisions: Decisions,
    /// Nodes that must give up their replicas.
    pub(super) leaving: BTreeSet<NodeId>,
    /// When each node was last seen running.
    heard: BTreeMap<NodeId, Moment>,
    /// The last incarnation of each node whose passes were started.
    staffed: BTreeMap<NodeId, u64>,
    /// Whether the setup requests were sent.
    opened: bool,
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
            heard: BTreeMap::new(),
            staffed: BTreeMap::new(),
            opened: false,
        }
    }

    /// The planned placement of the group.
    pub(super) fn decided(&self) -> Placement {
        self.decisions.lock().decided.clone()
    }

    /// Whether no replica is waiting to be rebuilt.
    pub(super) fn is_sound(&self) -> bool {
        self.decisions.lock().damaged.is_none()
    }

    /// Plans the placement again. Returns the voters if it has changed.
    fn decide(&mut self, now: Moment, nodes: &[Node]) -> Option<BTreeSet<NodeId>> {
        for node in nodes {
            let heard = self.heard.entry(node.id).or_insert(now);
            if node.is_up() {
                *heard = now;
            }
        }
        let unheard = |limit: u64| -> BTreeSet<NodeId> {
            let longer = |(_, heard): &(&NodeId, &Moment)| now.ms_since(**heard) >= limit;
            self.heard.iter().filter(longer).map(|(node, _)| *node).collect()
        };
        let problem = Problem {
            nodes: nodes.iter().map(|node| self.describe(node)).collect(),
            silent: unheard(SILENT_AFTER_MS),
            dead: unheard(DEAD_AFTER_MS),
            groups: BTreeMap::from([(GROUP, Demand::default())]),
            replication_factor: self.replication,
        };
        let mut decisions = self.decisions.lock();
        let before = BTreeMap::from([(GROUP, decisions.decided.clone())]);
        let placed = place(&problem, &before).remove(&GROUP)?;
        let changed = placed != decisions.decided;
        decisions.decided = placed.clone();
        (changed && placed.is_made()).then_some(placed.voters)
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
            state: if self.leaving.contains(&node) {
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
    fn staff(&mut self, nodes: &[Node], network: &Network, trace: &Trace) {
        for node in nodes {
            let Some((host, runtime)) = node.host() else {
                continue;
            };
            if self.staffed.insert(node.id, node.incarnation()) == Some(node.incarnation()) {
                continue;
            }
            let station = Station::new(
                node.peer(),
                self.decisions.clone(),
                network.clone(),
                trace.clone(),
            );
            let members = covey_cluster::Membership::new(host.clone(), station);
            self.decisions.lock().members.insert(node.id, members.clone());
            repeat(runtime, members.clone(), async |members| members.change_led());
            repeat(runtime, members.clone(), async |members| members.found().await);
            repeat(runtime, members.clone(), async |members| members.release().await);
            repeat(runtime, members, async |members| members.repair().await);
        }
    }

    /// Sends the setup requests from the group's creator.
    fn open(&mut self, nodes: &[Node]) {
        let Some(maker) = self.decided().maker.filter(|_| !self.opened) else {
            return;
        };
        let maker = nodes.iter().find(|node| node.id == maker);
        let Some((host, runtime)) = maker.and_then(Node::host) else {
            return;
        };
        self.opened = true;
        let host = host.clone();
        runtime.spawn(async move {
            for request in Workload::founding() {
                drop(
                    host.propose(GROUP, request, Instant::now() + FOUNDING_LIMIT)
                        .await,
                );
            }
        });
    }
}

/// Repeats a pass for as long as the node runs.
fn repeat<P>(
    runtime: &Runtime,
    members: covey_cluster::Membership<Station>,
    pass: impl Fn(covey_cluster::Membership<Station>) -> P + Send + 'static,
) where
    P: Future<Output = ()> + Send,
{
    runtime.spawn(async move {
        loop {
            pass(members.clone()).await;
            // sleep: this is simulated time, which passes quickly.
            sleep(PASS_EVERY).await;
        }
    });
}

impl World {
    /// Replans the placement and advances everything that depends on it.
    pub(super) fn keep_members(&mut self) {
        if let Some(voters) = self.membership.decide(self.now, &self.nodes) {
            self.trace.event(Event::Placed { voters });
        }
        self.membership.staff(&self.nodes, &self.network, &self.trace);
        self.membership.open(&self.nodes);
        self.find_damage();
        let mut decisions = self.membership.decisions.lock();
        let decided = decisions.decided.clone();
        for node in &self.nodes {
            if self.chance.happens(HEARS) {
                decisions.heard.insert(node.id, decided.clone());
            }
        }
    }

    /// Corrupts a node's replica. Only one is corrupt at a time, because the others must form a quorum.
    pub(super) fn damage(&self, node: NodeId) {
        self.membership.decisions.lock().damaged.get_or_insert(node);
    }

    /// Reports the corruption to the affected node, and again after each restart until the replica is erased.
    fn find_damage(&self) {
        let damaged = self.membership.decisions.lock().damaged;
        let node = self.nodes.iter().find(|node| Some(node.id) == damaged);
        let Some((node, (host, _))) = node.and_then(|node| Some((node, node.host()?))) else {
            return;
        };
        if node.status().is_some() {
            host.found_damaged(GROUP, "a block does not match its checksum");
        } else {
            self.membership.decisions.lock().damaged = None;
        }
    }
}
