//! Reduces a source's row to what the source has changed (`docs/internals/design/ingestion.md#event-rules`).
//!
//! For example, a table has a payment without a label, and an application then reports it as fraud. The next poll reads the same row, and
//! must not clear the label. So each event keeps a hash of every value that the source has last sent. A column whose hash is unchanged
//! keeps the value that another writer has given it.
//!
//! Invariant: a row that was created before the source's newest one changes no read from that one's time on.

use std::collections::{BTreeMap, BTreeSet};

use covey_state::id::Timestamp;
use covey_state::partial::ColumnSet;
use covey_state::row::Row;
use covey_state::rows::event_rules::{SourceRow, value_hash};

use super::timeline::{UNCHANGED, replacement_if, writing};
use super::timing::Timing;
use super::{EventUpdate, Order};
use crate::rows::decision::{Form, Verdict};
use crate::rows::identity::RowIdentity;

/// What the rows of one command of a source have in common.
pub(super) struct SourceWrite<'a> {
    pub(super) timing: Timing<'a>,
    pub(super) order: &'a Order<'a>,
    pub(super) identity: &'a RowIdentity,
    /// The stored positions of the columns that the source has.
    pub(super) supplied: &'a BTreeSet<usize>,
}

impl SourceWrite<'_> {
    /// Decides a row, and applies the verdict to its event.
    pub(super) fn apply(&self, update: &mut EventUpdate, row: Row, form: Form) -> Verdict {
        let newest = update.event.source_row.as_ref().map(|it| it.created_time);
        let overtaken_at = newest.filter(|it| form.has_created_time && row.created_time < *it);
        let position = Row {
            values: Vec::new(),
            partial: None,
            ..row
        };
        let verdict = match overtaken_at {
            Some(newest) => self.insert_older(update, row, form, newest),
            None if form.is_deletion => self.delete(update, row, form),
            None => self.write(update, row, form),
        };
        // Even a row that changes nothing ends an older one that arrives after it.
        let at = position.created_time;
        if newest.is_some() && form.has_created_time && !update.created_times().contains(&at) {
            update.pin(&position, at, Some(ColumnSet::default()));
        }
        verdict
    }

    /// Applies the source's newest row.
    fn write(&self, update: &mut EventUpdate, mut row: Row, form: Form) -> Verdict {
        let known = update
            .event
            .source_row
            .as_deref()
            .cloned()
            .unwrap_or_else(SourceRow::none);
        let sent = self.hashes(&known, &row, form);
        let current = update.current_row().cloned();
        let deleted_at = update
            .event
            .current()
            .filter(|it| it.deleted)
            .map(|it| it.row.created_time);
        // Another writer has deleted the event, because a source's deletion removes its hashes.
        if deleted_at.is_some() && known.event_time == sent.event_time && known.hashes == sent.hashes {
            return UNCHANGED;
        }
        self.keep_overridden(update, &mut row);
        let received = if form.has_created_time { row.created_time } else { self.timing.now };
        let schedule = self.timing.schedule(&mut row, current.as_ref(), received);
        let is_current = current.is_some_and(|it| it.event_time == row.event_time && row.agrees_with(&it));
        let is_own_deletion = known.created_time > Timestamp::MIN && known.hashes.is_empty();
        let origin = row.clone();
        let due: BTreeMap<usize, Timestamp> = schedule.late.iter().copied().collect();
        // A row without a created time must also move its upload's cursor.
        let verdict = if is_current && form.has_created_time {
            UNCHANGED
        } else if form.has_created_time && is_own_deletion && deleted_at > Some(row.created_time) {
            update.restore_scheduled(&row, &schedule);
            Verdict::REPLACEMENT
        } else {
            update.schedule = Some(schedule);
            self.order.apply(update, self.identity, row, form)
        };
        update.schedule = None;
        // An earlier row may have scheduled another value for a later time. A row without a created time follows all versions.
        if verdict.is_stored() && form.has_created_time {
            for &position in self.timing.rules.late.keys() {
                if known
                    .hash(position)
                    .is_some_and(|it| Some(it) != sent.hash(position))
                {
                    update.overwrite_later(&origin, position, due.get(&position).copied());
                }
            }
        }
        if is_current || verdict.is_stored() {
            update.set_source_row(sent);
        }
        verdict
    }

    /// Applies a deletion that is the source's newest row. It also ends the versions that earlier rows have scheduled.
    fn delete(&self, update: &mut EventUpdate, row: Row, form: Form) -> Verdict {
        let mut sent = SourceRow::none();
        let verdict = if form.has_created_time && update.created_times().last() > Some(&row.created_time) {
            replacement_if(update.delete_from(&row, row.created_time))
        } else {
            self.order.apply(update, self.identity, row.clone(), form)
        };
        if form.has_created_time {
            sent.created_time = row.created_time;
        }
        if update.event.current().is_some_and(|it| it.deleted) {
            update.set_source_row(sent);
        }
        verdict
    }

    /// Applies a row that was created before the source's `newest` one. It holds only until the next version, or until that row.
    fn insert_older(&self, update: &mut EventUpdate, mut row: Row, form: Form, newest: Timestamp) -> Verdict {
        let next = update
            .created_times()
            .into_iter()
            .find(|it| *it > row.created_time);
        let until = next.map_or(newest, |it| it.min(newest));
        let Some(visible) = update.row_at(row.created_time).cloned() else {
            if !form.is_deletion {
                self.schedule_until(update, &mut row, &Row::default(), until);
            }
            return self.decide(update, row, form);
        };
        if form.is_deletion {
            update.pin(&row, until, None);
            return self.decide(update, row, form);
        }
        self.keep_overridden(update, &mut row);
        row.partial
            .get_or_insert_with(|| writing(self.supplied.iter().copied().collect()));
        self.schedule_until(update, &mut row, &visible, until);
        if visible.event_time == row.event_time && row.agrees_with(&visible) {
            update.schedule = None;
            return UNCHANGED;
        }
        let is_changed = |it: &usize| row.writes(*it) && !row.value(*it).same_bits(visible.value(*it));
        let changed = self.supplied.iter().copied().filter(is_changed).collect();
        update.pin(&row, until, Some(changed));
        self.decide(update, row, form)
    }

    /// Schedules an older row, whose late values count only if they are known before it ends.
    fn schedule_until(&self, update: &mut EventUpdate, row: &mut Row, visible: &Row, until: Timestamp) {
        let created_time = row.created_time;
        let mut schedule = self.timing.schedule(row, update.current_row(), created_time);
        for (position, _) in schedule
            .late
            .extract_if(.., |(_, due)| *due > created_time && *due >= until)
        {
            row.set_value(position, visible.value(position).clone());
        }
        schedule.arrival = schedule.arrival.min(until.plus_micros(-1));
        update.schedule = Some(schedule);
    }

    fn decide(&self, update: &mut EventUpdate, row: Row, form: Form) -> Verdict {
        let verdict = self.order.apply(update, self.identity, row, form);
        update.schedule = None;
        verdict
    }

    /// Makes a row of a live event partial, without the unchanged columns that another writer has changed, and without masked nulls.
    fn keep_overridden(&self, update: &EventUpdate, row: &mut Row) {
        let Some(current) = update.current_row() else {
            return;
        };
        let is_overridden = |position: &usize| {
            !row.value(*position).same_bits(current.value(*position))
                && (update.has_received(*position, row) || self.is_masked_null(update, row, *position))
        };
        let written = self.supplied.iter().copied().filter(|it| !is_overridden(it));
        row.partial = Some(writing(written.collect()));
    }

    /// Whether a null may come from an export of the source's owner, who cannot read the column. After a source's own value, it is real.
    fn is_masked_null(&self, update: &EventUpdate, row: &Row, position: usize) -> bool {
        let sent = update.event.source_row.as_ref().and_then(|it| it.hash(position));
        self.timing.rules.masked.contains(&position) && row.value(position).is_null() && sent.is_none()
    }

    /// The event's hashes after a row. Those of the columns that other rows supply remain.
    fn hashes(&self, known: &SourceRow, row: &Row, form: Form) -> SourceRow {
        let mut hashes = known.hashes.clone();
        for &position in self.supplied {
            hashes.resize(hashes.len().max(position + 1), None);
            hashes[position] = Some(value_hash(row.value(position)));
        }
        SourceRow {
            event_time: row.event_time,
            created_time: if form.has_created_time { row.created_time } else { known.created_time },
            hashes,
            supplied: self.supplied.iter().copied().collect(),
        }
    }
}

impl EventUpdate {
    /// Whether the source's value of a column is unchanged.
    ///
    /// Without a hash, the value counts as unchanged if the event has had it since its last complete row. An earlier load has stored it
    /// then, and only partial updates have followed.
    fn has_received(&self, position: usize, row: &Row) -> bool {
        let value = row.value(position);
        if let Some(hash) = self.event.source_row.as_ref().and_then(|it| it.hash(position)) {
            return hash == value_hash(value);
        }
        let newest_first = self.event.versions().iter().rev();
        for earlier in newest_first.map_while(|it| self.row_of(it)) {
            if earlier.value(position).same_bits(value) {
                return true;
            }
            if earlier.partial.is_none() {
                break;
            }
        }
        false
    }

    fn set_source_row(&mut self, row: SourceRow) {
        if self.event.source_row.as_deref() != Some(&row) {
            self.event.source_row = Some(Box::new(row));
            self.has_new_source_row = true;
        }
    }
}
