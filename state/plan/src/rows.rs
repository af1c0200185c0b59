//! Handles pushes: valid rows update the current row, history and tiles; invalid rows become dead letters.
//!
//! This is the hot path. The rows are checked first. Then every current row and tile that they touch is read once, in two
//! batches, updated in memory, and written once. So a row sees the effect of earlier rows of its own command.
//!
//! Invariants: the current row is the newest of history by [`covey_state::row::RowVersion`], with the values that it keeps; a tile
//! counts each row of its range once.

pub(crate) mod backfill;
pub(crate) mod clearing;
mod dedup;
mod dense_tiles;
pub(crate) mod derivation;
mod events;
mod identity;
pub(crate) mod key_ranges;
mod letters;
pub(crate) mod load;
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

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use covey_state::catalog::InstalledView;
use covey_state::entity::EntityKey;
use covey_state::id::{Timestamp, ViewId};
use covey_state::key::Key;
use covey_state::machine::expiry::{DEAD_LETTER_RETENTION_MICROS, Expiry};
use covey_state::machine::output::{CommandOutput, RefusedRow};
use covey_state::machine::rejection::Rejection;
use covey_state::machine::request::RequestId;
use covey_state::machine::validation::{ROWS_MAX, check_limit, ensure};
use covey_state::machine::version::ClusterFeature;
use covey_state::producer::ProducerId;
use covey_state::row::{IncomingRow, Row, RowVersion};
use covey_state::rows::checks::RowChecker;
use covey_state::rows::dead_letter::{Provenance, TracedPush};
use covey_state::rows::event::Replacement;
use covey_state::rows::marks::RowMarks;

use self::events::EventChanges;
use crate::draft::{Draft, PlanError, PlanResult};

use crate::rows::sealing::Sealer;
use crate::topology::split;

pub(crate) use self::letters::{expire_letters, expire_receipts, remove_letters, update_letters};
pub(crate) use self::packed::push_columns;

/// The rows of a command.
pub(crate) struct PushInput<'a> {
    /// The id of the request, which may name a producer.
    pub(crate) request: &'a RequestId,
    /// See [`covey_state::Command::PushRows`]. Once the rows are checked, only dead letters need them, so they may be left out if all are valid.
    pub(crate) rows: &'a [IncomingRow],
    /// See [`covey_state::Command::PushRows`].
    pub(crate) faults: &'a BTreeMap<u32, String>,
    /// Likewise.
    pub(crate) copies: &'a [u32],
    /// Likewise.
    pub(crate) deleted: &'a BTreeSet<u32>,
    /// Likewise.
    pub(crate) omitted: &'a BTreeSet<usize>,
    /// Whether the omitted columns keep their values.
    pub(crate) is_partial: bool,
    pub(crate) marks: &'a RowMarks,
}

impl PushInput<'_> {
    /// The producer that the rows are stored with.
    fn producer(&self, draft: &Draft<'_>) -> Option<ProducerId> {
        if self.marks.is_recorded {
            Some(ProducerId::RECORDED)
        } else if draft.version.supports(ClusterFeature::ProducerRows) {
            self.request.producer()
        } else {
            None
        }
    }
}

/// A command's rows after their checks.
struct CheckedRows {
    /// The number of all rows.
    count: usize,
    batch: Batch,
    rejected: Vec<RefusedRow>,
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
pub(crate) fn push(draft: &mut Draft<'_>, schema: (ViewId, u32), incoming: &PushInput<'_>) -> PlanResult {
    store(draft, schema, incoming, None)
}

/// Like [`push`], for rows of a source or of replayed dead letters.
pub(crate) fn push_traced(draft: &mut Draft<'_>, request: &RequestId, traced: &TracedPush) -> PlanResult {
    let described = match &traced.provenance {
        Provenance::Source(read) => read.positions.len(),
        Provenance::Replay(replayed) => replayed.len(),
    };
    ensure(described == traced.rows.len(), "provenance", || {
        format!("{described} entries for {} rows", traced.rows.len())
    })?;
    let incoming = PushInput {
        request,
        rows: &traced.rows,
        faults: &traced.faults,
        copies: &traced.copies,
        deleted: &traced.deleted,
        omitted: &traced.omitted,
        is_partial: traced.partial,
        marks: &traced.marks,
    };
    let schema = (traced.view, traced.schema_version);
    store(draft, schema, &incoming, Some(&traced.provenance))
}

fn store(
    draft: &mut Draft<'_>,
    (view, schema_version): (ViewId, u32),
    incoming: &PushInput<'_>,
    provenance: Option<&Provenance>,
) -> PlanResult {
    check_limit(incoming.rows.len(), ROWS_MAX, "rows of one command")?;
    let schema = require_schema(draft, view, schema_version)?;
    let shard = split::check_owned(draft, &schema, incoming.rows)?;
    load::check_open(draft, &schema)?;
    let head = newer_schema(draft, view, schema_version)?;
    let head = head.as_ref().unwrap_or(&schema);
    head.check_writable()?;
    let suppressed = suppression::find(draft, &schema, incoming, provenance)?;
    let (batch, rejected) = partition_rows(draft, &schema, head, incoming, &suppressed);
    let checked = CheckedRows {
        count: incoming.rows.len(),
        batch,
        rejected,
        suppressed,
    };
    Ok(store_checked(draft, view, (&schema, head), incoming, provenance, checked)?.within(shard))
}

fn store_checked(
    draft: &mut Draft<'_>,
    view: ViewId,
    (schema, head): (&InstalledView, &InstalledView),
    incoming: &PushInput<'_>,
    provenance: Option<&Provenance>,
    CheckedRows {
        count,
        mut batch,
        mut rejected,
        suppressed,
    }: CheckedRows,
) -> PlanResult {
    let latest = |entity: &EntityKey| Key::Latest(entity.clone(), view);
    let keys: Vec<Key> = batch.entities.iter().map(latest).collect();
    let current = draft.get_many::<Row>(&keys)?;
    if incoming.is_partial {
        let stored = (current.as_slice(), events::oldest(draft, head));
        partial::mark(draft, schema, incoming, &mut batch, &mut rejected, stored)?;
    }
    let (has_new_letters, receipts) = letters::put(draft, schema, incoming, provenance, &rejected)?;
    let identity = identity::RowIdentity::new(draft, schema, incoming)?;
    for ValidRow { row, .. } in &mut batch.rows {
        schema.narrow(&mut row.values);
        identity.trim(&mut row.values);
    }
    let mut skipped = replay::Skipped::default();
    if let Some(Provenance::Replay(replayed)) = provenance {
        let origins = (replayed.as_slice(), incoming.copies);
        skipped = replay::filter(draft, schema, head, &identity, &mut batch, origins)?;
    }
    let valid = u32::try_from(batch.rows.len()).unwrap_or(u32::MAX);
    let order = (incoming, provenance.is_some_and(Provenance::is_ordered));
    let schemas = (schema, head, &identity);
    let mut event_changes = events::resolve_versions(draft, schemas, &mut batch, &current, order, count)?;
    if let Some(Provenance::Source(_)) = provenance {
        letters::put_read_receipts(draft, receipts, &event_changes.confirmed);
    }
    if !incoming.copies.is_empty() || incoming.marks.is_recorded {
        let stored = (current.as_slice(), incoming.copies);
        dedup::remove_duplicates(draft, schemas, &mut batch, &mut event_changes, stored)?;
    }
    if draft.version.lacks(ClusterFeature::DeadLetterDetails) {
        event_changes.warnings.clear();
    }
    if head.definition.stores_stream() {
        derivation::enqueue(
            draft,
            view,
            batch.entities.clone(),
            std::mem::take(&mut event_changes.dropped),
        );
    }
    put_rows(draft, head, keys, current, batch, &event_changes)?;
    if has_new_letters {
        let letters = Expiry::DeadLetters(view, draft.position.index);
        draft.schedule_deletion(DEAD_LETTER_RETENTION_MICROS, letters);
    }
    let accepted = valid - event_changes.duplicates;
    skipped.report(&mut event_changes, &mut rejected);
    suppression::report(&suppressed, &mut event_changes.warnings);
    Ok(CommandOutput::Rows {
        accepted,
        refused: rejected,
        present: event_changes.duplicates,
        warnings: event_changes.warnings,
        known: event_changes.known,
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
    tiles::put(draft, head, sealer.oldest, &changes)?;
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

/// Splits the command into valid and rejected rows, leaving out the `suppressed` ones.
fn partition_rows(
    draft: &Draft<'_>,
    schema: &InstalledView,
    head: &InstalledView,
    incoming: &PushInput<'_>,
    suppressed: &BTreeSet<u32>,
) -> (Batch, Vec<RefusedRow>) {
    let relaxed = incoming
        .is_partial
        .then(|| schema.with_optional(incoming.omitted));
    let checker = RowChecker::new(
        relaxed.as_ref().unwrap_or(schema),
        head.stored(),
        draft.now,
        draft.version,
    );
    let producer = incoming.producer(draft);
    let mut batch = Batch {
        entities: Vec::new(),
        rows: Vec::with_capacity(incoming.rows.len()),
    };
    let mut indexes: BTreeMap<EntityKey, usize> = BTreeMap::new();
    let mut rejected = Vec::new();
    for (ordinal, row) in (0u32..).zip(incoming.rows) {
        if suppressed.contains(&ordinal) {
            continue;
        }
        let is_deletion = incoming.deleted.contains(&ordinal);
        // The rows of a bulk push are sorted by entity, so most need no key check and no lookup.
        let has_same_key = |valid: &&ValidRow| incoming.rows[valid.row.ordinal as usize].has_same_key(row);
        let previous = batch.rows.last().filter(has_same_key).map(|valid| valid.entity);
        let checked = match (incoming.faults.get(&ordinal), previous) {
            (Some(reason), _) => Err(reason.clone()),
            (None, Some(entity)) if !is_deletion => {
                checker.values(row, is_deletion).map(|values| (entity, values))
            }
            (None, _) => checker.check(row, is_deletion).map(|(key, values)| {
                let entity = *indexes.entry(key).or_insert_with_key(|key| {
                    batch.entities.push(key.clone());
                    batch.entities.len() - 1
                });
                (entity, values)
            }),
        };
        match checked {
            Ok((entity, values)) => {
                let row = Row {
                    schema_version: schema.schema_version,
                    event_time: row.event_time,
                    created_time: row.created_time,
                    log_index: draft.position.index,
                    ordinal,
                    values,
                    producer,
                    partial: None,
                };
                batch.rows.push(ValidRow { entity, row });
            }
            Err(reason) => rejected.push(RefusedRow { ordinal, reason }),
        }
    }
    (batch, rejected)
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
