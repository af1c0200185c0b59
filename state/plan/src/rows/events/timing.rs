//! Keeps a row's values from reads before they were known; see [`covey_state::rows::event_rules`].
//!
//! For example, a file has Monday's payment, which was received on Tuesday, with a label that is known four days after the payment. The
//! row is decided like any other. If it is stored, it becomes a version on Tuesday without the label, and one on Friday that adds it.
//!
//! Invariant: no value becomes known later than the command's time, unless its event is later too.

use std::collections::BTreeMap;

use covey_state::id::Timestamp;
use covey_state::row::Row;
use covey_state::rows::event::EventVersion;
use covey_state::rows::event_rules::{EventRules, Known, Writer};
use covey_state::value::Value;

use super::EventUpdate;
use super::timeline::{Values, writing};

/// A stream's rules at the time of a command.
#[derive(Clone, Copy)]
pub(super) struct Timing<'a> {
    pub(super) rules: &'a EventRules,
    pub(super) now: Timestamp,
}

/// When the values of one row become visible.
pub(super) struct Schedule {
    /// The earliest created time of its versions.
    pub(super) arrival: Timestamp,
    /// The late columns in which it has a value, each with the time from which that is known.
    pub(super) late: Vec<(usize, Timestamp)>,
    /// Whether a partial row writes only the values that it changes.
    writes_changes: bool,
}

impl Timing<'_> {
    /// Schedules a row, and gives its `arrived` column the event's first arrival. `received` stands for a missing one in a new event.
    pub(super) fn schedule(self, row: &mut Row, current: Option<&Row>, received: Timestamp) -> Schedule {
        let mut arrival = Timestamp::MIN;
        if let Some(position) = self.rules.arrived {
            let given = time_in(row, position).map(|at| at.min(self.now));
            let first = match current {
                Some(current) => time_in(current, position).or(given),
                None => Some(given.unwrap_or(received)),
            };
            row.set_value(position, first.map_or(Value::Null, Value::Timestamp));
            arrival = given.max(first).unwrap_or(arrival);
        }
        let mut late = Vec::new();
        for (position, known) in &self.rules.late {
            if row.writes(*position) && !row.value(*position).is_null() {
                let due = stated_time(row, *known).map_or(self.now, |at| at.min(self.now));
                late.push((*position, due));
            }
        }
        Schedule {
            arrival,
            late,
            writes_changes: self.rules.writer == Writer::Source,
        }
    }

    /// Whether a late value's time is a fact. A delay is an estimate, and so is a time in the future.
    pub(super) fn is_exact(self, row: &Row, position: usize) -> bool {
        match self.rules.late.get(&position) {
            Some(Known::After(delay)) => *delay == 0,
            Some(Known::At(column)) => time_in(row, *column).is_some_and(|at| at <= self.now),
            None => true,
        }
    }
}

impl EventUpdate {
    /// Restores a deleted event from a row's created time on, and each late value from when it is known.
    pub(super) fn restore_scheduled(&mut self, row: &Row, schedule: &Schedule) {
        let mut first = Row {
            created_time: row.created_time.max(schedule.arrival),
            partial: None,
            ..row.clone()
        };
        for (position, _) in &schedule.late {
            first.set_value(*position, Value::Null);
        }
        self.restore(&first);
        for &(position, due) in &schedule.late {
            let values = vec![(position, row.value(position).clone())];
            self.set_from(&first, due.max(first.created_time), values);
        }
    }

    /// Adds the versions of a row that is new or a replacement, and returns the last one that has its values.
    pub(super) fn add_scheduled(&mut self, mut row: Row, schedule: &Schedule) -> EventVersion {
        row.created_time = row.created_time.max(schedule.arrival);
        let previous = self.row_at(row.created_time).cloned().unwrap_or_default();
        let has_previous = self.row_at(row.created_time).is_some();
        let mut later: BTreeMap<Timestamp, Values> = BTreeMap::new();
        let mut deferred = Vec::new();
        for &(position, due) in &schedule.late {
            let value = row.value(position).clone();
            if due > row.created_time && !value.same_bits(previous.value(position)) {
                later.entry(due).or_default().push((position, value));
                row.set_value(position, previous.value(position).clone());
                deferred.push(position);
            }
        }
        if let Some(marker) = &row.partial {
            let is_changed = |it: usize| !row.value(it).same_bits(previous.value(it));
            let keeps_unchanged = !has_previous || !schedule.writes_changes;
            let written = marker.written.positions().filter(|it| !deferred.contains(it));
            let written = written.filter(|it| keeps_unchanged || is_changed(*it)).collect();
            row.partial = Some(writing(written));
        }
        let last = later.keys().next_back().copied().unwrap_or(row.created_time);
        let origin = Row {
            values: Vec::new(),
            partial: None,
            ..row
        };
        let is_visible = has_previous && previous.event_time == row.event_time && row.agrees_with(&previous);
        if !is_visible || (later.is_empty() && !schedule.writes_changes) {
            self.insert_version(row, false);
        }
        for (due, values) in later {
            self.set_from(&origin, due, values);
        }
        let versions = self.event.versions();
        let reached = versions.iter().rfind(|it| it.row.created_time <= last);
        *reached.or(versions.first()).expect("the event has a version")
    }
}

/// When a row says that a late value became known; `None` if its time column is null.
pub(super) fn stated_time(row: &Row, known: Known) -> Option<Timestamp> {
    match known {
        Known::After(delay) => Some(row.event_time.plus_micros(delay)),
        Known::At(column) => time_in(row, column),
    }
}

pub(super) fn time_in(row: &Row, position: usize) -> Option<Timestamp> {
    match row.value(position) {
        Value::Timestamp(at) => Some(*at),
        _ => None,
    }
}
