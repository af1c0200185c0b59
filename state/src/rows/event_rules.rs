//! The rules of a stored stream that declares when its events arrive and when their columns become known. Since cluster version 5.
//!
//! For example, a payment's `fraud` label is known ten days after the payment. A row with both is stored as two versions: one without
//! the label, and one that adds it ten days later. No read before that time sees the label, whichever route the row took.
//!
//! The gateway sends the rules with each command, so a group needs no catalog to apply them.

use std::collections::{BTreeMap, BTreeSet};

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::id::Timestamp;
use crate::partial::ColumnSet;
use crate::value::{Content, Value};

/// The rules for the rows of one command. Columns are identified by their stored positions.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct EventRules {
    #[n(0)]
    pub writer: Writer,
    /// The column with the time at which an event was received.
    #[n(1)]
    pub arrived: Option<usize>,
    /// The columns whose values become known after their event.
    #[n(2)]
    pub late: BTreeMap<usize, Known>,
    /// The columns that the writer reads as null. Its nulls there change nothing.
    #[n(3)]
    pub masked: BTreeSet<usize>,
}

/// What a row means for an event that is stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum Writer {
    /// It is the event's next version. With its own created time, it is stored as given.
    #[n(0)]
    Push,
    /// It changes the columns that have changed in the source since that last sent the event.
    #[n(1)]
    Source,
    /// It corrects the event from its arrival on. Later updates and deletions stay in effect.
    #[n(2)]
    Merge,
    /// Like [`Self::Merge`], but it also restores a deleted event, and corrects the event time.
    #[n(3)]
    Restore,
}

/// When a column's value becomes known.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum Known {
    /// This many microseconds after the event.
    #[n(0)]
    After(#[n(0)] i64),
    /// At the time in this column.
    #[n(1)]
    At(#[n(0)] usize),
}

/// The row that a source has last sent for an event. Its encoding is stored, so it can never gain a field.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceRow {
    pub event_time: Timestamp,
    /// The latest created time that a row has had; [`Timestamp::MIN`] if none had its own.
    pub created_time: Timestamp,
    /// The columns of the last row. The other hashes are from earlier ones.
    pub supplied: ColumnSet,
    /// The [`value_hash`] of each stored column; `None` if no source has supplied it.
    pub hashes: Vec<Option<u64>>,
}

impl Writer {
    /// Whether its rows correct the past of their events, instead of adding a last version.
    pub const fn merges(self) -> bool {
        matches!(self, Self::Merge | Self::Restore)
    }
}

impl SourceRow {
    /// The state before the first row, and after a deletion by the source.
    pub fn none() -> Self {
        Self {
            event_time: Timestamp::MIN,
            created_time: Timestamp::MIN,
            supplied: ColumnSet::default(),
            hashes: Vec::new(),
        }
    }

    /// The hash of the column at this position, if a source has supplied it.
    pub fn hash(&self, position: usize) -> Option<u64> {
        self.hashes.get(position).copied().flatten()
    }
}

/// A hash that is the same after a column is widened. It is stored, so it must never change.
pub fn value_hash(value: &Value) -> u64 {
    let wide = match value {
        Value::Int32(number) => &Value::Int64(i64::from(*number)),
        Value::Float32(number) => &Value::Float64(f64::from(*number)),
        other => other,
    };
    let mut hasher = Sha256::new();
    match wide.content() {
        Content::Null => hasher.update([0]),
        Content::Bits(bits) => hasher.update(bits.to_be_bytes()),
        Content::Text(text) => hasher.update(text),
        Content::Bytes(bytes) => hasher.update(bytes),
    }
    hasher.update([wide.data_type().map_or(u8::MAX, |it| it.tag())]);
    let digest = hasher.finalize();
    digest[..8]
        .iter()
        .fold(0, |hash, byte| (hash << 8) | u64::from(*byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hash_survives_widening_and_distinguishes_types() {
        assert_eq!(value_hash(&Value::Int32(-3)), value_hash(&Value::Int64(-3)));
        assert_eq!(value_hash(&Value::Float32(0.5)), value_hash(&Value::Float64(0.5)));
        assert_ne!(value_hash(&Value::Int64(0)), value_hash(&Value::Float64(0.0)));
        // The first bytes of `printf '\x00\xff' | sha256sum`.
        assert_eq!(value_hash(&Value::Null), 0x06eb_7d6a_69ee_19e5);
    }
}
