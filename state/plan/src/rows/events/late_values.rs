//! The values that a late column has had over time, and how a merged row changes them.
//!
//! For example, a table had the label `false` from Tuesday, and an application reported `true` on Friday. If the table is corrected to say
//! Wednesday, its replacement moves the first value there, and the report stays.

use std::ops::RangeInclusive;

use covey_state::id::Timestamp;
use covey_state::row::Row;
use covey_state::value::Value;

use super::EventUpdate;

/// The created times at which a column's visible value changes, with the new values. It is null before the first.
#[derive(Clone)]
pub(super) struct LateValues(Vec<(Timestamp, Value)>);

impl LateValues {
    /// The first value and its time.
    pub(super) fn first(&self) -> Option<&(Timestamp, Value)> {
        self.0.first()
    }

    /// Whether the column takes this value at one of these times.
    pub(super) fn begins(&self, value: &Value, times: RangeInclusive<Timestamp>) -> bool {
        let mut changes = self.0.iter();
        changes.any(|(at, it)| times.contains(at) && it.same_bits(value))
    }

    pub(super) fn remove_first(&mut self) {
        self.0.drain(..self.0.len().min(1));
    }

    /// Shows a value from this time until the next change.
    pub(super) fn insert(&mut self, from: Timestamp, value: &Value) {
        self.0.retain(|(at, _)| *at != from);
        let index = self.0.partition_point(|(at, _)| *at < from);
        self.0.insert(index, (from, value.clone()));
    }

    /// Like [`Self::insert`], unless the column has a value by then.
    pub(super) fn insert_before_all(&mut self, from: Timestamp, value: &Value) {
        if self.first().is_none_or(|(at, _)| from < *at) {
            self.insert(from, value);
        }
    }

    fn value_at(&self, time: Timestamp) -> Value {
        let last = self.0.iter().rfind(|(at, _)| *at <= time);
        last.map_or(Value::Null, |(_, value)| value.clone())
    }
}

impl EventUpdate {
    /// What reads see of a column over time.
    pub(super) fn late_values(&self, position: usize) -> LateValues {
        let mut changes = Vec::new();
        let mut previous = &Value::Null;
        for at in self.created_times() {
            if let Some(value) = self.row_at(at).map(|it| it.value(position))
                && !value.same_bits(previous)
            {
                changes.push((at, value.clone()));
                previous = value;
            }
        }
        LateValues(changes)
    }

    /// Makes reads see these values of a column, at all times at which they see the event. Returns whether anything has changed.
    pub(super) fn set_late_values(&mut self, origin: &Row, position: usize, values: &LateValues) -> bool {
        let mut times = self.created_times();
        times.extend(values.0.iter().map(|(at, _)| *at));
        times.sort_unstable();
        times.dedup();
        let mut is_changed = false;
        for at in times {
            is_changed |= self.set_from(origin, at, vec![(position, values.value_at(at))]);
        }
        is_changed
    }
}
