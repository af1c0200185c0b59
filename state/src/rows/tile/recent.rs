//! The newest values of a column. With inverted row versions, they are the oldest.

use std::cmp::Reverse;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::layout::KeptValues;
use crate::row::RowVersion;
use crate::value::Value;

/// Set in [`Recent::most`] if only the newest of equal values is kept. Since cluster version 5.
const DISTINCT: u16 = 1 << 15;

/// The newest values of one column in a tile, each with its row version, newest first.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct Recent {
    /// The number of values to keep, and the flag [`DISTINCT`].
    most: u16,
    /// Shared, so that a read copies no values from cached sums unless a newer row joins them.
    values: Arc<Vec<(RowVersion, Value)>>,
}

impl Recent {
    /// Its memory, in bytes.
    pub(super) fn bytes(&self) -> usize {
        let content: usize = self.values.iter().map(|(_, value)| value.content_bytes()).sum();
        size_of::<Self>() + self.values.capacity() * size_of::<(RowVersion, Value)>() + content
    }

    /// Adds a row's value.
    pub(super) fn add(&mut self, version: RowVersion, value: &Value, kept: KeptValues) {
        self.most = if kept.is_distinct { kept.count | DISTINCT } else { kept.count };
        let index = self.values.partition_point(|(existing, _)| *existing > version);
        if index >= usize::from(kept.count) {
            return;
        }
        let values = Arc::make_mut(&mut self.values);
        if kept.is_distinct {
            match values.iter().position(|(_, it)| it.same_bits(value)) {
                Some(newer) if newer < index => return,
                Some(older) => drop(values.remove(older)),
                None => {}
            }
        }
        values.insert(index, (version, value.clone()));
        values.truncate(usize::from(kept.count));
    }

    /// Merges the values of `other`.
    pub(super) fn merge(&mut self, other: &Self) {
        self.most = self.most.max(other.most);
        if self.values.is_empty() {
            self.values = Arc::clone(&other.values);
            return;
        }
        let limit = usize::from(self.most & !DISTINCT);
        // The values of older tiles are not copied once there are enough.
        let oldest = self
            .values
            .get(limit.saturating_sub(1))
            .map(|(version, _)| *version);
        let newer = other
            .values
            .partition_point(|(version, _)| Some(*version) > oldest);
        if newer == 0 {
            return;
        }
        let values = Arc::make_mut(&mut self.values);
        values.extend_from_slice(&other.values[..newer]);
        values.sort_by_key(|(version, _)| Reverse(*version));
        if self.most & DISTINCT != 0 {
            for entry in std::mem::take(values) {
                if !values.iter().any(|(_, it)| it.same_bits(&entry.1)) {
                    values.push(entry);
                }
            }
        }
        values.truncate(limit);
    }

    /// The values with their versions, the newest first.
    pub(super) fn entries(&self) -> &[(RowVersion, Value)] {
        &self.values
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::Timestamp;

    const THREE: KeptValues = KeptValues {
        count: 3,
        is_oldest: false,
        is_distinct: false,
    };

    fn recent_of(timestamps: &[i64]) -> Recent {
        let mut recent = Recent::default();
        for at in timestamps {
            let version = RowVersion {
                event_time: Timestamp::from_micros(*at),
                ..RowVersion::OLDEST
            };
            recent.add(version, &Value::Int64(*at), THREE);
        }
        recent
    }

    #[test]
    fn newest_values_are_independent_of_order_and_tiling() {
        let all = recent_of(&[5, 1, 9, 3, 7]);
        let values: Vec<Value> = all.entries().iter().map(|(_, it)| it.clone()).collect();
        assert_eq!(values, [9, 7, 5].map(Value::Int64));
        let mut merged = recent_of(&[3, 5]);
        merged.merge(&Recent::default());
        merged.merge(&recent_of(&[9, 1, 7]));
        assert_eq!(merged, all);
    }
}
