//! Handles rows in a view with an event key: a row replaces its event's earlier version, and a deletion removes the event.
//!
//! For example, payment 7 is stored with the amount 10, and a row says 20. That row becomes the event's second *version*, and the current
//! one. History and tiles hold only current versions, so the row with 10 moves to [`Key::Replaced`], where reads of earlier times find it.
//! The [`Event`] record lists both.
//!
//! A command loads all its events at once, applies its rows to them in memory, and then writes each key once.

pub(super) mod backdate;
pub(super) mod derived;
mod kept;
mod late_values;
mod merge;
pub(super) mod rebuild;
mod replacement;
mod source_row;
pub(super) mod ties;
mod timeline;
mod timing;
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
use covey_state::rows::derivation::EventRow;
use covey_state::rows::event::{Event, EventVersion, Replacement};
use covey_state::rows::event_rules::Writer;
use covey_state::rows::history;
use covey_state::rows::read::event_of;

use self::source_row::SourceWrite;
use self::timing::{Schedule, Timing};
use self::upload::UploadPart;
use super::decision::{Form, Repeat, Rule, Verdict, Versions, decide};
use super::identity::{RowIdentity, fill};
use super::write::{Origin, Supplied, Write};
use crate::draft::{Draft, PlanError};
use crate::rows::{Batch, Comparison, ValidRow};

/// A command's changes other than the rows it adds to history.
#[derive(Default)]
pub(super) struct EventChanges {
    /// The row versions that the command has superseded, by their entity's position in the batch.
    pub(super) removed: BTreeMap<usize, BTreeSet<RowVersion>>,
    /// Event times of replaced versions: a tile that covers one cannot serve a read from before the replacement.
    pub(super) changed: Vec<(usize, Timestamp, Replacement)>,
    /// The number of valid rows that are not stored, because they are repeats or deferred.
    pub(super) duplicates: u32,
    /// The current versions that an ordered row repeated, by their position in the log, each with the ordinal of the last such row. Such
    /// a version has arrived again, so the replay of a dead letter from in between must not override it.
    pub(super) confirmed: BTreeMap<LetterPosition, u32>,
    /// See [`covey_state::machine::output::CommandOutput::Rows`].
    pub(super) warnings: BTreeMap<RowWarning, (u32, u32)>,
    /// Likewise.
    pub(super) known: KnownEvents,
    /// The rows of the versions that exceeded [`covey_state::rows::event::VERSIONS_MAX`].
    pub(super) dropped: Vec<EventRow>,
    /// Whether each entity had a [`Replacement`] before the command, if that has been read already.
    pub(super) replaced_entities: Option<Vec<bool>>,
}

impl EventChanges {
    /// Counts a row that is not stored, and lists it if it is deferred.
    fn count(&mut self, verdict: Verdict, ordinal: u32) {
        if !verdict.is_stored() {
            self.duplicates += 1;
        }
        if let Verdict::Deferred(_) = verdict {
            self.known.deferred.push(ordinal);
        }
    }

    /// Lists a row whose event the view already had.
    fn report_known(&mut self, verdict: Verdict, ordinal: u32) {
        if verdict.is_stored() {
            self.known.corrected.push(ordinal);
        } else {
            self.known.repeated.push(ordinal);
        }
    }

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
    /// Its entity's index in the batch.
    entity: usize,
    key: Key,
    /// Its record, with the versions that the command has added so far.
    event: Event,
    /// The version that was current before the command.
    previous_current: Option<RowVersion>,
    /// The rows of its versions before the command, oldest first. Deletions have none.
    stored: Vec<Row>,
    /// The rows that the command has added, including deletions.
    new: Vec<Row>,
    /// Stored partial updates that keep other values now, because the command inserted a version before them; see [`kept`].
    refilled: BTreeMap<RowVersion, Row>,
    /// The entity's current row, if it is an expired version of this event. Every replica still has it.
    expired: Option<Row>,
    /// The ordinal of the command's last row for this event, if that row repeats a replaced version. The response warns of it, because
    /// the writer may expect its values to be current.
    superseded: Option<u32>,
    /// See [`oldest`].
    oldest: Timestamp,
    /// When the values of the row that is being decided become visible, if the stream has rules for that.
    schedule: Option<Schedule>,
    /// Whether the command has changed [`Event::source_row`].
    has_new_source_row: bool,
    /// Whether the stream has rules, and so merges, which restore events.
    may_be_restored: bool,
}

/// Keeps in the batch only the rows that are current after the command, and writes all other versions and the events themselves.
///
/// `positions` are those of the event key's columns. The command has `command_rows` rows, including invalid ones.
pub(super) fn resolve_versions(
    draft: &mut Draft<'_>,
    comparison: Comparison<'_>,
    positions: &[usize],
    batch: &mut Batch,
    command_rows: usize,
) -> Result<EventChanges, PlanError> {
    let Comparison {
        write,
        schemas,
        identity,
        current,
    } = comparison;
    let has_event_identity = draft.version.supports(ClusterFeature::EventIdentity);
    let definition = &schemas.head.definition;
    let merges = write.rules().is_some_and(|it| it.writer.merges());
    let is_forwarded = has_event_identity && definition.stream.is_some() && !definition.stores_stream();
    let reports_known = merges || is_forwarded;
    let ids: BTreeSet<EventId> = batch.rows.iter().map(|it| event_id(it, positions)).collect();
    let updates = load_events(draft, schemas.head, batch, current, ids.iter(), positions)?;
    let mut events: Events = ids.into_iter().zip(updates.into_iter().map(Box::new)).collect();
    let order = match write.origin {
        // A replay has dropped the rows that are older than their event's current version.
        Origin::Partition(..) | Origin::Replay(..) | Origin::Derivation(_) => Order::Known,
        Origin::Client(_) | Origin::File(..) if has_event_identity => {
            Order::Upload(UploadPart::new(&events, batch, write, identity, positions))
        }
        Origin::Client(_) | Origin::File(..) => Order::Unknown,
    };

    let decider = Decider::new(draft, comparison, &order);

    let mut changes = EventChanges::default();
    for valid in std::mem::take(&mut batch.rows) {
        let id = event_id(&valid, positions);
        let update = events.get_mut(&id).expect("every row's event was looked up");
        let row = valid.row;
        let ordinal = row.ordinal;
        let created_time = row.created_time;
        let form = write.form(&row);
        let is_known = update.event.current().is_some();
        update.may_be_restored = write.rules().is_some();
        let (verdict, warning) = decider.apply(update, row, form);
        if let Some(warning) = warning {
            changes.warn(warning, ordinal);
        }
        changes.count(verdict, ordinal);
        if reports_known && is_known {
            changes.report_known(verdict, ordinal);
        }
        if let (Order::Known, Verdict::Repeat(_)) = (&order, verdict)
            && let Some(current) = update.event.current().map(|version| version.row)
            && (!form.has_created_time || created_time == current.created_time)
        {
            changes
                .confirmed
                .insert((current.log_index, current.ordinal), ordinal);
        }
    }

    for update in events.values() {
        if let Some(ordinal) = update.superseded {
            changes.warn(RowWarning::Superseded, ordinal);
        }
        // A repeat adds no version, but it moves its upload's cursor, which the upload's next command needs.
        if !update.is_changed() && (update.event.uploads.is_some() || update.has_new_source_row) {
            draft.put(update.key.clone(), update.event.clone());
        }
    }
    let unused_ordinal = u32::try_from(command_rows).unwrap_or(u32::MAX);
    let updates = events.into_values().map(|it| *it);
    write_events(
        draft,
        schemas.written.id,
        updates,
        unused_ordinal,
        batch,
        &mut changes,
    )?;
    Ok(changes)
}

/// Applies the rows of a command by its order, and by the [rules](covey_state::rows::event_rules) of its stream if that has any.
struct Decider<'a> {
    order: &'a Order<'a>,
    identity: &'a RowIdentity,
    timing: Option<Timing<'a>>,
    /// The number of stored columns.
    width: usize,
    /// For a source of a stream with rules, the columns that it has.
    supplied: BTreeSet<usize>,
}

impl<'a> Decider<'a> {
    fn new(draft: &Draft<'_>, comparison: Comparison<'a>, order: &'a Order<'a>) -> Self {
        let Comparison { write, schemas, .. } = comparison;
        let now = draft.now;
        Self {
            order,
            identity: comparison.identity,
            timing: write.rules().map(|rules| Timing { rules, now }),
            width: schemas.written.stored().columns.len(),
            supplied: source_columns(write, schemas.written),
        }
    }

    /// Decides a row, and applies the verdict to its event.
    #[inline]
    fn apply(&self, update: &mut EventUpdate, mut row: Row, form: Form) -> (Verdict, Option<RowWarning>) {
        let Some(timing) = self.timing else {
            return (self.order.apply(update, self.identity, row, form), None);
        };
        let verdict = match timing.rules.writer {
            Writer::Merge | Writer::Restore => return update.merge(timing, row, form, self.width),
            Writer::Source => {
                let source = SourceWrite {
                    timing,
                    order: self.order,
                    identity: self.identity,
                    supplied: &self.supplied,
                };
                source.apply(update, row, form)
            }
            Writer::Push => {
                if !form.is_deletion && !form.has_created_time {
                    update.schedule = Some(timing.schedule(&mut row, update.current_row(), timing.now));
                }
                let verdict = self.order.apply(update, self.identity, row, form);
                update.schedule = None;
                verdict
            }
        };
        (verdict, None)
    }
}

/// The declared columns that a source of a stream with rules supplies. A message is a whole row, whichever fields its batch has.
fn source_columns(write: &Write<'_>, schema: &InstalledView) -> BTreeSet<usize> {
    if write.rules().is_none_or(|it| it.writer != Writer::Source) {
        return BTreeSet::new();
    }
    let (Supplied::Complete { unsent } | Supplied::Partial { kept: unsent }) = write.supplied();
    let is_message = matches!(write.origin, Origin::Partition(..));
    let declared = schema.columns().map(|(position, _)| position);
    declared.filter(|it| is_message || !unsent.contains(it)).collect()
}

/// What is known about the order of a command's rows relative to the stored versions.
enum Order<'a> {
    /// Each row follows them.
    Known,
    /// The rows may repeat them, and are in order among themselves.
    Upload(UploadPart<'a>),
    /// Before cluster version 4, uploads are not tracked.
    Unknown,
}

impl Order<'_> {
    /// Decides a row by the rule for this order, and applies the verdict to its event.
    fn apply(&self, update: &mut EventUpdate, identity: &RowIdentity, row: Row, form: Form) -> Verdict {
        let rule = match self {
            Self::Upload(upload) => return upload.apply(update, row, form),
            Self::Known => Rule::Ordered(update.versions(identity), form),
            Self::Unknown => Rule::CreatedTime(update.versions(identity), form),
        };
        let verdict = decide(&row, rule);
        update.apply(verdict, row, form);
        verdict
    }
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
            oldest,
            schedule: None,
            has_new_source_row: false,
            may_be_restored: false,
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

impl EventUpdate {
    /// Whether it has a new version. A deletion that was deferred adds no row, and shows only as another current version.
    fn is_changed(&self) -> bool {
        !self.new.is_empty() || self.event.current().map(|it| it.row) != self.previous_current
    }

    /// The versions that a row is compared with.
    fn versions<'a>(&'a self, identity: &'a RowIdentity) -> Versions<'a> {
        Versions {
            identity,
            event: &self.event,
            stored: &self.stored,
            new: &self.new,
            oldest: self.oldest,
        }
    }

    /// Carries out the verdict on a row that moves no cursor.
    fn apply(&mut self, verdict: Verdict, row: Row, form: Form) {
        if verdict.is_stored() {
            self.add_version(verdict, row, form);
            return;
        }
        let current = self.event.current().map(|it| it.row);
        let repeats_replaced = matches!(verdict, Verdict::Repeat(Repeat::Of(it)) if Some(it) != current);
        // With a created time, the writer has said where the row belongs, and needs no warning.
        let is_superseded = repeats_replaced && !form.has_created_time && !self.is_in_effect(&row);
        self.superseded = is_superseded.then_some(row.ordinal);
    }

    /// Adds a row that is new or a replacement, and returns its version.
    fn add_version(&mut self, verdict: Verdict, mut row: Row, form: Form) -> EventVersion {
        if let Verdict::Replacement { fills: Some(filled) } = verdict
            && let Some(filled) = self
                .stored
                .iter()
                .chain(&self.new)
                .find(|it| it.version() == filled)
        {
            let mut merged = filled.clone();
            fill(&mut merged, row.clone());
            row.values = merged.values;
        }
        // Versions are ordered by created time. A row without one must not sort before the version that it corrects.
        if !form.has_created_time
            && let Some(current) = self.event.current()
        {
            row.created_time = row.created_time.max(current.row.created_time);
        }
        self.superseded = None;
        match self.schedule.take() {
            Some(schedule) => self.add_scheduled(row, &schedule),
            None => self.insert_version(row, form.is_deletion),
        }
    }

    /// Adds a row as a version at its created time.
    fn insert_version(&mut self, mut row: Row, is_deletion: bool) -> EventVersion {
        self.fill_versions(&mut row, is_deletion);
        let version = EventVersion {
            row: row.version(),
            deleted: is_deletion,
        };
        self.event.insert(version);
        self.new.push(row);
        version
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
        // The previous current row leaves history. A row whose version was dropped from a full event is deleted.
        for row in self.stored {
            let was_current = Some(row.version()) == self.previous_current;
            let is_retained = version(&row).is_some();
            if !is_retained {
                changes.dropped.push(EventRow {
                    id: entity.clone(),
                    event_time: row.event_time,
                    values: row.values.clone(),
                });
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
        // Of the new rows, only the current one enters history. A deletion needs no row.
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
