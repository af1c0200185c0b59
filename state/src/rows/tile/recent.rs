//! The newest values of a column. With inverted row versions, they are the oldest.

use std::cmp::Reverse;

use serde::{Deserialize, Serialize};

use crate::row::RowVersion;
use crate::value::Value;

/// The newest values of one column in a tile, each with its row version, newest first.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct Recent {
    /// The number of values to keep.
    most: u16,
    values: Vec<(RowVersion, Value)>,
}

impl Recent {
    /// Its memory, in bytes.
    pub(super) fn bytes(&self) -> usize {
        let content: usize = self.values.iter().map(|(_, value)| value.content_bytes()).sum();
        size_of::<Self>() + self.values.capacity() * size_of::<(RowVersion, Value)>() + content
    }

    /// Adds a row's value, keeping at most `limit`.
    pub(super) fn add(&mut self, version: RowVersion, value: &Value, limit: u16) {
        self.most = limit;
        let index = self.values.partition_point(|(existing, _)| *existing > version);
        if index < usize::from(limit) {
            self.values.insert(index, (version, value.clone()));
            self.values.truncate(usize::from(limit));
        }
    }

    /// Merges the values of `other`.
    pub(super) fn merge(&mut self, other: &Self) {
        self.most = self.most.max(other.most);
        self.values.extend_from_slice(&other.values);
        self.values.sort_by_key(|(version, _)| Reverse(*version));
        self.values.truncate(usize::from(self.most));
    }

    pub(super) fn newest(&self) -> Option<&(RowVersion, Value)> {
        self.values.first()
    }

    /// The values, the newest first.
    pub(super) fn values(&self) -> Vec<Value> {
        self.values.iter().map(|(_, value)| value.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::Timestamp;

    fn recent_of(timestamps: &[i64]) -> Recent {
        let mut recent = Recent::default();
        for at in timestamps {
            let version = RowVersion {
                event_time: Timestamp::from_micros(*at),
                ..RowVersion::OLDEST
            };
            recent.add(version, &Value::Int64(*at), 3);
        }
        recent
    }

    #[test]
    fn newest_values_are_independent_of_order_and_tiling() {
        let all = recent_of(&[5, 1, 9, 3, 7]);
        assert_eq!(all.values(), [9, 7, 5].map(Value::Int64));
        let mut merged = recent_of(&[3, 5]);
        merged.merge(&Recent::default());
        merged.merge(&recent_of(&[9, 1, 7]));
        assert_eq!(merged, all);
    }
}
