//! Reading a group's replicated map, from memory or from disk.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};

use crate::change::Change;
use crate::entity::EntityKey;
use crate::id::{Timestamp, ViewId};
use crate::key::Key;
use crate::read::WindowSums;
use crate::record::{Record, WrongKind};
use crate::row::{Columns, Row};
use crate::tile::{StoredTile, Tile};
use crate::window::Hop;

/// The map could not be read. This is never an answer to the caller: it stops the group on this node.
#[derive(Debug, thiserror::Error)]
#[error("cannot read the state of the group")]
pub struct Fault(#[source] pub Box<dyn std::error::Error + Send + Sync>);

impl From<WrongKind> for Fault {
    fn from(wrong: WrongKind) -> Self {
        Self(Box::new(wrong))
    }
}

/// Gets the place of an entity in a request, and its newest row if it has one.
pub type VisitNewest<'a> = &'a mut dyn FnMut(usize, Option<&Row>) -> Result<(), Fault>;

/// A consistent view of one group's map.
///
/// The reads from [`Self::newest_rows`] on serve feature vectors. A store that has rows and tiles as bytes carries them out without making records.
pub trait StateReader {
    /// The record at `key`, if there is one.
    fn get(&self, key: &Key) -> Result<Option<Record>, Fault>;

    /// The records at `keys`, in the same order, in one round where the store can.
    fn get_many(&self, keys: &[Key]) -> Result<Vec<Option<Record>>, Fault> {
        keys.iter().map(|key| self.get(key)).collect()
    }

    /// Visits the records of `from`'s table from `from` on, in key order, until the visitor breaks or the table ends.
    fn scan(&self, from: &Key, visit: &mut dyn FnMut(Key, Record) -> ControlFlow<()>) -> Result<(), Fault>;

    /// Like [`Self::scan`], for a visitor that keeps nothing: a view that has the records in memory need not copy them.
    fn glance(
        &self,
        from: &Key,
        visit: &mut dyn FnMut(&Key, &Record) -> ControlFlow<()>,
    ) -> Result<(), Fault> {
        self.scan(from, &mut |key, record| visit(&key, &record))
    }

    /// Visits the newest row of each of these entities in a view. Columns that are not wanted may be null. The first error of the visitor
    /// ends the read.
    fn newest_rows(
        &self,
        (entities, view): (&[&EntityKey], ViewId),
        _columns: Columns<'_>,
        visit: VisitNewest<'_>,
    ) -> Result<(), Fault> {
        for (place, entity) in entities.iter().enumerate() {
            let found = self.get(&Key::Latest((*entity).clone(), view))?;
            visit(place, found.map(Row::try_from).transpose()?.as_ref())?;
        }
        Ok(())
    }

    /// Visits the rows of an entity in a view, newest first from an event time on. Columns that are not wanted may be null.
    fn history(
        &self,
        (entity, view): (&EntityKey, ViewId),
        newest: Timestamp,
        _columns: Columns<'_>,
        visit: &mut dyn FnMut(&Row) -> ControlFlow<()>,
    ) -> Result<(), Fault> {
        let mut wrong = None;
        let from = Key::history_from(entity.clone(), view, newest);
        self.glance(&from, &mut |key, record| match (key, record) {
            (Key::History(of, in_view, _), Record::Row(row)) if of == entity && *in_view == view => {
                visit(row)
            }
            (Key::History(of, in_view, _), other) if of == entity && *in_view == view => {
                wrong = Row::try_from(other.clone()).err();
                ControlFlow::Break(())
            }
            _ => ControlFlow::Break(()),
        })?;
        wrong.map_or(Ok(()), |wrong| Err(wrong.into()))
    }

    /// Visits the tiles of an entity in a view that begin in a span of time, oldest first. The first error of the visitor ends the
    /// read.
    fn tiles(
        &self,
        (entity, view, hop): (&EntityKey, ViewId, Hop),
        begin: Range<Timestamp>,
        visit: &mut dyn FnMut(Timestamp, StoredTile<'_>) -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        let mut outcome = Ok(());
        let from = Key::Tile(entity.clone(), view, hop, begin.start);
        self.glance(&from, &mut |key, record| {
            let start = match key {
                Key::Tile(of, in_view, width, start)
                    if of == entity && *in_view == view && *width == hop && *start < begin.end =>
                {
                    *start
                }
                _ => return ControlFlow::Break(()),
            };
            outcome = match record {
                Record::Tile(tile) => visit(start, StoredTile::Whole(tile)),
                other => Tile::try_from(other.clone()).map(drop).map_err(Fault::from),
            };
            match outcome {
                Ok(()) => ControlFlow::Continue(()),
                Err(_) => ControlFlow::Break(()),
            }
        })?;
        outcome
    }

    /// The sums of an entity in a view that were kept, if nothing that they count differs in this view of the map.
    fn window_sums(&self, _of: (&EntityKey, ViewId)) -> Result<Option<WindowSums>, Fault> {
        Ok(None)
    }

    /// Offers sums that were counted from this view of the map for later reads.
    fn keep_window_sums(&self, _of: (&EntityKey, ViewId), _sums: WindowSums) {}
}

/// A map in memory: the model against which the laws are tested.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct MemoryState(BTreeMap<Key, Record>);

impl MemoryState {
    /// Carries out one change.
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
        self.glance(from, &mut |key, record| visit(key.clone(), record.clone()))
    }

    fn glance(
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
