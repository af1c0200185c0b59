//! The progress of sources since cluster version 3: readers advance marks independently, and report their health and lag.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::{Mark, Review, ReviewChange};
use crate::id::Timestamp;

/// Maximum number of lanes. A topic's partitions are divided among lanes, and each lane is read by one node.
pub const LANES_MAX: u32 = 16;
/// Maximum size of [`Mark::data`], in bytes.
pub const MARK_DATA_BYTES_MAX: usize = 16 << 10;
/// Maximum number of mark errors that are copied to the source's record.
pub const LISTED_ERRORS_MAX: usize = 10;
/// Maximum number of distinct skip reasons; further ones are counted as `other`.
pub const SKIP_REASONS_MAX: usize = 32;
/// Maximum number of warnings that a source keeps; the oldest are dropped.
pub const WARNINGS_MAX: usize = 10;

/// Why a file or partition is not read. The message must not quote row values.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub enum MarkIssue {
    /// An error, which the reader retries.
    #[n(0)]
    Failed(#[n(0)] String),
    /// The reader ignores the file, for instance because of its format.
    #[n(1)]
    Skipped(#[n(0)] String),
}

/// Counts of rows, messages and table changes.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, Encode, Decode)]
pub struct Counts {
    /// Rows that are in the view, including deletions and rows that it already contained.
    #[n(0)]
    pub stored: u64,
    /// Rows and messages that were rejected.
    #[n(1)]
    pub dead_lettered: u64,
    /// The stored rows that delete an event.
    #[n(2)]
    pub deleted: u64,
    /// The stored rows that update an event.
    #[n(3)]
    pub corrected: u64,
    /// Rows and messages that were skipped on purpose, by a short, fixed reason such as `tombstone`.
    #[n(4)]
    pub skipped: BTreeMap<String, u64>,
    /// Table changes that an append-only source did not apply.
    #[n(5)]
    pub unapplied: u64,
    /// Describes the last of these changes; empty if there is none.
    #[n(6)]
    pub last_unapplied: String,
}

/// How far a reader is behind its source.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, Encode, Decode)]
pub struct Lag {
    /// The number of unread items.
    #[n(0)]
    pub pending: u64,
    /// The kind of these items.
    #[n(1)]
    pub unit: LagUnit,
    /// The age of the oldest one, in microseconds.
    #[n(2)]
    pub micros: i64,
    /// Whether older input may be unread, because the reader has not seen all of it since its start or an outage. Since cluster version 5.
    #[cbor(n(3), skip_if = "crate::machine::request::is_false")]
    #[serde(skip)]
    pub is_lower_bound: bool,
}

/// What [`Lag::pending`] counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, Encode, Decode)]
#[cbor(index_only)]
pub enum LagUnit {
    #[default]
    #[n(0)]
    Files,
    /// Kafka messages.
    #[n(1)]
    Messages,
    /// Table versions.
    #[n(2)]
    Versions,
}

/// The last report from the reader of a lane.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct LaneStatus {
    /// When it was received.
    #[n(0)]
    pub reported_at: Timestamp,
    /// The error that stops the reader; empty if none.
    #[n(1)]
    pub error: String,
    /// The reader's lag. A reader of several lanes reports it for the first one.
    #[n(2)]
    pub lag: Lag,
}

/// The part of a source's status that exists since cluster version 3.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, Encode, Decode)]
pub struct SourceStatus {
    /// The log index at which the declaration last changed; 0 if that was before version 3.
    #[n(0)]
    pub declared_index: u64,
    /// When that was; or else when the first report arrived.
    #[n(1)]
    pub declared_at: Option<Timestamp>,
    /// The totals since version 3. The record's `rows` and `refused` also cover earlier versions.
    #[n(2)]
    pub counts: Counts,
    /// The readers by lane.
    #[n(3)]
    pub lanes: BTreeMap<u32, LaneStatus>,
    /// When a reader last reported without an error.
    #[n(4)]
    pub polled_at: Option<Timestamp>,
    /// The number of marks with [`MarkIssue::Failed`].
    #[n(5)]
    pub failed_marks: u64,
    /// The number of marks with [`MarkIssue::Skipped`].
    #[n(6)]
    pub skipped_marks: u64,
    /// The errors of up to [`LISTED_ERRORS_MAX`] failed marks, by mark name.
    #[n(7)]
    pub errors: BTreeMap<String, String>,
    /// The latest distinct warnings under the current declaration, oldest first, since cluster version 4.
    #[n(8)]
    #[cbor(skip_if = "Vec::is_empty")]
    #[serde(skip)]
    pub warnings: Vec<String>,
    /// The unit that was first inferred for the numeric timestamps of each column of a topic, since cluster version 4.
    #[n(9)]
    #[cbor(skip_if = "BTreeMap::is_empty")]
    #[serde(skip)]
    pub units: BTreeMap<String, String>,
    /// Mass deletions and changed declarations, since cluster version 5.
    #[n(10)]
    #[cbor(skip_if = "Review::is_empty")]
    #[serde(skip)]
    pub review: Review,
}

/// A compare-and-set on one mark.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct MarkChange {
    /// The mark that must be stored; `None` if there must be none.
    #[n(0)]
    pub from: Option<Mark>,
    /// The new mark; `None` deletes it.
    #[n(1)]
    pub to: Option<Mark>,
}

/// A reader's progress. It is applied only if the declaration and all the marks are as the reader expects.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, Encode, Decode)]
pub struct Advance {
    /// See [`super::SourceRecord::id`].
    #[n(0)]
    pub id: u64,
    /// See [`SourceStatus::declared_index`].
    #[n(1)]
    pub declared_index: u64,
    /// The changes, by file path or partition number.
    #[n(2)]
    pub marks: BTreeMap<String, MarkChange>,
    /// The counts since the previous marks.
    #[n(3)]
    pub counts: Counts,
    /// The reader's lanes, in ascending order.
    #[n(4)]
    pub lanes: Vec<u32>,
    /// See [`LaneStatus::error`].
    #[n(5)]
    pub error: String,
    /// See [`LaneStatus::lag`].
    #[n(6)]
    pub lag: Lag,
    /// See [`super::SourceRecord::unreadable`]; empty leaves it unchanged.
    #[n(7)]
    pub unreadable: String,
    /// Additions to [`SourceStatus::warnings`], which are ignored before cluster version 4. They must not quote row values.
    #[n(8)]
    #[cbor(skip_if = "Vec::is_empty")]
    #[serde(skip)]
    pub warnings: Vec<String>,
    /// Additions to [`SourceStatus::units`], which are ignored before cluster version 4.
    #[n(9)]
    #[cbor(skip_if = "BTreeMap::is_empty")]
    #[serde(skip)]
    pub units: BTreeMap<String, String>,
    /// Removals from [`SourceStatus::warnings`], which are ignored before cluster version 4.
    #[n(10)]
    #[cbor(skip_if = "Vec::is_empty")]
    #[serde(skip)]
    pub resolved: Vec<String>,
    /// A change of [`SourceStatus::review`], since cluster version 5.
    #[n(11)]
    #[serde(skip)]
    pub review: Option<Box<ReviewChange>>,
}

impl Counts {
    /// Counts skipped rows or messages.
    pub fn skip(&mut self, reason: &str, count: u64) {
        if count == 0 {
            return;
        }
        let has_capacity = self.skipped.len() < SKIP_REASONS_MAX || self.skipped.contains_key(reason);
        let reason = if has_capacity { reason } else { "other" };
        let total = self.skipped.entry(reason.to_owned()).or_default();
        *total = total.saturating_add(count);
    }

    /// Adds later counts.
    pub fn merge(&mut self, later: &Self) {
        self.stored = self.stored.saturating_add(later.stored);
        self.dead_lettered = self.dead_lettered.saturating_add(later.dead_lettered);
        self.deleted = self.deleted.saturating_add(later.deleted);
        self.corrected = self.corrected.saturating_add(later.corrected);
        self.unapplied = self.unapplied.saturating_add(later.unapplied);
        for (reason, count) in &later.skipped {
            self.skip(reason, *count);
        }
        if !later.last_unapplied.is_empty() {
            self.last_unapplied.clone_from(&later.last_unapplied);
        }
    }
}

impl LagUnit {
    /// The unit's name, in the plural.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Files => "files",
            Self::Messages => "messages",
            Self::Versions => "versions",
        }
    }
}

impl SourceStatus {
    /// Whether nothing was recorded yet.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Records a warning as the latest one.
    pub fn warn(&mut self, warning: &str) {
        self.warnings.retain(|known| known != warning);
        if self.warnings.len() >= WARNINGS_MAX {
            self.warnings.remove(0);
        }
        self.warnings.push(warning.to_owned());
    }
}
