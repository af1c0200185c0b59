//! Per-value counts for top-k aggregates.
//!
//! Invariant: the state depends only on the multiset of values, not on order or distribution over tiles. Once there are too many
//! distinct values, all counts are dropped, and adding values never reverses that.

use std::cmp::Reverse;

use serde::{Deserialize, Serialize};

use super::quantiles::{SIGN, sortable_bits};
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
        self.enforce_limit();
    }

    /// Merges the counts of `other`.
    pub(super) fn merge(&mut self, other: &Self) {
        self.is_over |= other.is_over;
        other
            .counts
            .iter()
            .for_each(|(value, count)| self.add_many(value, *count));
        self.enforce_limit();
    }

    /// The top values by descending count, with ties in value order; `None` if there were too many distinct values.
    pub(super) fn top(&self, limit: usize) -> Option<Vec<Value>> {
        if self.is_over {
            return None;
        }
        let mut counts: Vec<&(Value, u64)> = self.counts.iter().collect();
        // A stable sort keeps ties in value order.
        counts.sort_by_key(|(_, count)| Reverse(*count));
        let values = counts.into_iter().take(limit);
        Some(values.map(|(value, _)| value.clone()).collect())
    }

    /// The share of the most frequent value; `None` without values, or if there were too many distinct ones.
    pub(super) fn top_share(&self) -> Option<f64> {
        let counts = || self.counts.iter().map(|(_, count)| *count);
        Some(counts().max()? as f64 / counts().sum::<u64>() as f64)
    }

    fn add_many(&mut self, value: &Value, count: u64) {
        if self.is_over {
            return;
        }
        match self
            .counts
            .binary_search_by(|(existing, _)| sort_key(existing).cmp(&sort_key(value)))
        {
            Ok(existing) => self.counts[existing].1 += count,
            Err(index) => self.counts.insert(index, (value.clone(), count)),
        }
    }

    fn enforce_limit(&mut self) {
        if self.is_over || self.counts.len() > FREQUENT_MAX {
            *self = Self {
                is_over: true,
                counts: Vec::new(),
            };
        }
    }
}

/// A value's sort key within its type.
fn sort_key(value: &Value) -> (u64, &[u8]) {
    let integer = |number: i64| (number.cast_unsigned() ^ SIGN, [].as_slice());
    match (value, value.content()) {
        (Value::Float64(_) | Value::Float32(_), _) => {
            (sortable_bits(value.as_number().unwrap_or_default()), &[])
        }
        (Value::Int32(number) | Value::Date(number), _) => integer((*number).into()),
        (_, Content::Bits(bits)) => integer(bits.cast_signed()),
        (_, Content::Text(text)) => (0, text.as_bytes()),
        (_, Content::Bytes(bytes)) => (0, bytes),
        (_, Content::Null) => (0, &[]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counts_of(numbers: impl Iterator<Item = i64>) -> Frequent {
        let mut frequent = Frequent::default();
        numbers.for_each(|number| frequent.add(&Value::Int64(number)));
        frequent
    }

    #[test]
    fn top_values_sort_by_count_then_value() {
        let found = counts_of([3, -1, 3, 7, -1, 5].into_iter()).top(3);
        assert_eq!(found, Some([-1, 3, 5].map(Value::Int64).to_vec()));
        assert_eq!(Frequent::default().top(3), Some(Vec::new()));
    }

    #[test]
    fn overflow_is_independent_of_tiling() {
        let limit = FREQUENT_MAX as i64;
        assert_eq!(
            counts_of((0..limit).chain(0..limit)).top(1),
            Some(vec![Value::Int64(0)])
        );
        let all = counts_of(0..=limit);
        assert_eq!(all.top(1), None);
        let mut merged = counts_of(10..=limit);
        merged.merge(&counts_of(0..20));
        assert_eq!(merged, all);
    }
}
