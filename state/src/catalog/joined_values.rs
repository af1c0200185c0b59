//! The values that derived views have [joined](crate::catalog::joined) to an event, kept in the event's record in its stream.
//!
//! A second lookup could return another value, because a row of the other view may arrive late. The event would then be under two entities,
//! and no erasure would find the first.
//!
//! Invariant: the value for a view's field, a key and an event time never changes while a version of the event has them.

use serde::{Deserialize, Serialize};

use crate::catalog::stream::Field;
use crate::id::{Timestamp, ViewId};
use crate::value::Value;

/// The most values of one field. Those of dropped versions remain for a while, so that the views can delete their copies.
pub(crate) const FIELD_VALUES_MAX: usize = 200;

/// A derived view, and its join key or stored column that is joined.
pub type JoinTarget = (ViewId, Field);

/// The result of one lookup.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct JoinedValue {
    pub target: JoinTarget,
    /// The fields of the stream that supplied the other view's join keys, with their values.
    pub keys: Vec<(Field, Value)>,
    pub event_time: Timestamp,
    pub value: Value,
}

/// Stored numbers are finite.
impl Eq for JoinedValue {}

/// The lookups of one event, the most recently needed last.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct JoinedValues(Vec<JoinedValue>);

impl JoinedValue {
    /// Whether it is the lookup for a row of its event.
    pub fn is_for(&self, id: &[Value], values: &[Value], event_time: Timestamp) -> bool {
        let mut keys = self.keys.iter();
        self.event_time == event_time && keys.all(|(field, key)| field.value(id, values) == key)
    }
}

impl JoinedValues {
    pub const NONE: &Self = &Self(Vec::new());

    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The lookup of a field for a row of the event.
    pub fn find(
        &self,
        target: JoinTarget,
        id: &[Value],
        values: &[Value],
        event_time: Timestamp,
    ) -> Option<&JoinedValue> {
        let mut all = self.0.iter();
        all.find(|it| it.target == target && it.is_for(id, values, event_time))
    }

    /// Adds a lookup, unless there is an earlier one. Returns whether its value is the one that is kept.
    pub fn keep(&mut self, new: &JoinedValue) -> bool {
        let is_same = |it: &JoinedValue| {
            it.target == new.target && it.event_time == new.event_time && it.keys == new.keys
        };
        let kept = match self.0.iter().position(is_same) {
            Some(position) => self.0.remove(position),
            None => new.clone(),
        };
        let is_kept = kept.value.same_bits(&new.value);
        self.0.push(kept);
        let of_field = |it: &JoinedValue| it.target == new.target;
        if self.0.iter().filter(|it| of_field(it)).count() > FIELD_VALUES_MAX
            && let Some(oldest) = self.0.iter().position(of_field)
        {
            self.0.remove(oldest);
        }
        is_kept
    }

    pub fn retain(&mut self, is_needed: impl FnMut(&JoinedValue) -> bool) {
        self.0.retain(is_needed);
    }

    pub fn iter(&self) -> impl Iterator<Item = &JoinedValue> {
        self.0.iter()
    }

    /// Its approximate memory.
    pub fn bytes(&self) -> usize {
        let values = self
            .iter()
            .flat_map(|it| it.keys.iter().map(|(_, key)| key).chain([&it.value]));
        size_of_val(self.0.as_slice())
            + values
                .map(|it| size_of::<Value>() + it.content_bytes())
                .sum::<usize>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TARGET: JoinTarget = (ViewId::new(1), Field::Key(0));

    fn lookup(key: i64, value: i64) -> JoinedValue {
        JoinedValue {
            target: TARGET,
            keys: vec![(Field::Column(0), Value::Int64(key))],
            event_time: Timestamp::MIN,
            value: Value::Int64(value),
        }
    }

    #[test]
    fn the_first_value_stays_while_it_is_needed() {
        let mut kept = JoinedValues::default();
        assert!(kept.keep(&lookup(0, 7)));
        for key in 1..1_000 {
            assert!(!kept.keep(&lookup(0, 8)));
            assert!(kept.keep(&lookup(key, key)));
        }
        let find = |key| kept.find(TARGET, &[], &[Value::Int64(key)], Timestamp::MIN);
        assert_eq!(
            [0, 1, 999].map(find),
            [Some(&lookup(0, 7)), None, Some(&lookup(999, 999))]
        );
        assert_eq!(kept.iter().count(), FIELD_VALUES_MAX);
    }
}
