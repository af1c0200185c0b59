//! Handles the rows of a partial push; see [`covey_state::partial`].
//!
//! For example, one pipeline pushes a card's `limit` and another its `risk`. A row with only `risk` is marked with the columns that it
//! writes, and reads take `limit` from an earlier row. If `limit` must not be null and there is no earlier row, the row is rejected.
//!
//! Invariant: a row that omits a non-nullable column is stored only if an earlier row has a value for it.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use covey_state::catalog::InstalledView;
use covey_state::entity::EntityKey;
use covey_state::id::Timestamp;
use covey_state::key::Key;
use covey_state::machine::output::RefusedRow;
use covey_state::machine::state_reader::Fault;
use covey_state::row::{Columns, Row, RowVersion};
use covey_state::rows::event::Event;
use covey_state::rows::history;
use covey_state::rows::read::event_of;

use super::write::Write;
use super::{Batch, Schemas, ValidRow, events};
use crate::draft::Draft;

/// Marks the valid rows as partial, and rejects those that have no value to keep for a non-nullable column.
///
/// The rows omit the `kept` columns. `current` has each entity's current row.
pub(super) fn mark(
    draft: &Draft<'_>,
    schemas: Schemas<'_>,
    write: &Write<'_>,
    kept: &BTreeSet<usize>,
    current: &[Option<Row>],
    batch: &mut Batch,
    rejected: &mut Vec<RefusedRow>,
) -> Result<(), Fault> {
    let schema = schemas.written;
    let marker = schema.partial_marker(kept);
    let omitted = schema.columns().filter(|(it, _)| !marker.written.contains(*it));
    let required: Vec<_> = omitted.filter(|(_, column)| !column.nullable).collect();
    let mut earlier = EarlierRows {
        draft,
        schema,
        oldest: events::oldest(draft, schemas.head),
        write,
        event_positions: schema.stored().event_positions(),
        deleted: BTreeSet::new(),
        found: vec![None; batch.entities.len()],
    };
    for mut valid in std::mem::take(&mut batch.rows) {
        let ordinal = valid.row.ordinal;
        let entity = &batch.entities[valid.entity];
        if write.deleted.contains(&ordinal) {
            earlier.deleted.insert((valid.entity, earlier.event(&valid.row)));
            batch.rows.push(valid);
            continue;
        }
        let current = current[valid.entity].as_ref();
        let missing = match (required.first(), marker.is_sparse) {
            (None, _) => None,
            (Some(first), false) => (!earlier.has_version(entity, &valid, current)?).then_some(first),
            (Some(first), true) => {
                let writer = |(position, _): &(usize, _)| current?.writer_of(*position);
                let is_newest = required.iter().all(|it| writer(it) < Some(valid.row.version()));
                match required.iter().find(|it| writer(it).is_none()) {
                    None if !is_newest && !earlier.has_row(entity, &valid)? => Some(first),
                    unwritten => unwritten,
                }
            }
        };
        if let Some((_, column)) = missing {
            let reason = format!(
                "column `{}` must not be null, and has no earlier value to keep; push a complete row first, or make the \
                 column nullable",
                column.name
            );
            rejected.push(RefusedRow { ordinal, reason });
            continue;
        }
        valid.row.partial = Some(Box::new(marker.clone()));
        valid.row.keep_values_of(None);
        batch.rows.push(valid);
    }
    rejected.sort_by_key(|row| row.ordinal);
    Ok(())
}

/// Finds out whether partial rows have a predecessor. All rows of a command omit the same columns, so it must be a stored row.
struct EarlierRows<'a, 'd> {
    draft: &'a Draft<'d>,
    schema: &'a InstalledView,
    /// Rows before this event time count as absent.
    oldest: Timestamp,
    write: &'a Write<'a>,
    event_positions: Option<Vec<usize>>,
    /// The events that the command has deleted so far.
    deleted: BTreeSet<(usize, EntityKey)>,
    /// For each entity, the stored row that the last search found.
    found: Vec<Option<RowVersion>>,
}

impl EarlierRows<'_, '_> {
    fn event(&self, row: &Row) -> EntityKey {
        event_of(row, self.event_positions.as_deref()).unwrap_or(EntityKey(Vec::new()))
    }

    /// Whether the entity has an earlier row.
    fn has_row(&mut self, entity: &EntityKey, valid: &ValidRow) -> Result<bool, Fault> {
        let found = &mut self.found[valid.entity];
        let version = valid.row.version();
        if found.is_none_or(|found| found > version) {
            let scope = (entity, self.schema.id);
            *found = None;
            history::rows(
                self.draft.view(),
                scope,
                version,
                Columns::Only(&[]),
                &mut |row| {
                    *found = (row.event_time >= self.oldest).then(|| row.version());
                    ControlFlow::Break(())
                },
            )?;
        }
        Ok(found.is_some())
    }

    /// Whether the row follows a version of its event that has values.
    fn has_version(
        &self,
        entity: &EntityKey,
        valid: &ValidRow,
        current: Option<&Row>,
    ) -> Result<bool, Fault> {
        let row = &valid.row;
        let event = self.event(&valid.row);
        if self.deleted.contains(&(valid.entity, event.clone())) {
            return Ok(false);
        }
        let current = current.filter(|current| self.event(current) == event);
        let stored = self
            .draft
            .get::<Event>(&Key::Event(entity.clone(), self.schema.id, event))?;
        let Some(stored) = stored.filter(|event| event.is_retained(self.oldest)) else {
            return Ok(current.is_some_and(|current| current.created_time <= row.created_time));
        };
        // This row may turn its upload's deferred deletion into a version, which leaves no values to keep.
        if self
            .write
            .upload()
            .is_some_and(|upload| stored.has_deferred(upload.id))
        {
            return Ok(false);
        }
        let has_created_time = self.write.form(row).has_created_time;
        let mut newest_first = stored.versions().iter().rev();
        let previous = newest_first.find(|it| !has_created_time || it.row.created_time <= row.created_time);
        Ok(previous.is_some_and(|previous| {
            let is_stored =
                previous.row.event_time >= self.oldest || current.map(Row::version) == Some(previous.row);
            is_stored && !previous.deleted
        }))
    }
}

/// Each entity's current row after the batch; `None` if no sparse row is involved.
///
/// Without an event key, a row is removed only in favor of a newer copy, which overrides it in the merge.
pub(super) fn merge_current(batch: &Batch, current: &[Option<Row>]) -> Option<Vec<Option<Row>>> {
    let mut rows = current
        .iter()
        .flatten()
        .chain(batch.rows.iter().map(|valid| &valid.row));
    rows.find(|row| row.sparse().is_some())?;
    let mut merged = current.to_vec();
    for ValidRow { entity, row } in &batch.rows {
        match &mut merged[*entity] {
            Some(merged) => merged.merge(row),
            absent @ None => *absent = Some(row.clone()),
        }
    }
    Some(merged)
}
