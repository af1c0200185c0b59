//! The stored versions of events that change events depend on.

use std::collections::BTreeMap;
use std::sync::Arc;

use covey_state::entity::KeyPart;
use covey_state::row::RowVersion;
use covey_state::rows::event::EventVersion;
use covey_state::{Timestamp, Value};

/// A request for the stored version of an event that a change replaces.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lookup {
    /// The row that needs it, which is its key in [`StoredVersions::found`].
    pub row: usize,
    /// The index of the row's message.
    pub message: usize,
    /// The values of the join keys and the event key.
    pub identity: Vec<KeyPart>,
    /// Whether the version's values are needed, rather than only its existence.
    pub needs_values: bool,
    pub(super) position: Position,
}

/// Where a version is among those of its event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Position {
    /// It is the last one before this time. Later ones are from an earlier attempt at the same batch.
    Before(Timestamp),
    /// It precedes the only deletion since this time. Without that, another partition may still have changes to it.
    DeletedSince(Timestamp),
    /// It is the first one, even if that is a deletion.
    First,
}

/// The results of [`super::Draft::lookups`].
#[derive(Debug, Default)]
pub struct StoredVersions {
    /// By [`Lookup::row`].
    pub found: BTreeMap<usize, StoredVersion>,
    /// The maximum size of the values that are copied into the rows of several messages.
    pub copied_bytes_max: usize,
}

/// A version of an event in the view.
#[derive(Debug, Clone)]
pub struct StoredVersion {
    /// Its created time.
    pub created: Timestamp,
    /// Its values by column, if they were needed and are retained.
    pub values: Option<Arc<BTreeMap<String, Value>>>,
}

/// The previous values of a batch exceed its memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Oversized {
    /// The number of leading messages that fit; at least one.
    pub messages: usize,
}

impl Lookup {
    /// The requested one among an event's versions, which are oldest first; `None` if it is missing or a deletion.
    pub fn select(&self, versions: &[EventVersion]) -> Option<RowVersion> {
        let next = match self.position {
            Position::First => return Some(versions.first()?.row),
            Position::Before(at) => versions.partition_point(|version| version.row.created_time < at),
            Position::DeletedSince(at) => {
                // A tombstone deletes the event a second time.
                let is_deletion = |index: &usize| {
                    let earlier = versions[*index - 1];
                    let version = versions[*index];
                    !earlier.deleted && version.deleted && version.row.created_time >= at
                };
                let mut deletions = (1..versions.len()).filter(is_deletion);
                let only = deletions.next()?;
                if deletions.next().is_some() {
                    return None;
                }
                only
            }
        };
        let version = versions.get(next.checked_sub(1)?)?;
        (!version.deleted).then_some(version.row)
    }
}
