//! A feature row: the values of one entity in one view at one event time.

use serde::{Deserialize, Serialize};

use crate::id::Timestamp;
use crate::partial::Partial;
use crate::producer::ProducerId;
use crate::value::Value;

/// The column of a push that marks rows as deletions, in a view with an event key.
pub const DELETED: &str = "deleted";

/// One version of an entity's row. Values follow the columns of the schema version it was written under.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct Row {
    /// The view's schema version, which gives the values their names and types.
    pub schema_version: u32,
    /// When the event occurred.
    pub event_time: Timestamp,
    /// When the row was created, according to the producer; breaks ties on `event_time`.
    pub created_time: Timestamp,
    /// The log index that stored the row; breaks ties on `created_time`.
    pub log_index: u64,
    /// The row's position in its log entry; breaks the last ties.
    pub ordinal: u32,
    /// One value per column of the schema version.
    pub values: Vec<Value>,
    /// The named producer that pushed it; recorded since cluster version 3.
    #[serde(skip)]
    pub producer: Option<ProducerId>,
    /// Set if it is a [partial update](crate::partial), since cluster version 4.
    #[serde(skip)]
    pub partial: Option<Box<Partial>>,
}

/// The columns of a row that a read needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Columns<'a> {
    /// All of them.
    All,
    /// Those at these positions.
    Only(&'a [usize]),
}

impl Columns<'_> {
    /// Whether the column at `position` is needed.
    #[inline]
    pub fn contains(self, position: usize) -> bool {
        match self {
            Self::All => true,
            // Positions are usually sorted.
            Self::Only(positions) => {
                positions.binary_search(&position).is_ok() || positions.contains(&position)
            }
        }
    }
}

/// A row of a push request, not validated yet.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct IncomingRow {
    /// The join keys in the entity's order.
    pub key: Vec<Value>,
    /// When the event occurred.
    pub event_time: Timestamp,
    /// When the row was created, according to the producer.
    pub created_time: Timestamp,
    /// One value per column of the schema version that the command names.
    pub values: Vec<Value>,
}

/// The total order that decides which of two rows of an entity is the current one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RowVersion {
    /// See [`Row::event_time`].
    pub event_time: Timestamp,
    /// See [`Row::created_time`].
    pub created_time: Timestamp,
    /// See [`Row::log_index`].
    pub log_index: u64,
    /// See [`Row::ordinal`].
    pub ordinal: u32,
}

impl RowVersion {
    /// The minimum version.
    pub const OLDEST: Self = Self {
        event_time: Timestamp::MIN,
        created_time: Timestamp::MIN,
        log_index: 0,
        ordinal: 0,
    };

    /// A version that sorts in the opposite order. It is its own inverse.
    pub const fn inverted(self) -> Self {
        Self {
            event_time: Timestamp::from_micros(!self.event_time.micros()),
            created_time: Timestamp::from_micros(!self.created_time.micros()),
            log_index: !self.log_index,
            ordinal: !self.ordinal,
        }
    }

    /// The maximum version with this event time.
    #[inline]
    pub const fn newest_at(event_time: Timestamp) -> Self {
        Self {
            event_time,
            created_time: Timestamp::MAX,
            log_index: u64::MAX,
            ordinal: u32::MAX,
        }
    }
}

impl Row {
    /// A copy with the first `columns` values, which reuses the allocation of `values`.
    #[inline]
    pub fn truncated(&self, columns: usize, mut values: Vec<Value>) -> Self {
        let kept = &self.values[..columns.min(self.values.len())];
        values.clear();
        values.reserve_exact(kept.len());
        kept.iter().for_each(|value| value.copy_to(&mut values));
        let partial = self.partial.clone();
        Self {
            values,
            partial,
            ..*self
        }
    }

    /// Approximate memory use, in bytes.
    pub fn bytes(&self) -> usize {
        let content: usize = self.values.iter().map(Value::content_bytes).sum();
        size_of::<Self>() + size_of_val(self.values.as_slice()) + content
    }

    /// This row's position in the last-write-wins order.
    #[inline]
    pub const fn version(&self) -> RowVersion {
        RowVersion {
            event_time: self.event_time,
            created_time: self.created_time,
            log_index: self.log_index,
            ordinal: self.ordinal,
        }
    }
}

impl IncomingRow {
    /// Whether the join keys of two rows are equal bit for bit.
    pub fn has_same_key(&self, other: &Self) -> bool {
        let mut parts = self.key.iter().zip(&other.key);
        self.key.len() == other.key.len() && parts.all(|(one, other)| one.same_bits(other))
    }
}
