//! Per-value counts for top-k aggregates.
//!
//! Invariant: the state depends only on the multiset of values, not on order or distribution over tiles. Once there are too many
//! distinct values, all counts are dropped, and adding values never reverses that.

use std::cmp::Reverse;

use serde::{Deserialize, Serialize};

use super::ranked::{SIGN, ordered};
use crate::value::{Content, Value};

/// Maximum number of distinct values in a window for which top-k is available.
pub const FREQUENT_MAX: usize = 1_024;

/// The values of one column in a tile.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct Frequent {
    /// Whether there were more than [`FREQUENT_MAX`]; then none is kept.
    is_over: bool,
    /// Values with their counts, sorted by value.
    counts: Vec<(Value, u64)>,
}

impl Frequent {
    /// Its memory, in bytes.
    pub(super) fn bytes(&self) -> usize {
        let content: usize = self.counts.iter().map(|(value, _)| value.content_bytes()).sum();
        size_of::<Self>() + self.counts.capacity() * size_of::<(Value, u64)>() + content
    }

    /// Adds a value.
    pub(super) fn add(&mut self, value: &Value) {
        self.add_many(value, 1);
        self.check();
    }

    /// Merges the counts of `other`.
    pub(super) fn merge(&mut self, other: &Self) {
        self.is_over |= other.is_over;
        other
            .counts
            .iter()
            .for_each(|(value, count)| self.add_many(value, *count));
        self.check();
    }

    /// The top values by descending count, with ties in value order; `None` if there were too many distinct values.
    pub(super) fn top(&self, most: usize) -> Option<Vec<Value>> {
        if self.is_over {
            return None;
        }
        let mut counts: Vec<&(Value, u64)> = self.counts.iter().collect();
        // A stable sort keeps ties in value order.
        counts.sort_by_key(|(_, count)| Reverse(*count));
        let values = counts.into_iter().take(most);
        Some(values.map(|(value, _)| value.clone()).collect())
    }

    fn add_many(&mut self, value: &Value, count: u64) {
        if self.is_over {
            return;
        }
        match self
            .counts
            .binary_search_by(|(known, _)| place(known).cmp(&place(value)))
        {
            Ok(known) => self.counts[known].1 += count,
            Err(free) => self.counts.insert(free, (value.clone(), count)),
        }
    }

    fn check(&mut self) {
        if self.is_over || self.counts.len() > FREQUENT_MAX {
            *self = Self {
                is_over: true,
                counts: Vec::new(),
            };
        }
    }
}

/// A value's sort key within its type.
fn place(value: &Value) -> (u64, &[u8]) {
    let whole = |number: i64| (number.cast_unsigned() ^ SIGN, [].as_slice());
    match (value, value.content()) {
        (Value::Float64(_) | Value::Float32(_), _) => (ordered(value.as_number().unwrap_or_default()), &[]),
        (Value::Int32(number) | Value::Date(number), _) => whole((*number).into()),
        (_, Content::Bits(bits)) => whole(bits.cast_signed()),
        (_, Content::Text(text)) => (0, text.as_bytes()),
        (_, Content::Bytes(bytes)) => (0, bytes),
        (_, Content::Nothing) => (0, &[]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(numbers: impl Iterator<Item = i64>) -> Frequent {
        let mut frequent = Frequent::default();
        numbers.for_each(|number| frequent.add(&Value::Int64(number)));
        frequent
    }

    #[test]
    fn the_most_frequent_come_first_and_equals_in_their_order() {
        let found = of([3, -1, 3, 7, -1, 5].into_iter()).top(3);
        assert_eq!(found, Some([-1, 3, 5].map(Value::Int64).to_vec()));
        assert_eq!(Frequent::default().top(3), Some(Vec::new()));
    }

    #[test]
    fn too_many_values_are_none_in_whatever_tiles_they_lie() {
        let most = FREQUENT_MAX as i64;
        assert_eq!(of((0..most).chain(0..most)).top(1), Some(vec![Value::Int64(0)]));
        let all = of(0..=most);
        assert_eq!(all.top(1), None);
        let mut merged = of(10..=most);
        merged.merge(&of(0..20));
        assert_eq!(merged, all);
    }
}
