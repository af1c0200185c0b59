//! Stores the batches of several partitions as one, so that each entity is read and written once.
//!
//! Only rows that need no decision are merged: they are valid, and each is a new event. Anything else rejects the entry, and the node then
//! sends its members one by one.
//!
//! Invariant: the view gets the rows that the pushes would store one after another, in the same order.

use std::collections::BTreeMap;

use covey_state::entity::EntityKey;
use covey_state::machine::combined::{has_one_schema, is_plain};
use covey_state::machine::output::{CommandOutput, KnownEvents};
use covey_state::machine::rejection::Rejection;
use covey_state::machine::request::RequestId;
use covey_state::machine::validation::invalid;
use covey_state::row::Row;
use covey_state::rows::columnar_push::ColumnarPush;
use covey_state::slot::slot_of_entity;

use super::events::EventChanges;
use super::identity::RowIdentity;
use super::write::Write;
use super::{Batch, Schemas, check, load, newer_schema, packed, put_rows, require_schema, suppression};
use crate::draft::{Draft, PlanError};
use crate::topology::split;

/// Stores the rows of all pushes, and returns the response to each.
pub(crate) fn store(
    draft: &mut Draft<'_>,
    pushes: &[(RequestId, ColumnarPush)],
) -> Result<Vec<CommandOutput>, PlanError> {
    let Some((_, first)) = pushes.first().filter(|_| has_one_schema(pushes)) else {
        return Err(unmergeable("they are not for one schema").into());
    };
    let written = require_schema(draft, first.view, first.schema_version)?;
    let newer = newer_schema(draft, first.view, first.schema_version)?;
    let schemas = Schemas::new(&written, newer.as_ref());
    if !written.definition.event_key.is_empty() || written.definition.stores_stream() {
        return Err(unmergeable("the view has an event key").into());
    }
    load::check_open(draft, &written)?;
    schemas.head.check_writable()?;

    let mut merged = Batch::default();
    let mut indexes = BTreeMap::new();
    let mut counts = Vec::with_capacity(pushes.len());
    for (id, push) in pushes {
        let batch = checked(draft, schemas, id, push)?;
        counts.push(batch.rows.len() as u32);
        append(&mut merged, &mut indexes, batch);
    }
    let shard = split::check_slots(draft, merged.entities.iter().map(slot_of_entity))?;
    let keys = merged.current_keys(first.view);
    let current = draft.get_many::<Row>(&keys)?;
    put_rows(
        draft,
        schemas.head,
        keys,
        current,
        merged,
        &EventChanges::default(),
    )?;

    let response = |accepted| CommandOutput::Rows {
        accepted,
        refused: Vec::new(),
        present: 0,
        warnings: BTreeMap::new(),
        known: KnownEvents::default(),
    };
    Ok(counts.into_iter().map(|it| response(it).within(shard)).collect())
}

/// The rows of one push as they are stored, unless one of them needs a decision.
fn checked(
    draft: &mut Draft<'_>,
    schemas: Schemas<'_>,
    id: &RequestId,
    push: &ColumnarPush,
) -> Result<Batch, PlanError> {
    if !is_plain(push) {
        return Err(unmergeable("one has incomplete or rejected rows").into());
    }
    let write = Write::columnar(id, push)?;
    if draft.has_suppressions {
        let (rows, _) = packed::unpack(&push.rows)?;
        if !suppression::find(draft, schemas.written, &write, &rows)?.is_empty() {
            return Err(unmergeable("a row is suppressed").into());
        }
    }
    let decoded = check::packed(draft, schemas, &write, &push.rows);
    let Some((mut batch, _)) = decoded.filter(|(_, copies)| copies.is_empty()) else {
        return Err(unmergeable("a row is invalid, or has a copy number").into());
    };
    let identity = RowIdentity::new(draft, schemas.written, &write)?;
    for valid in &mut batch.rows {
        schemas.written.narrow(&mut valid.row.values);
        identity.trim(&mut valid.row.values);
    }
    Ok(batch)
}

/// Adds a batch after the rows so far. `indexes` has each entity's position in `merged`.
fn append(merged: &mut Batch, indexes: &mut BTreeMap<EntityKey, usize>, batch: Batch) {
    let mut positions = Vec::with_capacity(batch.entities.len());
    for entity in batch.entities {
        positions.push(*indexes.entry(entity).or_insert_with_key(|entity| {
            merged.entities.push(entity.clone());
            merged.entities.len() - 1
        }));
    }
    let first = merged.rows.len() as u32;
    for mut valid in batch.rows {
        valid.entity = positions[valid.entity];
        valid.row.ordinal += first;
        merged.rows.push(valid);
    }
}

fn unmergeable(reason: &str) -> Rejection {
    invalid(
        "members",
        format!("the pushes cannot be merged, because {reason}"),
    )
}
