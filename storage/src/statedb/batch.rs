//! A batch of changes to one group, readable before it is written.
//!
//! Invariants: reads through a batch see the group as it was when the batch began plus everything staged since. There is one
//! batch per group at a time: only the task that applies the group's log writes. After a group was erased, writes by holders of
//! its earlier state are rejected.

mod cut;

use std::collections::BTreeMap;
use std::mem::discriminant;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use bytes::Bytes;
use covey_state::key::Table;
use covey_state::machine::clock::GroupClock;
use covey_state::rows::read::WindowSums;
use covey_state::topology::split::ShardState;
use covey_state::{Change, ClusterVersion, Fault, GroupId, Key, Record, StateReader, Timestamp};
use parking_lot::{Mutex, MutexGuard};
use rocksdb::WriteBatch;

use super::erased_keys::ErasingEntry;
use super::hot_cache::{HotWriteGuard, may_be_hot};
use super::layout::{self, Marker};
use super::scan_hints::ScanHints;
use super::value_index::{Fields, Update};
use super::view::GroupView;
use super::{Shared, family, split};
use crate::error::Error;
use crate::planted::{Bug, is_planted};
use crate::record;

/// Upper bound on RocksDB's per-entry overhead in a batch.
const FRAMING_BYTES: usize = 32;

/// Staged changes of one group. Dropping the batch discards them.
pub struct GroupBatch {
    shared: Arc<Shared>,
    group: GroupId,
    base: GroupView,
    /// The group's erasure count when this batch's [`super::GroupState`] was created.
    erasures: u64,
    /// Stored encoded: decoded records are large, and few are read again before the commit.
    staged: BTreeMap<TableKey, StagedValue>,
    /// Deleted ranges: only keys that were staged afterwards exist in them.
    cleared: Vec<Range<TableKey>>,
    /// For each staged row and tile, the key of the window sums that may include it, and its last event time.
    affected_sums: Vec<(Vec<u8>, Timestamp)>,
    /// The cluster version that the group is at, which determines how records are encoded; `None` until it is needed.
    version: Option<ClusterVersion>,
    scan_hints: Arc<Mutex<ScanHints>>,
    /// The staged shard record.
    shard: Option<Box<ShardState>>,
    /// Whether a staged cut leaves this node without the child.
    skips_child: bool,
    /// The group's last erasing entry before the next staged change; `None` until it is needed.
    last_erasure: Option<u64>,
    /// The staged entries that erase.
    erasing: Vec<ErasingEntry>,
    /// Whether the last of those is the entry whose changes are being staged.
    is_erasing: bool,
}

/// A stored key with its table.
type TableKey = (Table, Vec<u8>);

/// The pending value of a key.
struct StagedValue {
    /// `None` if it is removed.
    value: Option<Vec<u8>>,
    may_be_hot: bool,
}

impl GroupBatch {
    pub(super) fn new(shared: Arc<Shared>, group: GroupId, erasures: u64) -> Self {
        Self {
            base: shared.view(group),
            scan_hints: shared.scan_hints(group),
            shared,
            group,
            erasures,
            staged: BTreeMap::new(),
            cleared: Vec::new(),
            affected_sums: Vec::new(),
            version: None,
            shard: None,
            skips_child: false,
            last_erasure: None,
            erasing: Vec::new(),
            is_erasing: false,
        }
    }

    /// Stages a change. Later changes of the same key replace earlier ones.
    pub fn stage(&mut self, change: Change) {
        self.note_erased(&change);
        let (key, record) = match &change {
            Change::Put(key, record) => (key, Some(record)),
            Change::Delete(key) => (key, None),
            Change::DeleteRange(from, to) => return self.clear(from, to),
        };
        if let Some(Record::Shard(state)) = record {
            self.shard = Some(state.clone());
        }
        if let Some((of, event_time)) = WindowSums::affected_by(key) {
            self.affected_sums
                .push((layout::window_sums_key(self.group, of), event_time));
        }
        let table_key = self.table_key(key);
        let staged = StagedValue {
            value: record.map(|record| record::encode(&table_key.1, record, self.version_with(key, record))),
            may_be_hot: may_be_hot(key),
        };
        self.staged.insert(table_key, staged);
    }

    /// Collects the keys of erasing entries. Every entry begins with its clock.
    fn note_erased(&mut self, change: &Change) {
        match change {
            Change::Put(Key::Clock, Record::Clock(clock)) if clock.erased > 0 => {
                let previous = *self.last_erasure.get_or_insert_with(|| {
                    let stored = self.base.get(&Key::Clock).ok().flatten();
                    stored
                        .and_then(|it| GroupClock::try_from(it).ok())
                        .map_or(0, |it| it.erased)
                });
                self.last_erasure = Some(clock.erased);
                self.is_erasing = clock.erased > previous;
                if self.is_erasing {
                    self.erasing.push(ErasingEntry::new(clock.erased, previous));
                }
            }
            Change::Put(key, _) | Change::Delete(key) | Change::DeleteRange(key, _) => {
                if self.is_erasing
                    && let Some(entry) = self.erasing.last_mut()
                {
                    entry.add(key);
                }
            }
        }
    }

    fn table_key(&self, key: &Key) -> TableKey {
        (key.table(), layout::stored_key(self.group, key))
    }

    /// Removes a range of one table.
    fn clear(&mut self, from: &Key, to: &Key) {
        let range = self.table_key(from)..(from.table(), layout::stored_key(self.group, to));
        self.staged.extract_if(range.clone(), |_, _| true).for_each(drop);
        self.cleared.push(range);
    }

    /// Whether a key that is not staged was removed with a range.
    fn is_cleared(&self, table: Table, stored_key: &[u8]) -> bool {
        let covers = |Range { start, end }: &Range<TableKey>| {
            start.0 == table && (start.1.as_slice()..end.1.as_slice()).contains(&stored_key)
        };
        self.cleared.iter().any(covers)
    }

    /// The key's value after this batch, or `None` if the batch does not change it.
    fn staged_value(&self, table_key: &TableKey) -> Option<Option<&[u8]>> {
        match self.staged.get(table_key) {
            Some(staged) => Some(staged.value.as_deref()),
            None => self.is_cleared(table_key.0, &table_key.1).then_some(None),
        }
    }

    fn decode(&self, (table, stored_key): &TableKey, value: Option<&[u8]>) -> Result<Option<Record>, Error> {
        let record = value.map(|value| self.base.decode(*table, stored_key, value));
        record.transpose()
    }

    /// The group's cluster version after putting `record` at `key`.
    fn version_with(&mut self, key: &Key, record: &Record) -> ClusterVersion {
        let version =
            |record: Record| GroupClock::try_from(record).map_or(ClusterVersion::V1, |clock| clock.version);
        if *key == Key::Clock {
            self.version = Some(version(record.clone()));
        }
        *self.version.get_or_insert_with(|| {
            // If the clock cannot be read, planning an entry fails before anything is staged.
            let clock = self.base.get(&Key::Clock).ok().flatten();
            clock.map_or(ClusterVersion::V1, version)
        })
    }

    fn scan_hints(&self) -> MutexGuard<'_, ScanHints> {
        self.scan_hints.lock()
    }

    /// How many keys are staged.
    pub fn len(&self) -> usize {
        self.staged.len()
    }

    /// Whether nothing is staged.
    pub fn is_empty(&self) -> bool {
        self.staged.is_empty() && self.cleared.is_empty()
    }

    /// The size of the staged changes in bytes.
    pub fn bytes(&self) -> usize {
        let size = |((_, key), staged): (&TableKey, &StagedValue)| {
            key.len() + staged.value.as_ref().map_or(0, Vec::len)
        };
        self.staged.iter().map(size).sum()
    }

    /// Atomically writes the staged changes and the `applied` marker. The write survives a process crash, but only
    /// [`super::StateDb::flush`] syncs it. Fails if the group was erased after its state was opened.
    pub fn commit(mut self, applied: Bytes) -> Result<(), Error> {
        let mut erasing = std::mem::take(&mut self.erasing);
        let indexed = self.shared.value_indexes.of(self.group);
        let mut indexed = indexed.lock();
        let fields = Fields::current(&self.shared, self.group, &mut indexed)?;
        let index_update = self.index_update(fields)?;
        if let Some((entry, update)) = erasing.last_mut().zip(index_update.as_ref()) {
            entry.add_terms(update.removed_terms());
        }
        self.shared.erased_keys.record(self.group, erasing);
        let records = self.staged_from((Table::Records, Vec::new())).map(|(key, _)| key);
        let keys = self.cleared.is_empty().then_some(records);
        let _feed = self.shared.control_feed.begin_write(self.group, keys);
        if let Some((state, cut)) = self.shard.as_deref().zip(self.cut()) {
            return self.commit_cut(state, cut, &applied, &mut indexed);
        }
        let (_turn, gate) = split::lock_for_commit(&self.shared, self.group);
        gate.check(self.group, self.erasures)?;
        let mut batch = self.to_write_batch(&applied)?;
        if let Some(update) = index_update {
            update.write(&mut batch);
        }
        if let Some(target) = gate.splits.copies.get(&self.group)
            && !is_planted(Bug::SplitWithoutMirror)
        {
            self.mirror(*target, &mut batch)?;
        }
        let guard = self.invalidate_hot();
        self.write(batch)?;
        drop(guard);
        self.feed_rows(None);
        fault!("statedb::after_commit");
        Ok(())
    }

    /// The changes of the value index; `None` if nothing is indexed.
    fn index_update<'a>(&'a self, fields: &'a Fields) -> Result<Option<Update<'a>>, Error> {
        let Some(mut update) = Update::new(fields, &self.base) else {
            return Ok(None);
        };
        for Range { start, end } in &self.cleared {
            update.clear(start.0, start.1.as_slice()..end.1.as_slice())?;
        }
        let changes = self.staged.iter();
        update.replace(changes.map(|(key, staged)| (key, staged.value.as_deref())))?;
        Ok(Some(update))
    }

    /// Builds the write for the staged changes and the `applied` marker, and updates the scan hints for it.
    fn to_write_batch(&self, applied: &[u8]) -> Result<WriteBatch, Error> {
        let db = &self.shared.db;
        let framing = (self.len() + 1) * FRAMING_BYTES;
        let mut batch = WriteBatch::with_capacity_bytes(self.bytes() + applied.len() + framing);
        for Range { start, end } in &self.cleared {
            batch.delete_range_cf(family(db, start.0), &start.1, &end.1);
        }
        for table in layout::TABLES {
            let family = family(db, table);
            for (key, staged) in self.staged_from((table, Vec::new())) {
                match &staged.value {
                    Some(value) => batch.put_cf(family, key, value),
                    None => batch.delete_cf(family, key),
                }
            }
        }
        if !is_planted(Bug::DropAppliedIndex) {
            layout::put_marker(self.group, Marker::Applied, applied, &mut batch);
        }
        fault!("statedb::before_commit");
        // Update hints before the write: an early hint costs a few steps, but a late one would hide a record.
        let mut scan_hints = self.scan_hints();
        for (key, staged) in self.staged_from((Table::Records, Vec::new())) {
            if staged.value.is_some() {
                scan_hints.record_write(&layout::parse_key(self.group, Table::Records, key)?);
            }
        }
        Ok(batch)
    }

    /// Reports the written rows to the feeds. A feed that begins after this call reads them from the database.
    /// After a `cut`, the rows that have moved are reported for the child.
    fn feed_rows(&self, cut: Option<covey_state::topology::split::Cut>) {
        let feeds = self.shared.row_feeds.active();
        if feeds.is_empty() {
            return;
        }
        let has_range = self.cleared.iter().any(|range| range.start.0 == Table::Latest);
        for feed in feeds {
            let is_retired = self
                .staged
                .contains_key(&self.table_key(&Key::Retired(feed.view())));
            // A row's key ends with its view, so the keys of other views are not decoded.
            let suffix = feed.view().get().to_be_bytes();
            let keys: Result<Vec<Key>, Error> = self
                .staged_from((Table::Latest, Vec::new()))
                .filter(|(key, _)| key.ends_with(&suffix))
                .map(|(key, _)| layout::parse_key(self.group, Table::Latest, key))
                .collect();
            let keys = if has_range || is_retired { None } else { keys.ok() };
            match (keys, cut) {
                (Some(keys), None) => feed.record(self.group, &keys),
                (Some(keys), Some(cut)) => {
                    let (kept, moved): (Vec<Key>, Vec<Key>) =
                        keys.into_iter().partition(|key| cut.shard.excludes(key));
                    feed.record(self.group, &kept);
                    feed.record(cut.child, &moved);
                }
                (None, None) => feed.reset(self.group),
                (None, Some(cut)) => {
                    feed.reset(self.group);
                    feed.reset(cut.child);
                }
            }
        }
    }

    /// The staged changes in a table, starting at a key.
    fn staged_from(&self, from: TableKey) -> impl Iterator<Item = (&[u8], &StagedValue)> {
        let table = from.0;
        let entries = self
            .staged
            .range(from..)
            .take_while(move |((of, _), _)| *of == table);
        entries.map(|((_, key), staged)| (key.as_slice(), staged))
    }

    /// Invalidates the hot records that the batch changes. Range deletes are rare, so they invalidate the whole group.
    fn invalidate_hot(&self) -> HotWriteGuard<'_> {
        if !self.cleared.is_empty() {
            return self.shared.hot.begin_write_all(self.group);
        }
        let changed = self.staged.iter().filter(|(_, staged)| staged.may_be_hot);
        let keys = changed.map(|((_, key), _)| key.as_slice());
        let guard = self.shared.hot.begin_write(self.group, keys);
        for (key, event_time) in &self.affected_sums {
            guard.invalidate_sums(key, *event_time);
        }
        guard
    }

    fn write(&self, batch: WriteBatch) -> Result<(), Error> {
        fail::fail_point!("statedb::write", |_| Err(self
            .shared
            .stop(Error::Injected("statedb::write"))));
        // Avoid `memtable_insert_hint_per_batch`: RocksDB 11.8 shares one hint between a memtable's keys and range tombstones, so
        // concurrent writers link keys into the tombstone list.
        let written = self.shared.db.write(batch);
        written.map_err(|source| self.shared.write_failed(source))
    }

    /// Like [`StateReader::scan`], but visits each key with its stored form and its encoded value.
    fn scan_encoded(
        &self,
        from: &Key,
        mut visit: impl FnMut(Key, &[u8], &[u8]) -> Result<ControlFlow<()>, Error>,
    ) -> Result<(), Fault> {
        let group = self.group;
        let table = from.table();
        let mut emit = |stored_key: &[u8], value: Option<&[u8]>| {
            let Some(value) = value else {
                return Ok::<_, Error>(ControlFlow::Continue(()));
            };
            let key = layout::parse_key(group, table, stored_key)?;
            visit(key, stored_key, value)
        };
        let mut staged = self.staged_from(self.table_key(from)).peekable();
        let mut flow = ControlFlow::Continue(());
        let mut first = None;
        let start = layout::stored_key(group, self.scan_hints().seek_key(from));
        self.base.scan_stored(table, &start, |key, value| {
            if first.is_none() {
                first = Some(layout::parse_key(group, table, key)?);
            }
            while let Some((before, change)) = staged.next_if(|(staged, _)| *staged < key) {
                flow = emit(before, change.value.as_deref())?;
                if flow.is_break() {
                    return Ok(flow);
                }
            }
            flow = match staged.next_if(|(staged, _)| *staged == key) {
                Some((_, change)) => emit(key, change.value.as_deref())?,
                None => emit(key, (!self.is_cleared(table, key)).then_some(value))?,
            };
            Ok(flow)
        })?;
        if let Some(first) = first {
            self.scan_hints().record_scan(from, &first);
        }
        while flow.is_continue()
            && let Some((key, change)) = staged.next()
        {
            flow = emit(key, change.value.as_deref())?;
        }
        Ok(())
    }
}

impl StateReader for GroupBatch {
    fn get(&self, key: &Key) -> Result<Option<Record>, Fault> {
        let table_key = self.table_key(key);
        match self.staged_value(&table_key) {
            Some(value) => Ok(self.decode(&table_key, value)?),
            None => self.base.get(key),
        }
    }

    fn get_many(&self, keys: &[Key]) -> Result<Vec<Option<Record>>, Fault> {
        let table_keys: Vec<TableKey> = keys.iter().map(|key| self.table_key(key)).collect();
        let changed: Vec<_> = table_keys
            .iter()
            .map(|table_key| self.staged_value(table_key))
            .collect();
        let from_base = table_keys
            .iter()
            .zip(&changed)
            .filter(|(_, changed)| changed.is_none());
        let from_base: Vec<&TableKey> = from_base.map(|(table_key, _)| table_key).collect();
        let mut from_base = self.base.read_many_stored(&from_base)?.into_iter();
        let mut records = Vec::with_capacity(keys.len());
        for (table_key, changed) in table_keys.iter().zip(changed) {
            let stored = if changed.is_none() { from_base.next().flatten() } else { None };
            records.push(self.decode(table_key, changed.unwrap_or(stored.as_deref()))?);
        }
        Ok(records)
    }

    fn scan(&self, from: &Key, visit: &mut dyn FnMut(Key, Record) -> ControlFlow<()>) -> Result<(), Fault> {
        let table = from.table();
        self.scan_encoded(from, |key, stored_key, value| {
            Ok(visit(key, self.base.decode(table, stored_key, value)?))
        })
    }

    fn scan_mentions(&self, from: &Key, names: &[&str], visit: &mut dyn FnMut(Record)) -> Result<(), Fault> {
        self.scan_encoded(from, |key, stored_key, value| {
            if discriminant(&key) != discriminant(from) {
                return Ok(ControlFlow::Break(()));
            }
            if record::may_mention(stored_key, value, names) {
                visit(self.base.decode(from.table(), stored_key, value)?);
            }
            Ok(ControlFlow::Continue(()))
        })
    }
}
