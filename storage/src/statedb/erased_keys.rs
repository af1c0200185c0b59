//! Remembers the keys that erasures have changed, so that a purge rewrites only the files that can hold them.
//!
//! The keys are personal data, so they are kept only in memory.
//!
//! Invariant: ranges are returned only if every erasing entry since the last purge is known. Otherwise the whole group is rewritten.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use covey_state::entity::EntityKey;
use covey_state::governance::erasure::kinds::Treatment;
use covey_state::key::Table;
use covey_state::{GroupId, Key};
use parking_lot::Mutex;

use super::{layout, value_index};
use crate::key;

/// The maximum number of entities and records that are remembered for a group.
const KEYS_MAX: usize = 20_000;

/// The stored keys from `start` to `end` in a table.
pub(super) type KeyRange = (Table, Range<Vec<u8>>);

/// The keys that one entry has erased.
#[derive(Debug, Default)]
pub(super) struct ErasingEntry {
    pub(super) index: u64,
    /// The index of the erasing entry before it, or 0.
    pub(super) previous: u64,
    entities: BTreeSet<EntityKey>,
    records: BTreeSet<Key>,
    /// The beginnings of the keys that it has removed from the value index.
    terms: BTreeSet<Vec<u8>>,
}

/// The erasing entries that each group has applied since its last purge, by index.
#[derive(Debug, Default)]
pub(super) struct ErasedKeys(Mutex<BTreeMap<GroupId, BTreeMap<u64, ErasingEntry>>>);

impl ErasingEntry {
    pub(super) fn new(index: u64, previous: u64) -> Self {
        Self {
            index,
            previous,
            ..Self::default()
        }
    }

    /// Adds a key that the entry changes, or the first key of a range that it deletes.
    pub(super) fn add(&mut self, key: &Key) {
        match key.treatment() {
            Treatment::Owned(entity) => {
                self.entities.insert(entity.clone());
            }
            Treatment::Searched | Treatment::Expires | Treatment::Reported => {
                self.records.insert(key.clone());
            }
            Treatment::Impersonal => {}
        }
    }

    pub(super) fn add_terms(&mut self, terms: BTreeSet<Vec<u8>>) {
        self.terms.extend(terms);
    }

    fn len(&self) -> usize {
        self.entities.len() + self.records.len() + self.terms.len()
    }
}

impl ErasedKeys {
    pub(super) fn record(&self, group: GroupId, entries: Vec<ErasingEntry>) {
        if entries.is_empty() {
            return;
        }
        let mut groups = self.0.lock();
        let known = groups.entry(group).or_default();
        known.extend(entries.into_iter().map(|entry| (entry.index, entry)));
        if known.len() + known.values().map(ErasingEntry::len).sum::<usize>() > KEYS_MAX {
            known.clear();
        }
    }

    /// Forgets a group's entries up to an index.
    pub(super) fn forget(&self, group: GroupId, through: u64) {
        if let Some(known) = self.0.lock().get_mut(&group) {
            known.retain(|index, _| *index > through);
        }
    }

    /// The sorted ranges that hold all that the entries after `purged` and up to `through` have erased; `None` if one is unknown.
    pub(super) fn ranges(&self, group: GroupId, purged: u64, through: u64) -> Option<Vec<KeyRange>> {
        let prefix = layout::group_prefix(group);
        // Small records may have been deleted earlier, under keys that no entry names.
        let small = key::small_record_ranges(&prefix).into_iter();
        let mut ranges: Vec<KeyRange> = small.map(|range| (Table::Records, range)).collect();
        let groups = self.0.lock();
        let mut index = through;
        while index > purged {
            let entry = groups.get(&group)?.get(&index)?;
            for entity in &entry.entities {
                ranges.extend(key::entity_ranges(&prefix, entity));
            }
            for record in &entry.records {
                let stored = layout::stored_key(group, record);
                ranges.push((record.table(), stored.clone()..stored));
            }
            for term in &entry.terms {
                let end = [term.as_slice(), &[u8::MAX]].concat();
                ranges.push((value_index::TABLE, term.clone()..end));
            }
            index = entry.previous;
        }
        ranges.sort_by(|one, other| (one.0, &one.1.start).cmp(&(other.0, &other.1.start)));
        Some(ranges)
    }
}
