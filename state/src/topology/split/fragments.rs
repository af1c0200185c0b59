//! Routes one part of a push to the descendants of its group.
//!
//! A push is cut into parts by the namespace's span, which never changes, so a retry has the same parts and request ids. Each
//! descendant receives its rows of a part, a fragment, under the part's id. A response names the shard that it covers: it may be
//! from before a split and cover more than the fragment, or from after one and cover less.
//!
//! Invariant: the shards of the responses to one id are equal or disjoint, so each row is counted once.

use std::collections::{BTreeMap, BTreeSet};

use super::{Shard, SlotTable};
use crate::entity::{EntityKey, JoinKey};
use crate::id::GroupId;
use crate::slot::slot_of_entity;
use crate::value::Value;

/// The rows of a part that one group owns.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fragment {
    pub group: GroupId,
    /// The positions of the rows in the part, in ascending order.
    pub rows: Vec<usize>,
}

/// Tracks which rows of a part have a response.
#[derive(Debug, Clone)]
pub struct Fragments {
    root: GroupId,
    slots: Vec<u16>,
    covered: BTreeSet<Shard>,
}

impl Fragments {
    /// A part for the group `root` of a span, with the slot of each row. A row without a valid key takes the lowest slot of
    /// `root`, which never leaves it.
    pub const fn new(root: GroupId, slots: Vec<u16>) -> Self {
        Self {
            root,
            slots,
            covered: BTreeSet::new(),
        }
    }

    /// The fragments to send, in the order of their groups. None remain once every row has a response.
    pub fn remaining(&self, table: &SlotTable) -> Vec<Fragment> {
        let mut by_group = BTreeMap::<GroupId, Vec<usize>>::new();
        let mut open = BTreeSet::new();
        for (row, slot) in self.slots.iter().enumerate() {
            let group = table.descend(self.root, *slot);
            by_group.entry(group).or_default().push(row);
            if !self.covered.iter().any(|shard| shard.contains(*slot)) {
                open.insert(group);
            }
        }
        let fragments = by_group.into_iter().filter(|(group, _)| open.contains(group));
        fragments.map(|(group, rows)| Fragment { group, rows }).collect()
    }

    /// Records a response that covers `shard`; see [`crate::machine::output::CommandOutput::fragment`]. Returns the position in the part
    /// for each of the response's ordinals, or `None` if this response has been recorded already.
    pub fn record(&mut self, shard: Shard) -> Option<Vec<usize>> {
        let rows = (0..self.slots.len()).filter(|row| shard.contains(self.slots[*row]));
        let rows: Vec<usize> = rows.collect();
        self.covered.insert(shard).then_some(rows)
    }
}

/// The slot of a row with these key values; `None` if they do not have the declared types.
pub fn slot_of_key(key: &[Value], join_keys: &[JoinKey]) -> Option<u16> {
    let part = |(value, declared): (&Value, &JoinKey)| {
        value
            .key_part()
            .filter(|part| part.data_type() == declared.data_type)
    };
    if key.len() != join_keys.len() {
        return None;
    }
    let parts: Option<Vec<_>> = key.iter().zip(join_keys).map(part).collect();
    let entity = EntityKey(parts?);
    Some(slot_of_entity(&entity))
}
