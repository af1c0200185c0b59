//! Scan hints that let a group's writer skip tombstones.
//!
//! Until they are compacted, RocksDB steps over every tombstone between a scan's start and the first live key. Code that deletes
//! the oldest records scans from the same start each time, so tombstones pile up there. The writer remembers the first key that
//! each scan found and starts the next scan at it.
//!
//! Invariant: the group has no keys between a start key and its hint.

use std::collections::BTreeMap;

use covey_state::Key;
use covey_state::key::Table;

/// Maximum number of hints. Exceeding it clears them all.
const HINTS_MAX: usize = 64;

/// Maps each scan start to the first key found.
#[derive(Debug, Default)]
pub(super) struct ScanHints(BTreeMap<Key, Key>);

impl ScanHints {
    /// Where a scan from `start` can begin without missing a record.
    pub(super) fn seek_key<'a>(&'a self, start: &'a Key) -> &'a Key {
        self.0.get(start).unwrap_or(start)
    }

    /// Records the first key found by a scan from `start`. Only the records table is scanned for its oldest entries.
    pub(super) fn record_scan(&mut self, start: &Key, first: &Key) {
        if start.table() != Table::Records {
            return;
        }
        if let Some(hint) = self.0.get_mut(start) {
            hint.clone_from(first);
            return;
        }
        if self.0.len() >= HINTS_MAX {
            self.0.clear();
        }
        self.0.insert(start.clone(), first.clone());
    }

    /// Records a new key, which may precede existing hints.
    pub(super) fn record_write(&mut self, key: &Key) {
        if key.table() != Table::Records {
            return;
        }
        for (_, first) in self.0.range_mut(..=key).filter(|(_, first)| **first > *key) {
            first.clone_from(key);
        }
    }

    /// Clears all hints after the group's data is replaced.
    pub(super) fn clear(&mut self) {
        self.0.clear();
    }
}
