//! Single-threaded read sessions over one view.
//!
//! Creating a RocksDB iterator costs several times more than a seek, and a feature vector needs one or two scans per window, so a
//! session reuses its iterators. Rows and tiles are read in place. Point lookups and window sums check the hot cache first.

use std::cell::RefCell;
use std::cmp::Reverse;
use std::ops::{ControlFlow, Range};

use covey_state::catalog::window::Hop;
use covey_state::entity::EntityKey;
use covey_state::key::Table;
use covey_state::machine::state_reader::{VisitHistory, VisitNewest};
use covey_state::row::{Columns, RowVersion};
use covey_state::rows::read::WindowSums;
use covey_state::rows::tile::StoredTile;
use covey_state::{Fault, Key, Record, Row, StateReader, Timestamp, ViewId};
use rocksdb::{DBRawIterator, ReadOptions};

use super::cursor::Cursor;
use super::view::GroupView;
use super::{hot_cache, layout};
use crate::error::Error;
use crate::{key, record};

/// Latest rows per batched read. Whole rows stay in memory during the read, even if few columns are selected.
const BATCH_ROWS: usize = 32;

/// A single-threaded reader that reuses its iterators.
pub struct Session<'a> {
    view: &'a GroupView,
    options: ReadOptions,
    /// Whether scans add the blocks that they read to the block cache.
    fills_cache: bool,
    /// Unused iterators. A nested scan takes its own.
    idle: RefCell<Vec<(Table, DBRawIterator<'a>)>>,
    /// Where the last [`StateReader::history_entries`] ended.
    cursor: RefCell<Option<Cursor<'a>>>,
}

impl<'a> Session<'a> {
    pub(super) fn new(view: &'a GroupView) -> Self {
        Self {
            view,
            options: view.read_options(),
            fills_cache: true,
            idle: RefCell::default(),
            cursor: RefCell::default(),
        }
    }

    /// Keeps the blocks of its scans out of the block cache, for data that is read only once.
    #[must_use]
    pub fn without_cache_fill(mut self) -> Self {
        self.fills_cache = false;
        self
    }

    /// Visits a table's stored bytes from `start` on, within the group.
    pub(super) fn scan_stored(
        &self,
        table: Table,
        start: &[u8],
        mut visit: impl FnMut(&[u8], &[u8]) -> Result<ControlFlow<()>, Error>,
    ) -> Result<(), Error> {
        self.view.check()?;
        let mut iterator = self.take(table);
        iterator.seek(start);
        // Track the position for error messages.
        let mut last = start.to_vec();
        while let Some((key, value)) = iterator.item() {
            if !self.view.hides(table, key) && visit(key, value)?.is_break() {
                self.idle.borrow_mut().push((table, iterator));
                return Ok(());
            }
            last.clear();
            last.extend_from_slice(key);
            iterator.next();
        }
        iterator
            .status()
            .map_err(|source| Error::from_read(|| layout::locate(self.view.group(), table, &last), source))?;
        self.idle.borrow_mut().push((table, iterator));
        Ok(())
    }

    fn take(&self, table: Table) -> DBRawIterator<'a> {
        let mut idle = self.idle.borrow_mut();
        if let Some(position) = idle.iter().position(|(of, _)| *of == table) {
            return idle.swap_remove(position).1;
        }
        let mut options = self.view.read_options();
        options.fill_cache(self.fills_cache);
        options.set_iterate_upper_bound(layout::group_bounds(self.view.group()).1);
        let db = self.view.db();
        db.raw_iterator_cf_opt(super::family(db, table), options)
    }

    /// Reads one batch for [`StateReader::newest_rows`]. `first` is the index of its first entity.
    fn read_batch(
        &self,
        first: usize,
        entities: &[&EntityKey],
        view: ViewId,
        columns: Columns<'_>,
        row: &mut Row,
        visit: VisitNewest<'_>,
    ) -> Result<(), Fault> {
        let table = Table::Latest;
        let group = self.view.group();
        let db = self.view.db();
        let key = |entity: &&EntityKey| key::latest(layout::group_prefix(group), (*entity, view));
        let keys: Vec<Vec<u8>> = entities.iter().map(key).collect();
        let find = self.view.hot_finder()?;
        let hot: Vec<_> = keys.iter().map(|key| find(key)).collect();
        let cold = keys.iter().zip(&hot).filter(|(_, hot)| hot.is_none());
        let cold: Vec<&Vec<u8>> = cold.map(|(key, _)| key).collect();
        let mut read = if cold.is_empty() {
            Vec::new()
        } else {
            db.batched_multi_get_cf_opt(super::family(db, table), cold, false, &self.options)
        }
        .into_iter();
        for (index, (key, hot)) in keys.iter().zip(&hot).enumerate() {
            let pinned;
            let value = match hot {
                Some(value) => value.as_deref(),
                None => {
                    let next = read.next().expect("one result per uncached key");
                    pinned = next
                        .map_err(|source| Error::from_read(|| layout::locate(group, table, key), source))?;
                    match pinned.as_deref() {
                        Some(value) if !self.view.hides(table, key) => Some(value),
                        _ => None,
                    }
                }
            };
            if let Some(value) = value {
                self.view.read_row(table, key, value, columns, row)?;
            }
            if hot.is_none() {
                self.view.cache_record(key, value);
            }
            visit(first + index, value.map(|_| &*row))?;
        }
        Ok(())
    }
}

impl StateReader for Session<'_> {
    fn get(&self, key: &Key) -> Result<Option<Record>, Fault> {
        if !hot_cache::may_be_hot(key) {
            return Ok(self.view.read_one(key, &self.options)?);
        }
        let table = key.table();
        let stored_key = layout::stored_key(self.view.group(), key);
        let decode = |value: &[u8]| self.view.decode(table, &stored_key, value);
        if let Some(value) = self.view.hot_finder()?(&stored_key) {
            return Ok(value.as_deref().map(decode).transpose()?);
        }
        let value = self.view.read_stored(table, &stored_key, &self.options)?;
        let record = value.as_deref().map(decode).transpose()?;
        self.view.cache_record(&stored_key, value.as_deref());
        Ok(record)
    }

    fn get_many(&self, keys: &[Key]) -> Result<Vec<Option<Record>>, Fault> {
        self.view.get_many(keys)
    }

    fn scan(&self, from: &Key, visit: &mut dyn FnMut(Key, Record) -> ControlFlow<()>) -> Result<(), Fault> {
        let table = from.table();
        let group = self.view.group();
        let start = layout::stored_key(group, from);
        self.scan_stored(table, &start, |stored_key, value| {
            let key = layout::parse_key(group, table, stored_key)?;
            Ok(visit(key, self.view.decode(table, stored_key, value)?))
        })?;
        Ok(())
    }

    fn newest_rows(
        &self,
        (entities, view): (&[&EntityKey], ViewId),
        columns: Columns<'_>,
        visit: VisitNewest<'_>,
    ) -> Result<(), Fault> {
        let mut row = Row::default();
        for (round, entities) in entities.chunks(BATCH_ROWS).enumerate() {
            self.read_batch(round * BATCH_ROWS, entities, view, columns, &mut row, visit)?;
        }
        Ok(())
    }

    fn history(
        &self,
        (entity, view): (&EntityKey, ViewId),
        newest: Timestamp,
        columns: Columns<'_>,
        visit: &mut dyn FnMut(&Row) -> ControlFlow<()>,
    ) -> Result<(), Fault> {
        let table = Table::History;
        let group = self.view.group();
        let start = layout::stored_key(group, &Key::history_from(entity.clone(), view, newest));
        let end = Key::History(entity.clone(), view, Reverse(RowVersion::OLDEST));
        let end = layout::stored_key(group, &end);
        let mut row = Row::default();
        self.scan_stored(table, &start, |key, value| {
            if key > end.as_slice() {
                return Ok(ControlFlow::Break(()));
            }
            record::visit_rows(
                key,
                value,
                RowVersion::newest_at(newest),
                columns,
                &mut row,
                visit,
            )
            .map_err(|reason| self.view.decode_error(table, key, reason))
        })?;
        Ok(())
    }

    fn history_entries(
        &self,
        (entity, view): (&EntityKey, ViewId),
        newest: Timestamp,
        columns: Columns<'_>,
        visit: VisitHistory<'_>,
    ) -> Result<(), Fault> {
        self.view.check()?;
        let table = Table::History;
        let group = self.view.group();
        let start = layout::stored_key(group, &Key::history_from(entity.clone(), view, newest));
        let end = layout::stored_key(
            group,
            &Key::History(entity.clone(), view, Reverse(RowVersion::OLDEST)),
        );
        let mut cursor = match self.cursor.take() {
            Some(cursor) => cursor.seek(&start),
            None => Cursor::new(self.take(table), &start),
        };
        let mut row = Row::default();
        while let Some((key, value)) = cursor.item()
            && key <= end.as_slice()
            && !self.view.hides(table, key)
        {
            let entry = record::read_entry(key, value, columns, &mut row)
                .map_err(|reason| self.view.decode_error(table, key, reason))?;
            if visit(entry)?.is_break() {
                break;
            }
            cursor.step();
        }
        cursor
            .status()
            .map_err(|(last, source)| Error::from_read(|| layout::locate(group, table, last), source))?;
        self.cursor.replace(Some(cursor));
        Ok(())
    }

    fn tiles(
        &self,
        (entity, view, hop): (&EntityKey, ViewId, Hop),
        begin: Range<Timestamp>,
        visit: &mut dyn FnMut(Timestamp, StoredTile<'_>) -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        let table = Table::Tiles;
        let group = self.view.group();
        let at = |start| layout::stored_key(group, &Key::Tile(entity.clone(), view, hop, start));
        let start = at(begin.start);
        let end = at(begin.end);
        let mut outcome = Ok(());
        self.scan_stored(table, &start, |key, value| {
            if key >= end.as_slice() {
                return Ok(ControlFlow::Break(()));
            }
            let Some(tile_start) = key::last_time(key) else {
                return Ok(ControlFlow::Break(()));
            };
            outcome = record::read_tile(key, value, |tile| visit(tile_start, tile))
                .map_err(|reason| self.view.decode_error(table, key, reason))?;
            Ok(match outcome {
                Ok(()) => ControlFlow::Continue(()),
                Err(_) => ControlFlow::Break(()),
            })
        })?;
        outcome
    }

    fn window_sums(&self, of: (&EntityKey, ViewId)) -> Result<Option<WindowSums>, Fault> {
        Ok(self.view.hot_sums(of)?)
    }

    fn keep_window_sums(&self, of: (&EntityKey, ViewId), sums: WindowSums) {
        self.view.cache_sums(of, sums);
    }
}
