//! The clock record of a group: its time, its cluster version, and when the next scheduled deletion is due.
//!
//! It is the one record that every entry reads and writes.

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::id::Timestamp;
use crate::machine::version::{ClusterFeature, ClusterVersion};
use crate::record::{Record, WrongKind};

/// The record stored under [`crate::Key::Clock`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct GroupClock {
    /// The maximum timestamp of any entry.
    #[n(0)]
    pub now: Timestamp,
    /// See [`ClusterVersion`].
    #[n(1)]
    pub version: ClusterVersion,
    /// No scheduled deletion is due before this time.
    #[n(2)]
    pub next_due: Timestamp,
    /// Whether responses from cluster version 1 remain under [`crate::Key::Request`].
    #[n(3)]
    pub has_early_responses: bool,
    /// When the group was upgraded to version 2.
    #[n(4)]
    #[cbor(skip_if = "Timestamp::is_default")]
    #[serde(skip)]
    pub raised_at: Timestamp,
    /// The index of the last entry that erased an entity, or 0. The entity must be purged from files and logs up to this index.
    #[n(5)]
    #[cbor(skip_if = "is_zero")]
    #[serde(skip)]
    pub erased: u64,
    /// Whether the group rejects writes because another cluster has taken over.
    #[n(6)]
    #[cbor(skip_if = "crate::machine::request::is_false")]
    #[serde(skip)]
    pub is_fenced: bool,
    /// Whether the group's suppression list has ever had an entry. Until then, writes do not read it.
    #[n(7)]
    #[cbor(skip_if = "crate::machine::request::is_false")]
    #[serde(skip)]
    pub has_suppressions: bool,
    /// The deletions of whole views and loads, whose disk space each replica reclaims. Since cluster version 4.
    #[n(8)]
    #[serde(skip)]
    pub deleted: Option<Deleted>,
    /// Whether rows were rejected or dead letters were deleted since the last erasure. Since cluster version 5.
    #[n(9)]
    #[cbor(skip_if = "crate::machine::request::is_false")]
    #[serde(skip)]
    pub has_discarded: bool,
}

/// The bulk deletions of a group so far.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Encode, Decode)]
pub struct Deleted {
    /// The log index of the last one.
    #[n(0)]
    pub index: u64,
    #[n(1)]
    pub at: Timestamp,
    /// An estimate of the bytes that all of them have deleted, before compression.
    #[n(2)]
    pub bytes: u64,
}

#[allow(
    clippy::trivially_copy_pass_by_ref,
    reason = "the encoder passes fields by reference"
)]
const fn is_zero(index: &u64) -> bool {
    *index == 0
}

impl GroupClock {
    /// The clock of a group that has applied no entry yet.
    pub const START: Self = Self::legacy(Timestamp::MIN);

    /// The clock of a group at version 1, which stored only the time.
    const fn legacy(now: Timestamp) -> Self {
        Self {
            now,
            version: ClusterVersion::V1,
            next_due: Timestamp::MAX,
            has_early_responses: false,
            raised_at: Timestamp::MIN,
            erased: 0,
            is_fenced: false,
            has_suppressions: false,
            deleted: None,
            has_discarded: false,
        }
    }

    /// Whether the group's log or files may hold rows that its state lacks, and that no erasure has purged.
    pub fn may_have_remnants(&self) -> bool {
        self.has_discarded
            || self.deleted.is_some_and(|it| it.index > self.erased)
            || self.version.lacks(ClusterFeature::TargetedErasure)
    }
}

impl From<GroupClock> for Record {
    fn from(clock: GroupClock) -> Self {
        if clock.version.lacks(ClusterFeature::NumberedFields) {
            Self::Time(clock.now)
        } else {
            Self::Clock(clock)
        }
    }
}

impl TryFrom<Record> for GroupClock {
    type Error = WrongKind;

    fn try_from(record: Record) -> Result<Self, WrongKind> {
        match record {
            Record::Time(now) => Ok(Self::legacy(now)),
            Record::Clock(clock) => Ok(clock),
            _ => Err(WrongKind { expected: "Clock" }),
        }
    }
}
