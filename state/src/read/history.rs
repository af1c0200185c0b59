//! Point-in-time history: the current rows, merged with rows that were current at the read time but have since been replaced.
//!
//! Event updates and filled-in columns replace rows. Only reads from before the last replacement look for them.

use std::cell::{Cell, RefCell};
use std::ops::ControlFlow;

use crate::catalog::InstalledView;
use crate::entity::{EntityKey, KeyPart};
use crate::event::{Event, Replacement};
use crate::id::Timestamp;
use crate::key::Key;
use crate::read::visibility::{RowVisibility, ValidityRange};
use crate::read::{AsOf, ReadTime, RowScope};
use crate::record::{Record, WrongKind};
use crate::row::{Columns, Row};
use crate::state_reader::{Fault, StateReader};

/// Replaced rows that are read in one batch.
const CHUNK_ROWS: usize = 16;

/// One entity's history, read at several points in time; cheapest from newest to oldest.
pub(super) struct History<'a> {
    view: &'a dyn StateReader,
    scope: RowScope<'a>,
    /// Only rows up to this log index are visible; `None` for all rows.
    pub(super) through: Option<u64>,
    /// The columns to read; others may be null.
    columns: Columns<'a>,
    /// The entity's last replacement, once it has been read.
    last: Cell<Option<Option<Replacement>>>,
    /// The entity's replaced rows, once a read has looked for them.
    replaced: RefCell<Option<ReplacedCursor<'a>>>,
}

impl<'a> History<'a> {
    pub(super) const fn new(
        view: &'a dyn StateReader,
        scope: RowScope<'a>,
        (through, columns): (Option<u64>, Columns<'a>),
    ) -> Self {
        Self {
            view,
            scope,
            through,
            columns,
            last: Cell::new(None),
            replaced: RefCell::new(None),
        }
    }

    /// Visits the visible rows, newest first, starting at event time `newest`. Returns the range of read times that would visit
    /// the same rows.
    pub(super) fn visit(
        &self,
        newest: Timestamp,
        read_time: ReadTime,
        visit: &mut dyn FnMut(&Row) -> ControlFlow<()>,
    ) -> Result<ValidityRange, Fault> {
        let (entity, installed) = self.scope;
        let visibility = RowVisibility::new(AsOf {
            read_time,
            through: self.through,
        });
        let visit = &mut |row: &Row| match visibility.is_visible(row.created_time, row.log_index) {
            true => visit(row),
            false => ControlFlow::Continue(()),
        };
        if self.sees_all_replacements(&visibility)? {
            let scope = (entity, installed.id);
            self.view.history(scope, newest, self.columns, visit)?;
            return Ok(visibility.validity());
        }
        let from = Key::history_from(entity.clone(), installed.id, newest);
        let mut replaced = self.replaced.borrow_mut();
        let replaced = replaced.get_or_insert_with(|| ReplacedCursor::new(self.view, installed));
        let replaced = Some(replaced.seek(&from));
        visit_all(
            self.view,
            &from,
            (replaced, &visibility),
            &mut |key, row| match key {
                Key::History(scope, view_id, _) if scope == entity && *view_id == installed.id => visit(row),
                _ => ControlFlow::Break(()),
            },
        )?;
        Ok(visibility.validity())
    }

    /// Whether all of the entity's replacements are visible to the read, so that history alone suffices.
    pub(super) fn sees_all_replacements(&self, visibility: &RowVisibility) -> Result<bool, Fault> {
        let (entity, installed) = self.scope;
        if installed.definition.event_key.is_empty() && self.through.is_none() {
            return Ok(true);
        }
        let last = match self.last.get() {
            Some(last) => last,
            None => {
                let last = self.view.get(&Key::Replacement(entity.clone(), installed.id))?;
                let last = last.map(typed).transpose()?;
                self.last.set(Some(last));
                last
            }
        };
        Ok(last.is_none_or(|last| visibility.is_visible(last.created_time, last.log_index)))
    }
}

/// Visits a view's rows by entity, newest first, starting at history key `from`. `installed` must be the newest schema.
/// Each row is visited under its current or former
/// history key.
pub fn rows(
    view: &dyn StateReader,
    installed: &InstalledView,
    from: &Key,
    as_of: AsOf,
    visit: &mut dyn FnMut(&Key, &Row) -> ControlFlow<()>,
) -> Result<(), Fault> {
    let visibility = RowVisibility::new(as_of);
    let mut replaced = ReplacedCursor::new(view, installed);
    let has_versions = !installed.definition.event_key.is_empty() || installed.schema_version > 1;
    let replaced = has_versions.then(|| replaced.seek(from));
    visit_all(view, from, (replaced, &visibility), &mut |key, row| match key {
        Key::History(_, view_id, _)
            if *view_id == installed.id && visibility.is_visible(row.created_time, row.log_index) =>
        {
            visit(key, row)
        }
        _ => ControlFlow::Continue(()),
    })
}

/// Visits history starting at `from`, merging in replaced rows that were current, until the visitor breaks.
fn visit_all(
    view: &dyn StateReader,
    from: &Key,
    (mut replaced, visibility): (Option<&mut ReplacedCursor<'_>>, &RowVisibility),
    visit: &mut dyn FnMut(&Key, &Row) -> ControlFlow<()>,
) -> Result<(), Fault> {
    let mut outcome = Ok(ControlFlow::Continue(()));
    view.glance(from, &mut |key, record| {
        let (Key::History(..), Record::Row(row)) = (key, record) else {
            if matches!(key, Key::History(..)) {
                outcome = typed::<Row>(record.clone()).map(|_| ControlFlow::Break(()));
            }
            return ControlFlow::Break(());
        };
        if let Some(replaced) = &mut replaced {
            outcome = replaced.visit_until(Some(key), visibility, visit);
        }
        if let Ok(ControlFlow::Continue(())) = outcome {
            outcome = Ok(visit(key, row));
        }
        match outcome {
            Ok(flow) => flow,
            Err(_) => ControlFlow::Break(()),
        }
    })?;
    if let (ControlFlow::Continue(()), Some(replaced)) = (outcome?, replaced) {
        let _ = replaced.visit_until(None, visibility, visit)?;
    }
    Ok(())
}

/// A buffered cursor over a view's replaced rows, in history order.
struct ReplacedCursor<'a> {
    view: &'a dyn StateReader,
    installed: &'a InstalledView,
    event_positions: Vec<usize>,
    /// The history key at which the buffered range starts.
    first: Option<Key>,
    buffer: Vec<ReplacedRow>,
    /// Where to continue reading; `None` at the end.
    next: Option<Key>,
    /// The position in `buffer` of the next row to visit.
    position: usize,
}

struct ReplacedRow {
    /// The key that it had in history.
    key: Key,
    row: Row,
    /// The event that it belongs to, once it has been read: most reads end before they need it.
    event: Option<Option<Event>>,
}

impl<'a> ReplacedCursor<'a> {
    fn new(view: &'a dyn StateReader, installed: &'a InstalledView) -> Self {
        Self {
            view,
            installed,
            event_positions: installed.stored().event_positions(),
            first: None,
            buffer: Vec::new(),
            next: None,
            position: 0,
        }
    }

    /// Moves to the first replaced row at or after history key `from`.
    fn seek(&mut self, from: &Key) -> &mut Self {
        let reaches = self.next.is_none() || self.buffer.last().is_some_and(|last| last.key >= *from);
        if self.first.as_ref().is_some_and(|first| first <= from) && reaches {
            self.position = self.buffer.partition_point(|replaced| replaced.key < *from);
            return self;
        }
        self.buffer.clear();
        self.position = 0;
        self.first = Some(from.clone());
        self.next = match from {
            Key::History(entity, view_id, version) => Some(Key::Replaced(entity.clone(), *view_id, *version)),
            _ => None,
        };
        self
    }

    /// Visits the replaced rows before `end` that were current, in history order.
    fn visit_until(
        &mut self,
        end: Option<&Key>,
        visibility: &RowVisibility,
        visit: &mut dyn FnMut(&Key, &Row) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>, Fault> {
        loop {
            while let Some(replaced) = self.buffer.get_mut(self.position) {
                if end.is_some_and(|end| replaced.key > *end) {
                    return Ok(ControlFlow::Continue(()));
                }
                self.position += 1;
                if replaced.event.is_none() {
                    let (entity, event) =
                        match (&replaced.key, event_of(&replaced.row, &self.event_positions)) {
                            (Key::History(entity, ..), Some(event)) => (entity, event),
                            _ => continue,
                        };
                    let event = Key::Event(entity.clone(), self.installed.id, event);
                    replaced.event = Some(self.view.get(&event)?.map(typed).transpose()?);
                }
                if replaced.was_current(visibility) && visit(&replaced.key, &replaced.row).is_break() {
                    return Ok(ControlFlow::Break(()));
                }
            }
            if self.next.is_none() {
                return Ok(ControlFlow::Continue(()));
            }
            self.read_chunk()?;
        }
    }

    fn read_chunk(&mut self) -> Result<(), Fault> {
        let Some(from) = self.next.take() else {
            return Ok(());
        };
        let (found, next, view_id) = (&mut self.buffer, &mut self.next, self.installed.id);
        let full = found.len() + CHUNK_ROWS;
        self.view.glance(&from, &mut |key, record| {
            let (Key::Replaced(entity, key_view, version), Record::Row(row)) = (key, record) else {
                return ControlFlow::Break(());
            };
            if found.len() == full {
                *next = Some(key.clone());
                return ControlFlow::Break(());
            }
            if *key_view == view_id {
                found.push(ReplacedRow {
                    key: Key::History(entity.clone(), *key_view, *version),
                    row: row.clone(),
                    event: None,
                });
            }
            ControlFlow::Continue(())
        })?;
        Ok(())
    }
}

impl ReplacedRow {
    /// Whether this version of its event was current at the read time.
    fn was_current(&self, visibility: &RowVisibility) -> bool {
        let event = self.event.iter().flatten().next();
        let current = event.and_then(|event| event.current_as_of(visibility));
        current.is_some_and(|current| current.row == self.row.version())
    }
}

/// The values of a row's event key at `positions`; `None` if one is missing. Without an event key, a row is its own event.
pub(crate) fn event_of(row: &Row, positions: &[usize]) -> Option<EntityKey> {
    if positions.is_empty() {
        let id = [
            row.event_time.micros(),
            row.created_time.micros(),
            row.log_index.cast_signed(),
            row.ordinal.into(),
        ];
        return Some(EntityKey(id.map(KeyPart::Int64).to_vec()));
    }
    let part = |position: &usize| row.values.get(*position)?.key_part();
    positions.iter().map(part).collect::<Option<_>>().map(EntityKey)
}

pub(super) fn typed<T: TryFrom<Record, Error = WrongKind>>(record: Record) -> Result<T, Fault> {
    Ok(T::try_from(record)?)
}
