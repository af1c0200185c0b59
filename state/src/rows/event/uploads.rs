//! What an event records about recent uploads, so that the result does not depend on how their rows are split into log entries.

use serde::{Deserialize, Serialize};

use super::{Event, EventVersion};
use crate::id::Digest;
use crate::row::{IncomingRow, RowVersion};

/// The maximum number of uploads whose cursors an event keeps. Any other starts again at the oldest version.
const CURSORS_MAX: usize = 4;

/// See [`Event::uploads`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Uploads {
    /// By upload ID, the version that its last row repeated or added. The most recent upload is last.
    cursors: Vec<(u64, EventVersion)>,
    pub provisional: Option<ProvisionalDeletion>,
    /// The provisional deletions that were undone, and the copies that undid them.
    pub undone: Vec<RowVersion>,
}

/// A deletion that is undone if its upload's next row for the event shows it to be a repeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProvisionalDeletion {
    pub row: RowVersion,
    pub upload: u64,
    /// The [`fingerprint`] of its log entry, which identifies the retry of an interrupted upload.
    pub entry: u64,
}

/// A hash of the rows of a log entry.
pub fn fingerprint(rows: &[IncomingRow]) -> u64 {
    short_hash(&postcard::to_extend(rows, Vec::<u8>::new()).unwrap_or_default())
}

/// The first 64 bits of the SHA-256 hash.
pub fn short_hash(bytes: &[u8]) -> u64 {
    let digest = Digest::of(bytes);
    u64::from_be_bytes(std::array::from_fn(|index| digest.as_bytes()[index]))
}

impl Event {
    /// The version that the upload's last row repeated or added.
    pub fn cursor(&self, upload: u64) -> Option<EventVersion> {
        let mut cursors = self.uploads.as_ref()?.cursors.iter();
        cursors.find(|(id, _)| *id == upload).map(|(_, version)| *version)
    }

    /// Moves an upload's cursor. Most events have one version and need none.
    pub fn set_cursor(&mut self, upload: u64, version: EventVersion) {
        if self.versions.len() > 1 {
            let cursors = &mut self.uploads.get_or_insert_default().cursors;
            cursors.retain(|(id, _)| *id != upload);
            if cursors.len() == CURSORS_MAX {
                cursors.remove(0);
            }
            cursors.push((upload, version));
        }
    }

    /// The versions at and after a cursor.
    pub fn versions_from(&self, cursor: Option<EventVersion>) -> &[EventVersion] {
        let is_passed = |it: &EventVersion| cursor.is_some_and(|cursor| it.rank() < cursor.rank());
        &self.versions[self.versions.partition_point(is_passed)..]
    }

    /// The first deletion at or after a cursor that was not undone.
    pub fn next_deletion(&self, cursor: Option<EventVersion>) -> Option<EventVersion> {
        let mut versions = self.versions_from(cursor).iter();
        versions.find(|it| it.deleted && !self.is_undone(it)).copied()
    }

    /// Removes the oldest version that a repeated upload has left, or else the oldest of all. The newest two stay, because they may be
    /// a provisional deletion and the version that it replaced.
    pub(super) fn evict(&mut self) -> EventVersion {
        let older = &self.versions[..self.versions.len() - 2];
        let position = older.iter().position(|it| self.is_undone(it)).unwrap_or(0);
        let evicted = self.versions.remove(position);
        if let Some(uploads) = &mut self.uploads {
            uploads.undone.retain(|it| *it != evicted.row);
        }
        evicted
    }

    fn is_undone(&self, version: &EventVersion) -> bool {
        self.uploads
            .as_ref()
            .is_some_and(|it| it.undone.contains(&version.row))
    }
}
