//! What an event records about recent uploads, so that the result does not depend on how their rows are split into log entries.

use serde::{Deserialize, Serialize};

use super::{Event, EventVersion};
use crate::id::{Digest, Timestamp};

/// The maximum number of uploads whose cursors an event keeps. Any other starts again at the oldest version.
const CURSORS_MAX: usize = 4;
/// The maximum number of deferred deletions per event. The oldest is dropped, because an abandoned upload never concludes its own.
const DEFERRED_MAX: usize = 64;

/// See [`Event::uploads`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Uploads {
    /// By upload ID, the version that its last row repeated or added. The most recent upload is last.
    cursors: Vec<(u64, EventVersion)>,
    /// Oldest first, and at most one per upload.
    deferred: Vec<DeferredDeletion>,
}

/// A deletion that may be a repeat. It waits for its upload's next row for the event, or else for the upload's end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeferredDeletion {
    pub upload: u64,
    /// See [`crate::rows::marks::Deferral`].
    pub request: u64,
    pub event_time: Timestamp,
    /// Whether another upload has had a row for the event since. That one may have resumed this one.
    pub is_continued: bool,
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

    /// The first deletion at or after a cursor.
    pub fn next_deletion(&self, cursor: Option<EventVersion>) -> Option<EventVersion> {
        self.versions_from(cursor).iter().find(|it| it.deleted).copied()
    }

    pub fn defer(&mut self, deletion: DeferredDeletion) {
        let deferred = &mut self.uploads.get_or_insert_default().deferred;
        deferred.retain(|it| it.upload != deletion.upload);
        if deferred.len() == DEFERRED_MAX {
            deferred.remove(0);
        }
        deferred.push(deletion);
    }

    pub fn has_deferred(&self, upload: u64) -> bool {
        let mut deferred = self.uploads.iter().flat_map(|it| &it.deferred);
        deferred.any(|it| it.upload == upload)
    }

    /// Notes another row of an upload, and takes the deletion that waited for it.
    pub fn continue_upload(&mut self, upload: u64) -> Option<DeferredDeletion> {
        let deferred = &mut self.uploads.as_mut()?.deferred;
        deferred.iter_mut().for_each(|it| it.is_continued = true);
        let position = deferred.iter().position(|it| it.upload == upload)?;
        Some(deferred.remove(position))
    }

    /// Removes the deletions that a request deferred. Returns whether one applies at the end of `upload`, which is the request's own or
    /// has resumed it.
    pub fn conclude_upload(&mut self, upload: u64, request: u64) -> bool {
        let Some(uploads) = &mut self.uploads else {
            return false;
        };
        let mut own = uploads.deferred.iter().filter(|it| it.request == request);
        let applies = own.any(|it| it.upload == upload || !it.is_continued);
        uploads.deferred.retain(|it| it.request != request);
        applies
    }

    /// An event with only the deferred deletions and the notes of this one, which must outlast the erasure of versions.
    #[must_use]
    pub fn without_versions(&self) -> Self {
        let mut event = Self {
            notes: self.notes.clone(),
            joined: self.joined.clone(),
            ..Self::default()
        };
        for deletion in self.uploads.iter().flat_map(|it| &it.deferred) {
            event.defer(*deletion);
        }
        event
    }
}
