//! Reconciles each group's membership with its placement.
//!
//! A group's leader moves one step at a time towards the placement (`reconcile`). Each node erases replicas that are no longer
//! needed (`release`), rebuilds corrupt ones from peers (`repair`), and creates the new groups assigned to it (`bootstrap`). Each
//! is a pass that the node repeats.
//!
//! Invariant: passes are stateless. Each compares the current members with the placement, so it resumes after any crash, and
//! every step is idempotent.

mod found;
mod hand_over;
mod lead;
mod obstacle;
mod peer_calls;
mod release;
mod repair;
mod turns;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use covey_state::topology::Placement;
use covey_state::{GroupId, NodeId};
use tokio::time::Instant;

pub use obstacle::Obstacle;
pub use peer_calls::{Act, Part, PeerCalls, PeerReport};
pub use repair::ask_each;

use crate::host::Host;
use crate::probation::Probation;
use crate::read::Consistency;
use crate::status::{GroupStatus, Role};
use turns::Turns;

/// Maximum concurrent membership changes per node.
const CHANGES_MAX: usize = 4;
/// Maximum concurrent leadership transfers per node.
const HAND_OVERS_MAX: usize = 8;
/// Maximum replicas catching up concurrently per node.
const FILLS_MAX: usize = 4;

/// Manages the membership of a node's groups. Clones share it.
pub struct Membership<C> {
    host: Host,
    calls: C,
    shared: Arc<Shared>,
}

struct Shared {
    /// Groups that this node leads and is changing.
    changing: Mutex<BTreeSet<GroupId>>,
    /// Held while a replica is opened or erased here.
    replicas: tokio::sync::Mutex<()>,
    /// The last logged rebuild failure of each corrupt replica.
    unrepaired: Mutex<BTreeMap<GroupId, String>>,
    changes: Turns,
    hand_overs: Turns,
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
struct Change {
    shared: Arc<Shared>,
    group: GroupId,
}

impl Drop for Change {
    fn drop(&mut self) {
        locked(&self.shared.changing).remove(&self.group);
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
                replicas: tokio::sync::Mutex::default(),
                unrepaired: Mutex::default(),
                changes: Turns::new(CHANGES_MAX),
                hand_overs: Turns::new(HAND_OVERS_MAX),
            }),
        }
    }

    /// Opens an empty replica of a group. The leader of the group requests this before it admits this node.
    ///
    /// # Errors
    /// [`Obstacle::Waits`] when this node leads the group or has too many replicas catching up, [`Obstacle::Host`] when the store
    /// fails.
    pub async fn open_replica(&self, group: GroupId, probation: Probation) -> Result<(), Obstacle> {
        let _held = self.shared.replicas.lock().await;
        let known = self.host.group(group);
        // The request comes from another leader. One of the two is out of date, and it may be the other one.
        if known.as_ref().is_some_and(|status| status.role == Role::Leader) {
            let what = format!("a replica slot for group {group}, which this node leads,");
            return Err(Obstacle::Waits(what));
        }
        if known.is_none() && self.fills().await >= FILLS_MAX {
            let what = format!("a replica slot for group {group}, with {FILLS_MAX} already catching up,");
            return Err(Obstacle::Waits(what));
        }
        crash_point!("move::opening");
        self.host.admit_group(group, probation).await?;
        crash_point!("move::opened");
        Ok(())
    }

    /// Replicas on this node that have not caught up with their group yet.
    async fn fills(&self) -> usize {
        let mut fills = 0;
        let groups = self.host.groups();
        for status in groups.iter().filter(|status| status.role == Role::Learner) {
            let here = self
                .host
                .read(status.group, Consistency::Local, Instant::now())
                .await;
            fills += usize::from(here.map_or(true, |point| point.staleness == Duration::MAX));
        }
        fills
    }

    /// Whether `node` belongs to a group that this node leads.
    pub async fn part_of(&self, group: GroupId, node: NodeId, deadline: Instant) -> Part {
        if !self.leads(group) || self.is_changing(group) {
            return Part::Unknown;
        }
        // A deposed leader must not respond.
        let confirmed = self.host.read(group, Consistency::Linearizable, deadline).await;
        if confirmed.is_err() {
            return Part::Unknown;
        }
        match (self.host.group(group), self.calls.placement(group)) {
            (Some(status), Some(placement)) if !self.is_changing(group) => {
                if status.has_member(node) || placement.holds(node) {
                    Part::Member
                } else {
                    Part::Stranger
                }
            }
            _ => Part::Unknown,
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
    pub fn report_here(&self) -> PeerReport {
        PeerReport::of(&self.host.groups(), true)
    }

    /// Fetches the report of the local or a remote node.
    async fn report_of(&self, node: NodeId, limit: Duration) -> Option<PeerReport> {
        if node == self.node() {
            return Some(self.report_here());
        }
        self.calls.report(node, limit).await
    }

    fn is_changing(&self, group: GroupId) -> bool {
        locked(&self.shared.changing).contains(&group)
    }

    /// Marks a group as one whose members this node is changing, unless it is already.
    fn begin_change(&self, group: GroupId) -> Option<Change> {
        let began = locked(&self.shared.changing).insert(group);
        began.then(|| Change {
            shared: Arc::clone(&self.shared),
            group,
        })
    }
}

/// The voters of a group that are intact according to `reports`.
fn sound_voters(status: &GroupStatus, reports: &BTreeMap<NodeId, PeerReport>) -> BTreeSet<NodeId> {
    let sound = |node: &&NodeId| {
        let report = reports.get(node);
        report.is_some_and(|report| report.is_sound(status.group))
    };
    status.voters.iter().filter(sound).copied().collect()
}

fn locked<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}
