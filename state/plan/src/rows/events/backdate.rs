//! Handles [`Backdate`]: computes the timeline that an event would have had, and adds a version wherever it differs.

use covey_state::catalog::InstalledView;
use covey_state::id::Timestamp;
use covey_state::machine::output::CommandOutput;
use covey_state::machine::validation::{check_limit, ensure};
use covey_state::partial::ColumnSet;
use covey_state::row::Row;
use covey_state::rows::backdate::{BACKDATED_EVENTS_MAX, Backdate, OwnTime};
use covey_state::rows::event_rules::{EventRules, Known};
use covey_state::value::Value;

use super::timeline::writing;
use super::timing::{stated_time, time_in};
use super::{EventChanges, EventUpdate, load_events, write_events};
use crate::draft::{Draft, PlanResult};
use crate::rows::{Batch, derivation, load, put_rows};

/// What reads see of an event from a created time on; `None` if it is deleted.
#[derive(Clone)]
struct Step {
    at: Timestamp,
    row: Option<Row>,
}

/// The steps of an event, in ascending order.
#[derive(Clone, Default)]
struct Timeline(Vec<Step>);

/// A redeclaration of one event.
struct Change<'a> {
    at: Timestamp,
    own: OwnTime,
    /// When a declaration just before it had dropped the row.
    dropped_at: Option<Timestamp>,
    /// The row that another declaration had given the event until then.
    last_seen: Option<Row>,
    /// The earlier redeclarations, each with the timeline before it.
    earlier: &'a [(Timestamp, Timeline)],
}

/// What the events of one command share.
struct Backdating<'a> {
    command: &'a Backdate,
    head: &'a InstalledView,
    /// The stored positions of the declared columns.
    columns: Vec<usize>,
    log_index: u64,
}

/// Returns the number of changed events.
pub(in crate::rows) fn backdate(draft: &mut Draft<'_>, command: &Backdate) -> PlanResult {
    let events = &command.events;
    check_limit(
        events.len(),
        BACKDATED_EVENTS_MAX as usize,
        "events that are backdated at once",
    )?;
    let is_sorted = events.is_sorted_by(|one, next| (&one.0, &one.1) < (&next.0, &next.1));
    ensure(is_sorted, "events", || {
        "they are not in ascending order".to_owned()
    })?;
    let head = derivation::require_head(draft, command.view)?;
    head.check_writable()?;
    load::check_open(draft, &head)?;
    derivation::check_owned(draft, events.iter().map(|it| &it.0))?;
    let mut batch = Batch::default();
    let mut ids = Vec::with_capacity(events.len());
    for (entity, event, _) in events {
        if batch.entities.last() != Some(entity) {
            batch.entities.push(entity.clone());
        }
        ids.push((batch.entities.len() - 1, event.clone()));
    }
    let keys = batch.current_keys(head.id);
    let current = draft.get_many::<Row>(&keys)?;
    let positions = head.stored().event_positions().unwrap_or_default();
    let mut updates = load_events(draft, &head, &batch, &current, ids.iter(), &positions)?;
    let backdating = Backdating {
        command,
        head: &head,
        columns: head.columns().map(|(position, _)| position).collect(),
        log_index: draft.position.index,
    };
    let mut changed = Vec::new();
    for (position, (update, (entity, _, own))) in (0..).zip(updates.iter_mut().zip(events)) {
        // An erasure has listed the versions of such an event, and would miss their copies.
        if update.event.withheld_in().is_some() {
            continue;
        }
        let wanted = backdating.timeline(update, *own);
        backdating.follow(update, &wanted, command.changes.ordinal(position));
        if update.is_changed() {
            changed.push(entity.clone());
        }
    }
    let count = changed.len() as u64;
    let unused = u32::try_from(events.len()).unwrap_or(u32::MAX);
    let mut changes = EventChanges::default();
    write_events(
        draft,
        head.id,
        updates.into_iter(),
        unused,
        &mut batch,
        &mut changes,
    )?;
    if head.definition.stores_stream() {
        derivation::enqueue(draft, head.id, changed, std::mem::take(&mut changes.dropped));
    }
    put_rows(draft, &head, keys, current, batch, &changes)?;
    Ok(CommandOutput::Number(count))
}

impl Backdating<'_> {
    /// The timeline that an event would have had. Of consecutive redeclarations only the last counts, so one that was undone changes nothing.
    fn timeline(&self, update: &EventUpdate, own: OwnTime) -> Timeline {
        let changes = &self.command.changes;
        let versions = changes.originals(update.event.versions());
        let times = changes.of(&versions);
        let visible_from = update
            .created_times()
            .into_iter()
            .find(|it| update.row_at(*it).is_some());
        let mut wanted = Timeline::default();
        // The timeline before each redeclaration.
        let mut earlier: Vec<(Timestamp, Timeline)> = Vec::new();
        let mut dropped_at = None;
        let mut last_seen = None;
        for (position, &(at, is_redeclared)) in times.iter().enumerate() {
            let version = versions.iter().rfind(|it| it.row.created_time == at);
            let row = version.and_then(|it| update.row_of(it)).cloned();
            if is_redeclared && times.get(position + 1).is_some_and(|next| next.1) {
                if row.is_none() {
                    dropped_at.get_or_insert(at);
                } else if dropped_at.is_none() {
                    last_seen = row;
                }
                continue;
            }
            if is_redeclared {
                // A row that has changed since has a later created time. An earlier reread may have had its first one.
                let own = match own {
                    OwnTime::At(own) if own < at => OwnTime::At(own),
                    OwnTime::At(_) | OwnTime::Unknown => visible_from.map_or(OwnTime::Unknown, OwnTime::At),
                    OwnTime::EventTime => own,
                };
                let before = wanted.clone();
                let change = Change {
                    at,
                    own,
                    dropped_at: dropped_at.take(),
                    last_seen: last_seen.take(),
                    earlier: &earlier,
                };
                self.extend_back(&mut wanted, row.as_ref(), &change);
                earlier.push((at, before));
            }
            wanted.0.push(Step { at, row });
        }
        wanted
    }

    /// Applies to the earlier steps what a declaration has changed.
    fn extend_back(&self, wanted: &mut Timeline, row: Option<&Row>, change: &Change<'_>) {
        let before = wanted.last_row().cloned();
        match (before, row) {
            (None, None) => {}
            (Some(_), None) => wanted.0.clear(),
            (None, Some(row)) => self.add(wanted, row, change.at, change.own),
            (Some(before), Some(row)) => {
                if before.event_time != row.event_time {
                    self.move_event(wanted, row.event_time, change.at, change.own);
                }
                for &position in &self.columns {
                    let value = row.value(position);
                    let former = before.value(position);
                    let is_changed = !value.same_bits(former);
                    if is_changed && wanted.undo(position, value, change.earlier) {
                        continue;
                    }
                    // The table may have changed the row while the source did not select it.
                    let seen = change.last_seen.as_ref().map(|it| it.value(position));
                    let is_new = is_changed && !seen.is_some_and(|it| it.same_bits(value));
                    let is_unseen = is_new && change.dropped_at.is_some() && !former.is_null();
                    if !is_unseen {
                        self.correct(wanted, position, (&before, row), change.at);
                    }
                }
            }
        }
    }

    /// Adds a row that the earlier declaration left out: from when it dropped the row, or else from the row's own time.
    fn add(&self, wanted: &mut Timeline, row: &Row, at: Timestamp, own: OwnTime) {
        let from = if let Some(last) = wanted.0.iter().rposition(|it| it.row.is_some()) {
            wanted
                .0
                .drain(last + 1..)
                .next()
                .map_or(at, |deletion| deletion.at)
        } else {
            wanted.0.clear();
            let own = match own {
                OwnTime::EventTime => row.event_time,
                OwnTime::At(own) => own,
                OwnTime::Unknown => at,
            };
            own.max(self.arrival(row))
        };
        if from >= at {
            return;
        }
        let late = self.rules().map(|it| &it.late).into_iter().flatten();
        let mut first = row.clone();
        first.partial = None;
        for (position, _) in late.clone() {
            first.set_value(*position, Value::Null);
        }
        wanted.0.push(Step {
            at: from,
            row: Some(first),
        });
        for (&position, &known) in late {
            let due = stated_time(row, known).unwrap_or(at);
            if due < at {
                wanted.set_from(due.max(from), position, row.value(position));
            }
        }
    }

    /// Corrects the event time. The first step follows it, unless that is when the source saw the row.
    fn move_event(&self, wanted: &mut Timeline, event_time: Timestamp, at: Timestamp, own: OwnTime) {
        let absent = wanted.0.iter().take_while(|it| it.row.is_none()).count();
        wanted.0.drain(..absent);
        let Some(Step {
            at: from,
            row: Some(first),
        }) = wanted.0.first().cloned()
        else {
            return;
        };
        let is_first = |step: &Step| step.row.as_ref().is_some_and(|it| self.is_same(it, &first));
        match own {
            OwnTime::EventTime if from <= first.event_time => {
                wanted.0[0].at = from.min(event_time.max(self.arrival(&first)));
            }
            // The created time of a row that has changed is that of its last change.
            OwnTime::At(own) if own < at && wanted.0.iter().all(is_first) => {
                wanted.0.truncate(1);
                wanted.0[0].at = own.max(self.arrival(&first));
            }
            OwnTime::EventTime | OwnTime::At(_) | OwnTime::Unknown => {}
        }
        for row in wanted.0.iter_mut().filter_map(|it| it.row.as_mut()) {
            row.event_time = event_time;
        }
    }

    /// Gives a column its new value in the earlier steps, but not before that value was known.
    fn correct(&self, wanted: &mut Timeline, position: usize, (before, row): (&Row, &Row), at: Timestamp) {
        let value = row.value(position);
        let is_changed = !value.same_bits(before.value(position));
        let known: Option<Known> = self.rules().and_then(|it| it.late.get(&position).copied());
        let Some(known) = known.filter(|_| !value.is_null()) else {
            if is_changed {
                wanted.set_from(Timestamp::MIN, position, value);
            }
            return;
        };
        let due = stated_time(row, known);
        let was_due = stated_time(before, known);
        let is_moved = due != was_due && wanted.first_with(position) == was_due;
        if is_moved {
            wanted.set_from(Timestamp::MIN, position, &Value::Null);
        }
        if let Some(due) = due
            && due < at
            && (is_changed || is_moved)
        {
            wanted.set_from(due, position, value);
        }
    }

    /// Adds a version at each time as of which the event differs from `wanted`.
    fn follow(&self, update: &mut EventUpdate, wanted: &Timeline, ordinal: u32) {
        let mut times = update.created_times();
        times.extend(wanted.0.iter().map(|it| it.at));
        times.sort_unstable();
        times.dedup();
        let origin = Row {
            schema_version: self.head.schema_version,
            log_index: self.log_index,
            ordinal,
            ..Row::default()
        };
        for at in times {
            match (update.row_at(at), wanted.row_at(at)) {
                (Some(stored), Some(row)) if self.is_same(stored, row) => {}
                (_, None) => drop(update.delete_at(&origin, at)),
                (_, Some(row)) => {
                    let mut values = row.values.clone();
                    values.resize(self.head.stored().columns.len(), Value::Null);
                    update.put_version(Row {
                        event_time: row.event_time,
                        created_time: at,
                        values,
                        partial: row.partial.clone(),
                        ..origin
                    });
                }
            }
        }
    }

    fn is_same(&self, one: &Row, other: &Row) -> bool {
        let is_equal = |position: &usize| one.value(*position).same_bits(other.value(*position));
        one.event_time == other.event_time && self.columns.iter().all(is_equal)
    }

    /// The time before which no read may see a row, by its `arrived` column.
    fn arrival(&self, row: &Row) -> Timestamp {
        let position = self.rules().and_then(|it| it.arrived);
        position.and_then(|it| time_in(row, it)).unwrap_or(Timestamp::MIN)
    }

    const fn rules(&self) -> Option<&EventRules> {
        self.command.rules.as_ref()
    }
}

impl Timeline {
    fn row_at(&self, at: Timestamp) -> Option<&Row> {
        self.0.iter().rfind(|it| it.at <= at)?.row.as_ref()
    }

    fn last_row(&self) -> Option<&Row> {
        self.0.last()?.row.as_ref()
    }

    /// If a column had this value before an earlier redeclaration, gives it back the history that it had then. Returns whether it did.
    fn undo(&mut self, position: usize, value: &Value, earlier: &[(Timestamp, Self)]) -> bool {
        let had_value = |it: &&(Timestamp, Self)| {
            it.1.last_row()
                .is_some_and(|row| row.value(position).same_bits(value))
        };
        let Some((at, former)) = earlier.iter().rfind(had_value) else {
            return false;
        };
        for step in &mut self.0 {
            let own = former.row_at(step.at).or_else(|| former.0.first()?.row.as_ref());
            let restored = match own {
                Some(row) if step.at < *at => row.value(position),
                Some(_) | None => value,
            };
            if let Some(row) = &mut step.row {
                row.set_value(position, restored.clone());
            }
        }
        true
    }

    /// When a column first has a value.
    fn first_with(&self, position: usize) -> Option<Timestamp> {
        let has_value = |step: &&Step| step.row.as_ref().is_some_and(|it| !it.value(position).is_null());
        self.0.iter().find(has_value).map(|it| it.at)
    }

    /// Gives a column a value in all steps from a time on.
    fn set_from(&mut self, from: Timestamp, position: usize, value: &Value) {
        let start = self.0.partition_point(|it| it.at < from);
        let has_step = self.0.get(start).is_some_and(|it| it.at == from);
        if !has_step && let Some(visible) = self.row_at(from) {
            let row = Some(Row {
                partial: Some(writing(ColumnSet::default())),
                ..visible.clone()
            });
            self.0.insert(start, Step { at: from, row });
        }
        let rows = self.0[start..].iter_mut().filter_map(|it| it.row.as_mut());
        for (index, row) in rows.enumerate() {
            row.set_value(position, value.clone());
            if index == 0
                && let Some(marker) = &mut row.partial
            {
                marker.written.insert(position);
            }
        }
    }
}
