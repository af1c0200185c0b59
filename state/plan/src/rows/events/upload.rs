//! Tracks how far an upload has come in the versions of each event, for the rows that have no created time.
//!
//! An upload has a *cursor* in each event. A row repeats the first equal version at or after the cursor, and otherwise becomes the
//! current version. Either way, the cursor moves there. For example, with the stored versions A, B and C, the upload A, B changes
//! nothing, and B, A ends with A.
//!
//! A deletion has no values to compare. Suppose the versions are A, a deletion and B, and an upload begins with a deletion. If B follows,
//! both are repeats. If anything else or nothing follows, the deletion is new. Unless the next row is in the same log entry, the deletion
//! is *deferred* until that row arrives or the upload ends.
//!
//! Invariant: an upload's rows end up as a subsequence of the versions, so repeating it changes no value, unless it only deletes.

use std::collections::BTreeMap;

use covey_state::machine::request::RequestId;
use covey_state::row::{Row, RowVersion};
use covey_state::rows::event::EventVersion;
use covey_state::rows::event::uploads::{DeferredDeletion, short_hash};
use covey_state::rows::marks::Deferral;

use super::{EventId, EventUpdate, Events, event_id};
use crate::rows::Batch;
use crate::rows::decision::{Form, NextRow, Repeat, Rule, UploadStep, Verdict, Wait, decide};
use crate::rows::identity::RowIdentity;
use crate::rows::write::Write;

/// The part of an upload that is in one log entry.
pub(super) struct UploadPart<'a> {
    id: u64,
    identity: &'a RowIdentity,
    deferral: Option<Deferral>,
    /// By ordinal, the deletions that a row of their event follows in this log entry, if that event has a stored deletion.
    followed: BTreeMap<u32, NextRow>,
}

impl<'a> UploadPart<'a> {
    /// `positions` are those of the event key's columns.
    pub(super) fn new(
        events: &Events,
        batch: &Batch,
        write: &Write<'_>,
        identity: &'a RowIdentity,
        positions: &[usize],
    ) -> Self {
        // A request that names no upload is a whole one.
        let id = match (write.upload(), write.request) {
            (Some(upload), _) => upload.id,
            (None, RequestId::Unique(id, _)) => short_hash(&id.to_be_bytes()),
            (None, RequestId::Producer(name, sequence, _)) => {
                short_hash(format!("{name}:{sequence}").as_bytes())
            }
        };
        let mut part = Self {
            id,
            identity,
            deferral: write.upload().and_then(|it| it.deferral),
            followed: BTreeMap::new(),
        };
        if !write.deleted.is_empty() {
            part.look_ahead(events, batch, write, positions);
        }
        part
    }

    /// Decides a row, and applies the verdict to its event.
    pub(super) fn apply(&self, update: &mut EventUpdate, row: Row, form: Form) -> Verdict {
        if form.is_deletion && !form.has_created_time {
            return self.delete(update, row, form);
        }
        self.resume(update, &row, form);
        if !form.has_created_time {
            return self.write(update, row, form);
        }
        let verdict = decide(&row, Rule::CreatedTime(update.versions(self.identity), form));
        update.apply(verdict, row, form);
        verdict
    }

    /// Fills [`Self::followed`].
    fn look_ahead(&mut self, events: &Events, batch: &Batch, write: &Write<'_>, positions: &[usize]) {
        let mut next_rows: BTreeMap<EventId, &Row> = BTreeMap::new();
        for valid in batch.rows.iter().rev() {
            let form = write.form(&valid.row);
            if form.has_created_time {
                continue;
            }
            let id = event_id(valid, positions);
            if !form.is_deletion {
                next_rows.insert(id, &valid.row);
            } else if let (Some(update), Some(next)) = (events.get(&id), next_rows.get(&id))
                && let Some(deletion) = update.event.next_deletion(None)
            {
                let next = match update.versions(self.identity).next_equal(next, Some(deletion)) {
                    Some(_) => NextRow::Known,
                    None => NextRow::Unknown,
                };
                self.followed.insert(valid.row.ordinal, next);
            }
        }
    }

    /// Settles the deletion that has waited for this `next` row, if there is one.
    fn resume(&self, update: &mut EventUpdate, next: &Row, form: Form) {
        let Some(deletion) = update.event.continue_upload(self.id) else {
            return;
        };
        let step = UploadStep::Resume {
            cursor: update.event.cursor(self.id),
            has_created_time: form.has_created_time,
        };
        if self.decide(update, next, step).is_stored()
            && let Some(current) = update.event.current()
        {
            // It takes the log position of the next row, because training sets of earlier positions must rebuild without it.
            let row = RowVersion {
                event_time: deletion.event_time,
                created_time: deletion.event_time.max(current.row.created_time),
                ..next.version()
            };
            update.event.insert(EventVersion { row, deleted: true });
        }
    }

    /// Applies a row that has values, and no created time.
    fn write(&self, update: &mut EventUpdate, row: Row, form: Form) -> Verdict {
        let cursor = update.event.cursor(self.id);
        let verdict = self.decide(update, &row, UploadStep::Write { cursor });
        let reached = if let Verdict::Repeat(Repeat::Of(repeated)) = verdict {
            let current = update.event.current().copied();
            let is_current = update.versions(self.identity).next_equal(&row, current).is_some();
            let is_superseded = !is_current && !update.is_in_effect(&row);
            update.superseded = is_superseded.then_some(row.ordinal);
            EventVersion {
                row: repeated,
                deleted: false,
            }
        } else {
            update.add_version(verdict, row, form)
        };
        update.event.set_cursor(self.id, reached);
        verdict
    }

    /// Applies a deletion that has no created time.
    fn delete(&self, update: &mut EventUpdate, row: Row, form: Form) -> Verdict {
        let cursor = update.event.cursor(self.id);
        let next = self.followed.get(&row.ordinal).copied();
        let step = match self.deferral {
            Some(Deferral::Conclude(request)) => UploadStep::Conclude {
                is_waiting: update.event.conclude_upload(self.id, request),
            },
            Some(Deferral::Allow(_)) => UploadStep::Delete {
                cursor,
                next: next.unwrap_or(NextRow::Pending),
            },
            None => UploadStep::Delete {
                cursor,
                next: next.unwrap_or(NextRow::Absent),
            },
        };
        let verdict = self.decide(update, &row, step);
        if let (Verdict::Deferred(_), Some(Deferral::Allow(request))) = (verdict, self.deferral) {
            update.event.defer(DeferredDeletion {
                upload: self.id,
                request,
                event_time: row.event_time,
                is_continued: false,
            });
        }
        if verdict.is_stored() {
            let added = update.add_version(verdict, row, form);
            update.event.set_cursor(self.id, added);
        } else if let Verdict::Repeat(Repeat::Of(stored)) | Verdict::Deferred(Wait::NextRow(stored)) = verdict
        {
            let reached = EventVersion {
                row: stored,
                deleted: true,
            };
            update.event.set_cursor(self.id, reached);
            let is_live = update.event.current().is_some_and(|it| !it.deleted);
            let is_superseded = is_live && !update.event.has_deferred(self.id);
            update.superseded = is_superseded.then_some(row.ordinal);
        }
        verdict
    }

    fn decide(&self, update: &EventUpdate, row: &Row, step: UploadStep) -> Verdict {
        decide(row, Rule::Upload(update.versions(self.identity), step))
    }
}
