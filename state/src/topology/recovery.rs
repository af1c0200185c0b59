//! The recovery of groups that have lost their quorum (`docs/internals/design/recovery.md`). It requires cluster version 4.
//!
//! A restore or a recovery drops acknowledged writes from some groups, and so begins a new *history*. Progress that an earlier
//! history recorded, such as a source's checkpoint, holds only up to [`Cluster::complete_until`].
//!
//! Invariant: a fenced node is removed, and stays fenced.

use std::collections::{BTreeMap, BTreeSet};

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::id::{GroupId, NodeId, Timestamp, ViewId};
use crate::topology::split::SlotTable;
use crate::topology::{Cluster, Placement};

/// The number of histories before the previous one whose ends are remembered.
const EARLIER_HISTORIES_MAX: usize = 16;
/// The number of finished repairs that are remembered.
const FINISHED_REPAIRS_MAX: usize = 256;
/// How far the clock that dates a backup or a replica may be ahead of the control group's.
const SKEW_MICROS_MAX: i64 = 1_000_000;

/// What recoveries have left in the cluster's record.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct Recoveries {
    /// The nodes that were declared lost or were replaced. Their calls are rejected.
    #[n(0)]
    pub fenced: BTreeSet<NodeId>,
    /// The ID of the current history; `None` for the cluster's ID.
    #[n(1)]
    pub history: Option<u128>,
    /// Like [`Cluster::restored_from`], for the histories before that one, oldest first.
    #[n(2)]
    pub earlier: Vec<(u128, Timestamp)>,
    /// The groups that may lack schemas, deletions and erasures, each with the time up to which it is complete.
    #[n(3)]
    pub repairs: BTreeMap<GroupId, Timestamp>,
    /// The cluster that this one was restored from, and the time up to which its backups can fill a lost group.
    #[n(4)]
    pub origin: Option<(u128, Timestamp)>,
    /// The stored streams that a recovery or restore has affected. Since cluster version 5.
    #[n(5)]
    #[cbor(skip_if = "BTreeMap::is_empty")]
    pub streams: BTreeMap<ViewId, StreamRecovery>,
    /// The last repairs that have ended, oldest first. Since cluster version 5.
    #[n(6)]
    #[cbor(skip_if = "Vec::is_empty")]
    pub finished_repairs: Vec<FinishedRepair>,
}

/// The repair of a recovered group. A copy of the group from before its end may lack the erasures that it repeated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct FinishedRepair {
    #[n(0)]
    pub group: GroupId,
    /// The time with which [`Recoveries::repairs`] listed the group.
    #[n(1)]
    pub since: Timestamp,
    #[n(2)]
    pub ended_at: Timestamp,
}

/// The recovery of a stored stream and of the views that are derived from it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct StreamRecovery {
    /// The losses that it has not been reconciled with.
    #[n(0)]
    pub losses: Option<StreamLosses>,
    /// The result of its last reconciliation.
    #[n(1)]
    pub result: Option<Reconciliation>,
    /// When a recovery last left it or one of its views incomplete.
    #[n(2)]
    pub recovered_at: Option<Timestamp>,
}

/// The writes that the groups of a stream and of its views may have lost.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct StreamLosses {
    /// The time to which a restore has returned all groups.
    #[n(0)]
    pub restored_to: Option<Timestamp>,
    /// The groups that may be older than others.
    #[n(1)]
    pub groups: BTreeMap<GroupId, GroupLoss>,
    /// The derived views that had all events before one of the stream's own groups lost any.
    #[n(2)]
    pub filled: BTreeSet<ViewId>,
}

/// What one group has lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct GroupLoss {
    /// It has the writes that were acknowledged before this time.
    #[n(0)]
    pub since: Timestamp,
    /// Its children from this number on were split off after the loss, and so share it.
    #[n(1)]
    pub first_heir: GroupId,
}

/// The result of reconciling a stream with its views.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Reconciliation {
    /// When the pass ended.
    #[n(0)]
    pub at: Timestamp,
    /// The number of events whose rows in the stream were rebuilt from views.
    #[n(1)]
    pub rebuilt: u64,
    /// The number of events that only views have, because those lack some of the stream's columns.
    #[n(2)]
    pub kept: u64,
}

/// A step of a recovery, in the control group.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub enum RecoveryCommand {
    /// Removes and fences the lost nodes, and records that groups are about to lose writes.
    #[n(0)]
    Begin(#[n(0)] Loss),
    /// Records that a group has been repaired, unless it was recovered again to another time.
    #[n(1)]
    Repaired(#[n(0)] GroupId, #[n(1)] Timestamp),
    /// Records that a stream and its views agree again, unless another history has begun. A repetition replaces the counts.
    #[n(2)]
    Reconciled {
        #[n(0)]
        stream: ViewId,
        #[n(1)]
        history: u128,
        /// See [`Reconciliation::rebuilt`].
        #[n(2)]
        rebuilt: u64,
        /// See [`Reconciliation::kept`].
        #[n(3)]
        kept: u64,
    },
}

/// What a recovery gives up.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, Encode, Decode)]
pub struct Loss {
    /// The lost nodes.
    #[n(0)]
    pub nodes: BTreeSet<NodeId>,
    /// The new placement of every group that has one of them.
    #[n(1)]
    pub placements: BTreeMap<GroupId, Placement>,
    /// The groups that are recovered, each with the time up to which it has every acknowledged write.
    #[n(2)]
    pub groups: BTreeMap<GroupId, Timestamp>,
    /// A random ID for the new history.
    #[n(3)]
    pub history: u128,
    /// See [`Recoveries::origin`]; `None` leaves it unchanged.
    #[n(4)]
    pub origin: Option<(u128, Timestamp)>,
}

impl Cluster {
    /// The ID of the current history.
    pub fn history(&self) -> u128 {
        self.recoveries.history.unwrap_or(self.id)
    }

    /// The time before which no group lacks a write that an earlier history acknowledged, if that is known.
    pub fn complete_until(&self, history: u128) -> Option<Timestamp> {
        let mut ends = self
            .recoveries
            .earlier
            .iter()
            .chain(self.restored_from.as_deref());
        ends.find(|(id, _)| *id == history).map(|(_, end)| *end)
    }

    /// Ends the current history, of which the writes before `as_of` remain. The caller gives the next one its ID.
    pub fn end_history(&mut self, as_of: Timestamp) {
        let previous = self.restored_from.replace(Box::new((self.history(), as_of)));
        let earlier = &mut self.recoveries.earlier;
        earlier.extend(previous.as_deref());
        earlier.drain(..earlier.len().saturating_sub(EARLIER_HISTORIES_MAX));
        earlier.iter_mut().for_each(|(_, end)| *end = as_of.min(*end));
    }
}

impl StreamLosses {
    /// The time from which a group may be older than others, through its own loss or that of a group that it was split from.
    pub fn of_group(&self, slots: &SlotTable, mut group: GroupId) -> Option<Timestamp> {
        let mut times = Vec::from_iter(self.groups.get(&group).map(|loss| loss.since));
        while let Some(cut) = slots.origin(group) {
            if let Some(loss) = self.groups.get(&cut.parent)
                && group >= loss.first_heir
            {
                times.push(loss.since);
            }
            group = cut.parent;
        }
        times.into_iter().min()
    }
}

impl Recoveries {
    /// Whether there has been none.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Remembers a repair, in place of the oldest one if there are too many.
    pub fn add_finished(&mut self, repair: FinishedRepair) {
        self.finished_repairs.push(repair);
        let excess = self.finished_repairs.len().saturating_sub(FINISHED_REPAIRS_MAX);
        self.finished_repairs.drain(..excess);
    }

    /// The time from which a copy of a group needs a repair. It is the copy's time `as_of`, unless the copy may be from an earlier repair
    /// of that group or of one that it was split from.
    pub fn unrepaired_since(&self, slots: &SlotTable, group: GroupId, as_of: Timestamp) -> Timestamp {
        let parent = |group: &GroupId| slots.origin(*group).map(|cut| cut.parent);
        let lineage: Vec<GroupId> = std::iter::successors(Some(group), parent).collect();
        let mut since = as_of;
        for repair in &self.finished_repairs {
            if lineage.contains(&repair.group) && as_of <= repair.ended_at.plus_micros(SKEW_MICROS_MAX) {
                since = since.min(repair.since);
            }
        }
        since
    }
}
