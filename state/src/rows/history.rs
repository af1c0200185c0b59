//! The layout of an entity's history: single rows and [column blocks](crate::rows::block) in one key range.
//!
//! Invariant: an entry is stored under the version of its oldest row, and entries do not overlap. Keys sort newest first, so a
//! scan from a version starts at the only entry that can contain it.

use std::cmp::Reverse;
use std::ops::ControlFlow;

use crate::entity::EntityKey;
use crate::id::{Timestamp, ViewId};
use crate::key::Key;
use crate::machine::state_reader::{Fault, StateReader};
use crate::record::{Record, WrongKind};
use crate::row::{Columns, Row, RowVersion};
use crate::rows::block::BlockReader;

/// The record under a [`Key::History`].
#[derive(Debug, Clone, Copy)]
pub enum HistoryEntry<'a> {
    /// A row that has not been sealed.
    Row(&'a Row),
    /// Sealed rows; since cluster version 3.
    Block(BlockReader<'a>),
}

impl<'a> HistoryEntry<'a> {
    /// Reads a record of history. Fails if it is of another kind or malformed.
    pub fn of(record: &'a Record) -> Result<Self, Fault> {
        match record {
            Record::Row(row) => Ok(Self::Row(row)),
            Record::Block(block) => Ok(Self::Block(BlockReader::new(&block.0)?)),
            _ => Err(WrongKind { expected: "Row" }.into()),
        }
    }

    #[inline]
    pub const fn row_count(&self) -> usize {
        match self {
            Self::Row(_) => 1,
            Self::Block(block) => block.row_count(),
        }
    }

    /// The event time of the newest row.
    #[inline]
    pub fn newest_time(&self) -> Timestamp {
        match self {
            Self::Row(row) => row.event_time,
            Self::Block(block) => block.newest_time(),
        }
    }

    /// The version of the oldest row.
    pub(crate) fn oldest(&self) -> Result<RowVersion, Fault> {
        match self {
            Self::Row(row) => Ok(row.version()),
            Self::Block(block) => Ok(block.oldest()?),
        }
    }

    /// All rows, oldest first.
    pub fn rows(&self) -> Result<Vec<Row>, Fault> {
        match self {
            Self::Row(row) => Ok(vec![(*row).clone()]),
            Self::Block(block) => Ok(block.rows()?),
        }
    }

    /// Visits the rows up to version `newest`, newest first. `buffer` holds decoded rows, whose unrequested columns may be null.
    pub fn visit(
        &self,
        newest: RowVersion,
        (columns, buffer): (Columns<'_>, &mut Row),
        visit: &mut dyn FnMut(&Row) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>, Fault> {
        match self {
            Self::Row(row) if row.version() <= newest => Ok(visit(row)),
            Self::Row(_) => Ok(ControlFlow::Continue(())),
            Self::Block(block) => Ok(block.visit(newest, (columns, buffer), visit)?),
        }
    }
}

/// Receives an entry with its entity, its view and the version of its oldest row.
pub(crate) type VisitEntry<'a> =
    &'a mut dyn FnMut((&EntityKey, ViewId, RowVersion), HistoryEntry<'_>) -> Result<ControlFlow<()>, Fault>;

/// Visits the entries of all entities and views in key order, starting at history key `from`.
pub(crate) fn scan(
    view: &(impl StateReader + ?Sized),
    from: &Key,
    visit: VisitEntry<'_>,
) -> Result<(), Fault> {
    let mut outcome = Ok(ControlFlow::Continue(()));
    view.scan_borrowed(from, &mut |key, record| {
        let Key::History(entity, id, Reverse(oldest)) = key else {
            return ControlFlow::Break(());
        };
        outcome = HistoryEntry::of(record).and_then(|entry| visit((entity, *id, *oldest), entry));
        *outcome.as_ref().unwrap_or(&ControlFlow::Break(()))
    })?;
    outcome.map(drop)
}

/// Visits one entity's entries with the version of their oldest row, starting at the one that can contain `newest`.
pub fn entries(
    view: &(impl StateReader + ?Sized),
    scope: (&EntityKey, ViewId),
    newest: RowVersion,
    visit: &mut impl FnMut(RowVersion, HistoryEntry<'_>) -> Result<ControlFlow<()>, Fault>,
) -> Result<(), Fault> {
    let from = Key::History(scope.0.clone(), scope.1, Reverse(newest));
    scan(view, &from, &mut |(entity, id, oldest), entry| {
        if (entity, id) == scope {
            visit(oldest, entry)
        } else {
            Ok(ControlFlow::Break(()))
        }
    })
}

/// Visits one entity's rows up to version `newest`, newest first. Unrequested columns may be null.
pub fn rows(
    view: &(impl StateReader + ?Sized),
    scope: (&EntityKey, ViewId),
    newest: RowVersion,
    columns: Columns<'_>,
    visit: &mut dyn FnMut(&Row) -> ControlFlow<()>,
) -> Result<(), Fault> {
    let mut buffer = Row::default();
    entries(view, scope, newest, &mut |_, entry| {
        entry.visit(newest, (columns, &mut buffer), visit)
    })
}

/// The row with this version, if history has it.
pub fn find(
    view: &dyn StateReader,
    scope: (&EntityKey, ViewId),
    version: RowVersion,
) -> Result<Option<Row>, Fault> {
    let mut found = None;
    rows(view, scope, version, Columns::All, &mut |row| {
        found = (row.version() == version).then(|| row.clone());
        ControlFlow::Break(())
    })?;
    Ok(found)
}
