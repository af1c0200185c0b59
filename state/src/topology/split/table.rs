//! The slot table: the splits that the control group knows of, on top of each namespace's span.
//!
//! Invariant: the table may lag behind the groups, but is never ahead of them. The shard that it lists for a group therefore
//! includes the group's actual shard.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::{Cut, Shard, SplitPolicy};
use crate::entity::EntityKey;
use crate::id::GroupId;
use crate::slot::{Span, slot_of_entity};

/// The record under [`crate::Key::SlotTable`]. The default is the table of a cluster without splits.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, Encode, Decode)]
pub struct SlotTable {
    /// The number of published cuts.
    #[n(0)]
    pub epoch: u64,
    /// The cuts of each group that has any, oldest first.
    #[n(1)]
    pub cuts: BTreeMap<GroupId, Vec<Cut>>,
    /// The reserved child of each group whose split is not published yet.
    #[n(2)]
    pub pending: BTreeMap<GroupId, GroupId>,
    /// The split settings of each namespace that has any, by its first group.
    #[n(3)]
    pub policies: BTreeMap<GroupId, SplitPolicy>,
}

impl SlotTable {
    /// The group that owns a slot of a namespace.
    pub fn group_of_slot(&self, span: Span, slot: u16) -> GroupId {
        self.descend(span.root_of_slot(slot), slot)
    }

    /// The group that holds all rows of an entity.
    pub fn group_of_entity(&self, span: Span, entity: &EntityKey) -> GroupId {
        self.group_of_slot(span, slot_of_entity(entity))
    }

    /// The current owner of a slot that `group` once owned.
    pub fn descend(&self, mut group: GroupId, slot: u16) -> GroupId {
        while let Some(cut) = self.cuts_of(group).iter().find(|cut| cut.shard.contains(slot)) {
            group = cut.child;
        }
        group
    }

    /// A group's cuts, oldest first.
    pub fn cuts_of(&self, group: GroupId) -> &[Cut] {
        self.cuts.get(&group).map(Vec::as_slice).unwrap_or_default()
    }

    /// A group and all its descendants, each after its parent.
    pub fn family(&self, group: GroupId) -> Vec<GroupId> {
        let mut family = vec![group];
        let mut next = 0;
        while let Some(group) = family.get(next).copied() {
            family.extend(self.cuts_of(group).iter().map(|cut| cut.child));
            next += 1;
        }
        family
    }

    /// All groups of a namespace, in ascending order.
    pub fn groups(&self, span: Span) -> Vec<GroupId> {
        let mut groups: Vec<GroupId> = span.roots().flat_map(|root| self.family(root)).collect();
        groups.sort_unstable();
        groups
    }

    /// The cut that created a group; `None` for a group of a span. Takes time proportional to the number of cuts.
    pub fn origin(&self, group: GroupId) -> Option<Cut> {
        self.cuts
            .values()
            .flatten()
            .find(|cut| cut.child == group)
            .copied()
    }

    /// The group of a span that a group descends from, or the group itself.
    pub fn root(&self, mut group: GroupId) -> GroupId {
        while let Some(cut) = self.origin(group) {
            group = cut.parent;
        }
        group
    }

    /// The slots of a group; `None` if it is not in this namespace.
    pub fn shard(&self, span: Span, group: GroupId) -> Option<Shard> {
        let first = match span.contains(group) {
            true => Shard {
                bits: span.groups.trailing_zeros(),
                residue: u16::try_from(group.get() - span.first).ok()?,
            },
            false if span.contains(self.root(group)) => self.origin(group)?.shard,
            false => return None,
        };
        let bits = self
            .cuts_of(group)
            .last()
            .map_or(first.bits, |cut| cut.shard.bits);
        Some(Shard { bits, ..first })
    }

    /// The slots of every group of a namespace.
    pub fn shards(&self, span: Span) -> BTreeMap<GroupId, Shard> {
        let mut shards = BTreeMap::new();
        for group in self.groups(span) {
            // A child was added with its parent, which has a lower number.
            let first = shards.get(&group).copied().or_else(|| self.shard(span, group));
            let cuts = self.cuts_of(group);
            let narrow = |first: Shard| Shard {
                bits: cuts.last().map_or(first.bits, |cut| cut.shard.bits),
                ..first
            };
            shards.extend(first.map(|first| (group, narrow(first))));
            shards.extend(cuts.iter().map(|cut| (cut.child, cut.shard)));
        }
        shards
    }

    /// The log index at which a group shows its slots as they were at `positions`, which may predate the group. `None` if
    /// `positions` has neither the group nor an ancestor.
    pub fn position(&self, positions: &BTreeMap<GroupId, u64>, group: GroupId) -> Option<u64> {
        if let Some(index) = positions.get(&group) {
            return Some(*index);
        }
        let cut = self.origin(group)?;
        Some(self.position(positions, cut.parent)?.min(cut.index))
    }
}
