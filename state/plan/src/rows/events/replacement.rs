//! Corrects the late values of an event that a table replaces, and their times.
//!
//! For example, a table's label is known three hours after its payment, and an application has reported another a day later. If the table
//! moves the payment by an hour, its label moves too, even if the row omits it. The report stays.
//!
//! A column's first value counts as the table's if it became known exactly when the event's own rules said. Any other is a report.

use covey_state::id::Timestamp;
use covey_state::row::Row;
use covey_state::rows::event_rules::Known;
use covey_state::value::Value;

use super::EventUpdate;
use super::late_values::LateValues;
use super::merge::{REWRITE_MICROS, states};
use super::timing::{Timing, stated_time};

/// A late column of a live event, before a row changes the event.
pub(super) struct LateColumn {
    position: usize,
    known: Known,
    /// The table's value, and when the rules made it known.
    stated: Option<(Timestamp, Value)>,
    reports: LateValues,
}

/// What a replacement has done to the late columns.
#[derive(Default)]
pub(super) struct Replaced {
    pub(super) is_changed: bool,
    /// Whether a value now follows a report that it had preceded.
    pub(super) overrides_report: bool,
}

impl EventUpdate {
    /// `None` unless the event is live.
    pub(super) fn late_columns(&self, timing: Timing<'_>) -> Option<Vec<LateColumn>> {
        self.current_row()?;
        let mut columns = Vec::new();
        for (&position, &known) in &timing.rules.late {
            let mut reports = self.late_values(position);
            let stated = reports.first().and_then(|(at, value)| {
                let due = stated_time(self.row_at(*at)?, known)?;
                let is_scheduled = due <= *at && *at <= self.first_visible(due).plus_micros(REWRITE_MICROS);
                is_scheduled.then(|| (due, value.clone()))
            });
            if stated.is_some() {
                reports.remove_first();
            }
            columns.push(LateColumn {
                position,
                known,
                stated,
                reports,
            });
        }
        Some(columns)
    }

    /// Gives each late column the row's value in place of the table's earlier one, from when the row makes it known.
    pub(super) fn replace_late(
        &mut self,
        timing: Timing<'_>,
        row: &Row,
        columns: Vec<LateColumn>,
    ) -> Replaced {
        let mut replaced = Replaced::default();
        for column in columns {
            let mut values = column.reports.clone();
            if let Some((due, value)) = column.corrected(timing, row) {
                let from = self.first_visible(due);
                let is_fact = timing.is_exact(row, column.position);
                let is_reported = if is_fact {
                    values.begins(&value, due..=from)
                } else {
                    column.is_new(&value) && values.begins(&value, Timestamp::MIN..=Timestamp::MAX)
                };
                let follows_report = values.first().is_some_and(|(at, _)| *at <= from);
                if is_reported {
                    // The table has caught up with a report, and its earlier value remains what was known before.
                    if let Some((due, value)) = column.earlier(timing, row) {
                        values.insert_before_all(self.first_visible(due), &value);
                    }
                } else if is_fact && states(timing, row, column.position) {
                    replaced.overrides_report |= follows_report;
                    values.insert(from, &value);
                } else {
                    values.insert_before_all(from, &value);
                }
            }
            replaced.is_changed |= self.set_late_values(row, column.position, &values);
        }
        replaced
    }
}

impl LateColumn {
    /// The table's value according to a row, and when that makes it known. A row without a value still corrects the time.
    fn corrected(&self, timing: Timing<'_>, row: &Row) -> Option<(Timestamp, Value)> {
        let value = row.value(self.position);
        let is_stated = states(timing, row, self.position);
        let due = stated_time(row, self.known);
        if is_stated && !value.is_null() {
            let earlier = self.stated.as_ref().map(|(due, _)| *due);
            let due = due.or(earlier).map_or(timing.now, |it| it.min(timing.now));
            return Some((due, value.clone()));
        }
        // With a time column, a report can look like the table's value, so a null does not withdraw that.
        if is_stated && matches!(self.known, Known::After(_)) {
            return None;
        }
        let (earlier, value) = self.stated.clone()?;
        Some((due.unwrap_or(earlier).min(timing.now), value))
    }

    /// The table's earlier value. Only a delay moves it, because a row's time column belongs to the row's own value.
    fn earlier(&self, timing: Timing<'_>, row: &Row) -> Option<(Timestamp, Value)> {
        let (due, value) = self.stated.clone()?;
        match self.known {
            Known::After(delay) => Some((row.event_time.plus_micros(delay).min(timing.now), value)),
            Known::At(_) => Some((due, value)),
        }
    }

    /// Whether the table has had another value so far.
    fn is_new(&self, value: &Value) -> bool {
        self.stated.as_ref().is_none_or(|(_, it)| !it.same_bits(value))
    }
}
