//! Membership RPCs over the simulated network, and each node's view of the placement.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use covey_cluster::membership::{MemberStatus, MembershipAction, MembershipError, PeerReport};
use covey_cluster::survey::ReplicaSurvey;
use covey_cluster::{Membership, Peer, PeerCalls, Probation, Step};
use covey_state::topology::Placement;
use covey_state::topology::split::SlotTable;
use covey_state::{GroupId, NodeId};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, timeout, timeout_at};

use crate::event::Event;
use crate::network::Network;
use crate::node::{GROUP, address_of};
use crate::splits::SplitEvent;
use crate::trace::Trace;

/// Stands in for the control group. Clones share it.
#[derive(Clone)]
pub(super) struct Decisions(Arc<Mutex<ControlState>>);

/// The planned placement and each node's view of it.
pub(super) struct ControlState {
    /// The planned placement of each published group.
    pub(super) placements: BTreeMap<GroupId, Placement>,
    /// The decisions that each node knows.
    pub(super) node_views: BTreeMap<NodeId, NodeView>,
    /// The replica that is corrupt and has to be rebuilt.
    pub(super) corrupt: Option<(NodeId, GroupId)>,
    /// The node that advances pending splits.
    pub(super) coordinator: Option<NodeId>,
    /// The membership of each node, since its latest start.
    pub(super) members: BTreeMap<NodeId, Membership<SimPeerCalls>>,
}

/// A node's copy of the control group's state.
#[derive(Clone)]
pub(super) struct NodeView {
    pub(super) placements: BTreeMap<GroupId, Placement>,
    pub(super) table: SlotTable,
}

impl Decisions {
    pub(super) fn new(placement: Placement) -> Self {
        Self(Arc::new(Mutex::new(ControlState {
            placements: BTreeMap::from([(GROUP, placement)]),
            coordinator: None,
            node_views: BTreeMap::new(),
            corrupt: None,
            members: BTreeMap::new(),
        })))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, ControlState> {
        self.0.lock()
    }

    /// The slot table that a node knows.
    pub(super) fn known_table(&self, node: NodeId) -> SlotTable {
        let table = self.lock().node_views.get(&node).map(|view| view.table.clone());
        table.unwrap_or_default()
    }

    pub(super) fn members_of(&self, node: NodeId) -> Option<Membership<SimPeerCalls>> {
        self.lock().members.get(&node).cloned()
    }
}

/// One node's client for membership RPCs.
#[derive(Clone)]
pub(in crate::world) struct SimPeerCalls {
    local: Peer,
    decisions: Decisions,
    network: Network,
    trace: Trace,
}

impl SimPeerCalls {
    pub(super) fn new(local: Peer, decisions: Decisions, network: Network, trace: Trace) -> Self {
        Self {
            local,
            decisions,
            network,
            trace,
        }
    }

    /// Reports that a leader has allowed this node to erase its replica of a child. A crash may hide the erasure itself.
    fn allow_erasure(&self, group: GroupId) {
        if group != GROUP {
            let node = self.local.node;
            self.trace.event_in(group, Event::Forgot { node });
        }
    }

    /// Runs `handler` on another node, with its membership, over the network.
    async fn call_peer<T, F, P>(&self, node: NodeId, handler: F) -> Option<T>
    where
        T: Send + 'static,
        F: FnOnce(Membership<Self>) -> P + Send + 'static,
        P: Future<Output = T> + Send,
    {
        let decisions = self.decisions.clone();
        let work = async move { Some(handler(decisions.members_of(node)?).await) };
        self.network
            .run_remote(self.local.node, node, work)
            .await
            .flatten()
    }
}

impl PeerCalls for SimPeerCalls {
    fn placed_groups(&self) -> Vec<GroupId> {
        let decisions = self.decisions.lock();
        let view = decisions.node_views.get(&self.local.node);
        view.map(|view| view.placements.keys().copied().collect())
            .unwrap_or_default()
    }

    fn placement(&self, group: GroupId) -> Option<Placement> {
        let decisions = self.decisions.lock();
        decisions
            .node_views
            .get(&self.local.node)?
            .placements
            .get(&group)
            .cloned()
    }

    fn peer(&self, node: NodeId) -> Option<Peer> {
        Some(address_of(node))
    }

    /// Mirrors the control group's state machine.
    async fn claim(&self, group: GroupId) -> Result<bool, MembershipError> {
        let mut decisions = self.decisions.lock();
        let Some(placement) = decisions.placements.get_mut(&group) else {
            return Ok(false);
        };
        let creator = placement.maker.or(placement.voters.first().copied());
        if creator == Some(self.local.node) && !placement.is_created() {
            placement.maker = creator;
            placement.revision += 1;
        }
        Ok(creator == Some(self.local.node))
    }

    /// Simulated groups keep all their data in the log.
    async fn prepare_voters(&self, _: GroupId, _: &BTreeSet<NodeId>) -> Result<(), MembershipError> {
        Ok(())
    }

    async fn report(&self, node: NodeId, limit: Duration) -> Option<PeerReport> {
        let call = self.call_peer(node, async |members| members.local_report());
        timeout(limit, call).await.ok()?
    }

    async fn survey(&self, node: NodeId, limit: Duration) -> Option<BTreeMap<GroupId, ReplicaSurvey>> {
        let call = self.call_peer(node, async |members| members.survey());
        timeout(limit, call).await.ok()?
    }

    async fn open_replica(
        &self,
        node: NodeId,
        group: GroupId,
        probation: Probation,
        deadline: Instant,
    ) -> Result<(), MembershipError> {
        let trace = self.trace.clone();
        let call = self.call_peer(node, move |members| async move {
            trace.split_event(SplitEvent::Admitting(node, group));
            let opened = members.open_replica(group, probation).await;
            trace.split_event(SplitEvent::Admitted(node, group));
            opened
        });
        let opened = timeout_at(deadline, call).await.ok().flatten();
        opened.unwrap_or_else(|| Err(MembershipError::Unavailable(format!("node {node}"))))
    }

    async fn part_here(&self, leader: NodeId, group: GroupId, deadline: Instant) -> MemberStatus {
        let local = self.local.node;
        let limit = deadline.saturating_duration_since(Instant::now());
        let call = self.call_peer(leader, async move |members| {
            members.member_status(group, local, Instant::now() + limit).await
        });
        let part = timeout_at(deadline, call).await.ok().flatten();
        if part == Some(MemberStatus::NonMember) {
            self.allow_erasure(group);
        }
        part.unwrap_or(MemberStatus::Unknown)
    }

    async fn dismiss(
        &self,
        leader: NodeId,
        group: GroupId,
        deadline: Instant,
    ) -> Result<(), MembershipError> {
        let local = self.local.node;
        let limit = deadline.saturating_duration_since(Instant::now());
        let call = self.call_peer(leader, async move |members| {
            members.dismiss(group, local, Instant::now() + limit).await
        });
        let dismissed = timeout_at(deadline, call).await.ok().flatten();
        if matches!(dismissed, Some(Ok(()))) {
            self.allow_erasure(group);
        }
        dismissed.unwrap_or_else(|| Err(MembershipError::Unavailable(format!("node {leader}"))))
    }

    fn note(&self, group: GroupId, act: &MembershipAction) {
        let node = self.local.node;
        self.trace.line(format_args!("{node} in {group}: {act:?}"));
        match act.clone() {
            MembershipAction::Take(Step::Vote(voters)) | MembershipAction::Begin(voters) => {
                self.trace.event_in(group, Event::VotersRequested { voters });
            }
            MembershipAction::LetGo(node, voters) => {
                self.trace.event_in(group, Event::LetGo { node });
                self.trace.event_in(group, Event::VotersRequested { voters });
            }
            MembershipAction::Erased => {
                self.decisions
                    .lock()
                    .corrupt
                    .take_if(|corrupt| *corrupt == (node, group));
                self.trace.split_event(SplitEvent::Erased(node, group));
                self.trace.event_in(group, Event::Forgot { node });
            }
            MembershipAction::Take(Step::Admit(_) | Step::Dismiss(_) | Step::HandOver(_)) => {}
        }
    }
}
