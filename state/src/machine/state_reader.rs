//! Reading a group's replicated map, from memory or from disk.

use std::collections::BTreeMap;
use std::mem::discriminant;
use std::ops::{ControlFlow, Range};

use crate::catalog::window::Hop;
use crate::entity::EntityKey;
use crate::id::{Timestamp, ViewId};
use crate::key::Key;
use crate::machine::change::Change;
use crate::record::{Record, WrongKind};
use crate::row::{Columns, Row, RowVersion};
use crate::rows::history::{self, HistoryEntry};
use crate::rows::read::WindowSums;
use crate::rows::tile::{StoredTile, Tile};

/// The map could not be read. This is never returned to the caller: it stops the group on this node.
#[derive(Debug, thiserror::Error)]
#[error("cannot read the state of the group")]
pub struct Fault(#[source] pub Box<dyn std::error::Error + Send + Sync>);

impl From<WrongKind> for Fault {
    fn from(error: WrongKind) -> Self {
        Self(Box::new(error))
    }
}

/// Receives an entity's index in a request, and its newest row if it has one.
pub type VisitNewest<'a> = &'a mut dyn FnMut(usize, Option<&Row>) -> Result<(), Fault>;

/// Receives an entry of an entity's history.
pub type VisitHistory<'a> = &'a mut dyn FnMut(HistoryEntry<'_>) -> Result<ControlFlow<()>, Fault>;

/// A consistent view of one group's map.
///
/// [`Self::newest_rows`] and the methods after it serve feature vectors. A store with encoded rows and tiles can implement them
/// without building records.
pub trait StateReader {
    /// The record at `key`, if there is one.
    fn get(&self, key: &Key) -> Result<Option<Record>, Fault>;

    /// The records at `keys`, in the same order, batched if the store supports it.
    fn get_many(&self, keys: &[Key]) -> Result<Vec<Option<Record>>, Fault> {
        keys.iter().map(|key| self.get(key)).collect()
    }

    /// Visits the records of `from`'s table starting at `from`, in key order, until the visitor breaks or the table ends.
    fn scan(&self, from: &Key, visit: &mut dyn FnMut(Key, Record) -> ControlFlow<()>) -> Result<(), Fault>;

    /// Like [`Self::scan`], but borrows the records, so an in-memory view need not clone them.
    fn scan_borrowed(
        &self,
        from: &Key,
        visit: &mut dyn FnMut(&Key, &Record) -> ControlFlow<()>,
    ) -> Result<(), Fault> {
        self.scan(from, &mut |key, record| visit(&key, &record))
    }

    /// Visits the records of `from`'s kind starting at `from`, in key order. It may skip those in which no string equals one of
    /// `names`, so the visitor must ignore them.
    fn scan_mentions(&self, from: &Key, _names: &[&str], visit: &mut dyn FnMut(Record)) -> Result<(), Fault> {
        self.scan(from, &mut |key, record| {
            if discriminant(&key) != discriminant(from) {
                return ControlFlow::Break(());
            }
            visit(record);
            ControlFlow::Continue(())
        })
    }

    /// Visits each entity's newest row in a view. Unrequested columns may be null. Stops at the visitor's first error.
    fn newest_rows(
        &self,
        (entities, view): (&[&EntityKey], ViewId),
        _columns: Columns<'_>,
        visit: VisitNewest<'_>,
    ) -> Result<(), Fault> {
        for (index, entity) in entities.iter().enumerate() {
            let found = self.get(&Key::Latest((*entity).clone(), view))?;
            visit(index, found.map(Row::try_from).transpose()?.as_ref())?;
        }
        Ok(())
    }

    /// Visits an entity's rows in a view, newest first, starting at an event time. Unrequested columns may be null.
    fn history(
        &self,
        scope: (&EntityKey, ViewId),
        newest: Timestamp,
        columns: Columns<'_>,
        visit: &mut dyn FnMut(&Row) -> ControlFlow<()>,
    ) -> Result<(), Fault> {
        history::rows(self, scope, RowVersion::newest_at(newest), columns, visit)
    }

    /// Like [`Self::history`], without decoding blocks, so the first entry may also have newer rows. It is fastest for entities in
    /// key order.
    fn history_entries(
        &self,
        scope: (&EntityKey, ViewId),
        newest: Timestamp,
        _columns: Columns<'_>,
        visit: VisitHistory<'_>,
    ) -> Result<(), Fault> {
        history::entries(self, scope, RowVersion::newest_at(newest), &mut |_, entry| {
            visit(entry)
        })
    }

    /// Visits an entity's tiles in a view that start within a time range, oldest first. Stops at the visitor's first error.
    fn tiles(
        &self,
        (entity, view, hop): (&EntityKey, ViewId, Hop),
        begin: Range<Timestamp>,
        visit: &mut dyn FnMut(Timestamp, StoredTile<'_>) -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        let mut outcome = Ok(());
        let from = Key::Tile(entity.clone(), view, hop, begin.start);
        self.scan_borrowed(&from, &mut |key, record| {
            let start = match key {
                Key::Tile(key_entity, key_view, width, start)
                    if key_entity == entity && *key_view == view && *width == hop && *start < begin.end =>
                {
                    *start
                }
                _ => return ControlFlow::Break(()),
            };
            outcome = match record {
                Record::Tile(tile) => visit(start, StoredTile::Decoded(tile)),
                other => Tile::try_from(other.clone()).map(drop).map_err(Fault::from),
            };
            match outcome {
                Ok(()) => ControlFlow::Continue(()),
                Err(_) => ControlFlow::Break(()),
            }
        })?;
        outcome
    }

    /// An entity's cached window sums, if they are valid for this view of the map.
    fn window_sums(&self, _scope: (&EntityKey, ViewId)) -> Result<Option<WindowSums>, Fault> {
        Ok(None)
    }

    /// Offers sums computed from this view of the map for caching.
    fn keep_window_sums(&self, _scope: (&EntityKey, ViewId), _sums: WindowSums) {}
}

/// An in-memory map: the reference model for property tests.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct MemoryState(BTreeMap<Key, Record>);

impl MemoryState {
    /// Applies one change.
    pub fn apply(&mut self, change: Change) {
        match change {
            Change::Put(key, record) => {
                self.0.insert(key, record);
            }
            Change::Delete(key) => {
                self.0.remove(&key);
            }
            Change::DeleteRange(from, to) => {
                let table = from.table();
                self.0
                    .retain(|key, _| key.table() != table || *key < from || *key >= to);
            }
        }
    }

    /// All entries in key order: a snapshot.
    pub fn entries(&self) -> impl Iterator<Item = (&Key, &Record)> {
        self.0.iter()
    }
}

impl FromIterator<(Key, Record)> for MemoryState {
    fn from_iter<T: IntoIterator<Item = (Key, Record)>>(entries: T) -> Self {
        Self(entries.into_iter().collect())
    }
}

impl StateReader for MemoryState {
    fn get(&self, key: &Key) -> Result<Option<Record>, Fault> {
        Ok(self.0.get(key).cloned())
    }

    fn scan(&self, from: &Key, visit: &mut dyn FnMut(Key, Record) -> ControlFlow<()>) -> Result<(), Fault> {
        self.scan_borrowed(from, &mut |key, record| visit(key.clone(), record.clone()))
    }

    fn scan_borrowed(
        &self,
        from: &Key,
        visit: &mut dyn FnMut(&Key, &Record) -> ControlFlow<()>,
    ) -> Result<(), Fault> {
        let table = from.table();
        for (key, record) in self.0.range(from..).filter(|(key, _)| key.table() == table) {
            if visit(key, record).is_break() {
                break;
            }
        }
        Ok(())
    }
}
