//! Stores the rows of a columnar push, and builds each row only once if all are valid.
//!
//! Invariant: the changes and the response equal those of a push of the unpacked rows.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use covey_state::catalog::InstalledView;
use covey_state::entity::EntityKey;
use covey_state::key::Key;
use covey_state::machine::request::RequestId;
use covey_state::machine::validation::invalid;
use covey_state::row::Row;
use covey_state::rows::checks::RowChecker;
use covey_state::rows::columnar_push::{ColumnarPush, PackedRows};
use covey_state::slot::slot_of_entity;

use super::{Batch, CheckedRows, PushInput, ValidRow, load, newer_schema, store, store_checked};
use crate::draft::{Draft, PlanResult};
use crate::topology::split;

/// Like [`super::push`], for rows that are encoded by column.
pub(crate) fn push_columns(draft: &mut Draft<'_>, request: &RequestId, push: &ColumnarPush) -> PlanResult {
    let incoming = PushInput {
        request,
        rows: &[],
        faults: &push.faults,
        copies: &[],
        deleted: &push.deleted,
        omitted: &push.omitted,
        is_partial: push.partial,
        marks: &push.marks,
    };
    let is_plain =
        push.faults.is_empty() && push.deleted.is_empty() && !push.partial && !draft.has_suppressions;
    if is_plain
        && let Some(schema) = draft.get::<InstalledView>(&Key::Schema(push.view, push.schema_version))?
    {
        let head = newer_schema(draft, push.view, push.schema_version)?;
        let head = head.as_ref().unwrap_or(&schema);
        if let Some((batch, copies)) = valid_rows(draft, (&schema, head), &incoming, &push.rows) {
            let shard = split::check_slots(draft, batch.entities.iter().map(slot_of_entity))?;
            load::check_open(draft, &schema)?;
            head.check_writable()?;
            let checked = CheckedRows {
                count: batch.rows.len(),
                batch,
                rejected: Vec::new(),
                suppressed: BTreeSet::new(),
            };
            let incoming = PushInput {
                copies: &copies,
                ..incoming
            };
            return Ok(
                store_checked(draft, push.view, (&schema, head), &incoming, None, checked)?.within(shard),
            );
        }
    }
    let unpacked = push.rows.unpack();
    let (rows, copies) = unpacked.map_err(|_| invalid("rows", "the columns are malformed or too large"))?;
    let incoming = PushInput {
        rows: &rows,
        copies: &copies,
        ..incoming
    };
    store(draft, (push.view, push.schema_version), &incoming, None)
}

/// The rows as they are stored, and their copy numbers; `None` if a row is invalid or the columns are malformed.
fn valid_rows(
    draft: &Draft<'_>,
    (schema, head): (&InstalledView, &InstalledView),
    incoming: &PushInput<'_>,
    packed: &PackedRows,
) -> Option<(Batch, Vec<u32>)> {
    let checker = RowChecker::new(schema, head.stored(), draft.now, draft.version);
    let producer = incoming.producer(draft);
    let mut batch = Batch::default();
    let mut entity = 0;
    let mut indexes: BTreeMap<EntityKey, usize> = BTreeMap::new();
    batch.rows.reserve(packed.count().ok()?);
    let visited = packed.visit(|new_key, (event_time, created_time), mut values| {
        if let Some(key) = new_key {
            let Ok(key) = checker.key(&key) else {
                return ControlFlow::Break(());
            };
            entity = *indexes.entry(key).or_insert_with_key(|key| {
                batch.entities.push(key.clone());
                batch.entities.len() - 1
            });
        }
        if !checker.accept((event_time, created_time), &mut values) {
            return ControlFlow::Break(());
        }
        let row = Row {
            schema_version: schema.schema_version,
            event_time,
            created_time,
            log_index: draft.position.index,
            ordinal: batch.rows.len() as u32,
            values,
            producer,
            partial: None,
        };
        batch.rows.push(ValidRow { entity, row });
        ControlFlow::Continue(())
    });
    visited.ok()?.map(|copies| (batch, copies))
}
