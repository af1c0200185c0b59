//! Membership RPCs over the simulated network, and each node's view of the placement.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use covey_cluster::membership::{Act, Obstacle, Part, PeerReport};
use covey_cluster::{Membership, Peer, PeerCalls, Probation, Step};
use covey_state::topology::Placement;
use covey_state::{GroupId, NodeId};
use tokio::time::{Instant, timeout, timeout_at};

use crate::event::Event;
use crate::network::Network;
use crate::node::{GROUP, address_of};
use crate::trace::Trace;

/// Stands in for the control group. Clones share it.
#[derive(Clone)]
pub(super) struct Decisions(Arc<Mutex<Decided>>);

/// The planned placement and each node's view of it.
pub(super) struct Decided {
    /// The planned placement of the group.
    pub(super) decided: Placement,
    /// The placement that each node knows.
    pub(super) heard: BTreeMap<NodeId, Placement>,
    /// The node whose replica is corrupt and has to be rebuilt.
    pub(super) damaged: Option<NodeId>,
    /// The membership of each node, since its latest start.
    pub(super) members: BTreeMap<NodeId, Membership<Station>>,
}

impl Decisions {
    pub(super) fn new(decided: Placement) -> Self {
        Self(Arc::new(Mutex::new(Decided {
            decided,
            heard: BTreeMap::new(),
            damaged: None,
            members: BTreeMap::new(),
        })))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Decided> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn members_of(&self, node: NodeId) -> Option<Membership<Station>> {
        self.lock().members.get(&node).cloned()
    }
}

/// One node's client for membership RPCs.
#[derive(Clone)]
pub(super) struct Station {
    here: Peer,
    decisions: Decisions,
    network: Network,
    trace: Trace,
}

impl Station {
    pub(super) fn new(here: Peer, decisions: Decisions, network: Network, trace: Trace) -> Self {
        Self {
            here,
            decisions,
            network,
            trace,
        }
    }

    /// Runs `question` on another node, with its membership, over the network.
    async fn ask<T, F, P>(&self, node: NodeId, question: F) -> Option<T>
    where
        T: Send + 'static,
        F: FnOnce(Membership<Self>) -> P + Send + 'static,
        P: Future<Output = T> + Send,
    {
        let decisions = self.decisions.clone();
        let work = async move { Some(question(decisions.members_of(node)?).await) };
        self.network.ask((self.here.node, node), work).await.flatten()
    }
}

impl PeerCalls for Station {
    fn placed_groups(&self) -> Vec<GroupId> {
        vec![GROUP]
    }

    fn placement(&self, _: GroupId) -> Option<Placement> {
        self.decisions.lock().heard.get(&self.here.node).cloned()
    }

    fn peer(&self, node: NodeId) -> Option<Peer> {
        Some(address_of(node))
    }

    /// Mirrors the control group's state machine.
    async fn claim(&self, _: GroupId) -> Result<bool, Obstacle> {
        let mut decisions = self.decisions.lock();
        let decided = &mut decisions.decided;
        let maker = decided.maker.or(decided.voters.first().copied());
        if maker == Some(self.here.node) && !decided.is_made() {
            decided.maker = maker;
            decided.revision += 1;
        }
        Ok(maker == Some(self.here.node))
    }

    /// Simulated groups keep all their data in the log.
    async fn prepare_voters(&self, _: GroupId, _: &BTreeSet<NodeId>) -> Result<(), Obstacle> {
        Ok(())
    }

    async fn report(&self, node: NodeId, limit: Duration) -> Option<PeerReport> {
        let asked = self.ask(node, async |members| members.report_here());
        timeout(limit, asked).await.ok()?
    }

    async fn open_replica(
        &self,
        node: NodeId,
        group: GroupId,
        probation: Probation,
        deadline: Instant,
    ) -> Result<(), Obstacle> {
        let asked = self.ask(node, async move |members| {
            members.open_replica(group, probation).await
        });
        let opened = timeout_at(deadline, asked).await.ok().flatten();
        opened.unwrap_or_else(|| Err(Obstacle::Waits(format!("node {node}"))))
    }

    async fn part_here(&self, leader: NodeId, group: GroupId, deadline: Instant) -> Part {
        let here = self.here.node;
        let limit = deadline.saturating_duration_since(Instant::now());
        let asked = self.ask(leader, async move |members| {
            members.part_of(group, here, Instant::now() + limit).await
        });
        let part = timeout_at(deadline, asked).await.ok().flatten();
        part.unwrap_or(Part::Unknown)
    }

    async fn dismiss(&self, leader: NodeId, group: GroupId, deadline: Instant) -> Result<(), Obstacle> {
        let here = self.here.node;
        let limit = deadline.saturating_duration_since(Instant::now());
        let asked = self.ask(leader, async move |members| {
            members.dismiss(group, here, Instant::now() + limit).await
        });
        let dismissed = timeout_at(deadline, asked).await.ok().flatten();
        dismissed.unwrap_or_else(|| Err(Obstacle::Waits(format!("node {leader}"))))
    }

    fn note(&self, _: GroupId, act: &Act) {
        let node = self.here.node;
        self.trace.line(format_args!("{node}: {act:?}"));
        match act.clone() {
            Act::Take(Step::Vote(voters)) | Act::Begin(voters) => {
                self.trace.event(Event::VotersAsked { voters });
            }
            Act::LetGo(node, voters) => {
                self.trace.event(Event::LetGo { node });
                self.trace.event(Event::VotersAsked { voters });
            }
            Act::Erased => {
                self.decisions.lock().damaged.take_if(|damaged| *damaged == node);
                self.trace.event(Event::Forgot { node });
            }
            Act::Take(Step::Admit(_) | Step::Dismiss(_) | Step::HandOver(_)) => {}
        }
    }
}
