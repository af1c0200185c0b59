//! Merges a user's table into a stream (`docs/internals/design/ingestion.md#event-rules`).
//!
//! The table states what each event was when it arrived. For example, a notebook stores its orders again with the amounts in euros
//! instead of cents. Every read of an order then has euros, at any point in time, and a label that was reported meanwhile stays.
//!
//! Invariant: merging the same rows again adds no version.

use covey_state::id::Timestamp;
use covey_state::machine::output::RowWarning;
use covey_state::row::Row;
use covey_state::rows::event_rules::{Known, Writer};

use super::EventUpdate;
use super::timeline::{UNCHANGED, Values, replacement_if};
use super::timing::{Schedule, Timing};
use crate::rows::decision::{Form, Verdict};

/// Clients of release 0.4 correct a version by adding others in the next microseconds, up to this many.
pub(super) const REWRITE_MICROS: i64 = 100;

impl EventUpdate {
    /// Applies a row, and returns its verdict with the reason why some of its values are not in effect. A row has `width` columns.
    pub(super) fn merge(
        &mut self,
        timing: Timing<'_>,
        mut row: Row,
        form: Form,
        width: usize,
    ) -> (Verdict, Option<RowWarning>) {
        if form.is_deletion {
            return (replacement_if(self.delete_from(&row, Timestamp::MIN)), None);
        }
        let current = self.current_row().cloned();
        let is_moved = current.as_ref().is_some_and(|it| it.event_time != row.event_time);
        let is_deleted = self.event.current().is_some_and(|it| it.deleted);
        if timing.rules.writer == Writer::Merge && (is_moved || is_deleted) {
            let warning = if is_moved { RowWarning::OtherEventTime } else { RowWarning::StaysDeleted };
            return (UNCHANGED, Some(warning));
        }
        let given = (timing.rules.writer == Writer::Restore).then(|| row.clone());
        let before = given.as_ref().and_then(|_| self.late_columns(timing));
        // A corrected time also corrects the arrival, if the row has one.
        let has_arrival = timing.rules.arrived.is_some_and(|it| !row.value(it).is_null());
        let arrived = if is_moved && has_arrival { None } else { current.as_ref() };
        let schedule = timing.schedule(&mut row, arrived, timing.now);
        row.created_time = row.event_time.max(schedule.arrival);
        if is_moved {
            self.move_event(&row, &schedule, width);
        } else if is_deleted {
            let mut first = row.clone();
            for &position in &timing.rules.masked {
                if first.value(position).is_null()
                    && let Some(last) = self.stored.last()
                {
                    first.set_value(position, last.value(position).clone());
                }
            }
            self.restore_scheduled(&first, &schedule);
        } else if current.is_none() {
            row.partial = None;
            self.add_scheduled(row, &schedule);
            return (Verdict::NEW, None);
        }
        let is_corrected = self.merge_immediate(timing, &row, width);
        let (is_added, is_kept) = match given.zip(before) {
            Some((given, before)) => {
                let replaced = self.replace_late(timing, &row, before);
                let is_kept = self.differs(timing, &given, width);
                (replaced.is_changed, is_kept || replaced.overrides_report)
            }
            None => self.merge_late(timing, &row, &schedule),
        };
        (
            replacement_if(is_moved || is_deleted || is_corrected || is_added),
            is_kept.then_some(RowWarning::KeptValue),
        )
    }

    /// Gives the event the time of a row. It keeps its values and their changes, except for the late values that the row schedules again.
    fn move_event(&mut self, row: &Row, schedule: &Schedule, width: usize) {
        let visible = |at: Timestamp| Some((at, self.row_at(at)?.clone()));
        let history: Vec<(Timestamp, Row)> = self.created_times().into_iter().filter_map(visible).collect();
        self.delete_from(row, Timestamp::MIN);
        let mut previous = Row {
            values: Vec::new(),
            partial: None,
            ..*row
        };
        self.restore(&previous);
        for (index, (at, version)) in history.into_iter().enumerate() {
            let mut values = Values::new();
            for position in 0..width {
                let value = version.value(position);
                let is_late = schedule.late.iter().any(|(late, _)| *late == position);
                let is_scheduled = is_late && value.same_bits(row.value(position));
                if !is_scheduled && !value.same_bits(previous.value(position)) {
                    values.push((position, value.clone()));
                }
            }
            let from = if index == 0 { row.created_time } else { at.max(row.created_time) };
            self.set_from(row, from, values);
            previous = version;
        }
    }

    /// Corrects the columns that are known when the event arrives. Returns whether any has changed.
    fn merge_immediate(&mut self, timing: Timing<'_>, row: &Row, width: usize) -> bool {
        let rules = timing.rules;
        let mut values = Values::new();
        for position in (0..width).filter(|it| states(timing, row, *it) && !rules.late.contains_key(it)) {
            values.push((position, row.value(position).clone()));
        }
        let from = self.first_visible(row.created_time);
        self.set_from(row, from, values)
    }

    /// Adds the late values. Returns whether any has changed, and whether one is not shown as the row states it.
    ///
    /// An estimated time must not let an old export replace a label that was reported since, so such a value only fills a null.
    fn merge_late(&mut self, timing: Timing<'_>, row: &Row, schedule: &Schedule) -> (bool, bool) {
        let mut is_changed = false;
        let mut is_kept = false;
        let mut has_other_time = false;
        for &(position, due) in &schedule.late {
            let value = row.value(position);
            let stored = self.current_row().map(|it| it.value(position));
            if let Some(stored) = stored.filter(|it| !it.is_null())
                && !timing.is_exact(row, position)
            {
                is_kept |= !stored.same_bits(value);
                continue;
            }
            let due = due.max(row.created_time);
            let from = self.first_visible(due);
            let mut values = self.late_values(position);
            values.insert(from, value);
            is_changed |= self.set_late_values(row, position, &values);
            let is_current = self
                .current_row()
                .is_some_and(|it| it.value(position).same_bits(value));
            let is_timed = matches!(timing.rules.late.get(&position), Some(Known::At(_)));
            has_other_time |=
                is_timed && !(is_current && self.late_values(position).begins(value, due..=from));
        }
        (is_changed, is_kept || is_changed && has_other_time)
    }

    /// Whether the event's current values differ from those that a row states.
    fn differs(&self, timing: Timing<'_>, row: &Row, width: usize) -> bool {
        let mut stated = (0..width).filter(|it| states(timing, row, *it));
        let is_missing_arrival = |it: usize| timing.rules.arrived == Some(it) && row.value(it).is_null();
        self.current_row().is_some_and(|current| {
            stated.any(|it| !is_missing_arrival(it) && !current.value(it).same_bits(row.value(it)))
        })
    }

    /// The first created time from `at` on at which the event is visible, or that of the last rewrite of its version there.
    pub(super) fn first_visible(&self, at: Timestamp) -> Timestamp {
        let times = self.created_times();
        let later = times.iter().copied().filter(|it| *it > at);
        let mut candidates = std::iter::once(at).chain(later);
        let first = candidates.find(|it| self.row_at(*it).is_some()).unwrap_or(at);
        let rewrites = first..first.plus_micros(REWRITE_MICROS);
        let mut newest_first = times.iter().rev().copied();
        newest_first.find(|it| rewrites.contains(it)).unwrap_or(first)
    }
}

/// Whether a row says what a column's value is. The nulls of a writer who cannot read the column do not.
pub(super) fn states(timing: Timing<'_>, row: &Row, position: usize) -> bool {
    let is_masked_null = row.value(position).is_null() && timing.rules.masked.contains(&position);
    row.writes(position) && !is_masked_null
}
