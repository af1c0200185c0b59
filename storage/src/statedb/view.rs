//! A consistent view of one group: point reads, batched reads and scans.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use covey_state::entity::EntityKey;
use covey_state::key::Table;
use covey_state::row::Columns;
use covey_state::rows::read::WindowSums;
use covey_state::topology::split::Shard;
use covey_state::{Fault, GroupId, Key, Record, Row, StateReader, ViewId};
use rocksdb::{DB, DBPinnableSlice, ReadOptions};

use super::hot_cache::{CachedRecord, HotCacheView};
use super::hot_reader::HotReader;
use super::layout;
use super::owned_snapshot::OwnedSnapshot;
use super::session::Session;
use super::split::purge;
use crate::error::Error;
use crate::record::{self, RecordDecodeError};

/// Values per batched read. Each pins its block in the cache until it is copied.
const PINNED_MAX: usize = 256;

/// A consistent view of one group. Clones share the snapshot; it is `Send`, `Sync` and borrows nothing.
#[derive(Clone)]
pub struct GroupView {
    snapshot: Arc<OwnedSnapshot>,
    hot: HotCacheView,
    group: GroupId,
    /// Whether an install was unfinished when the view was created. If so, all reads fail.
    unfinished: bool,
    /// The group's shard, while it may still store entities outside it. Reads skip them.
    shard: Option<Shard>,
}

impl GroupView {
    pub(super) fn new(
        (snapshot, hot): (Arc<OwnedSnapshot>, HotCacheView),
        group: GroupId,
        unfinished: bool,
    ) -> Self {
        Self {
            snapshot,
            hot,
            group,
            unfinished,
            shard: None,
        }
    }

    /// Hides the entities outside a shard, or none.
    pub(super) fn restricted_to(self, shard: Option<Shard>) -> Self {
        Self { shard, ..self }
    }

    /// Whether a stored key belongs to an entity that the group has given away.
    pub(super) fn hides(&self, table: Table, stored_key: &[u8]) -> bool {
        self.shard
            .is_some_and(|shard| purge::is_leftover(shard, table, stored_key))
    }

    /// A reader for repeated scans of this view.
    pub fn session(&self) -> Session<'_> {
        Session::new(self)
    }

    /// A cache-only reader.
    pub const fn hot(&self) -> HotReader<'_> {
        HotReader(self, None)
    }

    /// Looks up hot records by their stored keys.
    pub(super) fn hot_finder(&self) -> Result<impl Fn(&[u8]) -> Option<CachedRecord>, Error> {
        self.check()?;
        Ok(self.hot.finder(self.group))
    }

    /// Adds a value read from this view to the hot cache.
    pub(super) fn cache_record(&self, stored_key: &[u8], value: Option<&[u8]>) {
        self.hot.insert(self.group, stored_key, value);
    }

    /// The hot window sums of an entity in a view.
    pub(super) fn hot_sums(&self, of: (&EntityKey, ViewId)) -> Result<Option<WindowSums>, Error> {
        self.check()?;
        Ok(self
            .hot
            .sums(self.group, &layout::window_sums_key(self.group, of)))
    }

    /// Caches window sums computed from this view.
    pub(super) fn cache_sums(&self, of: (&EntityKey, ViewId), sums: WindowSums) {
        self.hot
            .insert_sums(self.group, &layout::window_sums_key(self.group, of), sums);
    }

    /// The group that it shows.
    pub const fn group(&self) -> GroupId {
        self.group
    }

    /// The group's applied marker in this view.
    pub fn applied(&self) -> Result<Option<Bytes>, Error> {
        self.check()?;
        layout::applied(self.db(), self.group, &self.read_options())
    }

    pub(super) fn check(&self) -> Result<(), Error> {
        if self.unfinished {
            Err(Error::InstallUnfinished { group: self.group })
        } else {
            Ok(())
        }
    }

    pub(super) fn db(&self) -> &DB {
        self.snapshot.borrow_owner()
    }

    pub(super) fn read_options(&self) -> ReadOptions {
        let mut options = ReadOptions::default();
        options.set_snapshot(self.snapshot.borrow_dependent());
        options
    }

    pub(super) fn decode(&self, table: Table, stored_key: &[u8], value: &[u8]) -> Result<Record, Error> {
        record::decode(stored_key, value).map_err(|reason| self.decode_error(table, stored_key, reason))
    }

    /// Decodes a stored value into `row`. Unselected columns are null.
    pub(super) fn read_row(
        &self,
        table: Table,
        stored_key: &[u8],
        value: &[u8],
        columns: Columns<'_>,
        row: &mut Row,
    ) -> Result<(), Error> {
        let read = record::read_row(stored_key, value, columns, row);
        read.map_err(|reason| self.decode_error(table, stored_key, reason))
    }

    /// The error for a stored value that cannot be read.
    pub(super) fn decode_error(&self, table: Table, stored_key: &[u8], reason: RecordDecodeError) -> Error {
        let location = layout::locate(self.group, table, stored_key);
        match reason {
            RecordDecodeError::Corrupt(reason) => Error::Corrupt { location, reason },
            RecordDecodeError::Newer(reason) => Error::Newer { location, reason },
        }
    }

    /// The record at `key`. The options must come from [`Self::read_options`].
    pub(super) fn read_one(&self, key: &Key, options: &ReadOptions) -> Result<Option<Record>, Error> {
        let table = key.table();
        let stored_key = layout::stored_key(self.group, key);
        let value = self.read_stored(table, &stored_key, options)?;
        value
            .map(|value| self.decode(table, &stored_key, &value))
            .transpose()
    }

    /// The bytes under a stored key; see [`Self::read_one`].
    pub(super) fn read_stored(
        &self,
        table: Table,
        stored_key: &[u8],
        options: &ReadOptions,
    ) -> Result<Option<DBPinnableSlice<'_>>, Error> {
        self.check()?;
        if self.hides(table, stored_key) {
            return Ok(None);
        }
        self.db()
            .get_pinned_cf_opt(super::family(self.db(), table), stored_key, options)
            .map_err(|source| Error::from_read(|| layout::locate(self.group, table, stored_key), source))
    }

    pub(super) fn read_many(&self, keys: &[Key]) -> Result<Vec<Option<Record>>, Error> {
        let table_key = |key: &Key| (key.table(), layout::stored_key(self.group, key));
        let table_keys: Vec<_> = keys.iter().map(table_key).collect();
        let values = table_keys
            .iter()
            .zip(self.read_many_stored(&Vec::from_iter(&table_keys))?);
        values
            .map(|((table, key), value)| value.map(|value| self.decode(*table, key, &value)).transpose())
            .collect()
    }

    /// The bytes under stored keys of any tables.
    pub(super) fn read_many_stored(
        &self,
        table_keys: &[&(Table, Vec<u8>)],
    ) -> Result<Vec<Option<Vec<u8>>>, Error> {
        self.check()?;
        let db = self.db();
        let options = self.read_options();
        let mut values = Vec::with_capacity(table_keys.len());
        let runs = table_keys.chunk_by(|one, next| one.0 == next.0);
        for run in runs.flat_map(|run| run.chunks(PINNED_MAX)) {
            let table = run[0].0;
            let keys = run.iter().map(|(_, key)| key);
            let read = db.batched_multi_get_cf_opt(super::family(db, table), keys.clone(), false, &options);
            for (key, value) in keys.zip(read) {
                let location = || layout::locate(self.group, table, key);
                let value = value.map_err(|source| Error::from_read(location, source))?;
                values.push(match value {
                    Some(value) if !self.hides(table, key) => Some(value.to_vec()),
                    _ => None,
                });
            }
        }
        Ok(values)
    }

    /// Visits a table's stored bytes from `start` on, within the group.
    pub(super) fn scan_stored(
        &self,
        table: Table,
        start: &[u8],
        visit: impl FnMut(&[u8], &[u8]) -> Result<ControlFlow<()>, Error>,
    ) -> Result<(), Error> {
        Session::new(self).scan_stored(table, start, visit)
    }

    /// Verifies the integrity of a stored key and value.
    pub(super) fn verify(&self, table: Table, stored_key: &[u8], value: &[u8]) -> Result<(), Error> {
        layout::parse_key(self.group, table, stored_key)?;
        self.decode(table, stored_key, value).map(drop)
    }
}

impl StateReader for GroupView {
    fn get(&self, key: &Key) -> Result<Option<Record>, Fault> {
        Ok(self.read_one(key, &self.read_options())?)
    }

    fn get_many(&self, keys: &[Key]) -> Result<Vec<Option<Record>>, Fault> {
        Ok(self.read_many(keys)?)
    }

    fn scan(&self, from: &Key, visit: &mut dyn FnMut(Key, Record) -> ControlFlow<()>) -> Result<(), Fault> {
        Session::new(self).scan(from, visit)
    }
}
