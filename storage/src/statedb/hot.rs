//! Cache of the records that feature reads look up repeatedly, mainly each entity's latest row and window sums.
//!
//! Batches are numbered in write order, which within a group is log order, and each view records the count when it was taken. A
//! batch evicts the records it changes before it is written, and only a view that includes every batch of its group may insert.
//! The cache therefore needs no expiry or notifications.
//!
//! Invariant: a lookup either misses or returns exactly what the view would read or compute from the database.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use covey_state::read::WindowSums;
use covey_state::{GroupId, Key, Timestamp};
use quick_cache::Weighter;
use quick_cache::sync::Cache;

/// Larger values are left to the block cache.
const VALUE_BYTES_MAX: usize = 16 << 10;
/// Larger sums are recomputed on every read.
const SUMS_BYTES_MAX: usize = 256 << 10;
/// Per-record overhead of the cache and the allocator.
const RECORD_BYTES: usize = 160;
/// Expected record size, used to estimate the cache's item capacity.
const EXPECTED_BYTES: usize = 512;

/// The bytes under a key; `None` if there is no such record.
pub(super) type Stored = Option<Arc<[u8]>>;

/// Whether records with this key are cached.
pub(super) const fn may_be_hot(key: &Key) -> bool {
    matches!(
        key,
        Key::Latest(..) | Key::Replacement(..) | Key::Retired(_) | Key::SchemaHead(_) | Key::Schema(..)
    )
}

/// The hot records of all groups, by their stored keys.
pub(super) struct Hot {
    records: Cache<Box<[u8]>, Kept, ByMemory>,
    writes: RwLock<Writes>,
}

/// The hot records as of one view.
#[derive(Clone)]
pub(super) struct Seen {
    hot: Arc<Hot>,
    /// The writes up to this number are in the view. Later ones may be.
    written: u64,
}

/// Marks a write to a group as in progress until dropped.
pub(super) struct Writing<'a> {
    hot: &'a Hot,
    group: GroupId,
}

#[derive(Clone)]
struct Kept {
    held: Held,
    /// Sequence number of the group's last write before the value was read.
    since: u64,
}

#[derive(Clone)]
enum Held {
    Record(Stored),
    Sums(WindowSums),
}

#[derive(Default)]
struct Writes {
    /// Number of completed writes.
    count: u64,
    groups: BTreeMap<GroupId, GroupWrites>,
}

#[derive(Clone, Copy, Default)]
struct GroupWrites {
    /// Number of writes in progress.
    open: u32,
    /// Sequence number of the last completed write.
    last: u64,
    /// Records read before this write are invalid.
    valid_since: u64,
}

impl Hot {
    /// Creates an empty cache with a capacity of `bytes`.
    pub(super) fn new(bytes: usize) -> Self {
        Self {
            records: Cache::with_weighter(bytes / EXPECTED_BYTES, bytes as u64, ByMemory),
            writes: RwLock::default(),
        }
    }

    /// Memory usage in bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.records.weight()
    }

    /// The cache view for a database snapshot taken after this call.
    pub(super) fn seen(self: &Arc<Self>) -> Seen {
        Seen {
            hot: Arc::clone(self),
            written: self.writes().count,
        }
    }

    /// Begins a write that changes only these stored keys.
    pub(super) fn changing<'k>(&self, group: GroupId, keys: impl Iterator<Item = &'k [u8]>) -> Writing<'_> {
        self.writes_mut().groups.entry(group).or_default().open += 1;
        keys.for_each(|key| drop(self.records.remove(key)));
        Writing { hot: self, group }
    }

    /// Begins a write that may change any record of the group.
    pub(super) fn changing_all(&self, group: GroupId) -> Writing<'_> {
        let mut writes = self.writes_mut();
        let next = writes.count + 1;
        let of_group = writes.groups.entry(group).or_default();
        of_group.open += 1;
        of_group.valid_since = next;
        Writing { hot: self, group }
    }

    /// Removes all records with this key prefix, including invalidated ones. Scans the whole cache.
    pub(super) fn remove_beginning_with(&self, prefix: &[u8]) {
        self.records.retain(|key, _| !key.starts_with(prefix));
    }

    fn writes(&self) -> RwLockReadGuard<'_, Writes> {
        self.writes.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn writes_mut(&self) -> RwLockWriteGuard<'_, Writes> {
        self.writes.write().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Writing<'_> {
    /// Evicts the sums under `key` if they cover `event_time`. Must be called before the write.
    pub(super) fn outdate_sums(&self, key: &[u8], event_time: Timestamp) {
        let counts = |kept: &Kept| matches!(&kept.held, Held::Sums(sums) if sums.reach(event_time));
        self.hot.records.remove_if(key, counts);
    }
}

impl Drop for Writing<'_> {
    fn drop(&mut self) {
        let mut writes = self.hot.writes_mut();
        writes.count += 1;
        let number = writes.count;
        let of_group = writes.groups.entry(self.group).or_default();
        of_group.open -= 1;
        of_group.last = number;
    }
}

impl Seen {
    /// Returns a lookup function for a group's cached records.
    pub(super) fn finder(&self, group: GroupId) -> impl Fn(&[u8]) -> Option<Stored> {
        let find = self.held(group);
        move |key| match find(key)? {
            Held::Record(stored) => Some(stored),
            Held::Sums(_) => None,
        }
    }

    /// The window sums under a key.
    pub(super) fn sums(&self, group: GroupId, key: &[u8]) -> Option<WindowSums> {
        match self.held(group)(key)? {
            Held::Sums(sums) => Some(sums),
            Held::Record(_) => None,
        }
    }

    /// Caches a value read by the view, unless the group may have been written to since the view was taken.
    pub(super) fn keep(&self, group: GroupId, key: &[u8], value: Option<&[u8]>) {
        if value.is_none_or(|value| value.len() <= VALUE_BYTES_MAX) {
            self.hold(group, key, || Held::Record(value.map(Arc::from)));
        }
    }

    /// Caches sums computed by the view, under the same condition.
    pub(super) fn keep_sums(&self, group: GroupId, key: &[u8], sums: WindowSums) {
        if sums.bytes() <= SUMS_BYTES_MAX {
            self.hold(group, key, || Held::Sums(sums));
        }
    }

    fn held(&self, group: GroupId) -> impl Fn(&[u8]) -> Option<Held> {
        let valid = self.hot.writes().of(group).valid_since..=self.written;
        move |key| {
            let kept = self.hot.records.get(key)?;
            valid.contains(&kept.since).then_some(kept.held)
        }
    }

    fn hold(&self, group: GroupId, key: &[u8], held: impl FnOnce() -> Held) {
        // Hold the lock through the insert, so that a concurrent write sees and evicts the record.
        let writes = self.hot.writes();
        let GroupWrites { open, last, .. } = writes.of(group);
        if open == 0 && last <= self.written {
            self.hot.records.insert(
                key.into(),
                Kept {
                    held: held(),
                    since: last,
                },
            );
        }
    }
}

impl Writes {
    fn of(&self, group: GroupId) -> GroupWrites {
        self.groups.get(&group).copied().unwrap_or_default()
    }
}

#[derive(Clone)]
struct ByMemory;

impl Weighter<Box<[u8]>, Kept> for ByMemory {
    fn weight(&self, key: &Box<[u8]>, kept: &Kept) -> u64 {
        let held = match &kept.held {
            Held::Record(stored) => stored.as_ref().map_or(0, |value| value.len()),
            Held::Sums(sums) => sums.bytes(),
        };
        (RECORD_BYTES + key.len() + held) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP: GroupId = GroupId::new(1);
    const KEY: &[u8] = b"key";

    fn hot() -> Arc<Hot> {
        Arc::new(Hot::new(1 << 20))
    }

    #[test]
    fn a_view_from_before_the_end_of_a_write_keeps_nothing() {
        let hot = hot();
        let before = hot.seen();
        let writing = hot.changing(GROUP, [KEY].into_iter());
        let during = hot.seen();
        during.keep(GROUP, KEY, Some(b"old"));
        drop(writing);
        before.keep(GROUP, KEY, Some(b"old"));
        during.keep(GROUP, KEY, Some(b"old"));
        assert_eq!(hot.seen().finder(GROUP)(KEY), None);
    }

    #[test]
    fn writes_to_other_keys_and_other_groups_leave_a_record_hot() {
        let hot = hot();
        let elsewhere = hot.changing_all(GroupId::new(2));
        hot.seen().keep(GROUP, KEY, None);
        drop((elsewhere, hot.changing(GROUP, [b"other".as_slice()].into_iter())));
        assert_eq!(hot.seen().finder(GROUP)(KEY), Some(None));
    }

    #[test]
    fn the_records_take_no_more_than_their_memory() {
        let hot = hot();
        let seen = hot.seen();
        for number in 0..10_000_u32 {
            seen.keep(GROUP, &number.to_be_bytes(), Some(&[0; 1_000]));
        }
        assert!((1 << 19..=1 << 20).contains(&hot.bytes()), "{}", hot.bytes());
    }
}
