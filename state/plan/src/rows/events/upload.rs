//! Decides which rows without a created time are repeats, by their order in their upload.
//!
//! An upload has a cursor in the versions of each event. A row repeats the first equal version at or after the cursor, and otherwise
//! becomes the current version. For example, with the stored versions A, B and C, the upload A, B changes nothing, and B, A ends with A.
//!
//! A deletion has no values to compare. If an upload's rows for a recreated event begin with one, only the next row shows whether it is
//! a repeat. Unless that row is in the same log entry, the deletion is applied provisionally.
//!
//! Invariant: an upload's rows end up as a subsequence of the versions, so repeating it changes no value, unless it only deletes.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};

use covey_state::entity::EntityKey;
use covey_state::machine::request::RequestId;
use covey_state::row::{IncomingRow, Row};
use covey_state::rows::event::EventVersion;
use covey_state::rows::event::uploads::{ProvisionalDeletion, fingerprint, short_hash};
use covey_state::rows::read::event_of;

use super::{EventUpdate, Events, repeats};
use crate::rows::identity::RowIdentity;
use crate::rows::{Batch, PushInput, ValidRow};

/// The part of an upload that is in one log entry.
pub(super) struct UploadPart<'a> {
    id: u64,
    identity: &'a RowIdentity,
    rows: &'a [IncomingRow],
    fingerprint: OnceCell<u64>,
    /// The ordinals of the deletions whose next row repeats a version that follows a stored deletion.
    repeated_deletions: BTreeSet<u32>,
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
        let mut repeated_deletions = BTreeSet::new();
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
                && update.next_equal(identity, next, Some(deletion)).is_some()
            {
                repeated_deletions.insert(row.ordinal);
            }
        }
        Self {
            id,
            identity,
            rows: incoming.rows,
            fingerprint: OnceCell::new(),
            repeated_deletions,
        }
    }

    /// Applies a row with values. Returns whether it added a version.
    pub(super) fn write(&self, update: &mut EventUpdate, mut row: Row) -> bool {
        let uploads = update.event.uploads.as_mut();
        let provisional = uploads.and_then(|it| it.provisional.take_if(|it| it.upload == self.id));
        let cursor = update.event.cursor(self.id);
        let known = update.repeated_version(self.identity, &mut row, false);
        let Some(repeated) = known.and_then(|_| update.next_equal(self.identity, &row, cursor)) else {
            let added = update.add_newest(row, false);
            update.event.set_cursor(self.id, added);
            return true;
        };
        update.event.set_cursor(self.id, repeated);
        let is_restored = provisional.is_some_and(|deletion| update.undo(deletion, &row));
        let current = update.event.current().copied();
        let is_current =
            update.next_equal(self.identity, &row, current).is_some() || update.is_in_effect(&row);
        update.superseded = (!is_current).then_some(row.ordinal);
        is_restored
    }

    /// Applies a deletion. Returns whether it added a version.
    pub(super) fn delete(&self, update: &mut EventUpdate, row: Row) -> bool {
        let cursor = update.event.cursor(self.id);
        let Some(repeated) = update.event.next_deletion(cursor) else {
            let added = update.add_newest(row, true);
            update.event.set_cursor(self.id, added);
            return true;
        };
        update.event.set_cursor(self.id, repeated);
        let is_live = update.event.current().is_some_and(|it| !it.deleted);
        if is_live && cursor.is_none() && !self.repeated_deletions.contains(&row.ordinal) {
            let deletion = ProvisionalDeletion {
                row: update.add_newest(row, true).row,
                upload: self.id,
                entry: self.entry(),
            };
            update.event.uploads.get_or_insert_default().provisional = Some(deletion);
            return true;
        }
        if let Some(deletion) = update
            .event
            .uploads
            .as_mut()
            .and_then(|it| it.provisional.as_mut())
            && deletion.entry == self.entry()
        {
            deletion.upload = self.id;
        }
        update.superseded = is_live.then_some(row.ordinal);
        false
    }

    fn entry(&self) -> u64 {
        *self.fingerprint.get_or_init(|| fingerprint(self.rows))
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

    /// Restores the version before a deletion of an earlier log entry, unless the event has changed since. It adds a copy at the
    /// position of `row`, because training sets that saw the deletion must rebuild.
    fn undo(&mut self, deletion: ProvisionalDeletion, row: &Row) -> bool {
        let [.., previous, current] = self.event.versions() else {
            return false;
        };
        let applies = current.row == deletion.row && deletion.row.log_index < row.log_index;
        let Some(previous) = self.row_of(previous).filter(|_| applies) else {
            return false;
        };
        let copy = Row {
            log_index: row.log_index,
            ordinal: row.ordinal,
            partial: None,
            ..previous.clone()
        };
        let added = self.add_newest(copy, false);
        let uploads = self.event.uploads.get_or_insert_default();
        uploads.undone.extend([deletion.row, added.row]);
        true
    }
}
