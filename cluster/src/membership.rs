//! Reconciles each group's membership with its placement.
//!
//! A group's leader moves one step at a time towards the placement (`reconcile`). Each node erases replicas that are no longer
//! needed (`release`), rebuilds corrupt ones from peers (`repair`), and creates the new groups assigned to it (`bootstrap`). Each
//! is a pass that the node repeats. Only an operator starts the recovery of a group without a quorum (`recover`).
//!
//! Invariant: passes are stateless. Each compares the current members with the placement, so it resumes after any crash, and
//! every step is idempotent.

mod bootstrap;
mod error;
mod hand_over;
mod limiter;
mod peer_calls;
mod reconcile;
mod recover;
mod rejoin;
mod release;
mod repair;
mod split;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use covey_state::topology::Placement;
use covey_state::{GroupId, NodeId};
use parking_lot::Mutex;
use tokio::time::Instant;

pub use error::MembershipError;
pub use peer_calls::{MemberStatus, MembershipAction, PeerCalls, PeerReport};
pub use recover::Recovery;
pub use repair::try_each_candidate;
pub use split::{SplitCalls, advance_split};

use crate::host::Host;
use crate::read::Consistency;
use crate::recovery::probation::Probation;
use crate::status::{GroupStatus, Role};
use limiter::RoundRobinLimiter;

/// Maximum concurrent membership changes per node.
const CHANGES_MAX: usize = 4;
/// Maximum concurrent leadership transfers per node.
const HAND_OVERS_MAX: usize = 8;
/// Maximum replicas catching up concurrently per node.
const CATCH_UPS_MAX: usize = 4;

/// Manages the membership of a node's groups. Clones share it.
pub struct Membership<C> {
    host: Host,
    calls: C,
    shared: Arc<Shared>,
}

struct Shared {
    /// Groups that this node leads and is changing.
    changing: Mutex<BTreeSet<GroupId>>,
    /// Groups that this node is recovering.
    recovering: Mutex<BTreeSet<GroupId>>,
    /// Held while a replica is opened or erased here.
    replicas: tokio::sync::Mutex<()>,
    /// The last logged rebuild failure of each corrupt replica.
    unrepaired: Mutex<BTreeMap<GroupId, String>>,
    changes: RoundRobinLimiter,
    hand_overs: RoundRobinLimiter,
}

impl<C: Clone> Clone for Membership<C> {
    fn clone(&self) -> Self {
        Self {
            host: self.host.clone(),
            calls: self.calls.clone(),
            shared: Arc::clone(&self.shared),
        }
    }
}

/// Marks a membership change as in progress until dropped.
struct ChangeGuard {
    shared: Arc<Shared>,
    group: GroupId,
}

impl Drop for ChangeGuard {
    fn drop(&mut self) {
        self.shared.changing.lock().remove(&self.group);
    }
}

impl<C: PeerCalls> Membership<C> {
    /// The membership of the groups on `host`.
    pub fn new(host: Host, calls: C) -> Self {
        Self {
            host,
            calls,
            shared: Arc::new(Shared {
                changing: Mutex::default(),
                recovering: Mutex::default(),
                replicas: tokio::sync::Mutex::default(),
                unrepaired: Mutex::default(),
                changes: RoundRobinLimiter::new(CHANGES_MAX),
                hand_overs: RoundRobinLimiter::new(HAND_OVERS_MAX),
            }),
        }
    }

    /// Opens an empty replica of a group. The leader of the group requests this before it admits this node.
    ///
    /// # Errors
    /// [`MembershipError::Unavailable`] when this node leads the group or has too many replicas catching up, [`MembershipError::Host`] when the store
    /// fails.
    pub async fn open_replica(&self, group: GroupId, probation: Probation) -> Result<(), MembershipError> {
        let _guard = self.shared.replicas.lock().await;
        let existing = self.host.group(group);
        // The request comes from another leader. One of the two is out of date, and it may be the other one.
        if existing
            .as_ref()
            .is_some_and(|status| status.role == Role::Leader)
        {
            let resource = format!("a replica slot for group {group}, which this node leads,");
            return Err(MembershipError::Unavailable(resource));
        }
        if existing.is_none() && self.catching_up_count().await >= CATCH_UPS_MAX {
            let resource =
                format!("a replica slot for group {group}, with {CATCH_UPS_MAX} already catching up,");
            return Err(MembershipError::Unavailable(resource));
        }
        crash_point!("move::opening");
        self.host.admit_group(group, probation).await?;
        crash_point!("move::opened");
        Ok(())
    }

    /// Replicas on this node that have not caught up with their group yet.
    async fn catching_up_count(&self) -> usize {
        let mut count = 0;
        let groups = self.host.groups();
        for status in groups.iter().filter(|status| status.role == Role::Learner) {
            let local = self
                .host
                .read(status.group, Consistency::Local, Instant::now())
                .await;
            count += usize::from(local.map_or(true, |point| point.staleness == Duration::MAX));
        }
        count
    }

    /// Whether `node` belongs to a group that this node leads.
    pub async fn member_status(&self, group: GroupId, node: NodeId, deadline: Instant) -> MemberStatus {
        if !self.leads(group) || self.is_changing(group) {
            return MemberStatus::Unknown;
        }
        // A deposed leader must not respond.
        let confirmed = self.host.read(group, Consistency::Linearizable, deadline).await;
        if confirmed.is_err() {
            return MemberStatus::Unknown;
        }
        match (self.host.group(group), self.calls.placement(group)) {
            (Some(status), Some(placement)) if !self.is_changing(group) => {
                if status.has_member(node) || placement.contains(node) {
                    MemberStatus::Member
                } else {
                    MemberStatus::NonMember
                }
            }
            _ => MemberStatus::Unknown,
        }
    }

    fn node(&self) -> NodeId {
        self.host.identity().node
    }

    fn leads(&self, group: GroupId) -> bool {
        let status = self.host.group(group);
        status.is_some_and(|status| status.role == Role::Leader)
    }

    /// The nodes that may lead a group: its voters according to the placement, and the leader that this node knows of.
    fn candidates(&self, group: GroupId, placement: Option<&Placement>) -> BTreeSet<NodeId> {
        let leader = self.host.group(group).and_then(|status| status.leader);
        // A node that has lost the control group knows only its peers.
        let voters = placement.map_or_else(
            || self.host.peers().into_iter().collect(),
            |placement| placement.voters.clone(),
        );
        let mut candidates: BTreeSet<NodeId> = voters.into_iter().chain(leader).collect();
        candidates.remove(&self.node());
        candidates
    }

    /// This node's replica report. It is always eligible to lead, since only leaders change groups.
    pub fn local_report(&self) -> PeerReport {
        PeerReport::new(&self.host.groups(), true)
    }

    /// Fetches the report of the local or a remote node.
    async fn report_of(&self, node: NodeId, timeout: Duration) -> Option<PeerReport> {
        if node == self.node() {
            return Some(self.local_report());
        }
        self.calls.report(node, timeout).await
    }

    fn is_changing(&self, group: GroupId) -> bool {
        self.shared.changing.lock().contains(&group)
    }

    /// Marks a group as one whose members this node is changing, unless it is already.
    fn begin_change(&self, group: GroupId) -> Option<ChangeGuard> {
        let began = self.shared.changing.lock().insert(group);
        began.then(|| ChangeGuard {
            shared: Arc::clone(&self.shared),
            group,
        })
    }
}

/// The voters of a group that are intact according to `reports`.
fn filter_intact_voters(status: &GroupStatus, reports: &BTreeMap<NodeId, PeerReport>) -> BTreeSet<NodeId> {
    let is_intact = |node: &&NodeId| {
        let report = reports.get(node);
        report.is_some_and(|report| report.is_intact(status.group))
    };
    status.voters.iter().filter(is_intact).copied().collect()
}
