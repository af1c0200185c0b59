//! Handles the commands that derive views from a stored stream, and that erase single events; see [`covey_state::rows::derivation`].

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use covey_state::catalog::InstalledView;
use covey_state::catalog::load::RetiredState;
use covey_state::entity::EntityKey;
use covey_state::governance::erasure::ERASURE_BATCH_MAX;
use covey_state::id::{Timestamp, ViewId};
use covey_state::key::Key;
use covey_state::machine::output::CommandOutput;
use covey_state::machine::rejection::Rejection;
use covey_state::machine::request::RequestId;
use covey_state::machine::state_reader::Fault;
use covey_state::machine::validation::{ROWS_MAX, check_limit, conflict, ensure};
use covey_state::machine::version::ClusterFeature;
use covey_state::record::Record;
use covey_state::row::{Row, RowVersion};
use covey_state::rows::derivation::{DerivedRows, LogTime, OutboxEntry, StreamCommand};
use covey_state::rows::event::{Event, EventVersion};
use covey_state::rows::last_copies::{RecoveryNotes, Withheld};
use covey_state::rows::read::event_of;
use covey_state::topology::split::ShardState;
use covey_state::value::Value;

use super::events::{EventChanges, backdate, derived, rebuild, ties};
use super::write::{Derivation, Rows, Write};
use super::{Batch, Schemas, ValidRow, check, key_ranges, last_copies, letters, load, packed, put_rows};
use crate::catalog::newest_schema;
use crate::draft::{Draft, PlanError, PlanResult};
use crate::topology::split;

pub(crate) fn decide(draft: &mut Draft<'_>, request: &RequestId, command: &StreamCommand) -> PlanResult {
    match command {
        StreamCommand::Derive(rows) => return super::store(draft, &Write::derived(request, rows)),
        StreamCommand::DeriveAll(parts) => derive_all(draft, request, parts)?,
        StreamCommand::Acknowledge {
            stream,
            entries,
            catalog,
            covers_dropped,
        } => {
            check_limit(entries.len(), ROWS_MAX, "outbox entries of one acknowledgment")?;
            // The entries of a node that missed a new view remain.
            let is_current = *catalog >= floor(draft, *stream)?;
            if is_current {
                for index in entries {
                    let key = Key::Outbox(*stream, *index);
                    if draft
                        .get::<OutboxEntry>(&key)?
                        .is_some_and(|it| *covers_dropped || it.dropped.is_empty())
                    {
                        draft.delete(key);
                    }
                }
            }
        }
        StreamCommand::Claim(stream, entries) => claim(draft, *stream, entries)?,
        StreamCommand::RaiseFloor(view, catalog) => {
            if *catalog > floor(draft, *view)? && is_open(draft, *view)? {
                draft.put(Key::CatalogFloor(*view), *catalog);
            }
        }
        StreamCommand::Advance(view, scanned, cursor) => {
            if is_open(draft, *scanned)? {
                draft.put(Key::Derivation(*view, *scanned), cursor.clone());
            }
        }
        StreamCommand::Expire(stream, _)
        | StreamCommand::Return(stream, _)
        | StreamCommand::Settle { stream, .. }
            if RetiredState::is_dropped(draft.view(), *stream)? => {}
        StreamCommand::Expire(stream, events) => expire(draft, *stream, events)?,
        StreamCommand::Barrier => {}
        StreamCommand::Backdate(command) => return backdate::backdate(draft, command),
        StreamCommand::RepairOrder(view, events) => return ties::repair(draft, *view, events),
        StreamCommand::Return(stream, copies) => last_copies::store(draft, *stream, copies)?,
        StreamCommand::Settle {
            stream,
            history,
            events,
        } => rebuild::settle(draft, *stream, *history, events)?,
    }
    Ok(CommandOutput::Done)
}

/// A draft does not see its own changes, so each part must be for another view.
fn derive_all(draft: &mut Draft<'_>, request: &RequestId, parts: &[DerivedRows]) -> Result<(), PlanError> {
    let rows = parts.iter().map(|it| it.states.len()).sum();
    check_limit(rows, ROWS_MAX, "rows of one command")?;
    let mut views = BTreeSet::new();
    for part in parts {
        ensure(views.insert(part.view), "view", || {
            format!("{} has two parts in one derivation", part.view)
        })?;
        super::store(draft, &Write::derived(request, part))?;
    }
    Ok(())
}

/// Lists events of a stored stream in its outbox.
pub(super) fn enqueue(
    draft: &mut Draft<'_>,
    stream: ViewId,
    events: Vec<EntityKey>,
    dropped: Vec<(EntityKey, Vec<Value>)>,
) {
    if !events.is_empty() {
        let at = draft.now;
        draft.put(
            Key::Outbox(stream, draft.position.index),
            OutboxEntry {
                at,
                events,
                dropped,
                claimed: None,
            },
        );
    }
}

fn claim(draft: &mut Draft<'_>, stream: ViewId, entries: &BTreeSet<u64>) -> Result<(), PlanError> {
    check_limit(entries.len(), ROWS_MAX, "outbox entries of one claim")?;
    for index in entries {
        let key = Key::Outbox(stream, *index);
        if let Some(mut entry) = draft.get::<OutboxEntry>(&key)? {
            entry.claimed = Some(draft.position.index);
            draft.put(key, entry);
        }
    }
    Ok(())
}

/// Deletes the outbox, the floor and the cursors of a deleted view.
pub(super) fn forget(draft: &mut Draft<'_>, id: ViewId) -> Result<(), Fault> {
    let mut keys = Vec::new();
    if draft.version.supports(ClusterFeature::StoredStreams) {
        draft.scan(&Key::Outbox(id, 0), &mut |key, _| match key {
            Key::Outbox(view, _) if view == id => {
                keys.push(key);
                ControlFlow::Continue(())
            }
            _ => ControlFlow::Break(()),
        })?;
        let cursors = draft
            .list(&Key::Derivation(ViewId::new(0), ViewId::new(0)))?
            .into_iter()
            .map(|(key, _)| key);
        keys.extend(
            cursors.filter(
                |key| matches!(key, Key::Derivation(view, scanned) if [*view, *scanned].contains(&id)),
            ),
        );
        keys.extend(
            draft
                .view()
                .get(&Key::CatalogFloor(id))?
                .map(|_| Key::CatalogFloor(id)),
        );
    }
    keys.into_iter().for_each(|key| draft.delete(key));
    Ok(())
}

/// Erases all versions of events, and returns the number of those that had a retained one.
pub(crate) fn erase_events(
    draft: &mut Draft<'_>,
    view: ViewId,
    events: &BTreeSet<(EntityKey, EntityKey)>,
) -> Result<usize, PlanError> {
    check_limit(events.len(), ERASURE_BATCH_MAX, "events that are erased at once")?;
    let head = require_head(draft, view)?;
    check_owned(draft, events.iter().map(|(entity, _)| entity))?;
    let mut entities: Vec<EntityKey> = events.iter().map(|(entity, _)| entity.clone()).collect();
    entities.dedup();
    let keys: Vec<Key> = entities.iter().map(|it| Key::Latest(it.clone(), view)).collect();
    let current = draft.get_many::<Row>(&keys)?;
    let positions = head.stored().event_positions();
    let oldest = head.stored_since(draft.now);
    let mut changes = EventChanges::default();
    let mut erased = 0;
    for (entity, event) in events {
        let index = entities.partition_point(|it| it < entity);
        let key = Key::Event(entity.clone(), view, event.clone());
        let stored = draft
            .get::<Event>(&key)?
            .filter(|it| it.is_retained(oldest))
            .unwrap_or_default();
        let latest = current[index]
            .iter()
            .filter(|row| event_of(row, positions.as_deref()).as_ref() == Some(event));
        let in_history = stored.current().filter(|it| !it.deleted).map(|it| it.row);
        for version in latest.map(Row::version).chain(in_history) {
            changes.removed.entry(index).or_default().insert(version);
            draft.delete(Key::History(entity.clone(), view, Reverse(version)));
        }
        for version in stored.versions() {
            draft.delete(Key::Replaced(entity.clone(), view, Reverse(version.row)));
        }
        if head.definition.stores_stream() {
            draft.delete(Key::Replacement(entity.clone(), view));
            last_copies::delete_rows(draft, view, entity, stored.lost());
        }
        erased += usize::from(stored.event_times().next().is_some());
        draft.delete(key);
    }
    put_rows(
        draft,
        &head,
        keys,
        current,
        Batch {
            entities: entities.clone(),
            rows: Vec::new(),
        },
        &changes,
    )?;
    if head.is_derived() && draft.version.supports(ClusterFeature::TargetedErasure) {
        for entity in &entities {
            forget_if_emptied(draft, view, entity, events, oldest)?;
        }
    }
    Ok(erased)
}

/// Deletes the records that outlast an entity's events, if all of those are among the `erased`. Its join key is one of their values.
fn forget_if_emptied(
    draft: &mut Draft<'_>,
    view: ViewId,
    entity: &EntityKey,
    erased: &BTreeSet<(EntityKey, EntityKey)>,
    oldest: Timestamp,
) -> Result<(), Fault> {
    let mut has_events = false;
    let first = Key::Event(entity.clone(), view, EntityKey(Vec::new()));
    draft.scan(&first, &mut |key, record| {
        let (Key::Event(owner, id, event), Record::Event(stored)) = (key, record) else {
            return ControlFlow::Break(());
        };
        if owner != *entity || id != view {
            return ControlFlow::Break(());
        }
        has_events = stored.is_retained(oldest) && !erased.contains(&(owner, event));
        if has_events { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    if !has_events {
        draft.delete(Key::Replacement(entity.clone(), view));
        let [.., (first_tile, after_tiles)] = key_ranges::ranges(view, entity);
        draft.delete_range(first_tile, after_tiles);
    }
    Ok(())
}

/// Keeps a stored stream's events from its views, until these versions are erased.
pub(crate) fn withhold(
    draft: &mut Draft<'_>,
    view: ViewId,
    history: u128,
    versions: &BTreeMap<EntityKey, BTreeSet<RowVersion>>,
) -> Result<(), PlanError> {
    check_limit(
        versions.len(),
        ERASURE_BATCH_MAX,
        "events that are erased at once",
    )?;
    let oldest = last_copies::require_stream(draft, view)?.stored_since(draft.now);
    check_owned(draft, versions.keys())?;
    for (id, versions) in versions {
        let key = Key::Event(id.clone(), view, EntityKey(Vec::new()));
        let Some(mut event) = draft.get::<Event>(&key)?.filter(|it| it.is_retained(oldest)) else {
            continue;
        };
        let notes = event.notes.get_or_insert_default();
        let mut versions = versions.clone();
        if let Some(earlier) = notes.withheld.take().filter(|it| it.history == history) {
            versions.extend(earlier.versions);
        }
        notes.withheld = Some(Withheld { history, versions });
        draft.put(key, event);
    }
    Ok(())
}

/// Erases replaced versions of a stored stream's events, and returns the number of these events. Each becomes a deletion, so that the
/// version before it still ends.
pub(crate) fn erase_versions(
    draft: &mut Draft<'_>,
    view: ViewId,
    versions: &BTreeMap<EntityKey, BTreeSet<RowVersion>>,
) -> Result<usize, PlanError> {
    check_limit(
        versions.len(),
        ERASURE_BATCH_MAX,
        "events that are erased at once",
    )?;
    let head = require_head(draft, view)?;
    let oldest = head.stored_since(draft.now);
    let mut events = Vec::new();
    let mut outdated = Vec::new();
    check_owned(draft, versions.keys())?;
    for (id, erased) in versions {
        let key = Key::Event(id.clone(), view, EntityKey(Vec::new()));
        let Some(stored) = draft.get::<Event>(&key)?.filter(|it| it.is_retained(oldest)) else {
            continue;
        };
        let mut remaining = erase_replaced(draft, view, id, &stored, erased);
        let current = stored
            .current()
            .filter(|it| !it.deleted && erased.contains(&it.row));
        if let Some(current) = current
            && stored.last_lost().is_some()
        {
            remaining.remove(remaining.versions().len() - 1);
            remaining.insert(EventVersion {
                deleted: true,
                ..*current
            });
            outdated.push((id.clone(), current.row));
        }
        last_copies::erase_versions(draft, view, id, &mut remaining, erased);
        release(&mut remaining);
        draft.put(key, remaining);
        events.push(id.clone());
    }
    if !outdated.is_empty() {
        erase_current_rows(draft, &head, outdated)?;
    }
    let count = events.len();
    enqueue(draft, view, events, Vec::new());
    Ok(count)
}

/// Forgets that an event was withheld, unless another erasure has yet to remove a version.
fn release(event: &mut Event) {
    if event.withheld_in().is_none()
        && let Some(notes) = &mut event.notes
    {
        notes.withheld = None;
    }
    event.notes.take_if(|it| **it == RecoveryNotes::default());
}

/// Deletes the current rows of a stream's events, given in the order of their IDs.
fn erase_current_rows(
    draft: &mut Draft<'_>,
    head: &InstalledView,
    rows: Vec<(EntityKey, RowVersion)>,
) -> Result<(), PlanError> {
    let mut changes = EventChanges::default();
    let mut batch = Batch {
        entities: Vec::new(),
        rows: Vec::new(),
    };
    for (index, (id, version)) in rows.into_iter().enumerate() {
        changes.removed.entry(index).or_default().insert(version);
        draft.delete(Key::History(id.clone(), head.id, Reverse(version)));
        batch.entities.push(id);
    }
    let keys = batch.current_keys(head.id);
    let current = draft.get_many::<Row>(&keys)?;
    put_rows(draft, head, keys, current, batch, &changes)
}

/// Erases versions of a derived view's events, and returns the number of changed events. One whose current version is among them is
/// erased whole. Any other keeps its other versions, which may be their last copies.
pub(crate) fn erase_derived_versions(
    draft: &mut Draft<'_>,
    view: ViewId,
    versions: &BTreeMap<(EntityKey, EntityKey), BTreeSet<RowVersion>>,
) -> Result<usize, PlanError> {
    check_limit(
        versions.len(),
        ERASURE_BATCH_MAX,
        "events that are erased at once",
    )?;
    let head = require_head(draft, view)?;
    ensure(head.is_derived(), "view", || {
        format!("`{}` is not derived from a stored stream", head.definition.name)
    })?;
    check_owned(draft, versions.keys().map(|(entity, _)| entity))?;
    let oldest = head.stored_since(draft.now);
    let mut whole = BTreeSet::new();
    let mut count = 0;
    for ((entity, event), erased) in versions {
        let key = Key::Event(entity.clone(), view, event.clone());
        let Some(stored) = draft.get::<Event>(&key)?.filter(|it| it.is_retained(oldest)) else {
            continue;
        };
        if stored.current().is_some_and(|it| erased.contains(&it.row)) {
            whole.insert((entity.clone(), event.clone()));
            continue;
        }
        let remaining = erase_replaced(draft, view, entity, &stored, erased);
        count += usize::from(remaining != stored);
        draft.put(key, remaining);
    }
    Ok(count + erase_events(draft, view, &whole)?)
}

/// Deletes the rows of those `erased` versions that are replaced, and returns the event with deletions in their places.
fn erase_replaced(
    draft: &mut Draft<'_>,
    view: ViewId,
    entity: &EntityKey,
    stored: &Event,
    erased: &BTreeSet<RowVersion>,
) -> Event {
    let mut remaining = stored.without_versions();
    remaining.derived_from = stored.derived_from;
    for version in stored.versions() {
        if erased.contains(&version.row) && stored.current() != Some(version) {
            draft.delete(Key::Replaced(entity.clone(), view, Reverse(version.row)));
            remaining.insert(EventVersion {
                deleted: true,
                ..*version
            });
        } else {
            remaining.insert(*version);
        }
    }
    remaining
}

/// Gives events of a derived view the versions that they have in the stream.
///
/// The whole write is rejected if the node's catalog is outdated, because the node may have missed a column or an erasure.
pub(super) fn store(draft: &mut Draft<'_>, write: &Write<'_>, derivation: Derivation<'_>) -> PlanResult {
    let head = require_head(draft, write.view)?;
    let rows = match write.rows {
        Rows::Listed(rows) => Cow::Borrowed(rows),
        Rows::Packed(rows) => Cow::Owned(packed::unpack(rows)?.0),
    };
    ensure(
        head.is_derived() && derivation.states.len() == rows.len(),
        "rows",
        || "they are not those of a derived view".to_owned(),
    )?;
    split::check_owned(draft, &head, &rows)?;
    load::check_open(draft, &head)?;
    if head.schema_version != write.schema_version || derivation.catalog < floor(draft, head.id)? {
        let name = &head.definition.name;
        return Err(conflict("feature view", name, "the catalog that the node saw", "another").into());
    }

    let schemas = Schemas::new(&head, None);
    let (mut batch, rejected) = check::listed(draft, schemas, write, &rows, &BTreeSet::new());
    for ValidRow { row, .. } in &mut batch.rows {
        head.narrow(&mut row.values);
    }
    if letters::put(draft, &head, write, &rows, &rejected)?.has_new {
        letters::schedule_expiry(draft, head.id);
    }
    // A version that this view rejects counts as a deletion.
    let rejected = rejected.iter().map(|it| it.ordinal);
    let deleted = write.deleted.iter().copied().chain(rejected).collect();
    let target = derived::Target {
        deleted: &deleted,
        deletions: derivation.deletions,
        states: derivation.states,
    };
    let keys = batch.current_keys(head.id);
    let current = draft.get_many::<Row>(&keys)?;
    let changes = derived::resolve(draft, &head, &mut batch, &current, &target)?;
    put_rows(draft, &head, keys, current, batch, &changes)?;
    Ok(CommandOutput::Done)
}

/// Each event of a stream is its entity's current row, which compactions never drop.
fn expire(draft: &mut Draft<'_>, stream: ViewId, events: &[EntityKey]) -> Result<(), PlanError> {
    check_limit(events.len(), ROWS_MAX, "events that expire at once")?;
    let head = require_head(draft, stream)?;
    if head.is_derived() && draft.version.supports(ClusterFeature::TargetedErasure) {
        return clear_expired_rows(draft, &head, events);
    }
    let oldest = if head.definition.stores_stream() {
        head.stored_since(draft.now)
    } else {
        Timestamp::MIN
    };
    check_owned(draft, events.iter())?;
    for id in events {
        let latest = Key::Latest(id.clone(), stream);
        if draft
            .get::<Row>(&latest)?
            .is_some_and(|row| row.event_time < oldest)
        {
            draft.delete(latest);
        }
        let event = draft.get::<Event>(&Key::Event(id.clone(), stream, EntityKey(Vec::new())))?;
        if oldest > Timestamp::MIN && event.is_none_or(|it| !it.is_retained(oldest)) {
            draft.delete(Key::Replacement(id.clone(), stream));
        }
    }
    Ok(())
}

/// A derived view keeps each entity's current row. Once the stream has lost its event, no erasure would find its values.
fn clear_expired_rows(
    draft: &mut Draft<'_>,
    head: &InstalledView,
    entities: &[EntityKey],
) -> Result<(), PlanError> {
    check_owned(draft, entities.iter())?;
    let oldest = head.stored_since(draft.now);
    for entity in entities {
        let key = Key::Latest(entity.clone(), head.id);
        if let Some(mut row) = draft.get::<Row>(&key)?.filter(|it| it.event_time < oldest) {
            row.values.fill(Value::Null);
            draft.put(key, row);
        }
    }
    Ok(())
}

fn floor(draft: &Draft<'_>, view: ViewId) -> Result<LogTime, Fault> {
    Ok(draft.get(&Key::CatalogFloor(view))?.unwrap_or_default())
}

fn is_open(draft: &Draft<'_>, view: ViewId) -> Result<bool, Fault> {
    Ok(RetiredState::of(draft.view(), view)?.is_none())
}

pub(super) fn require_head(draft: &Draft<'_>, view: ViewId) -> Result<InstalledView, PlanError> {
    let head = newest_schema(draft, view, draft.get(&Key::SchemaHead(view))?)?;
    head.ok_or_else(|| {
        Rejection::NotFound {
            kind: "view".to_owned(),
            name: view.to_string(),
        }
        .into()
    })
}

pub(super) fn check_owned<'a>(
    draft: &Draft<'_>,
    mut entities: impl Iterator<Item = &'a EntityKey>,
) -> Result<(), PlanError> {
    match ShardState::read(draft.view())? {
        Some(state) if entities.any(|it| !state.shard.owns(it)) => {
            Err(Rejection::Moved(draft.position.group).into())
        }
        Some(_) | None => Ok(()),
    }
}
