//! The point in time at which features are read, and which rows were known by then.
//!
//! Invariant: with [`Cutoff::Before`], neither columns nor windows use a row that became known at or after the read time.

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::id::Timestamp;
use crate::machine::version::{ClusterFeature, ClusterVersion};
use crate::row::Row;
use crate::rows::tie_rank::entry_index;

/// Whether a read sees events at exactly the read time, and rows that became known after it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize, Encode, Decode)]
#[cbor(index_only)]
pub enum Cutoff {
    /// Every row with an event time up to and including the read time, whenever it was created. Used at cluster version 1.
    #[default]
    #[n(0)]
    UpTo,
    /// Only rows that occurred and were known before the read time.
    #[n(1)]
    Before,
}

impl Cutoff {
    /// Whether it is the cutoff of release 0.1, which records omit.
    pub(crate) fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// The cutoff of new reads in a cluster at `version`.
    pub fn of(version: ClusterVersion) -> Self {
        if version.lacks(ClusterFeature::StrictAsOf) {
            Self::UpTo
        } else {
            Self::Before
        }
    }

    /// The read time for a read as of `at`.
    pub const fn as_of(self, at: Timestamp) -> ReadTime {
        match self {
            Self::UpTo => ReadTime::AsOf(at),
            Self::Before => ReadTime::Before(at),
        }
    }

    /// The read time for a read as of now, which is `at`.
    pub const fn now(self, at: Timestamp) -> ReadTime {
        match self {
            Self::UpTo => ReadTime::Now(at),
            Self::Before => ReadTime::Before(at),
        }
    }
}

/// The point in time at which an entity is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ReadTime {
    /// [`Cutoff::UpTo`]: its current row, whatever that row's event time, with windows that end at this time.
    Now(Timestamp),
    /// [`Cutoff::UpTo`]: the state at this event time.
    AsOf(Timestamp),
    /// [`Cutoff::Before`]: rows whose event time and created time are both before this.
    Before(Timestamp),
    /// Rows whose event time is before the first time, and whose created time is before the second, later one. Since cluster version 4.
    Late(Timestamp, Timestamp),
}

impl ReadTime {
    /// The read for an event that occurred at this time, and arrived at `arrival`. It also knows the earlier events that had arrived by then.
    #[must_use]
    pub fn arriving_at(self, arrival: Timestamp) -> Self {
        match self {
            Self::Before(at) if arrival > at => Self::Late(at, arrival.plus_micros(1)),
            Self::Now(_) | Self::AsOf(_) | Self::Before(_) | Self::Late(..) => self,
        }
    }

    /// The time that windows end at and that a row's age is measured at.
    pub const fn at(self) -> Timestamp {
        match self {
            Self::Now(at) | Self::AsOf(at) | Self::Before(at) | Self::Late(at, _) => at,
        }
    }

    /// Whether `row` can be the current row at this time.
    pub fn sees(self, row: &Row) -> bool {
        match self {
            Self::Now(_) => true,
            Self::AsOf(_) | Self::Before(_) | Self::Late(..) => {
                row.event_time <= self.newest() && self.knows(row.created_time)
            }
        }
    }

    /// The newest event time that a window may hold.
    pub(super) const fn newest(self) -> Timestamp {
        match self {
            Self::Now(at) | Self::AsOf(at) => at,
            Self::Before(at) | Self::Late(at, _) => at.plus_micros(-1),
        }
    }

    /// Whether a row that was created at `created` was known.
    pub(super) fn knows(self, created: Timestamp) -> bool {
        match self {
            Self::Now(_) | Self::AsOf(_) => true,
            Self::Before(at) | Self::Late(_, at) => created < at,
        }
    }
}

/// The point in time, and in the log, that a read refers to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AsOf {
    pub read_time: ReadTime,
    /// Only rows up to this log index are used; `None` for all rows.
    pub through: Option<u64>,
}

impl AsOf {
    /// Reads every row that is stored.
    pub const EVERYTHING: Self = Self {
        read_time: ReadTime::AsOf(Timestamp::MAX),
        through: None,
    };

    /// Whether the log contained the row at that index.
    pub(super) fn includes(self, row: &Row) -> bool {
        self.through
            .is_none_or(|through| entry_index(row.version()) <= through)
    }
}
