//! Stores the copies that views return to their stream; see [`covey_state::rows::last_copies`].

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use covey_state::catalog::InstalledView;
use covey_state::entity::EntityKey;
use covey_state::governance::erasure::ERASURE_MICROS_MAX;
use covey_state::id::{Timestamp, ViewId};
use covey_state::key::Key;
use covey_state::machine::state_reader::Fault;
use covey_state::machine::validation::{ROWS_MAX, check_limit, ensure};
use covey_state::row::{IncomingRow, Row, RowVersion};
use covey_state::rows::event::{Event, Replacement, VERSIONS_MAX};
use covey_state::rows::last_copies::{Content, CopiedVersion, Copies, EventCopy, KnownValues, LostVersion};
use covey_state::rows::suppression::events::StreamWrite;
use covey_state::rows::suppression::{Suppression, SuppressionLevel, suppressed_by};
use covey_state::value::Value;

use super::derivation::{check_owned, require_head};
use crate::draft::{Draft, PlanError};

/// The maximum number of lost versions per event. Those of the earliest states are dropped.
const LOST_MAX: usize = 2 * VERSIONS_MAX;

/// An event's lost versions with their values, by state and created time.
type Merged = BTreeMap<(u64, Timestamp), CopiedVersion>;

/// A copy after the suppression list has been applied.
struct CheckedCopy {
    copy: EventCopy,
    /// The created times of the erased versions, which are now deletions.
    erased: BTreeSet<Timestamp>,
}

/// Merges copies into the lost versions of their events. Those of erased and expired events are left out.
pub(super) fn store(draft: &mut Draft<'_>, stream: ViewId, copies: &Copies) -> Result<(), PlanError> {
    let versions = copies.events.iter().map(|(_, copy)| copy.versions.len());
    check_limit(versions.sum(), ROWS_MAX, "copied versions of one command")?;
    let head = require_stream(draft, stream)?;
    check_owned(draft, copies.events.iter().map(|(id, _)| id))?;
    let mut by_event = BTreeMap::<&EntityKey, Vec<CheckedCopy>>::new();
    for (id, copy) in &copies.events {
        if let Some(copy) = without_erased(draft, &head, id, copy, copies)? {
            by_event.entry(id).or_default().push(copy);
        }
    }
    let oldest = head.stored_since(draft.now);
    let mut ordinal = 0;
    for (id, copies) in by_event {
        let key = Key::Event(id.clone(), stream, EntityKey(Vec::new()));
        let event = draft.get::<Event>(&key)?.filter(|it| it.is_retained(oldest));
        let mut event = event.unwrap_or_default();
        let before = read_merged(draft, stream, id, &event, oldest)?;
        let mut merged = before.clone();
        for CheckedCopy { mut copy, erased } in copies {
            // A copy without the erased key may have returned the same versions before the erasure began.
            for ((state, created_time), version) in &mut merged {
                if *state <= copy.state && erased.contains(created_time) {
                    version.content = Content::Deletion;
                }
            }
            place_after_stored(&mut copy, &event);
            for version in copy.versions {
                merge(&mut merged, copy.state, version);
            }
        }
        while merged.len() > LOST_MAX {
            merged.pop_first();
        }
        if merged == before || merged.values().all(|it| it.event_time < oldest) {
            continue;
        }
        delete_rows(draft, stream, id, event.lost());
        let notes = event.notes.get_or_insert_default();
        notes.lost = put_rows(draft, &head, id, merged, &mut ordinal);
        notes.outcome = None;
        mark_replaced(draft, stream, id, &notes.lost)?;
        draft.put(key, event);
    }
    Ok(())
}

/// Deletes the rows of lost versions.
pub(crate) fn delete_rows(draft: &mut Draft<'_>, stream: ViewId, id: &EntityKey, lost: &[LostVersion]) {
    for version in lost.iter().filter(|it| it.known.is_some()) {
        draft.delete(Key::Replaced(id.clone(), stream, Reverse(version.row)));
    }
}

/// Turns the `erased` lost versions of an event into deletions, and the earlier ones with the created time of an erased version. Those may
/// be copies of it that lack the erased key.
pub(super) fn erase_versions(
    draft: &mut Draft<'_>,
    stream: ViewId,
    id: &EntityKey,
    event: &mut Event,
    erased: &BTreeSet<RowVersion>,
) {
    let last = event.last_lost().map(|it| it.row);
    let Some(notes) = &mut event.notes else {
        return;
    };
    for version in &mut notes.lost {
        let is_simultaneous = erased
            .iter()
            .any(|it| it.created_time == version.row.created_time);
        if erased.contains(&version.row) || (is_simultaneous && Some(version.row) != last) {
            delete_rows(draft, stream, id, std::slice::from_ref(version));
            version.known = None;
        }
    }
}

/// The newest schema of a stored stream.
pub(super) fn require_stream(draft: &Draft<'_>, stream: ViewId) -> Result<InstalledView, PlanError> {
    let head = require_head(draft, stream)?;
    ensure(head.definition.stores_stream(), "stream", || {
        format!("view `{}` is not a stored stream", head.definition.name)
    })?;
    Ok(head)
}

/// The copy with deletions in place of the versions that the suppression list covers; `None` if it covers the last row.
fn without_erased(
    draft: &mut Draft<'_>,
    head: &InstalledView,
    id: &EntityKey,
    copy: &EventCopy,
    copies: &Copies,
) -> Result<Option<CheckedCopy>, Fault> {
    let mut checked = CheckedCopy {
        copy: copy.clone(),
        erased: BTreeSet::new(),
    };
    if !draft.has_suppressions {
        return Ok(Some(checked));
    }
    let mut live: Vec<&mut CopiedVersion> = checked
        .copy
        .versions
        .iter_mut()
        .filter(|it| it.content != Content::Deletion)
        .collect();
    let incoming = |version: &&mut CopiedVersion| IncomingRow {
        key: id.0.iter().map(Value::from).collect(),
        event_time: version.event_time,
        created_time: version.created_time,
        values: match &version.content {
            Content::Row(row) => row.values.clone(),
            Content::Deletion | Content::Unknown => Vec::new(),
        },
    };
    let rows: Vec<IncomingRow> = live.iter().map(incoming).collect();
    // Like a source, a view repeats rows that may be older than an erasure. One that it read after the erasure had ended was pushed again.
    let since = copy.read_at.plus_micros(-ERASURE_MICROS_MAX);
    let is_unconfirmed = |entry: &Suppression| !copies.confirmed.contains(&entry.at);
    let entity_keys = &copies.entity_keys;
    let level = SuppressionLevel::Sources;
    let mut erased = suppressed_by(
        draft.view(),
        head,
        &rows,
        level,
        entity_keys,
        draft.version,
        &|entry| entry.revision >= since && is_unconfirmed(entry),
    )?;
    let write = StreamWrite {
        stream: head,
        rows: (0u32..)
            .zip(&rows)
            .filter(|(it, _)| !erased.contains(it))
            .collect(),
        level,
        is_partial: false,
        entity_keys,
    };
    let applies = |entry: &Suppression| entry.at >= since && is_unconfirmed(entry);
    let tombstoned = write.tombstoned(draft.view(), &applies)?;
    erased.extend(tombstoned.into_iter().flat_map(|(_, ordinals)| ordinals));
    let is_last_erased = erased.last().is_some_and(|it| *it as usize + 1 == live.len());
    erased.extend(write.tombstoned_versions(draft.view(), &applies)?);
    if !erased.is_empty() {
        draft.mark_erasure();
    }
    if is_last_erased {
        return Ok(None);
    }
    for position in erased {
        let version = &mut live[position as usize];
        version.content = Content::Deletion;
        checked.erased.insert(version.created_time);
    }
    Ok(Some(checked))
}

fn read_merged(
    draft: &Draft<'_>,
    stream: ViewId,
    id: &EntityKey,
    event: &Event,
    oldest: Timestamp,
) -> Result<Merged, Fault> {
    let mut merged = Merged::new();
    for lost in event.lost() {
        let mut content = Content::Deletion;
        if let Some(known) = &lost.known
            && lost.row.event_time >= oldest
            && let Some(row) = draft.get::<Row>(&Key::Replaced(id.clone(), stream, Reverse(lost.row)))?
        {
            content = Content::Row(KnownValues {
                known: known.clone(),
                values: row.values,
            });
        }
        let version = CopiedVersion {
            event_time: lost.row.event_time,
            created_time: lost.row.created_time,
            content,
        };
        merged.insert((lost.state, version.created_time), version);
    }
    Ok(merged)
}

/// Gives a copy's last version the created time of the stream's version that it follows, if its own is earlier.
///
/// That happens if the stream lacked its version at the time of the write, and a later recovery has brought it back.
fn place_after_stored(copy: &mut EventCopy, event: &Event) {
    let stored = event.versions();
    if stored.iter().any(|it| it.row.log_index >= copy.state) {
        return;
    }
    let Some((last, current)) = copy.versions.last_mut().zip(event.current()) else {
        return;
    };
    // Before cluster version 5, a view noted only that the event had left an entity, and none of its later versions.
    let has_time = stored.iter().any(|it| it.row.created_time == last.created_time);
    let may_be_move = last.content == Content::Deletion && has_time;
    if !may_be_move {
        last.created_time = last.created_time.max(current.row.created_time);
    }
}

/// Adds what one copy knows about a version. A row overrides a deletion, which may only be a move that an old view did not note.
fn merge(merged: &mut Merged, state: u64, mut version: CopiedVersion) {
    if version.content == Content::Unknown {
        version.content = Content::Row(KnownValues::default());
    }
    let target = merged
        .entry((state, version.created_time))
        .or_insert_with(|| version.clone());
    let Content::Row(row) = &version.content else {
        return;
    };
    match &mut target.content {
        Content::Row(known) if *known != KnownValues::default() => {
            *known = std::mem::take(known).updated(row);
        }
        Content::Row(_) | Content::Deletion | Content::Unknown => *target = version,
    }
}

/// Writes the rows of merged versions. `ordinal` is the next unused one of the log entry.
fn put_rows(
    draft: &mut Draft<'_>,
    head: &InstalledView,
    id: &EntityKey,
    merged: Merged,
    ordinal: &mut u32,
) -> Vec<LostVersion> {
    let mut lost = Vec::with_capacity(merged.len());
    for ((state, _), version) in merged {
        let mut row = Row {
            schema_version: head.schema_version,
            event_time: version.event_time,
            created_time: version.created_time,
            log_index: draft.position.index,
            ordinal: *ordinal,
            ..Row::default()
        };
        *ordinal += 1;
        let mut listed = LostVersion {
            state,
            row: row.version(),
            known: None,
        };
        if let Content::Row(values) = version.content {
            listed.known = Some(values.known);
            row.values = values.values;
            draft.put(Key::Replaced(id.clone(), head.id, Reverse(listed.row)), row);
        }
        lost.push(listed);
    }
    lost
}

/// Cleanups find an event without a current row through its [`Key::Replacement`].
fn mark_replaced(
    draft: &mut Draft<'_>,
    stream: ViewId,
    id: &EntityKey,
    lost: &[LostVersion],
) -> Result<(), Fault> {
    let key = Key::Replacement(id.clone(), stream);
    let replacement = Replacement {
        created_time: lost
            .iter()
            .map(|it| it.row.created_time)
            .max()
            .unwrap_or_default(),
        log_index: draft.position.index,
    };
    let stored = draft.get::<Replacement>(&key)?;
    draft.put(
        key,
        stored.map_or(replacement, |it| it.fieldwise_max(replacement)),
    );
    Ok(())
}
