//! Erases an entity's rows up to an event time and keeps the later ones, for an imported suppression list.
//!
//! Invariants: the tiles that count an erased row are deleted, so reads use the remaining rows instead; expired rows never affect
//! what is kept or counted, because replicas delete them at different times.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use covey_state::catalog::window::Hop;
use covey_state::entity::EntityKey;
use covey_state::id::{Timestamp, ViewId};
use covey_state::key::Key;
use covey_state::machine::state_reader::Fault;
use covey_state::record::Record;
use covey_state::row::{Row, RowVersion};
use covey_state::rows::event::Event;
use covey_state::rows::history;

use crate::catalog::newest_schema;
use crate::draft::{Draft, PlanError};
use crate::rows::sealing::Sealer;

/// Erases the rows whose event time is not after `until`, and returns the number of those that were in history.
pub(crate) fn rows(
    draft: &mut Draft<'_>,
    view: ViewId,
    entity: &EntityKey,
    until: Timestamp,
) -> Result<usize, PlanError> {
    let version = draft.require::<u64>(&Key::SchemaHead(view), "view", &view.to_string())?;
    let Some(head) = newest_schema(draft, view, Some(version))? else {
        return Ok(0);
    };
    crate::rows::stored_rows::release(draft, entity, &head, until)?;
    let sealer = Sealer::new(&head, draft.now);
    let stored_events = events_of(draft, entity, view)?;
    let refilled = refill(draft, entity, view, &stored_events, until, sealer.oldest)?;
    // A changed row may be anywhere in history, and in any tile.
    let rewritten_until = if refilled.is_empty() { until } else { Timestamp::MAX };
    let newest = RowVersion::newest_at(rewritten_until);
    let mut kept = Vec::new();
    let mut erased = 0;
    // The first of these entries may be a block that also has later rows.
    history::entries(draft.view(), (entity, view), newest, &mut |_, entry| {
        for row in entry.rows()? {
            match (row.event_time >= sealer.oldest, row.event_time > until) {
                (true, true) => kept.push(refilled.get(&row.version()).cloned().unwrap_or(row)),
                (true, false) => erased += 1,
                (false, _) => {}
            }
        }
        Ok(ControlFlow::Continue(()))
    })?;
    let latest = Key::Latest(entity.clone(), view);
    match draft.get::<Row>(&latest)? {
        Some(row) if row.event_time <= until => draft.delete(latest),
        Some(mut row) if row.sparse().is_some() => {
            row.forget_before(until.plus_micros(1));
            draft.put(latest, row);
        }
        Some(mut row) if row.partial.is_some() && row.event_time < sealer.oldest => {
            row.keep_values_of(None);
            draft.put(latest, row);
        }
        Some(row) => {
            if let Some(row) = refilled.get(&row.version()) {
                draft.put(latest, row.clone());
            }
        }
        None => {}
    }
    // Rows are stored newest first.
    let next = ViewId::new(view.get().saturating_add(1));
    let from = Reverse(newest);
    let end = Reverse(RowVersion::newest_at(Timestamp::MAX));
    draft.delete_range(
        Key::History(entity.clone(), view, from),
        Key::History(entity.clone(), next, end),
    );
    draft.delete_range(
        Key::Replaced(entity.clone(), view, Reverse(RowVersion::newest_at(until))),
        Key::Replaced(entity.clone(), next, end),
    );
    // An entity without events loses its replacement record, so a derived view must not keep its empty tiles.
    let has_events = stored_events
        .iter()
        .any(|(_, event)| is_kept(event, until, sealer.oldest));
    let tiles_until = if head.is_derived() && !has_events { Timestamp::MAX } else { rewritten_until };
    for hop in Hop::WIDEST_FIRST {
        let tile = |start| Key::Tile(entity.clone(), view, hop, start);
        draft.delete_range(tile(Timestamp::MIN), tile(tiles_until.plus_micros(1)));
    }
    kept.sort_by_key(Row::version);
    sealer.put(draft, entity, None, kept, BTreeSet::new())?;
    events(draft, entity, view, stored_events, until, sealer.oldest);
    Ok(erased)
}

/// The entity's events, with their keys.
fn events_of(draft: &Draft<'_>, entity: &EntityKey, view: ViewId) -> Result<Vec<(Key, Event)>, Fault> {
    let mut stored = Vec::new();
    let first = Key::Event(entity.clone(), view, EntityKey(Vec::new()));
    draft.scan(&first, &mut |key, record| {
        let is_own = matches!(&key, Key::Event(owner, id, _) if owner == entity && *id == view);
        match record {
            Record::Event(event) if is_own => {
                stored.push((key, event));
                ControlFlow::Continue(())
            }
            _ => ControlFlow::Break(()),
        }
    })?;
    Ok(stored)
}

/// Removes from the remaining partial versions of events the values that no remaining version wrote. Rewrites the replaced
/// versions, and returns the changed current ones.
fn refill(
    draft: &mut Draft<'_>,
    entity: &EntityKey,
    view: ViewId,
    events: &[(Key, Event)],
    until: Timestamp,
    oldest: Timestamp,
) -> Result<BTreeMap<RowVersion, Row>, Fault> {
    let mut current = BTreeMap::new();
    let mut changed = BTreeMap::new();
    if !events.is_empty() {
        let newest = RowVersion::newest_at(Timestamp::MAX);
        history::entries(draft.view(), (entity, view), newest, &mut |_, entry| {
            current.extend(entry.rows()?.into_iter().map(|row| (row.version(), row)));
            Ok(ControlFlow::Continue(()))
        })?;
    }
    for (_, event) in events {
        let mut previous = None;
        for version in event.versions() {
            let time = version.row.event_time;
            let key = Key::Replaced(entity.clone(), view, Reverse(version.row));
            let is_current = event.current() == Some(version);
            let stored = match (time > until && time >= oldest && !version.deleted, is_current) {
                (false, _) => None,
                (true, true) => current.remove(&version.row),
                (true, false) => draft.get::<Row>(&key)?,
            };
            let mut refilled = stored.clone();
            if let Some(row) = refilled.as_mut().filter(|row| row.partial.is_some()) {
                row.keep_values_of(previous.as_ref());
                match (stored.as_ref() == Some(row), is_current) {
                    (true, _) => {}
                    (false, true) => drop(changed.insert(version.row, row.clone())),
                    (false, false) => draft.put(key, row.clone()),
                }
            }
            previous = refilled;
        }
    }
    Ok(changed)
}

/// Whether an event's current version outlasts the erasure.
fn is_kept(event: &Event, until: Timestamp, oldest: Timestamp) -> bool {
    event.current().is_some_and(|it| it.row.event_time > until) && event.is_retained(oldest)
}

/// Removes the erased versions from the entity's events. An event whose current version is erased loses all of them.
fn events(
    draft: &mut Draft<'_>,
    entity: &EntityKey,
    view: ViewId,
    stored: Vec<(Key, Event)>,
    until: Timestamp,
    oldest: Timestamp,
) {
    let mut has_events = false;
    for (key, mut event) in stored {
        if !event.lost().is_empty() {
            if event.event_times().all(|time| time > until) {
                has_events = true;
                continue;
            }
            crate::rows::last_copies::delete_rows(draft, view, entity, event.lost());
            event.notes = None;
            draft.put(key.clone(), event.clone());
        }
        let is_kept = is_kept(&event, until, oldest);
        let mut remaining = event.without_versions();
        for version in event.versions().iter().filter(|it| it.row.event_time > until) {
            if is_kept {
                remaining.insert(*version);
            } else {
                draft.delete(Key::Replaced(entity.clone(), view, Reverse(version.row)));
            }
        }
        has_events |= is_kept;
        if !is_kept {
            draft.delete(key);
        } else if remaining != event {
            draft.put(key, remaining);
        }
    }
    if !has_events {
        draft.delete(Key::Replacement(entity.clone(), view));
    }
}
