//! Caches the slots that pass narrow filters, so that a repeated filter is not evaluated for every row again.
//!
//! Invariant: before a cached selection is used, the filter is evaluated again for each slot that has changed since.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

/// The maximum number of cached selections. Each has at most this fraction of the slots, or [`SLOTS_CACHED_MIN`].
const SELECTIONS_MAX: usize = 16;
const SLOTS_CACHED_MIN: usize = 1_024;
/// The number of changes after which an unused selection expires.
const CHANGES_MAX: usize = 4_096;

/// The selections of a table, and its recent changes.
#[derive(Default)]
pub(super) struct Selections {
    /// The number of changes so far.
    version: u64,
    /// The slots of the latest changes, oldest first.
    changes: VecDeque<usize>,
    /// The least recently used comes first.
    cached: Mutex<VecDeque<Selection>>,
}

struct Selection {
    filter: String,
    version: u64,
    slots: Arc<BTreeSet<usize>>,
}

impl Selections {
    pub(super) const fn version(&self) -> u64 {
        self.version
    }

    /// Records that a slot has changed, and returns the new version.
    pub(super) fn record_change(&mut self, slot: usize) -> u64 {
        if self.changes.len() == CHANGES_MAX {
            self.changes.pop_front();
        }
        self.changes.push_back(slot);
        self.version += 1;
        self.version
    }

    /// The slots that pass a filter, if they are cached.
    pub(super) fn get(&self, filter: &str, passes: impl Fn(usize) -> bool) -> Option<Arc<BTreeSet<usize>>> {
        let mut cached = self.lock();
        let position = cached.iter().position(|selection| selection.filter == filter)?;
        let mut selection = cached.remove(position)?;
        let missed = usize::try_from(self.version - selection.version).ok()?;
        for slot in self.changes.range(self.changes.len().checked_sub(missed)?..) {
            let slots = Arc::make_mut(&mut selection.slots);
            if passes(*slot) {
                slots.insert(*slot);
            } else {
                slots.remove(slot);
            };
        }
        selection.version = self.version;
        let slots = Arc::clone(&selection.slots);
        cached.push_back(selection);
        Some(slots)
    }

    /// Caches the slots that pass a filter, if they are few among the table's `total`.
    pub(super) fn insert(&self, filter: &str, slots: &[usize], total: usize) {
        if slots.len() > (total / SELECTIONS_MAX).max(SLOTS_CACHED_MIN) {
            return;
        }
        let selection = Selection {
            filter: filter.to_owned(),
            version: self.version,
            slots: Arc::new(slots.iter().copied().collect()),
        };
        let mut cached = self.lock();
        cached.retain(|other| other.filter != filter);
        if cached.len() == SELECTIONS_MAX {
            cached.pop_front();
        }
        cached.push_back(selection);
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<Selection>> {
        self.cached.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_selection_follows_changes_or_expires() {
        let mut selections = Selections::default();
        selections.insert("filter", &[1, 2], 10);
        selections.record_change(2);
        selections.record_change(3);
        let slots = selections.get("filter", |slot| slot == 3).unwrap();
        assert_eq!(*slots, BTreeSet::from([1, 3]));
        for _ in 0..=CHANGES_MAX {
            selections.record_change(4);
        }
        assert_eq!(selections.get("filter", |_| true), None);
    }
}
