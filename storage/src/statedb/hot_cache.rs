//! Cache of the records that feature reads look up repeatedly, mainly each entity's latest row and window sums.
//!
//! Batches are numbered in write order, which within a group is log order, and each view records the count when it was taken. A
//! batch evicts the records it changes before it is written, and only a view that includes every batch of its group may insert.
//! The cache therefore needs no expiry or notifications.
//!
//! Invariant: a lookup either misses or returns exactly what the view would read or compute from the database.

use std::collections::BTreeMap;
use std::sync::Arc;

use covey_state::rows::read::WindowSums;
use covey_state::{GroupId, Key, Timestamp};
use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use smallvec::SmallVec;

/// Larger values are left to the block cache.
const VALUE_BYTES_MAX: usize = 16 << 10;
/// Larger sums are recomputed on every read.
const SUMS_BYTES_MAX: usize = 256 << 10;
/// Per-record overhead of the cache and the allocator.
const RECORD_OVERHEAD_BYTES: usize = 160;
/// Expected record size, used to estimate the cache's item capacity.
const EXPECTED_BYTES: usize = 512;

/// The bytes under a key; `None` if there is no such record.
pub(super) type CachedRecord = Option<Arc<[u8]>>;

/// A stored key. That of a row with an integer join key is inline, which saves a CPU cache miss per lookup.
type CacheKey = SmallVec<[u8; 24]>;

/// Whether records with this key are cached.
pub(super) const fn may_be_hot(key: &Key) -> bool {
    matches!(
        key,
        Key::Latest(..)
            | Key::Replacement(..)
            | Key::Retired(_)
            | Key::Backfill(_)
            | Key::Columnar(_)
            | Key::Shard
            | Key::SchemaHead(_)
            | Key::Schema(..)
    )
}

/// The hot records of all groups, by their stored keys.
pub(super) struct HotCache {
    records: Cache<CacheKey, CacheEntry, MemoryWeighter>,
    writes: RwLock<Writes>,
}

/// The hot records as of one view.
#[derive(Clone)]
pub(super) struct HotCacheView {
    hot: Arc<HotCache>,
    /// The writes up to this number are in the view. Later ones may be.
    written: u64,
}

/// Marks a write to a group as in progress until dropped.
pub(super) struct HotWriteGuard<'a> {
    hot: &'a HotCache,
    group: GroupId,
}

#[derive(Clone)]
struct CacheEntry {
    value: CachedValue,
    /// Sequence number of the group's last write before the value was read.
    since: u64,
}

#[derive(Clone)]
enum CachedValue {
    Record(CachedRecord),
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

impl HotCache {
    /// Creates an empty cache with a capacity of `bytes`.
    pub(super) fn new(bytes: usize) -> Self {
        Self {
            records: Cache::with_weighter(bytes / EXPECTED_BYTES, bytes as u64, MemoryWeighter),
            writes: RwLock::default(),
        }
    }

    /// Memory usage in bytes.
    pub(super) fn bytes(&self) -> u64 {
        self.records.weight()
    }

    /// The cache view for a database snapshot taken after this call.
    pub(super) fn view(self: &Arc<Self>) -> HotCacheView {
        HotCacheView {
            hot: Arc::clone(self),
            written: self.writes().count,
        }
    }

    /// Begins a write that changes only these stored keys.
    pub(super) fn begin_write<'k>(
        &self,
        group: GroupId,
        keys: impl Iterator<Item = &'k [u8]>,
    ) -> HotWriteGuard<'_> {
        self.writes_mut().groups.entry(group).or_default().open += 1;
        keys.for_each(|key| drop(self.records.remove(key)));
        HotWriteGuard { hot: self, group }
    }

    /// Begins a write that may change any record of the group.
    pub(super) fn begin_write_all(&self, group: GroupId) -> HotWriteGuard<'_> {
        let mut writes = self.writes_mut();
        let next = writes.count + 1;
        let group_writes = writes.groups.entry(group).or_default();
        group_writes.open += 1;
        group_writes.valid_since = next;
        HotWriteGuard { hot: self, group }
    }

    /// Removes all records with this key prefix, including invalidated ones. Scans the whole cache.
    pub(super) fn remove_prefix(&self, prefix: &[u8]) {
        self.records.retain(|key, _| !key.starts_with(prefix));
    }

    fn writes(&self) -> RwLockReadGuard<'_, Writes> {
        self.writes.read()
    }

    fn writes_mut(&self) -> RwLockWriteGuard<'_, Writes> {
        self.writes.write()
    }
}

impl HotWriteGuard<'_> {
    /// Evicts the sums under `key` if they cover `event_time`. Must be called before the write.
    pub(super) fn invalidate_sums(&self, key: &[u8], event_time: Timestamp) {
        let is_affected =
            |entry: &CacheEntry| matches!(&entry.value, CachedValue::Sums(sums) if sums.covers(event_time));
        self.hot.records.remove_if(key, is_affected);
    }
}

impl Drop for HotWriteGuard<'_> {
    fn drop(&mut self) {
        let mut writes = self.hot.writes_mut();
        writes.count += 1;
        let number = writes.count;
        let group_writes = writes.groups.entry(self.group).or_default();
        group_writes.open -= 1;
        group_writes.last = number;
    }
}

impl HotCacheView {
    /// Returns a lookup function for a group's cached records.
    pub(super) fn finder(&self, group: GroupId) -> impl Fn(&[u8]) -> Option<CachedRecord> {
        let find = self.lookup(group);
        move |key| match find(key)? {
            CachedValue::Record(stored) => Some(stored),
            CachedValue::Sums(_) => None,
        }
    }

    /// The window sums under a key.
    pub(super) fn sums(&self, group: GroupId, key: &[u8]) -> Option<WindowSums> {
        match self.lookup(group)(key)? {
            CachedValue::Sums(sums) => Some(sums),
            CachedValue::Record(_) => None,
        }
    }

    /// Caches a value read by the view, unless the group may have been written to since the view was taken.
    pub(super) fn insert(&self, group: GroupId, key: &[u8], value: Option<&[u8]>) {
        if value.is_none_or(|value| value.len() <= VALUE_BYTES_MAX) {
            self.insert_with(group, key, || CachedValue::Record(value.map(Arc::from)));
        }
    }

    /// Caches sums computed by the view, under the same condition.
    pub(super) fn insert_sums(&self, group: GroupId, key: &[u8], sums: WindowSums) {
        if sums.bytes() <= SUMS_BYTES_MAX {
            self.insert_with(group, key, || CachedValue::Sums(sums));
        }
    }

    fn lookup(&self, group: GroupId) -> impl Fn(&[u8]) -> Option<CachedValue> {
        let valid = self.hot.writes().group(group).valid_since..=self.written;
        move |key| {
            let entry = self.hot.records.get(key)?;
            valid.contains(&entry.since).then_some(entry.value)
        }
    }

    fn insert_with(&self, group: GroupId, key: &[u8], make_value: impl FnOnce() -> CachedValue) {
        // Hold the lock through the insert, so that a concurrent write sees and evicts the record.
        let writes = self.hot.writes();
        let GroupWrites { open, last, .. } = writes.group(group);
        if open == 0 && last <= self.written {
            self.hot.records.insert(
                CacheKey::from_slice(key),
                CacheEntry {
                    value: make_value(),
                    since: last,
                },
            );
        }
    }
}

impl Writes {
    fn group(&self, group: GroupId) -> GroupWrites {
        self.groups.get(&group).copied().unwrap_or_default()
    }
}

#[derive(Clone)]
struct MemoryWeighter;

impl Weighter<CacheKey, CacheEntry> for MemoryWeighter {
    fn weight(&self, key: &CacheKey, entry: &CacheEntry) -> u64 {
        let value_bytes = match &entry.value {
            CachedValue::Record(stored) => stored.as_ref().map_or(0, |value| value.len()),
            CachedValue::Sums(sums) => sums.bytes(),
        };
        (RECORD_OVERHEAD_BYTES + key.len() + value_bytes) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP: GroupId = GroupId::new(1);
    const KEY: &[u8] = b"key";

    fn hot() -> Arc<HotCache> {
        Arc::new(HotCache::new(1 << 20))
    }

    #[test]
    fn view_taken_before_write_completes_caches_nothing() {
        let hot = hot();
        let before = hot.view();
        let guard = hot.begin_write(GROUP, [KEY].into_iter());
        let during = hot.view();
        during.insert(GROUP, KEY, Some(b"old"));
        drop(guard);
        before.insert(GROUP, KEY, Some(b"old"));
        during.insert(GROUP, KEY, Some(b"old"));
        assert_eq!(hot.view().finder(GROUP)(KEY), None);
    }

    #[test]
    fn writes_to_other_keys_and_other_groups_leave_a_record_hot() {
        let hot = hot();
        let elsewhere = hot.begin_write_all(GroupId::new(2));
        hot.view().insert(GROUP, KEY, None);
        drop((
            elsewhere,
            hot.begin_write(GROUP, [b"other".as_slice()].into_iter()),
        ));
        assert_eq!(hot.view().finder(GROUP)(KEY), Some(None));
    }

    #[test]
    fn cache_stays_within_capacity() {
        let hot = hot();
        let view = hot.view();
        for number in 0..10_000_u32 {
            view.insert(GROUP, &number.to_be_bytes(), Some(&[0; 1_000]));
        }
        assert!((1 << 19..=1 << 20).contains(&hot.bytes()), "{}", hot.bytes());
    }
}
