//! Decides which rows without a created time are repeats, by their order in their upload.
//!
//! An upload has a cursor in the versions of each event. A row repeats the first equal version at or after the cursor, and otherwise
//! becomes the current version. For example, with the stored versions A, B and C, the upload A, B changes nothing, and B, A ends with A.
//!
//! A deletion has no values to compare. If an upload's rows for a recreated event begin with one, only the next row shows whether it is
//! a repeat. Unless that row is in the same log entry, the deletion is deferred until the row arrives or the upload ends.
//!
//! Invariant: an upload's rows end up as a subsequence of the versions, so repeating it changes no value, unless it only deletes.

use std::collections::BTreeMap;

use covey_state::entity::EntityKey;
use covey_state::machine::request::RequestId;
use covey_state::row::{Row, RowVersion};
use covey_state::rows::event::EventVersion;
use covey_state::rows::event::uploads::{DeferredDeletion, short_hash};
use covey_state::rows::marks::Deferral;
use covey_state::rows::read::event_of;

use super::{EventUpdate, Events, repeats};
use crate::rows::identity::RowIdentity;
use crate::rows::{Batch, PushInput, ValidRow};

/// The part of an upload that is in one log entry.
pub(super) struct UploadPart<'a> {
    id: u64,
    identity: &'a RowIdentity,
    deferral: Option<Deferral>,
    /// By ordinal, the deletions whose event has a later row here, each with whether that row repeats a version after a stored deletion.
    followed: BTreeMap<u32, bool>,
    /// The ordinals of the deletions that were deferred.
    pub(super) deferred: Vec<u32>,
}

impl<'a> UploadPart<'a> {
    pub(super) fn new(
        events: &Events,
        batch: &Batch,
        incoming: &PushInput<'a>,
        identity: &'a RowIdentity,
        positions: &[usize],
    ) -> Self {
        let id = match (incoming.marks.upload, incoming.request) {
            (Some(upload), _) => upload.id,
            (None, RequestId::Unique(id, _)) => short_hash(&id.to_be_bytes()),
            (None, RequestId::Producer(name, sequence, _)) => {
                short_hash(format!("{name}:{sequence}").as_bytes())
            }
        };
        let mut followed = BTreeMap::new();
        let mut next_rows: BTreeMap<(usize, EntityKey), &Row> = BTreeMap::new();
        for ValidRow { entity, row } in batch.rows.iter().rev() {
            if incoming.deleted.is_empty() || incoming.marks.has_created_time(row) {
                continue;
            }
            let key = (
                *entity,
                event_of(row, Some(positions)).unwrap_or(EntityKey(Vec::new())),
            );
            if !incoming.deleted.contains(&row.ordinal) {
                next_rows.insert(key, row);
            } else if let (Some(update), Some(next)) = (events.get(&key), next_rows.get(&key))
                && let Some(deletion) = update.event.next_deletion(None)
            {
                followed.insert(
                    row.ordinal,
                    update.next_equal(identity, next, Some(deletion)).is_some(),
                );
            }
        }
        Self {
            id,
            identity,
            deferral: incoming.marks.upload.and_then(|it| it.deferral),
            followed,
            deferred: Vec::new(),
        }
    }

    /// Applies a row with values. Returns whether it added a version.
    pub(super) fn write(&self, update: &mut EventUpdate, mut row: Row) -> bool {
        let cursor = update.event.cursor(self.id);
        if let Some(deletion) = update.event.continue_upload(self.id)
            && update.next_equal(self.identity, &row, cursor).is_none()
        {
            update.delete_before(deletion, &row);
        }
        let known = update.repeated_version(self.identity, &mut row, false);
        let Some(repeated) = known.and_then(|_| update.next_equal(self.identity, &row, cursor)) else {
            let added = update.add_newest(row, false);
            update.event.set_cursor(self.id, added);
            return true;
        };
        update.event.set_cursor(self.id, repeated);
        let current = update.event.current().copied();
        let is_current =
            update.next_equal(self.identity, &row, current).is_some() || update.is_in_effect(&row);
        update.superseded = (!is_current).then_some(row.ordinal);
        false
    }

    /// Applies a deferred deletion before a row with a created time, which cannot show it to be a repeat.
    pub(super) fn before_timed(&self, update: &mut EventUpdate, row: &Row) {
        if let Some(deletion) = update.event.continue_upload(self.id) {
            update.delete_before(deletion, row);
        }
    }

    /// Applies a deletion. Returns whether it added a version.
    pub(super) fn delete(&mut self, update: &mut EventUpdate, row: Row) -> bool {
        let is_live = update.event.current().is_some_and(|it| !it.deleted);
        if let Some(Deferral::Conclude(request)) = self.deferral {
            return update.event.conclude_upload(self.id, request)
                && is_live
                && self.add_deletion(update, row);
        }
        let cursor = update.event.cursor(self.id);
        let Some(repeated) = update.event.next_deletion(cursor) else {
            return self.add_deletion(update, row);
        };
        if is_live && cursor.is_none() {
            match (self.followed.get(&row.ordinal).copied(), self.deferral) {
                (Some(true), _) => {}
                (None, Some(Deferral::Allow(request))) => {
                    update.event.defer(DeferredDeletion {
                        upload: self.id,
                        request,
                        event_time: row.event_time,
                        is_continued: false,
                    });
                    self.deferred.push(row.ordinal);
                }
                (Some(false) | None, _) => return self.add_deletion(update, row),
            }
        }
        update.event.set_cursor(self.id, repeated);
        update.superseded = (is_live && !update.event.has_deferred(self.id)).then_some(row.ordinal);
        false
    }

    fn add_deletion(&self, update: &mut EventUpdate, row: Row) -> bool {
        let added = update.add_newest(row, true);
        update.event.set_cursor(self.id, added);
        true
    }
}

impl EventUpdate {
    /// The first version at or after a cursor that a row repeats.
    fn next_equal(
        &self,
        identity: &RowIdentity,
        row: &Row,
        cursor: Option<EventVersion>,
    ) -> Option<EventVersion> {
        let rows = self.with_times_of(row, false);
        let is_equal = |version: &&EventVersion| {
            !version.deleted
                && rows
                    .iter()
                    .any(|old| old.version() == version.row && repeats(identity, &rows, old, row))
        };
        self.event.versions_from(cursor).iter().find(is_equal).copied()
    }

    /// Applies a deferred deletion at the log position of the `next` row, because training sets of earlier positions must rebuild.
    fn delete_before(&mut self, deletion: DeferredDeletion, next: &Row) {
        if let Some(current) = self.event.current().filter(|it| !it.deleted) {
            let row = RowVersion {
                event_time: deletion.event_time,
                created_time: deletion.event_time.max(current.row.created_time),
                ..next.version()
            };
            self.event.insert(EventVersion { row, deleted: true });
        }
    }
}
