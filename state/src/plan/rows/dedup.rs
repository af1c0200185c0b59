//! Skips rows that are stored already, for a command that adds only missing rows.
//!
//! Equal rows may be different events, so they are counted: of three equal rows in an upload, the third is stored unless three
//! are stored already. So an upload can be sent again after it was stored in whole or in part.
//!
//! Rows from two different named producers are never duplicates. A row without a producer may have come from any of them, so it
//! is compared with all rows.

use std::cmp::Reverse;
use std::ops::ControlFlow;

use crate::entity::EntityKey;
use crate::id::ViewId;
use crate::key::Key;
use crate::plan::rows::{Batch, ValidRow};
use crate::record::Record;
use crate::row::{Row, RowVersion};
use crate::state_reader::{Fault, StateReader};
use crate::value::Value;

/// Removes the rows that are stored already from the batch, and returns their number. `current` has the newest row of each
/// entity.
pub(super) fn remove_duplicates(
    view: &dyn StateReader,
    view_id: ViewId,
    batch: &mut Batch,
    (current, copies): (&[Option<Row>], &[u32]),
) -> Result<u32, Fault> {
    if copies.is_empty() {
        return Ok(0);
    }
    let mut missing = Vec::with_capacity(batch.rows.len());
    let mut duplicates = 0;
    for ValidRow { entity, row } in std::mem::take(&mut batch.rows) {
        let copy = copies.get(row.ordinal as usize).copied().unwrap_or(0);
        // Most rows are newer than every stored row of their entity and need no search.
        let may_exist = current[entity].as_ref().is_some_and(|newest| {
            (newest.event_time, newest.created_time) >= (row.event_time, row.created_time)
        });
        if copy > 0 && may_exist && equal_rows(view, (&batch.entities[entity], view_id), &row)? >= copy {
            duplicates += 1;
        } else {
            missing.push(ValidRow { entity, row });
        }
    }
    batch.rows = missing;
    Ok(duplicates)
}

/// How many rows of the entity have the same times and values, excluding those of other producers.
fn equal_rows(
    view: &dyn StateReader,
    (entity, view_id): (&EntityKey, ViewId),
    row: &Row,
) -> Result<u32, Fault> {
    let newest = RowVersion {
        log_index: u64::MAX,
        ordinal: u32::MAX,
        ..row.version()
    };
    let times = (row.event_time, row.created_time);
    let mut equal = 0;
    let from = Key::History(entity.clone(), view_id, Reverse(newest));
    view.glance(&from, &mut |key, record| {
        let (Key::History(key_entity, key_view, _), Record::Row(stored)) = (key, record) else {
            return ControlFlow::Break(());
        };
        if key_entity != entity || *key_view != view_id || (stored.event_time, stored.created_time) != times {
            return ControlFlow::Break(());
        }
        let is_foreign = stored
            .producer
            .zip(row.producer)
            .is_some_and(|(left, right)| left != right);
        equal += u32::from(!is_foreign && has_same_values(stored, row));
        ControlFlow::Continue(())
    })?;
    Ok(equal)
}

/// Whether two rows have equal values. A column that one row lacks, because its schema version is older, counts as null.
pub(super) fn has_same_values(left: &Row, right: &Row) -> bool {
    let columns = left.values.len().max(right.values.len());
    (0..columns).all(|column| {
        let [left, right] = [left, right].map(|row| row.values.get(column).unwrap_or(&Value::Null));
        left.same_bits(right)
    })
}
