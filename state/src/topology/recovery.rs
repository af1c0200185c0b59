//! The recovery of groups that have lost their quorum (`docs/internals/design/recovery.md`). It requires cluster version 4.
//!
//! A restore or a recovery drops acknowledged writes from some groups, and so begins a new *history*. Progress that an earlier
//! history recorded, such as a source's checkpoint, holds only up to [`Cluster::complete_until`].
//!
//! Invariant: a fenced node is removed, and stays fenced.

use std::collections::{BTreeMap, BTreeSet};

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::id::{GroupId, NodeId, Timestamp};
use crate::topology::{Cluster, Placement};

/// The number of histories before the previous one whose ends are remembered.
const EARLIER_HISTORIES_MAX: usize = 16;

/// What recoveries have left in the cluster's record.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct Recoveries {
    /// The nodes that were declared lost. Their calls are rejected.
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

impl Recoveries {
    /// Whether there has been none.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}
