//! Stores rows: valid ones update the current row, history and tiles, and invalid ones become dead letters.
//!
//! Every command that carries rows is decoded into a [`Write`], which takes three steps:
//!
//! 1. [`check`] validates each row against the schema.
//! 2. [`decision`] says whether a valid row is new, a repeat, a replacement or deferred. [`events`] applies that in a view with an event
//!    key, [`dedup`] in one without, and [`replay`] to dead letters. Only the rows that belong in history stay in the [`Batch`].
//! 3. [`put_rows`] writes the batch.
//!
//! For example, a file has three payments. One has no amount, and becomes a dead letter. One is stored already, and is counted as
//! present. The third corrects an amount, so it takes the place of the earlier version in history and in the tiles.
//!
//! This is the hot path. Every current row and tile that a write touches is read once, in two batches, updated in memory, and written
//! once. So a row sees the effect of earlier rows of its own command.
//!
//! Invariants: the current row is the newest of history by [`covey_state::row::RowVersion`], with the values that it keeps; a tile
//! counts each row of its range once.

pub(crate) mod backfill;
mod check;
pub(crate) mod clearing;
mod decision;
mod dedup;
mod dense_tiles;
pub(crate) mod derivation;
mod events;
mod identity;
pub(crate) mod key_ranges;
pub(crate) mod last_copies;
mod letters;
pub(crate) mod load;
pub(crate) mod merged;
mod packed;
mod partial;
mod replay;
pub(crate) mod sealing;
pub(crate) mod source;
pub(crate) mod stored_rows;
mod suppression;
pub(crate) mod suppression_list;
pub(crate) mod tile_builder;
mod tiles;
pub(crate) mod write;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use covey_state::catalog::InstalledView;
use covey_state::entity::EntityKey;
use covey_state::id::{Timestamp, ViewId};
use covey_state::key::Key;
use covey_state::machine::output::{CommandOutput, RefusedRow};
use covey_state::machine::rejection::Rejection;
use covey_state::machine::validation::{ROWS_MAX, check_limit};
use covey_state::machine::version::ClusterFeature;
use covey_state::row::{IncomingRow, Row, RowVersion};
use covey_state::rows::event::Replacement;

use self::events::EventChanges;
use self::identity::RowIdentity;
use self::write::{Origin, Rows, Supplied, Write};
use crate::draft::{Draft, PlanError, PlanResult};
use crate::rows::sealing::Sealer;
use crate::topology::split;

pub(crate) use self::letters::{expire_letters, expire_receipts, remove_letters, update_letters};

/// The two schemas of a write. They differ if the view has changed since the writer read it.
#[derive(Clone, Copy)]
struct Schemas<'a> {
    /// The one that the values follow.
    written: &'a InstalledView,
    /// The group's newest, which determines the tiles and the retention.
    head: &'a InstalledView,
}

impl<'a> Schemas<'a> {
    fn new(written: &'a InstalledView, newer: Option<&'a InstalledView>) -> Self {
        Self {
            written,
            head: newer.unwrap_or(written),
        }
    }
}

/// The rows of a push after their checks.
struct CheckedRows<'a> {
    /// The number of all rows.
    count: usize,
    /// The rows as they were sent. Only dead letters need them, so they are left out if none can be rejected.
    sent: &'a [IncomingRow],
    batch: Batch,
    rejected: Vec<RefusedRow>,
    /// The ordinals of the rows that the suppression list covers. They are neither valid nor rejected.
    suppressed: BTreeSet<u32>,
}

/// A row that has passed every check.
struct ValidRow {
    /// Its entity's index in [`Batch::entities`].
    entity: usize,
    row: Row,
}

/// A command's valid rows and their entities.
#[derive(Default)]
struct Batch {
    entities: Vec<EntityKey>,
    rows: Vec<ValidRow>,
}

impl Batch {
    /// The key of each entity's current row.
    fn current_keys(&self, view: ViewId) -> Vec<Key> {
        let key = |entity: &EntityKey| Key::Latest(entity.clone(), view);
        self.entities.iter().map(key).collect()
    }
}

/// What is needed to compare the rows of a push with stored ones.
#[derive(Clone, Copy)]
struct Comparison<'a> {
    write: &'a Write<'a>,
    schemas: Schemas<'a>,
    identity: &'a RowIdentity,
    /// The current row of each entity of the batch, before the command.
    current: &'a [Option<Row>],
}

/// What a command changes in one entity's history.
struct EntityChanges<'a> {
    entity: &'a EntityKey,
    /// The newest row before the command.
    newest: Option<RowVersion>,
    /// In version order.
    added: Vec<Row>,
    removed: BTreeSet<RowVersion>,
    /// The replacements, by the event times of the versions that they concern.
    replaced: BTreeMap<Timestamp, Replacement>,
}

/// Stores rows of one view; each is accepted or rejected individually.
pub(crate) fn store(draft: &mut Draft<'_>, write: &Write<'_>) -> PlanResult {
    match (write.origin, write.rows) {
        (Origin::Derivation(derivation), _) => derivation::store(draft, write, derivation),
        (_, Rows::Packed(packed)) => packed::store(draft, write, packed),
        (_, Rows::Listed(rows)) => store_listed(draft, write, rows),
    }
}

/// Checks that the group may take a push, and then its rows, and stores them.
fn store_listed(draft: &mut Draft<'_>, write: &Write<'_>, rows: &[IncomingRow]) -> PlanResult {
    check_limit(rows.len(), ROWS_MAX, "rows of one command")?;
    let written = require_schema(draft, write.view, write.schema_version)?;
    let shard = split::check_owned(draft, &written, rows)?;
    load::check_open(draft, &written)?;
    let newer = newer_schema(draft, write.view, write.schema_version)?;
    let schemas = Schemas::new(&written, newer.as_ref());
    schemas.head.check_writable()?;
    let suppressed = suppression::find(draft, &written, write, rows)?;
    let (batch, rejected) = check::listed(draft, schemas, write, rows, &suppressed);
    let checked = CheckedRows {
        count: rows.len(),
        sent: rows,
        batch,
        rejected,
        suppressed,
    };
    Ok(store_checked(draft, schemas, write, checked)?.within(shard))
}

/// Decides and writes the checked rows of a push, and builds the response.
fn store_checked(
    draft: &mut Draft<'_>,
    schemas: Schemas<'_>,
    write: &Write<'_>,
    checked: CheckedRows<'_>,
) -> PlanResult {
    let mut batch = checked.batch;
    let mut rejected = checked.rejected;
    let keys = batch.current_keys(write.view);
    let current = draft.get_many::<Row>(&keys)?;
    if let Supplied::Partial { kept } = write.supplied() {
        partial::mark(draft, schemas, write, kept, &current, &mut batch, &mut rejected)?;
    }
    let letters = letters::put(draft, schemas.written, write, checked.sent, &rejected)?;

    let identity = RowIdentity::new(draft, schemas.written, write)?;
    for ValidRow { row, .. } in &mut batch.rows {
        schemas.written.narrow(&mut row.values);
        identity.trim(&mut row.values);
    }
    let comparison = Comparison {
        write,
        schemas,
        identity: &identity,
        current: &current,
    };
    let skipped = replay::filter(draft, comparison, &mut batch)?;
    let valid = u32::try_from(batch.rows.len()).unwrap_or(u32::MAX);
    let mut changes = match schemas.written.stored().event_positions() {
        Some(positions) => {
            events::resolve_versions(draft, comparison, &positions, &mut batch, checked.count)?
        }
        None => EventChanges::default(),
    };
    letters::put_read_receipts(draft, write, letters.receipts, &changes.confirmed);
    if schemas.written.definition.event_key.is_empty() {
        dedup::remove_duplicates(draft, comparison, &mut batch, &mut changes)?;
    }

    if schemas.head.definition.stores_stream() {
        let dropped = std::mem::take(&mut changes.dropped);
        derivation::enqueue(draft, write.view, batch.entities.clone(), dropped);
    }
    put_rows(draft, schemas.head, keys, current, batch, &changes)?;
    if letters.has_new {
        letters::schedule_expiry(draft, write.view);
    }

    let accepted = valid - changes.duplicates;
    if draft.version.lacks(ClusterFeature::DeadLetterDetails) {
        changes.warnings.clear();
    }
    skipped.report(&mut changes, &mut rejected);
    suppression::report(&checked.suppressed, &mut changes.warnings);
    Ok(CommandOutput::Rows {
        accepted,
        refused: rejected,
        present: changes.duplicates,
        warnings: changes.warnings,
        known: changes.known,
    })
}

/// Writes the batch. `keys` and `current` have each entity's current row before the command.
fn put_rows(
    draft: &mut Draft<'_>,
    head: &InstalledView,
    keys: Vec<Key>,
    current: Vec<Option<Row>>,
    batch: Batch,
    events: &EventChanges,
) -> Result<(), PlanError> {
    draft.reserve(3 * batch.entities.len());
    let newest: Vec<_> = current.iter().map(|row| row.as_ref().map(Row::version)).collect();
    put_current(draft, head, keys, current, &batch, events)?;
    put_history(draft, head, batch, &newest, events)
}

/// Writes the batch to history and tiles. `newest` has each entity's newest row before the command.
fn put_history(
    draft: &mut Draft<'_>,
    head: &InstalledView,
    batch: Batch,
    newest: &[Option<RowVersion>],
    events: &EventChanges,
) -> Result<(), PlanError> {
    if draft.version.lacks(ClusterFeature::ColumnarHistory) {
        dense_tiles::put(draft, head, &batch, events)?;
        for ValidRow { entity, row } in batch.rows {
            let key = Key::History(batch.entities[entity].clone(), head.id, Reverse(row.version()));
            draft.put(key, row);
        }
        return Ok(());
    }
    let added = batch.rows.iter().map(|valid| (valid.row.event_time, 1));
    let removed = events.removed.values().flatten().map(|row| (row.event_time, -1));
    stored_rows::count_in_view(draft, head, added.chain(removed))?;
    let mut counts = vec![0; batch.entities.len()];
    batch.rows.iter().for_each(|valid| counts[valid.entity] += 1);
    let entities = batch.entities.iter().zip(newest).enumerate();
    let mut changes: Vec<EntityChanges<'_>> = entities
        .map(|(index, (entity, newest))| EntityChanges {
            entity,
            newest: *newest,
            added: Vec::with_capacity(counts[index]),
            removed: events.removed.get(&index).cloned().unwrap_or_default(),
            replaced: BTreeMap::new(),
        })
        .collect();
    for ValidRow { entity, row } in batch.rows {
        changes[entity].added.push(row);
    }
    for (entity, at, replacement) in &events.changed {
        let last = changes[*entity].replaced.entry(*at).or_insert(*replacement);
        *last = last.fieldwise_max(*replacement);
    }
    changes
        .iter_mut()
        .for_each(|changes| changes.added.sort_by_key(Row::version));
    let sealer = Sealer::new(head, draft.now);
    let replaced_entities = events.replaced_entities.as_deref();
    tiles::put(draft, head, sealer.oldest, &changes, replaced_entities)?;
    for changes in changes {
        sealer.put(
            draft,
            changes.entity,
            changes.newest,
            changes.added,
            changes.removed,
        )?;
    }
    Ok(())
}

/// Writes the current row of every entity for which it has changed: the newest by row version.
fn put_current(
    draft: &mut Draft<'_>,
    schema: &InstalledView,
    keys: Vec<Key>,
    current: Vec<Option<Row>>,
    batch: &Batch,
    event_changes: &EventChanges,
) -> Result<(), PlanError> {
    // A sparse row changes some of the current values even if it is not the newest.
    if let Some(merged) = partial::merge_current(batch, &current) {
        for ((key, merged), current) in keys.into_iter().zip(merged).zip(current) {
            if let Some(row) = merged.filter(|row| Some(row) != current.as_ref()) {
                draft.put(key, row);
            }
        }
        return Ok(());
    }
    let mut winners: Vec<Option<&Row>> = vec![None; batch.entities.len()];
    for ValidRow { entity, row } in &batch.rows {
        if winners[*entity].is_none_or(|newest| newest.version() < row.version()) {
            winners[*entity] = Some(row);
        }
    }
    for (entity, (key, mut remaining)) in keys.into_iter().zip(current).enumerate() {
        let removed = event_changes.removed.get(&entity);
        let was_removed = |removed: &&BTreeSet<RowVersion>| {
            remaining
                .as_ref()
                .is_some_and(|row| removed.contains(&row.version()))
        };
        let removed = removed.filter(was_removed);
        // The current row was corrected or deleted. The next one in history competes with the new rows in its place.
        if let Some(removed) = removed {
            remaining = None;
            let scope = (&batch.entities[entity], schema);
            let oldest = events::oldest(draft, schema);
            events::visit_remaining(draft.view(), scope, Timestamp::MAX, removed, &mut |row| {
                remaining = (row.event_time >= oldest).then(|| row.clone());
                ControlFlow::Break(())
            })?;
        }
        let was_removed = removed.is_some();
        let wins = |row: &&Row| {
            remaining
                .as_ref()
                .is_none_or(|remaining| remaining.version() < row.version())
        };
        match (winners[entity].filter(wins), remaining) {
            (Some(row), _) => draft.put(key, row.clone()),
            (None, Some(remaining)) if was_removed => draft.put(key, remaining),
            (None, None) if was_removed => draft.delete(key),
            (None, _) => {}
        }
    }
    Ok(())
}

/// The schema that the command's values follow.
fn require_schema(draft: &Draft<'_>, view: ViewId, schema_version: u32) -> Result<InstalledView, PlanError> {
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
fn newer_schema(
    draft: &Draft<'_>,
    view: ViewId,
    schema_version: u32,
) -> Result<Option<InstalledView>, PlanError> {
    let head = draft
        .get::<u64>(&Key::SchemaHead(view))?
        .unwrap_or(u64::from(schema_version));
    match u32::try_from(head) {
        Ok(head) if head != schema_version => Ok(draft.get(&Key::Schema(view, head))?),
        Ok(_) | Err(_) => Ok(None),
    }
}
