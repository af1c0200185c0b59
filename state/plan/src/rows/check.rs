//! Checks the rows of a write against the view's schema, and collects the valid ones in a [`Batch`].
//!
//! For example, of three payments, one exceeds the maximum amount. Two enter the batch, and the third is rejected with a reason that
//! names the column and the value. It becomes a dead letter, and the command still succeeds.
//!
//! Invariant: the batch has its rows in the order of the write, and each entity once.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use covey_state::catalog::InstalledView;
use covey_state::entity::EntityKey;
use covey_state::machine::output::RefusedRow;
use covey_state::producer::ProducerId;
use covey_state::row::{IncomingRow, Row};
use covey_state::rows::checks::RowChecker;
use covey_state::rows::columnar_push::PackedRows;
use covey_state::value::Value;

use super::write::{Origin, Supplied, Write};
use super::{Batch, Schemas, ValidRow};
use crate::draft::Draft;

/// Splits rows into valid and rejected ones, leaving out the `suppressed` ones.
///
/// The stream has accepted a derived row already, but it may exceed a limit of this view's keys or aggregates. It is then in both
/// results: it is rejected, and enters the batch as a deletion, so that the version before it still ends.
pub(super) fn listed(
    draft: &Draft<'_>,
    schemas: Schemas<'_>,
    write: &Write<'_>,
    rows: &[IncomingRow],
    suppressed: &BTreeSet<u32>,
) -> (Batch, Vec<RefusedRow>) {
    let relaxed = match write.supplied() {
        Supplied::Complete { .. } => None,
        Supplied::Partial { kept } => Some(schemas.written.with_optional(kept)),
    };
    let schema = relaxed.as_ref().unwrap_or(schemas.written);
    let mut check = RowCheck::new(
        draft,
        Schemas {
            written: schema,
            ..schemas
        },
        write,
        rows.len(),
    );
    let is_derived = matches!(write.origin, Origin::Derivation(_));
    let mut rejected = Vec::new();
    for ordinal in (0u32..).take(rows.len()) {
        if suppressed.contains(&ordinal) {
            continue;
        }
        let is_deletion = write.deleted.contains(&ordinal);
        let checked = match write.fault(ordinal) {
            Some(reason) => Err(reason.clone()),
            None => check.add(rows, ordinal, is_deletion),
        };
        let Err(reason) = checked else {
            continue;
        };
        if !is_derived {
            rejected.push(RefusedRow { ordinal, reason });
        } else if !is_deletion {
            rejected.push(RefusedRow { ordinal, reason });
            // If its keys are invalid too, the view has no earlier version to end.
            check.add(rows, ordinal, true).ok();
        }
    }
    (check.batch, rejected)
}

/// Like [`listed`] for complete rows that are not deletions, but decodes each row straight into the batch.
///
/// Also returns the copy numbers. Returns `None` if a row is invalid or the columns are malformed.
pub(super) fn packed(
    draft: &Draft<'_>,
    schemas: Schemas<'_>,
    write: &Write<'_>,
    rows: &PackedRows,
) -> Option<(Batch, Vec<u32>)> {
    let mut check = RowCheck::new(draft, schemas, write, rows.count().ok()?);
    let mut entity = 0;
    let visited = rows.visit(|new_key, (event_time, created_time), mut values| {
        if let Some(key) = new_key {
            let Ok(key) = check.checker.key(&key) else {
                return ControlFlow::Break(());
            };
            entity = check.entity(key);
        }
        if !check.checker.accept((event_time, created_time), &mut values) {
            return ControlFlow::Break(());
        }
        let row = Row {
            event_time,
            created_time,
            ..check.row(check.batch.rows.len() as u32, values)
        };
        check.batch.rows.push(ValidRow { entity, row });
        ControlFlow::Continue(())
    });
    let copies = visited.ok()??;
    Some((check.batch, copies))
}

/// A batch under construction.
struct RowCheck<'a> {
    checker: RowChecker<'a>,
    schema: &'a InstalledView,
    log_index: u64,
    producer: Option<ProducerId>,
    batch: Batch,
    /// Each entity's index in the batch.
    indexes: BTreeMap<EntityKey, usize>,
}

impl<'a> RowCheck<'a> {
    fn new(draft: &Draft<'_>, schemas: Schemas<'a>, write: &Write<'_>, rows: usize) -> Self {
        let mut checker = RowChecker::new(schemas.written, schemas.head.stored(), draft.now, draft.version);
        if let Origin::Derivation(_) = write.origin {
            checker = checker.at_any_time();
        }
        Self {
            checker,
            schema: schemas.written,
            log_index: draft.position.index,
            producer: write.producer(draft.version),
            batch: Batch {
                entities: Vec::new(),
                rows: Vec::with_capacity(rows),
            },
            indexes: BTreeMap::new(),
        }
    }

    /// Adds one of `rows` to the batch, or returns why it is invalid.
    #[inline]
    fn add(&mut self, rows: &[IncomingRow], ordinal: u32, is_deletion: bool) -> Result<(), String> {
        let incoming = &rows[ordinal as usize];
        // Bulk writes are sorted by entity, so most rows need no key check and no lookup.
        let has_same_key = |valid: &&ValidRow| rows[valid.row.ordinal as usize].has_same_key(incoming);
        let previous = self.batch.rows.last().filter(has_same_key);
        // Only the full check rejects a deletion in a view without an event key.
        let is_supported = !is_deletion || !self.schema.definition.event_key.is_empty();
        let (entity, values) = match previous {
            Some(previous) if is_supported => (previous.entity, self.checker.values(incoming, is_deletion)?),
            Some(_) | None => {
                let (key, values) = self.checker.check(incoming, is_deletion)?;
                (self.entity(key), values)
            }
        };
        let row = Row {
            event_time: incoming.event_time,
            created_time: incoming.created_time,
            ..self.row(ordinal, values)
        };
        self.batch.rows.push(ValidRow { entity, row });
        Ok(())
    }

    /// An entity's index in the batch. A new entity is appended.
    fn entity(&mut self, key: EntityKey) -> usize {
        *self.indexes.entry(key).or_insert_with_key(|key| {
            self.batch.entities.push(key.clone());
            self.batch.entities.len() - 1
        })
    }

    /// A row as it is stored, apart from its times.
    #[inline]
    fn row(&self, ordinal: u32, values: Vec<Value>) -> Row {
        Row {
            schema_version: self.schema.schema_version,
            log_index: self.log_index,
            ordinal,
            values,
            producer: self.producer,
            ..Row::default()
        }
    }
}
