//! Handles the commands that erase single events, or versions of them, in a stored stream and in its views.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use covey_state::catalog::InstalledView;
use covey_state::entity::EntityKey;
use covey_state::governance::erasure::ERASURE_BATCH_MAX;
use covey_state::id::{Timestamp, ViewId};
use covey_state::key::Key;
use covey_state::machine::state_reader::Fault;
use covey_state::machine::validation::{check_limit, ensure};
use covey_state::machine::version::ClusterFeature;
use covey_state::record::Record;
use covey_state::row::{Row, RowVersion};
use covey_state::rows::event::{Event, EventVersion};
use covey_state::rows::last_copies::{RecoveryNotes, Withheld};
use covey_state::rows::read::event_of;

use super::{check_owned, enqueue, joined, require_head};
use crate::draft::{Draft, PlanError};
use crate::rows::events::EventChanges;
use crate::rows::{Batch, key_ranges, last_copies, put_rows};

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
        joined::forget_unused(draft, view, id, &mut remaining, oldest)?;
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
