//! Point-in-time history: the current rows, merged with rows that were current at the read time but have since been replaced.
//!
//! Event updates and filled-in columns replace rows. Only reads from before the last replacement look for them.

use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::ops::{ControlFlow, Range};

use crate::catalog::InstalledView;
use crate::entity::{EntityKey, KeyPart};
use crate::id::Timestamp;
use crate::key::Key;
use crate::machine::state_reader::{Fault, StateReader};
use crate::record::{Record, WrongKind};
use crate::row::{Columns, Row, RowVersion};
use crate::rows::event::{Event, Replacement};
use crate::rows::history::{self, HistoryEntry};
use crate::rows::read::visibility::RowVisibility;
use crate::rows::read::{AsOf, ReadTime, RowBatch, RowScope};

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
        through: Option<u64>,
        columns: Columns<'a>,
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

    /// Visits the visible rows, newest first, starting at event time `newest`. Returns whether it skipped no row that becomes
    /// known later.
    pub(super) fn visit(
        &self,
        newest: Timestamp,
        read_time: ReadTime,
        visit: &mut dyn FnMut(&Row) -> ControlFlow<()>,
    ) -> Result<bool, Fault> {
        let (entity, installed) = self.scope;
        let visibility = RowVisibility::new(AsOf {
            read_time,
            through: self.through,
        });
        let visit = &mut |row: &Row| {
            if visibility.is_visible(row.version()) {
                visit(row)
            } else {
                ControlFlow::Continue(())
            }
        };
        let scope = (entity, installed.id);
        if self.sees_all_replacements(&visibility)? {
            self.view.history(scope, newest, self.columns, visit)?;
            return Ok(!visibility.has_skipped());
        }
        let mut replaced = self.replaced.borrow_mut();
        let replaced = replaced.get_or_insert_with(|| ReplacedCursor::new(self.view, installed));
        replaced.seek((entity, RowVersion::newest_at(newest)));
        let mut merge = Merge::new(Some(replaced), &visibility);
        let visit = &mut |_: &EntityKey, row: &Row| visit(row);
        self.view.history(scope, newest, self.columns, &mut |row| {
            merge.visit(entity, row, visit)
        })?;
        merge.finish(Some((entity, RowVersion::OLDEST)), visit)?;
        Ok(!visibility.has_skipped())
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
        Ok(last.is_none_or(|last| visibility.sees(last.created_time, last.log_index)))
    }
}

/// A scan over the rows of all entities in a view.
#[derive(Debug, Clone)]
pub struct Scan<'a> {
    /// The view's newest schema.
    pub installed: &'a InstalledView,
    /// Which rows are visible.
    pub as_of: AsOf,
    /// The event times to visit. Blocks outside this range are skipped without decoding.
    pub times: Range<Timestamp>,
    /// The columns to read; others may be null.
    pub columns: Columns<'a>,
}

/// Receives a row with its entity.
type VisitRow<'a> = &'a mut dyn FnMut(&EntityKey, &Row) -> ControlFlow<()>;

/// Receives rows of a block with their entity.
type VisitBlock<'a> = &'a dyn Fn(&EntityKey, RowBatch<'_, '_>) -> ControlFlow<()>;

/// A row's place in a scan: by entity, then newest first.
type Place<'a> = (&'a EntityKey, RowVersion);

/// Visits a view's rows by entity, newest first, starting at the row with this entity and version.
pub fn rows(
    view: &dyn StateReader,
    scan: &Scan<'_>,
    from: (&EntityKey, RowVersion),
    visit: &mut dyn FnMut(&EntityKey, &Row) -> ControlFlow<()>,
) -> Result<(), Fault> {
    scan_history(view, scan, from, visit, None)
}

/// Like [`rows`], but leaves a block encoded unless it has partial rows or spans replaced ones.
pub fn row_batches(
    view: &dyn StateReader,
    scan: &Scan<'_>,
    from: (&EntityKey, RowVersion),
    visit: &mut dyn FnMut(&EntityKey, RowBatch<'_, '_>) -> ControlFlow<()>,
) -> Result<(), Fault> {
    let visit = RefCell::new(visit);
    let visit = |entity: &EntityKey, rows: RowBatch<'_, '_>| visit.borrow_mut()(entity, rows);
    scan_history(
        view,
        scan,
        from,
        &mut |entity, row| visit(entity, RowBatch::Single(row)),
        Some(&visit),
    )
}

fn scan_history(
    view: &dyn StateReader,
    scan: &Scan<'_>,
    from: Place<'_>,
    visit: VisitRow<'_>,
    visit_block: Option<VisitBlock<'_>>,
) -> Result<(), Fault> {
    let installed = scan.installed;
    let visibility = RowVisibility::new(scan.as_of);
    let has_versions = !installed.definition.event_key.is_empty() || installed.schema_version > 1;
    let mut replaced = ReplacedCursor::new(view, installed);
    replaced.seek(from);
    let mut merge = Merge::new(has_versions.then_some(&mut replaced), &visibility);
    let visit = &mut |entity: &EntityKey, row: &Row| {
        if scan.times.contains(&row.event_time) && visibility.is_visible(row.version()) {
            visit(entity, row)
        } else {
            ControlFlow::Continue(())
        }
    };
    let start = Key::History(from.0.clone(), installed.id, Reverse(from.1));
    let mut buffer = Row::default();
    let last = RowVersion::newest_at(scan.times.end.plus_micros(-1));
    let mut selected = Vec::new();
    history::scan(view, &start, &mut |(entity, id, oldest), entry| {
        if id != installed.id || oldest > last || entry.newest_time() < scan.times.start {
            return Ok(ControlFlow::Continue(()));
        }
        let newest = if entity == from.0 { last.min(from.1) } else { last };
        if let (HistoryEntry::Block(block), Some(visit_block)) = (entry, visit_block) {
            let fields = block.fields(scan.columns)?;
            if !fields.has_partial_rows() && merge.has_none_until((entity, oldest))? {
                let is_wanted = |row: RowVersion| row <= newest && visibility.is_visible(row);
                fields.select(&scan.times, is_wanted, &mut selected);
                let flow = match selected.as_slice() {
                    [] => ControlFlow::Continue(()),
                    rows => visit_block(entity, RowBatch::Block(&fields, rows)),
                };
                merge.outcome = Ok(flow);
                return Ok(flow);
            }
        }
        entry.visit(newest, (scan.columns, &mut buffer), &mut |row| {
            merge.visit(entity, row, visit)
        })
    })?;
    merge.finish(None, visit)
}

/// Merges the replaced rows that were current into a scan of history.
struct Merge<'m, 'a> {
    replaced: Option<&'m mut ReplacedCursor<'a>>,
    visibility: &'m RowVisibility,
    outcome: Result<ControlFlow<()>, Fault>,
}

impl<'m, 'a> Merge<'m, 'a> {
    const fn new(replaced: Option<&'m mut ReplacedCursor<'a>>, visibility: &'m RowVisibility) -> Self {
        Self {
            replaced,
            visibility,
            outcome: Ok(ControlFlow::Continue(())),
        }
    }

    /// Visits the replaced rows before `row`, then `row`.
    fn visit(&mut self, entity: &EntityKey, row: &Row, visit: VisitRow<'_>) -> ControlFlow<()> {
        if let Some(replaced) = &mut self.replaced {
            self.outcome = replaced.visit_until(Some((entity, row.version())), self.visibility, visit);
        }
        if let Ok(flow @ ControlFlow::Continue(())) = &mut self.outcome {
            *flow = visit(entity, row);
        }
        *self.outcome.as_ref().unwrap_or(&ControlFlow::Break(()))
    }

    /// Whether all remaining replaced rows are after `end`.
    fn has_none_until(&mut self, end: Place<'_>) -> Result<bool, Fault> {
        let Some(replaced) = &mut self.replaced else {
            return Ok(true);
        };
        while replaced.position == replaced.buffer.len() && replaced.next.is_some() {
            replaced.read_chunk()?;
        }
        Ok(replaced
            .buffer
            .get(replaced.position)
            .is_none_or(|next| precedes(end, next.place())))
    }

    /// Visits the remaining replaced rows up to `end`, unless the visitor has stopped.
    fn finish(self, end: Option<Place<'_>>, visit: VisitRow<'_>) -> Result<(), Fault> {
        match (self.outcome?, self.replaced) {
            (ControlFlow::Continue(()), Some(replaced)) => {
                replaced.visit_until(end, self.visibility, visit).map(drop)
            }
            _ => Ok(()),
        }
    }
}

/// Whether a scan reaches `one` before `other`.
fn precedes(one: Place<'_>, other: Place<'_>) -> bool {
    (one.0, Reverse(one.1)) < (other.0, Reverse(other.1))
}

/// A buffered cursor over a view's replaced rows, in history order.
struct ReplacedCursor<'a> {
    view: &'a dyn StateReader,
    installed: &'a InstalledView,
    event_positions: Option<Vec<usize>>,
    /// Where the buffered range starts.
    first: Option<(EntityKey, RowVersion)>,
    buffer: Vec<ReplacedRow>,
    /// Where to continue reading; `None` at the end.
    next: Option<Key>,
    /// The position in `buffer` of the next row to visit.
    position: usize,
}

struct ReplacedRow {
    entity: EntityKey,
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

    /// Moves to the first replaced row at or after `from`.
    fn seek(&mut self, from: Place<'_>) {
        let reaches = self.next.is_none()
            || self
                .buffer
                .last()
                .is_some_and(|last| !precedes(last.place(), from));
        if reaches
            && self
                .first
                .as_ref()
                .is_some_and(|(entity, version)| !precedes(from, (entity, *version)))
        {
            self.position = self
                .buffer
                .partition_point(|replaced| precedes(replaced.place(), from));
            return;
        }
        self.buffer.clear();
        self.position = 0;
        self.first = Some((from.0.clone(), from.1));
        self.next = Some(Key::Replaced(from.0.clone(), self.installed.id, Reverse(from.1)));
    }

    /// Visits the replaced rows up to `end` that were current, in history order.
    fn visit_until(
        &mut self,
        end: Option<Place<'_>>,
        visibility: &RowVisibility,
        visit: VisitRow<'_>,
    ) -> Result<ControlFlow<()>, Fault> {
        loop {
            while let Some(replaced) = self.buffer.get_mut(self.position) {
                if end.is_some_and(|end| precedes(end, replaced.place())) {
                    return Ok(ControlFlow::Continue(()));
                }
                self.position += 1;
                if replaced.event.is_none() {
                    let Some(event) = event_of(&replaced.row, self.event_positions.as_deref()) else {
                        continue;
                    };
                    let event = Key::Event(replaced.entity.clone(), self.installed.id, event);
                    replaced.event = Some(self.view.get(&event)?.map(typed).transpose()?);
                }
                if replaced.was_current(visibility) && visit(&replaced.entity, &replaced.row).is_break() {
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
        let found = &mut self.buffer;
        let next = &mut self.next;
        let view_id = self.installed.id;
        let full = found.len() + CHUNK_ROWS;
        self.view.scan_borrowed(&from, &mut |key, record| {
            let (Key::Replaced(entity, key_view, _), Record::Row(row)) = (key, record) else {
                return ControlFlow::Break(());
            };
            if found.len() == full {
                *next = Some(key.clone());
                return ControlFlow::Break(());
            }
            if *key_view == view_id {
                found.push(ReplacedRow {
                    entity: entity.clone(),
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
    const fn place(&self) -> Place<'_> {
        (&self.entity, self.row.version())
    }

    /// Whether this version of its event was current at the read time.
    fn was_current(&self, visibility: &RowVisibility) -> bool {
        let event = self.event.iter().flatten().next();
        let current = event.and_then(|event| event.current_as_of(visibility));
        current.is_some_and(|current| current.row == self.row.version())
    }
}

/// The values of a row's event key at `positions`; `None` if one is missing. Without an event key, a row is its own event.
pub fn event_of(row: &Row, positions: Option<&[usize]>) -> Option<EntityKey> {
    let Some(positions) = positions else {
        let id = [
            row.event_time.micros(),
            row.created_time.micros(),
            row.log_index.cast_signed(),
            row.ordinal.into(),
        ];
        return Some(EntityKey(id.map(KeyPart::Int64).to_vec()));
    };
    let part = |position: &usize| row.values.get(*position)?.key_part();
    positions.iter().map(part).collect::<Option<_>>().map(EntityKey)
}

pub(super) fn typed<T: TryFrom<Record, Error = WrongKind>>(record: Record) -> Result<T, Fault> {
    Ok(T::try_from(record)?)
}
