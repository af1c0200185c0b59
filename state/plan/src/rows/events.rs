//! Handles rows in a view with an event key: a row replaces its event's earlier version, and a deletion removes the event.
//!
//! An event's current version is stored in history, and the others separately (see [`covey_state::rows::event`]). Rows are processed event by
//! event, then each key is written once.

pub(super) mod derived;
mod kept;
mod upload;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use covey_state::catalog::InstalledView;
use covey_state::entity::EntityKey;
use covey_state::id::{Timestamp, ViewId};
use covey_state::key::Key;
use covey_state::machine::output::{KnownEvents, RowWarning};
use covey_state::machine::state_reader::{Fault, StateReader};
use covey_state::machine::version::ClusterFeature;
use covey_state::row::{Columns, Row, RowVersion};
use covey_state::rows::dead_letter::LetterPosition;
use covey_state::rows::event::{Event, EventVersion, Replacement};
use covey_state::rows::history;
use covey_state::rows::read::event_of;
use covey_state::value::Value;

use self::upload::UploadPart;
use super::identity::{Relation, RowIdentity, fill};
use crate::draft::{Draft, PlanError};
use crate::rows::{Batch, PushInput, ValidRow};

/// A command's changes other than the rows it adds to history.
#[derive(Default)]
pub(super) struct EventChanges {
    /// The row versions that the command has superseded, by their entity's position in the batch.
    pub(super) removed: BTreeMap<usize, BTreeSet<RowVersion>>,
    /// Event times of replaced versions: a tile that covers one cannot serve a read from before the replacement.
    pub(super) changed: Vec<(usize, Timestamp, Replacement)>,
    /// Rows that repeat a known version.
    pub(super) duplicates: u32,
    /// The positions of the versions that an ordered row repeated while they were current, each with the last such row.
    pub(super) confirmed: BTreeMap<LetterPosition, u32>,
    /// See [`covey_state::machine::output::CommandOutput::Rows`].
    pub(super) warnings: BTreeMap<RowWarning, (u32, u32)>,
    /// Likewise.
    pub(super) known: KnownEvents,
    /// The values of the versions that exceeded [`covey_state::rows::event::VERSIONS_MAX`], with their entities.
    pub(super) dropped: Vec<(EntityKey, Vec<Value>)>,
}

impl EventChanges {
    /// Adds a warning about the row at this position.
    pub(super) fn warn(&mut self, warning: RowWarning, ordinal: u32) {
        let (count, first) = self.warnings.entry(warning).or_insert((0, ordinal));
        *count += 1;
        *first = ordinal.min(*first);
    }
}

/// The event time before which stored rows and events count as absent, because some replicas may have deleted them.
pub(super) fn oldest(draft: &Draft<'_>, head: &InstalledView) -> Timestamp {
    if draft.version.supports(ClusterFeature::ColumnarHistory) {
        head.stored_since(draft.now)
    } else {
        Timestamp::MIN
    }
}

/// Visits an entity's history rows that remain current, newest first, starting at event time `newest`.
pub(super) fn visit_remaining(
    view: &dyn StateReader,
    (entity, schema): (&EntityKey, &InstalledView),
    newest: Timestamp,
    removed: &BTreeSet<RowVersion>,
    visit: &mut dyn FnMut(&Row) -> ControlFlow<()>,
) -> Result<(), Fault> {
    view.history((entity, schema.id), newest, Columns::All, &mut |row| {
        if removed.contains(&row.version()) {
            ControlFlow::Continue(())
        } else {
            visit(row)
        }
    })
}

/// An event that the command updates.
struct EventUpdate {
    entity: usize,
    key: Key,
    event: Event,
    /// The version that history holds.
    previous_current: Option<RowVersion>,
    stored: Vec<Row>,
    new: Vec<Row>,
    /// Its stored rows whose kept values the new ones have changed.
    refilled: BTreeMap<RowVersion, Row>,
    /// The entity's current row, if it is an expired version of this event. Every replica still has it.
    expired: Option<Row>,
    /// The position of the command's last row for it, if that row repeats a replaced version.
    superseded: Option<u32>,
    /// See [`resolve_versions`].
    is_ordered: bool,
    /// See [`oldest`].
    oldest: Timestamp,
}

/// Keeps in the batch only the rows that are current after the command, and writes all other versions and the events themselves.
///
/// `is_ordered` says that each row is known to follow the stored ones. It then restores a replaced version that it repeats, unless
/// its own created time is older than the current one.
pub(super) fn resolve_versions(
    draft: &mut Draft<'_>,
    (schema, head, identity): (&InstalledView, &InstalledView, &RowIdentity),
    batch: &mut Batch,
    current: &[Option<Row>],
    (incoming, is_ordered): (&PushInput<'_>, bool),
    command_rows: usize,
) -> Result<EventChanges, PlanError> {
    let Some(positions) = schema.stored().event_positions() else {
        return Ok(EventChanges::default());
    };
    let reports_known = head.definition.stream.is_some()
        && !head.definition.stores_stream()
        && draft.version.supports(ClusterFeature::EventIdentity);
    let mut changes = EventChanges::default();
    let ids: BTreeSet<EventId> = batch.rows.iter().map(|it| event_id(it, &positions)).collect();
    let updates = load_events(draft, head, batch, current, ids.iter(), &positions, is_ordered)?;
    let mut pending: Events = ids.into_iter().zip(updates.into_iter().map(Box::new)).collect();
    let mut upload = (!is_ordered && draft.version.supports(ClusterFeature::EventIdentity))
        .then(|| UploadPart::new(&pending, batch, incoming, identity, &positions));
    for valid in std::mem::take(&mut batch.rows) {
        let id = event_id(&valid, &positions);
        let row = valid.row;
        let pending = pending.get_mut(&id).expect("every row's event was looked up");
        let is_deletion = incoming.deleted.contains(&row.ordinal);
        let ordinal = row.ordinal;
        let created_time = row.created_time;
        let has_created_time = incoming.marks.has_created_time(&row);
        let is_reported = reports_known && pending.event.current().is_some();
        let is_added = match upload.as_mut() {
            Some(upload) if has_created_time => {
                upload.before_timed(pending, &row);
                pending.add_version(identity, row, has_created_time, is_deletion)
            }
            Some(upload) if is_deletion => upload.delete(pending, row),
            Some(upload) => upload.write(pending, row),
            None => pending.add_version(identity, row, has_created_time, is_deletion),
        };
        if is_added {
            if is_reported {
                changes.known.corrected.push(ordinal);
            }
            continue;
        }
        if is_reported {
            changes.known.repeated.push(ordinal);
        }
        changes.duplicates += 1;
        if let Some(current) = pending.event.current().map(|version| version.row)
            && is_ordered
            && (!has_created_time || created_time == current.created_time)
        {
            changes
                .confirmed
                .insert((current.log_index, current.ordinal), ordinal);
        }
    }
    changes.known.deferred = upload.map(|it| it.deferred).unwrap_or_default();
    for ordinal in pending.values().filter_map(|pending| pending.superseded) {
        changes.warn(RowWarning::Superseded, ordinal);
    }
    // Repeats move cursors too.
    for update in pending
        .values()
        .filter(|it| !it.is_changed() && it.event.uploads.is_some())
    {
        draft.put(update.key.clone(), update.event.clone());
    }
    let unused_ordinal = u32::try_from(command_rows).unwrap_or(u32::MAX);
    let updates = pending.into_values().map(|it| *it);
    write_events(draft, schema.id, updates, unused_ordinal, batch, &mut changes)?;
    Ok(changes)
}

/// Writes the events that have new versions. `unused_ordinal` is the first one that no row of the log entry has.
fn write_events(
    draft: &mut Draft<'_>,
    view: ViewId,
    pending: impl ExactSizeIterator<Item = EventUpdate>,
    mut unused_ordinal: u32,
    batch: &mut Batch,
    changes: &mut EventChanges,
) -> Result<(), PlanError> {
    draft.reserve(pending.len() + 3 * batch.entities.len());
    batch.rows.reserve(pending.len());
    let mut replacements: BTreeMap<usize, Replacement> = BTreeMap::new();
    for mut pending in pending.filter(EventUpdate::is_changed) {
        let entity = pending.entity;
        pending.add_refilled(draft.position.index, &mut unused_ordinal);
        if let Some(replacement) = pending.write(draft, view, batch, changes) {
            let last = replacements.entry(entity).or_insert(replacement);
            *last = last.fieldwise_max(replacement);
        }
    }
    for (entity, replacement) in replacements {
        let key = Key::Replacement(batch.entities[entity].clone(), view);
        let last = draft.get::<Replacement>(&key)?;
        draft.put(
            key,
            last.map_or(replacement, |last| last.fieldwise_max(replacement)),
        );
    }
    Ok(())
}

/// The position of an event's entity in the batch, and its event key.
type EventId = (usize, EntityKey);
type Events = BTreeMap<EventId, Box<EventUpdate>>;

fn event_id(valid: &ValidRow, positions: &[usize]) -> EventId {
    let event = event_of(&valid.row, Some(positions));
    (valid.entity, event.unwrap_or(EntityKey(Vec::new())))
}

/// Loads the stored state of distinct events of the batch, in their order.
fn load_events<'a>(
    draft: &Draft<'_>,
    head: &InstalledView,
    batch: &Batch,
    current: &[Option<Row>],
    ids: impl Iterator<Item = &'a EventId> + Clone,
    positions: &[usize],
    is_ordered: bool,
) -> Result<Vec<EventUpdate>, PlanError> {
    let view = head.id;
    let oldest = oldest(draft, head);
    let key = |(entity, event): &EventId| Key::Event(batch.entities[*entity].clone(), view, event.clone());
    let keys: Vec<Key> = ids.clone().map(key).collect();
    let stored = draft.get_many::<Event>(&keys)?;
    let mut updates = Vec::with_capacity(keys.len());
    for ((id, key), stored) in ids.zip(keys).zip(stored) {
        let entity = id.0;
        let event = &id.1;
        let stored = stored.filter(|it| it.is_retained(oldest)).unwrap_or_default();
        let is_expired =
            |row: &&Row| row.event_time < oldest && event_of(row, Some(positions)).as_ref() == Some(event);
        let pending = EventUpdate {
            entity,
            key,
            stored: stored_rows(draft, &batch.entities[entity], view, &stored)?,
            previous_current: stored.current().map(|version| version.row),
            event: stored,
            new: Vec::with_capacity(1),
            refilled: BTreeMap::new(),
            expired: current[entity].as_ref().filter(is_expired).cloned(),
            superseded: None,
            is_ordered,
            oldest,
        };
        updates.push(pending);
    }
    Ok(updates)
}

/// An event's stored rows, oldest first.
fn stored_rows(
    draft: &Draft<'_>,
    entity: &EntityKey,
    view: ViewId,
    event: &Event,
) -> Result<Vec<Row>, Fault> {
    let Some((current, replaced)) = event.versions().split_last() else {
        return Ok(Vec::new());
    };
    let live = replaced.iter().filter(|version| !version.deleted);
    let keys: Vec<Key> = live
        .map(|version| row_key(entity, view, version.row, false))
        .collect();
    let mut rows: Vec<Row> = draft.get_many::<Row>(&keys)?.into_iter().flatten().collect();
    if !current.deleted {
        rows.extend(history::find(draft.view(), (entity, view), current.row)?);
    }
    Ok(rows)
}

fn row_key(entity: &EntityKey, view: ViewId, row: RowVersion, is_current: bool) -> Key {
    if is_current {
        Key::History(entity.clone(), view, Reverse(row))
    } else {
        Key::Replaced(entity.clone(), view, Reverse(row))
    }
}

/// Whether `row` repeats `old`, which is among the `versions` with its times.
fn repeats(identity: &RowIdentity, versions: &[&Row], old: &Row, row: &Row) -> bool {
    match identity.compare(old, row) {
        Relation::Same => true,
        // Filling a replaced version must not undo the correction. If it was only filled itself, the row is a new correction.
        Relation::Fills => !versions
            .iter()
            .any(|it| it.log_index > old.log_index && identity.compare(old, it) == Relation::Fills),
        Relation::Ambiguous | Relation::Different => false,
    }
}

impl EventUpdate {
    /// Whether it has a new version. A deferred deletion has no row.
    fn is_changed(&self) -> bool {
        !self.new.is_empty() || self.event.current().map(|it| it.row) != self.previous_current
    }

    /// Adds a row as a version of the event. Returns `false` if it repeats a known version.
    fn add_version(
        &mut self,
        identity: &RowIdentity,
        mut row: Row,
        has_created_time: bool,
        is_deletion: bool,
    ) -> bool {
        let current = self.event.current().copied();
        let repeated = if is_deletion {
            None
        } else {
            self.repeated_version(identity, &mut row, has_created_time)
        };
        let takes_over = self.is_ordered
            && current.is_some_and(|current| {
                let is_current = if is_deletion { current.deleted } else { repeated == Some(current.row) };
                !is_current && (!has_created_time || row.created_time >= current.row.created_time)
            });
        let is_superseded = !has_created_time
            && !takes_over
            && repeated
                .zip(current)
                .is_some_and(|(repeated, current)| repeated != current.row)
            && !self.is_in_effect(&row);
        self.superseded = is_superseded.then_some(row.ordinal);
        let is_duplicate = match is_deletion {
            true if has_created_time => {
                let mut deletions = self.event.versions().iter().filter(|existing| existing.deleted);
                deletions.any(|existing| existing.row.created_time == row.created_time)
            }
            true => current.is_some_and(|existing| existing.deleted),
            false => repeated.is_some(),
        };
        if is_duplicate && !takes_over {
            return false;
        }
        if has_created_time {
            self.insert(row, is_deletion);
        } else {
            self.add_newest(row, is_deletion);
        }
        true
    }

    /// Adds a row without its own created time, which is treated as no older than the version it corrects.
    fn add_newest(&mut self, mut row: Row, is_deletion: bool) -> EventVersion {
        if let Some(current) = self.event.current() {
            row.created_time = row.created_time.max(current.row.created_time);
        }
        self.superseded = None;
        self.insert(row, is_deletion)
    }

    fn insert(&mut self, mut row: Row, is_deletion: bool) -> EventVersion {
        self.fill_versions(&mut row, is_deletion);
        let version = EventVersion {
            row: row.version(),
            deleted: is_deletion,
        };
        self.event.insert(version);
        self.new.push(row);
        version
    }

    /// The stored and new rows that have the times of `row`.
    fn with_times_of(&self, row: &Row, has_created_time: bool) -> Vec<&Row> {
        let has_times = |it: &&Row| {
            it.event_time == row.event_time && (!has_created_time || it.created_time == row.created_time)
        };
        let retained = self.stored.iter().filter(|it| it.event_time >= self.oldest);
        retained.chain(&self.new).filter(has_times).collect()
    }

    /// The known version that `row` repeats, if any. A row that fills the current version inherits its other values instead.
    fn repeated_version(
        &self,
        identity: &RowIdentity,
        row: &mut Row,
        has_created_time: bool,
    ) -> Option<RowVersion> {
        let versions = self.with_times_of(row, has_created_time);
        let current = self.event.current()?.row;
        if let Some(current) = versions.iter().find(|it| it.version() == current) {
            match identity.compare(current, row) {
                Relation::Same => return Some(current.version()),
                Relation::Fills => {
                    let mut merged = (*current).clone();
                    fill(&mut merged, row.clone());
                    row.values = merged.values;
                    return None;
                }
                Relation::Ambiguous | Relation::Different => {}
            }
        }
        let repeated = versions.iter().find(|old| repeats(identity, &versions, old, row));
        repeated.map(|old| old.version())
    }

    /// Writes the event and its rows, except the new current row, which stays in the batch. Returns the replacement if
    /// the event has more than one version.
    fn write(
        self,
        draft: &mut Draft<'_>,
        view: ViewId,
        batch: &mut Batch,
        changes: &mut EventChanges,
    ) -> Option<Replacement> {
        let index = self.entity;
        let entity = &batch.entities[self.entity];
        let current = self.event.current().expect("a version was just added").row;
        let version = |row: &Row| {
            self.event
                .versions()
                .iter()
                .rfind(|existing| existing.row == row.version())
        };
        // An expired row can be the entity's current row, whether or not this replica still has it in history.
        if let Some(expired) = self
            .previous_current
            .filter(|it| *it != current && it.event_time < self.oldest)
        {
            changes.removed.entry(index).or_default().insert(expired);
        }
        for row in self.stored {
            let was_current = Some(row.version()) == self.previous_current;
            let is_retained = version(&row).is_some();
            if !is_retained {
                changes.dropped.push((entity.clone(), row.values.clone()));
            }
            if was_current && row.version() != current {
                draft.delete(row_key(entity, view, row.version(), was_current));
                changes.removed.entry(index).or_default().insert(row.version());
                if is_retained {
                    draft.put(row_key(entity, view, row.version(), false), row);
                }
            } else if !was_current && !is_retained {
                draft.delete(row_key(entity, view, row.version(), false));
            }
        }
        for row in self.new {
            match version(&row) {
                Some(existing) if existing.row == current && !existing.deleted => {
                    batch.rows.push(ValidRow { entity: index, row });
                }
                Some(existing) if !existing.deleted => {
                    draft.put(row_key(entity, view, existing.row, false), row)
                }
                Some(_) | None => {}
            }
        }
        let replacement = Replacement {
            created_time: current.created_time,
            log_index: draft.position.index,
        };
        let was_replaced = self.event.versions().len() > 1;
        if was_replaced {
            let times = self.event.versions().iter().map(|version| version.row.event_time);
            changes.changed.extend(times.map(|at| (index, at, replacement)));
        }
        draft.put(self.key, self.event);
        was_replaced.then_some(replacement)
    }
}
