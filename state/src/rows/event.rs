//! Event updates and deletions. If a view declares an event key, rows with the same key are versions of one event. The most
//! recently created version is current: columns and windows use only that one.
//!
//! Invariant: in such a view, history holds exactly the current versions. All other versions except deletions are stored under
//! [`crate::Key::Replaced`], so that point-in-time reads find the version that was current then.

pub mod uploads;

use serde::{Deserialize, Serialize};

use crate::catalog::joined_values::{FIELD_VALUES_MAX, JoinedValues};
use crate::id::Timestamp;
use crate::row::RowVersion;
use crate::rows::derivation::LogTime;
use crate::rows::event_rules::SourceRow;
use crate::rows::last_copies::RecoveryNotes;
use crate::rows::read::RowVisibility;
use crate::rows::tie_rank::entry_index;

/// Maximum retained versions per event; older ones are dropped.
pub const VERSIONS_MAX: usize = 100;
const _: () = assert!(FIELD_VALUES_MAX >= 2 * VERSIONS_MAX);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct EventVersion {
    /// The row that reports it.
    pub row: RowVersion,
    pub deleted: bool,
}

/// The versions of one event, oldest first.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Event {
    versions: Vec<EventVersion>,
    /// In a [derived](crate::rows::derivation) view, the state of the stream's event that it follows.
    #[serde(skip)]
    pub derived_from: Option<LogTime>,
    /// Set once a row without a created time meets several versions. Since cluster version 4.
    #[serde(skip)]
    pub uploads: Option<Box<uploads::Uploads>>,
    /// What lets a stream [recover](crate::rows::last_copies) the event from its views. Since cluster version 5.
    #[serde(skip)]
    pub notes: Option<Box<RecoveryNotes>>,
    /// In a stream with [rules](crate::rows::event_rules), the row that a source has last sent. Since cluster version 5.
    #[serde(skip)]
    pub source_row: Option<Box<SourceRow>>,
    /// In a stream, what its views have looked up for the event. Since cluster version 5.
    #[serde(skip)]
    pub joined: JoinedValues,
}

/// When an entity's event in a view was last replaced. Reads as of a later time need only history.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replacement {
    /// When the replacing version was created.
    pub created_time: Timestamp,
    /// The log index of the replacing version.
    pub log_index: u64,
}

impl EventVersion {
    /// The order of versions: by created time, then by position in the log. A [deferred](uploads::DeferredDeletion) deletion shares the
    /// position of the row after it.
    const fn rank(&self) -> (Timestamp, u64, u32, bool) {
        (
            self.row.created_time,
            entry_index(self.row),
            self.row.ordinal,
            !self.deleted,
        )
    }
}

impl Event {
    #[inline]
    pub fn versions(&self) -> &[EventVersion] {
        &self.versions
    }

    #[inline]
    pub fn current(&self) -> Option<&EventVersion> {
        self.versions.last()
    }

    /// Whether it has a field that the positional encoding omits.
    pub const fn has_extensions(&self) -> bool {
        let Self {
            versions: _,
            derived_from,
            uploads,
            notes,
            source_row,
            joined,
        } = self;
        derived_from.is_some()
            || uploads.is_some()
            || notes.is_some()
            || source_row.is_some()
            || !joined.is_empty()
    }

    /// Whether a version has an event time of at least `oldest`. If not, some replicas may have deleted the event.
    pub fn is_retained(&self, oldest: Timestamp) -> bool {
        self.event_times().any(|time| time >= oldest)
    }

    /// The event times of its versions, including the [lost](Self::lost) ones.
    pub fn event_times(&self) -> impl Iterator<Item = Timestamp> {
        let lost = self.lost().iter().map(|version| version.row);
        let stored = self.versions.iter().map(|version| version.row);
        stored.chain(lost).map(|row| row.event_time)
    }

    /// The version that was current as of a read.
    pub(crate) fn current_as_of(&self, visibility: &RowVisibility) -> Option<&EventVersion> {
        let mut newest_first = self.versions.iter().rev();
        newest_first.find(|version| visibility.is_visible(version.row))
    }

    /// Drops the version at this position of [`Self::versions`].
    pub fn remove(&mut self, position: usize) {
        self.versions.remove(position);
    }

    /// Adds a version. Returns the one that had to be dropped because of [`VERSIONS_MAX`].
    pub fn insert(&mut self, version: EventVersion) -> Option<EventVersion> {
        let index = self
            .versions
            .partition_point(|existing| existing.rank() < version.rank());
        self.versions.insert(index, version);
        (self.versions.len() > VERSIONS_MAX).then(|| self.versions.remove(0))
    }
}

impl Replacement {
    /// The larger created time and the larger log index of the two.
    #[must_use]
    pub fn fieldwise_max(self, other: Self) -> Self {
        Self {
            created_time: self.created_time.max(other.created_time),
            log_index: self.log_index.max(other.log_index),
        }
    }
}
