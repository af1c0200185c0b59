//! Handles pushes: valid rows update the current row, history and tiles; invalid rows become dead letters.
//!
//! This is the hot path. The rows are checked first. Then every current row and tile that they touch is read once, in two
//! batches, updated in memory, and written once. So a row sees the effect of earlier rows of its own command.
//!
//! Invariants: the current row is the newest of history by [`crate::row::RowVersion`]; a tile counts each row of its hop once.

mod check;
mod events;
mod present;
mod tiles;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use crate::answer::{Answer, RefusedRow};
use crate::catalog::InstalledView;
use crate::due::{DEAD_LETTERS_KEPT_MICROS, Due};
use crate::entity::EntityKey;
use crate::id::{Timestamp, ViewId};
use crate::key::Key;
use crate::plan::draft::{Decided, Draft, Stop};
use crate::plan::field::within;
use crate::plan::load;
use crate::producer::ProducerId;
use crate::record::DeadLetter;
use crate::rejection::Rejection;
use crate::request::RequestId;
use crate::row::{IncomingRow, Row, RowVersion};
use crate::version::ClusterVersion;

use self::events::Settled;

pub use self::check::{AGGREGATED_MAGNITUDE_MAX, KEY_BYTES_MAX, VALUE_BYTES_MAX};

/// Maximum number of rows per command.
pub const ROWS_MAX: usize = 10_000;

/// The rows of a command.
pub(super) struct Incoming<'a> {
    /// The id of the request, which may name a producer.
    pub(super) request: &'a RequestId,
    /// See [`crate::Command::PushRows`].
    pub(super) rows: &'a [IncomingRow],
    /// Likewise.
    pub(super) faults: &'a BTreeMap<u32, String>,
    /// Likewise.
    pub(super) copies: &'a [u32],
    /// Likewise.
    pub(super) deleted: &'a BTreeSet<u32>,
}

/// A row that has passed every check.
struct GoodRow {
    /// Its entity's index in [`Batch::entities`].
    entity: usize,
    row: Row,
}

/// A command's valid rows and their entities.
#[derive(Default)]
struct Batch {
    entities: Vec<EntityKey>,
    rows: Vec<GoodRow>,
}

/// Stores rows of one view; each is accepted or rejected individually.
pub(super) fn push(
    draft: &mut Draft<'_>,
    (view, schema_version): (ViewId, u32),
    incoming: &Incoming<'_>,
) -> Decided {
    within(incoming.rows.len(), ROWS_MAX, "rows of one command")?;
    let schema = installed(draft, view, schema_version)?;
    load::check_open(draft, &schema)?;
    let head = newest(draft, view, schema_version)?;
    let (mut batch, refused) = sort_out(draft, &schema, head.as_ref().unwrap_or(&schema), incoming);
    let keys = batch
        .entities
        .iter()
        .map(|entity| Key::Latest(entity.clone(), view));
    let keys: Vec<Key> = keys.collect();
    let current = draft.get_many::<Row>(&keys)?;
    let settled = events::settle(draft, &schema, &mut batch, incoming.deleted)?;
    let present = present::leave_out(draft.view(), view, &mut batch, (&current, incoming.copies))?;
    let accepted = u32::try_from(batch.rows.len()).unwrap_or(u32::MAX) + settled.beside;
    draft.reserve(batch.rows.len() + 2 * batch.entities.len());
    put_current(draft, &schema, (keys, current), (&batch, &settled))?;
    tiles::put(draft, head.as_ref().unwrap_or(&schema), &batch, &settled)?;
    for GoodRow { entity, row } in batch.rows {
        let place = Key::History(batch.entities[entity].clone(), view, Reverse(row.version()));
        draft.put(place, row);
    }
    if !refused.is_empty() {
        let letters = Due::DeadLetters(view, draft.position.index);
        draft.let_go_after(DEAD_LETTERS_KEPT_MICROS, letters);
    }
    Ok(Answer::Rows {
        accepted,
        refused,
        present: present + settled.present,
    })
}

/// Splits the command into valid and rejected rows, and stores the latter as dead letters.
fn sort_out(
    draft: &mut Draft<'_>,
    schema: &InstalledView,
    head: &InstalledView,
    incoming: &Incoming<'_>,
) -> (Batch, Vec<RefusedRow>) {
    let checker = check::Checker::new(schema, &head.definition, (draft.now, draft.version));
    let producer = ProducerId::of(incoming.request).filter(|_| draft.version >= ClusterVersion::V3);
    let mut batch = Batch {
        entities: Vec::new(),
        rows: Vec::with_capacity(incoming.rows.len()),
    };
    let mut known: BTreeMap<EntityKey, usize> = BTreeMap::new();
    let mut refused = Vec::new();
    for (ordinal, row) in (0u32..).zip(incoming.rows) {
        let checked = match incoming.faults.get(&ordinal) {
            Some(reason) => Err(reason.clone()),
            None => checker.check(row, incoming.deleted.contains(&ordinal)),
        };
        match checked {
            Ok((key, values)) => {
                let entity = match known.get(&key) {
                    Some(entity) => *entity,
                    None => {
                        batch.entities.push(key.clone());
                        known.insert(key, batch.entities.len() - 1);
                        batch.entities.len() - 1
                    }
                };
                let row = Row {
                    schema_version: schema.schema_version,
                    event_time: row.event_time,
                    created_time: row.created_time,
                    log_index: draft.position.index,
                    ordinal,
                    values,
                    producer,
                };
                batch.rows.push(GoodRow { entity, row });
            }
            Err(reason) => {
                let letter = DeadLetter {
                    row: row.clone(),
                    reason: reason.clone(),
                    at: draft.now,
                };
                draft.put(Key::DeadLetter(schema.id, draft.position.index, ordinal), letter);
                refused.push(RefusedRow { ordinal, reason });
            }
        }
    }
    (batch, refused)
}

/// Writes the current row of every entity for which it has changed: the newest by row version.
fn put_current(
    draft: &mut Draft<'_>,
    schema: &InstalledView,
    (keys, current): (Vec<Key>, Vec<Option<Row>>),
    (batch, settled): (&Batch, &Settled),
) -> Result<(), Stop> {
    let mut winners: Vec<Option<&Row>> = vec![None; batch.entities.len()];
    for GoodRow { entity, row } in &batch.rows {
        if winners[*entity].is_none_or(|newest| newest.version() < row.version()) {
            winners[*entity] = Some(row);
        }
    }
    for (entity, (key, mut left)) in keys.into_iter().zip(current).enumerate() {
        let removed = settled.removed.get(&entity);
        let is_gone = |removed: &&BTreeSet<RowVersion>| {
            left.as_ref().is_some_and(|row| removed.contains(&row.version()))
        };
        let removed = removed.filter(is_gone);
        if let Some(removed) = removed {
            left = None;
            let of = (&batch.entities[entity], schema);
            events::left(draft.view(), of, Timestamp::MAX, removed, &mut |row| {
                left = Some(row.clone());
                ControlFlow::Break(())
            })?;
        }
        let is_gone = removed.is_some();
        let wins = |row: &&Row| left.as_ref().is_none_or(|left| left.version() < row.version());
        match (winners[entity].filter(wins), left) {
            (Some(row), _) => draft.put(key, row.clone()),
            (None, Some(left)) if is_gone => draft.put(key, left),
            (None, None) if is_gone => draft.delete(key),
            (None, _) => {}
        }
    }
    Ok(())
}

/// The schema that the command's values follow.
fn installed(draft: &Draft<'_>, view: ViewId, schema_version: u32) -> Result<InstalledView, Stop> {
    draft.get(&Key::Schema(view, schema_version))?.ok_or_else(|| {
        let kind = format!(
            "schema in {} (a view can be pushed to when it is active)",
            draft.position.group
        );
        Rejection::NotFound {
            kind,
            name: format!("{view} version {schema_version}"),
        }
        .into()
    })
}

/// The newest installed schema, which determines the tiles to maintain; `None` if it is `schema_version` itself.
fn newest(draft: &Draft<'_>, view: ViewId, schema_version: u32) -> Result<Option<InstalledView>, Stop> {
    let head = draft
        .get::<u64>(&Key::SchemaHead(view))?
        .unwrap_or(u64::from(schema_version));
    match u32::try_from(head) {
        Ok(head) if head != schema_version => Ok(draft.get(&Key::Schema(view, head))?),
        Ok(_) | Err(_) => Ok(None),
    }
}
