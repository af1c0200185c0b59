//! Degraded mode: whether a quorum still confirms this node's replicas, and what the node may do without one.
//!
//! Invariants: a reported staleness is an upper bound, or unknown. A node that may no longer belong to the serving cluster rejects
//! client requests until a quorum confirms it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use covey_cluster::{Lease, ReadPoint};
use covey_state::topology::NodeState;
use covey_state::{ClusterFeature, ClusterVersion, GroupId, Timestamp};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use super::GroupClient;
use super::confirmations::{Age, Confirmations};
use crate::error::Failure;

/// A replica is stale once no quorum has confirmed it for this long.
pub const STALE_AFTER: Duration = Duration::from_secs(2);
/// How long a starting node waits for a quorum before it reports readiness without one.
const START_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a request waits for the renewal of the membership lease, which takes at most two polls of the peers.
const LEASE_TIMEOUT: Duration = Duration::from_secs(5);

const HAS_LEFT: &str = "it is decommissioned, and no longer learns of changes to the cluster";

/// The state of a node that has stale replicas.
#[derive(Debug, Clone)]
pub struct Degraded {
    /// The groups whose local replicas no quorum has confirmed for [`STALE_AFTER`].
    pub groups: BTreeSet<GroupId>,
    /// The earliest of their last confirmations; `None` if one is unknown.
    pub since: Option<Timestamp>,
    /// Whether a peer reports that the control group has a quorum without this node.
    pub is_isolated: bool,
    /// The time since the earliest of their last confirmations.
    pub(super) age: Age,
}

/// What this node knows about the quorums of its groups. [`super::QuorumMonitor`] updates it.
pub(super) struct Quorum {
    pub(super) started: Instant,
    /// Whether [`QuorumState::degraded`] is set, so that requests to a healthy node take no lock.
    pub(super) is_degraded: AtomicBool,
    /// Notifies the requests that wait at startup.
    pub(super) changed: watch::Sender<()>,
    state: Mutex<QuorumState>,
}

/// The mutable part of [`Quorum`].
#[derive(Default)]
pub(super) struct QuorumState {
    pub(super) confirmations: Confirmations,
    pub(super) degraded: Option<Arc<Degraded>>,
    /// Why and since when the cluster rejects this node.
    pub(super) disowned: Option<(String, Instant)>,
    /// Whether every peer has been polled once since the start.
    has_polled_peers: bool,
}

impl Degraded {
    /// An upper bound on the staleness of every local replica; [`Duration::MAX`] if it is unknown.
    pub fn staleness(&self) -> Duration {
        self.age.at(Instant::now())
    }

    /// The state's name in responses.
    pub const fn label(&self) -> &'static str {
        if self.is_isolated { "isolated" } else { "no_quorum" }
    }
}

impl Quorum {
    pub(super) fn new() -> Self {
        Self {
            started: Instant::now(),
            is_degraded: AtomicBool::new(false),
            changed: watch::Sender::new(()),
            state: Mutex::default(),
        }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, QuorumState> {
        self.state.lock()
    }
}

impl GroupClient {
    /// The stale replicas of this node; `None` if it has none.
    pub fn degraded(&self) -> Option<Arc<Degraded>> {
        if !self.quorum.is_degraded.load(Ordering::Acquire) {
            return None;
        }
        self.quorum.lock().degraded.clone()
    }

    /// Whether a load balancer should send requests here. The survivors of an outage are ready, and an isolated node is not.
    pub fn is_ready(&self) -> bool {
        if self.exclusion().is_some() {
            return false;
        }
        if self.parts.control.is_caught_up() {
            return self.degraded().is_none_or(|degraded| !degraded.is_isolated);
        }
        let peer_has_quorum = self.quorum.lock().confirmations.peer_has_quorum(Instant::now());
        !self.is_starting()
            && self.is_stale(GroupId::CONTROL)
            && !peer_has_quorum
            && self.peers_report_quorum()
    }

    /// Checks that this node may serve clients. A node that has just started or was paused first polls its peers, which may know
    /// that it was removed.
    pub async fn check_serving(&self) -> Result<(), Failure> {
        if !self.parts.control.is_caught_up() {
            // Boxed, so that it does not enlarge the future of every request.
            Box::pin(self.wait_for_start()).await;
        }
        let host = &self.parts.host;
        if host.lease() == Lease::Expired
            && host.await_lease(Instant::now() + LEASE_TIMEOUT).await == Lease::Expired
        {
            return Err(Failure::Unavailable {
                what: format!("node {}", self.parts.node),
                source: Some("it has not asked its peers whether it is still a member".into()),
            });
        }
        self.check_present()?;
        match self.exclusion() {
            None => Ok(()),
            Some(reason) => Err(Failure::Unavailable {
                what: format!("node {}", self.parts.node),
                source: Some(format!("it does not serve without a quorum, because {reason}").into()),
            }),
        }
    }

    /// Whether this node is decommissioned and has lost the control group, which dismisses such a node if it seems dead. Its catalog then
    /// stays as it is, with its tokens and roles.
    pub fn has_left(&self) -> bool {
        let node = self.parts.node;
        let catalog = self.parts.control.current();
        let state = catalog.nodes.get(&node).map(|it| it.state);
        if state != Some(NodeState::Decommissioning) {
            return false;
        }
        // A dismissed learner may never receive its dismissal.
        self.parts.host.is_non_member(GroupId::CONTROL) || self.degraded().is_some_and(|it| it.is_isolated)
    }

    /// Fails if this node [has left](Self::has_left).
    pub fn check_present(&self) -> Result<(), Failure> {
        if !self.has_left() {
            return Ok(());
        }
        Err(Failure::Unavailable {
            what: format!("node {}", self.parts.node),
            source: Some(format!("{HAS_LEFT}; use another node").into()),
        })
    }

    /// Lowers the staleness of a read point to that of the replica's last recorded confirmation. The Raft host knows none after a
    /// restart, or after the replica has stopped leading.
    pub fn bound_staleness(&self, mut point: ReadPoint) -> ReadPoint {
        if point.staleness > STALE_AFTER {
            let state = self.quorum.lock();
            let recorded = state
                .confirmations
                .staleness(point.group, point.index, Instant::now());
            point.staleness = point.staleness.min(recorded);
        }
        point
    }

    /// The time since this node last saw a quorum of the control group; [`Duration::MAX`] if it is unknown.
    pub fn control_staleness(&self) -> Duration {
        self.quorum.lock().confirmations.control_staleness(Instant::now())
    }

    /// Records a peer's [`Self::control_staleness`], from a request that was sent at `sent_at`.
    pub fn record_peer_staleness(&self, staleness: Duration, sent_at: Instant) {
        let age = Age::new(staleness, sent_at);
        self.quorum.lock().confirmations.record_peer(age);
    }

    /// Records that every peer has responded or timed out.
    pub fn mark_peers_polled(&self) {
        self.quorum.lock().has_polled_peers = true;
        self.quorum.changed.send_replace(());
    }

    /// Records that the cluster no longer accepts this node. Until a quorum confirms the node again, it does not serve in degraded
    /// mode, even after a restart.
    pub fn disown(&self, reason: String) {
        self.quorum.lock().disowned = Some((reason, Instant::now()));
    }

    /// Whether the node has caught up since its start, and a quorum still confirms its replica of the control group.
    pub fn is_confirmed(&self) -> bool {
        self.parts.control.is_caught_up() && !self.is_stale(GroupId::CONTROL)
    }

    /// Waits until [`Self::is_confirmed`] holds. It is checked again after each pass of the quorum monitor.
    pub async fn wait_until_confirmed(&self) {
        let mut changed = self.quorum.changed.subscribe();
        while !self.is_confirmed() {
            if changed.changed().await.is_err() {
                return;
            }
        }
    }

    /// Whether a group of this node has lost its quorum. A replica that is only slow to apply its entries is stale too, but has a leader.
    pub(crate) fn has_outage(&self) -> bool {
        let is_lost = |group: &GroupId| match self.leader(*group) {
            None => true,
            Some(leader) if leader == self.parts.node => {
                let age = self.parts.host.quorum_age(*group);
                age.is_none_or(|it| it > STALE_AFTER)
            }
            Some(_) => false,
        };
        self.degraded().is_some_and(|it| it.groups.iter().any(is_lost))
    }

    /// Whether the local replica of a group is known to be stale.
    pub(super) fn is_stale(&self, group: GroupId) -> bool {
        self.degraded()
            .is_some_and(|degraded| degraded.groups.contains(&group))
    }

    /// Whether the node has started too recently to conclude that there is no quorum.
    pub(super) fn is_starting(&self) -> bool {
        self.quorum.started.elapsed() < START_TIMEOUT
    }

    /// Whether every peer would report a quorum. Earlier releases do not, and a rolling upgrade must wait for each node to catch up.
    fn peers_report_quorum(&self) -> bool {
        let catalog = self.parts.control.current();
        let mut peers = catalog
            .nodes
            .values()
            .filter(|node| node.state != NodeState::Removed && node.id != self.parts.node);
        catalog.version().supports(ClusterFeature::DegradedMode)
            || peers
                .all(|node| ClusterVersion::of_binary(&node.binary).supports(ClusterFeature::DegradedMode))
    }

    async fn wait_for_start(&self) {
        let mut changed = self.quorum.changed.subscribe();
        let is_decided = || {
            let has_polled_peers = self.quorum.lock().has_polled_peers;
            self.parts.control.is_caught_up()
                || !self.parts.host.is_initialized(GroupId::CONTROL)
                || has_polled_peers && self.exclusion().is_none()
        };
        let deadline = self.quorum.started + START_TIMEOUT;
        while !is_decided() {
            if !matches!(timeout_at(deadline, changed.changed()).await, Ok(Ok(()))) {
                return;
            }
        }
    }

    /// Why this node must not serve now.
    fn exclusion(&self) -> Option<String> {
        // Other fenced nodes may still confirm it.
        if self.parts.host.is_lease_revoked() {
            return Some("it was removed from the cluster".to_owned());
        }
        if self.has_left() {
            return Some(HAS_LEFT.to_owned());
        }
        if self.is_confirmed() {
            return None;
        }
        let disowned = self.quorum.lock().disowned.clone();
        if disowned.is_some() || self.parts.control.is_caught_up() {
            return disowned.map(|(reason, _)| reason);
        }
        let catalog = self.parts.control.current();
        let state = catalog.nodes.get(&self.parts.node).map(|node| node.state);
        if matches!(state, Some(NodeState::Decommissioning | NodeState::Removed)) {
            return Some("it was leaving the cluster when it stopped".to_owned());
        }
        catalog.is_fenced.then(|| "its cluster is fenced".to_owned())
    }
}
