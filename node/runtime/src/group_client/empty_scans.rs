//! Remembers which ranges of the local replicas are empty, so that polling an idle group for jobs, sources or files reads nothing.
//!
//! Invariant: a group's state changes only together with its applied index.

use std::collections::BTreeMap;
use std::sync::Arc;

use covey_state::{GroupId, Key};
use parking_lot::{Mutex, MutexGuard};

use super::read::RangePredicate;

/// The maximum number of ranges per group. Further ones are scanned each time.
const RANGES_MAX: usize = 32;

/// The empty ranges of each group. Clones share them.
#[derive(Clone, Default)]
pub(super) struct EmptyScans(Arc<Mutex<BTreeMap<GroupId, EmptyRanges>>>);

#[derive(Default)]
struct EmptyRanges {
    applied: u64,
    ranges: Vec<(Key, RangePredicate)>,
}

impl EmptyScans {
    /// Whether the range was empty when the group had applied its log through `applied`.
    pub(super) fn contains(&self, group: GroupId, applied: u64, range: (&Key, RangePredicate)) -> bool {
        self.lock()
            .get(&group)
            .is_some_and(|known| known.applied == applied && known.contains(range))
    }

    /// Records an empty range. `applied` must have been read before the scan's view was taken.
    pub(super) fn insert(&self, group: GroupId, applied: u64, range: (&Key, RangePredicate)) {
        let mut groups = self.lock();
        let known = groups.entry(group).or_default();
        if known.applied != applied {
            known.applied = applied;
            known.ranges.clear();
        }
        if known.ranges.len() < RANGES_MAX && !known.contains(range) {
            known.ranges.push((range.0.clone(), range.1));
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<GroupId, EmptyRanges>> {
        self.0.lock()
    }
}

impl EmptyRanges {
    fn contains(&self, (from, in_range): (&Key, RangePredicate)) -> bool {
        // Functions at one address are equivalent. A function with two addresses only costs a scan.
        let mut ranges = self.ranges.iter();
        ranges.any(|(start, predicate)| start == from && std::ptr::fn_addr_eq(*predicate, in_range))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::group_client::{same_kind, same_named};

    #[test]
    fn range_is_known_to_be_empty_only_in_its_group_and_at_its_index() {
        let scans = EmptyScans::default();
        let group = GroupId::new(1);
        let jobs = Key::Job(String::new());
        let sources = Key::Source(String::new());
        let named: RangePredicate = same_named;
        let kind: RangePredicate = same_kind;
        scans.insert(group, 7, (&jobs, named));
        assert!(scans.contains(group, 7, (&jobs, named)));
        assert!(!scans.contains(group, 7, (&jobs, kind)));
        assert!(!scans.contains(group, 7, (&sources, named)));
        assert!(!scans.contains(GroupId::new(2), 7, (&jobs, named)));
        assert!(!scans.contains(group, 8, (&jobs, named)));
        scans.insert(group, 8, (&sources, named));
        assert!(!scans.contains(group, 8, (&jobs, named)));
    }
}
