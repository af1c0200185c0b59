//! Shared host state: groups, transport and cached leaders.

use std::collections::BTreeMap;
use std::sync::Arc;

use covey_state::{GroupId, NodeId};
use covey_storage::planted::{Bug, is_planted};
use parking_lot::{Mutex, RwLock};
use rand::seq::SliceRandom as _;
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;

use super::Stores;
use super::groups::{RebuildCause, Slot};
use crate::config::HostConfig;
use crate::error::Error;
use crate::identity::Identity;
use crate::machine::StateMachine;
use crate::metrics::HostMetrics;
use crate::replica::Replica;
use crate::replication::admission::Admission;
use crate::stores::activity::Activity;
use crate::stores::apply_queue::ApplyQueue;
use crate::stores::entry_stops::EntryStops;
use crate::stores::flush::StateFlush;
use crate::stores::pinned_views::PinnedViews;
use crate::stores::split_watch::GroupQueue;
use crate::transport::{PeerVerifier, Transport};

/// Maximum concurrent checksum requests per node. Each reads as fast as the disk allows.
const CHECKSUM_REQUESTS_MAX: usize = 2;

/// Shared host state.
pub(crate) struct Inner {
    pub(crate) identity: Identity,
    pub(crate) config: Arc<HostConfig>,
    pub(crate) consensus: Arc<openraft::Config>,
    pub(crate) stores: Stores,
    pub(crate) machine: Arc<dyn StateMachine>,
    pub(crate) transport: Arc<Transport>,
    pub(crate) gate: PeerVerifier,
    pub(crate) metrics: HostMetrics,
    pub(crate) admission: Admission,
    pub(crate) applies: ApplyQueue,
    pub(crate) activity: Activity,
    pub(crate) stops: EntryStops,
    /// Flushes of the state, shared by all groups.
    pub(crate) flush: StateFlush,
    /// When local replicas may start voting: one lease after startup, or immediately if the node had no groups.
    pub(crate) votes_from: Instant,
    pub(crate) snapshot_receives: Semaphore,
    /// Views of the groups at the last marks that they applied.
    pub(crate) pinned: Arc<PinnedViews>,
    /// Limits concurrent checksum requests.
    pub(crate) checksum_permits: Semaphore,
    /// The groups whose shard record may have changed.
    pub(crate) shard_changes: Arc<GroupQueue>,
    pub(super) slots: RwLock<BTreeMap<GroupId, Slot>>,
    pub(super) rebuild_history: Mutex<BTreeMap<GroupId, RebuildCause>>,
    /// Serializes opening and closing groups.
    pub(super) lifecycle_lock: tokio::sync::Mutex<()>,
    /// The last known leader of each group.
    leaders: Mutex<BTreeMap<GroupId, NodeId>>,
    pub(super) closing: watch::Sender<bool>,
}

impl Inner {
    /// A host without any group.
    pub(crate) fn new(
        config: HostConfig,
        identity: Identity,
        stores: Stores,
        machine: Arc<dyn StateMachine>,
    ) -> Result<Self, Error> {
        let consensus = config.consensus()?;
        let logs = stores.raftdb.groups();
        let is_restart = !logs
            .map_err(Error::storage("list the logs", GroupId::CONTROL))?
            .is_empty();
        let metrics = HostMetrics::new(config.registry.as_ref())?;
        let config = Arc::new(config);
        let flush = StateFlush::new(stores.statedb.clone());
        let transport = Transport::new(
            identity,
            Arc::clone(&config),
            metrics.clone(),
            stores.statedb.encryption().clone(),
        );
        Ok(Self {
            identity,
            consensus,
            stores,
            machine,
            gate: PeerVerifier::new(
                identity,
                transport.certificates.clone(),
                Arc::clone(&transport.fence),
            ),
            transport: Arc::new(transport),
            metrics,
            applies: ApplyQueue::default(),
            activity: Activity::default(),
            stops: EntryStops::default(),
            admission: Admission::new(&config),
            flush,
            votes_from: if is_restart && !is_planted(Bug::LeaseAfterRestart) {
                Instant::now() + config.election_max
            } else {
                Instant::now()
            },
            snapshot_receives: Semaphore::new(config.snapshot_receives_max),
            pinned: Arc::default(),
            checksum_permits: Semaphore::new(CHECKSUM_REQUESTS_MAX),
            shard_changes: Arc::default(),
            slots: RwLock::default(),
            rebuild_history: Mutex::default(),
            lifecycle_lock: tokio::sync::Mutex::default(),
            leaders: Mutex::default(),
            closing: watch::Sender::new(false),
            config,
        })
    }

    /// The running replica of a group.
    pub(crate) fn replica(&self, group: GroupId) -> Option<Arc<Replica>> {
        match self.slots.read().get(&group) {
            Some(Slot::Running(replica)) => Some(Arc::clone(replica)),
            Some(Slot::Failed(_) | Slot::Corrupt(_)) | None => None,
        }
    }

    /// Every running replica.
    pub(crate) fn replicas(&self) -> Vec<Arc<Replica>> {
        let slots = self.slots.read();
        let running = |slot: &Slot| match slot {
            Slot::Running(replica) => Some(Arc::clone(replica)),
            Slot::Failed(_) | Slot::Corrupt(_) => None,
        };
        slots.values().filter_map(running).collect()
    }

    /// The replica of a group, or why there is none.
    pub(crate) fn hosted(&self, group: GroupId) -> Result<Arc<Replica>, Error> {
        match self.slots.read().get(&group) {
            Some(Slot::Running(replica)) => replica.fault().map_or_else(|| Ok(Arc::clone(replica)), Err),
            Some(Slot::Failed(reason)) => Err(Error::Stopped {
                group,
                reason: reason.clone(),
            }),
            Some(Slot::Corrupt(reason)) => Err(Error::Corrupt {
                group,
                reason: reason.clone(),
            }),
            None => Err(Error::NotHosted { group }),
        }
    }

    /// The node that most likely leads a group.
    pub(crate) fn leader_guess(&self, group: GroupId) -> Option<NodeId> {
        let known = self.replica(group).and_then(|replica| replica.leader());
        known.or_else(|| self.leaders.lock().get(&group).copied())
    }

    /// Caches a group's leader.
    pub(crate) fn cache_leader(&self, group: GroupId, node: NodeId) {
        self.leaders.lock().insert(group, node);
    }

    /// Evicts a group's cached leader.
    pub(crate) fn forget_leader(&self, group: GroupId) {
        self.leaders.lock().remove(&group);
    }

    /// The members of a group as this node knows them, in random order.
    pub(crate) fn members(&self, group: GroupId) -> Vec<NodeId> {
        shuffled(
            self.replica(group)
                .map_or_else(Vec::new, |replica| replica.members()),
        )
    }

    /// This node and every peer, in random order.
    pub(crate) fn all_nodes(&self) -> Vec<NodeId> {
        let mut nodes = self.transport.peers();
        nodes.push(self.identity.node);
        shuffled(nodes)
    }

    /// A watch that turns true when the host begins to shut down.
    pub(crate) fn closing(&self) -> watch::Receiver<bool> {
        self.closing.subscribe()
    }

    /// Whether the host is shutting down.
    pub(crate) fn is_closing(&self) -> bool {
        *self.closing.borrow()
    }
}

fn shuffled(mut nodes: Vec<NodeId>) -> Vec<NodeId> {
    nodes.shuffle(&mut rand::rng());
    nodes
}
