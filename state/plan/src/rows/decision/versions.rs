//! Searches the versions of one event for those that a row repeats.

use covey_state::id::Timestamp;
use covey_state::row::Row;
use covey_state::rows::event::{Event, EventVersion};

use crate::rows::identity::{Relation, RowIdentity};

/// An event's versions and their rows, including those that earlier rows of the write have added.
#[derive(Clone, Copy)]
pub(in crate::rows) struct Versions<'a> {
    pub(in crate::rows) identity: &'a RowIdentity,
    pub(in crate::rows) event: &'a Event,
    /// The rows from before the write, oldest first.
    pub(in crate::rows) stored: &'a [Row],
    /// The rows that the write has added.
    pub(in crate::rows) new: &'a [Row],
    /// Stored rows before this event time count as absent, because some replicas may have deleted them.
    pub(in crate::rows) oldest: Timestamp,
}

impl<'a> Versions<'a> {
    /// The first version at or after a cursor that a row without a created time repeats.
    pub(in crate::rows) fn next_equal(self, row: &Row, cursor: Option<EventVersion>) -> Option<EventVersion> {
        let candidates = self.with_times_of(row, false);
        // Without a candidate, the versions need no search.
        candidates.clone().next()?;
        let is_equal = |version: &&EventVersion| {
            let mut rows = candidates.clone().filter(|old| old.version() == version.row);
            !version.deleted && rows.any(|old| self.repeats(row, old, candidates.clone()))
        };
        self.event.versions_from(cursor).iter().find(is_equal).copied()
    }

    /// Whether only the stream's views have the event's last row, after a [recovery](covey_state::rows::last_copies). The event is then
    /// live, even if the stream's own last version is a deletion.
    pub(super) fn ends_with_lost_row(self) -> bool {
        self.event.last_lost().is_some_and(|it| it.known.is_some())
    }

    /// The rows with the event time of `row`, and with its created time if it has one.
    ///
    /// A rebuilt event may lack its first versions, so input that is read again stores them after the rebuilt one. Without created times,
    /// the order of the versions from that one on therefore says nothing, and only the current one can be repeated.
    pub(super) fn with_times_of(
        self,
        row: &Row,
        has_created_time: bool,
    ) -> impl Iterator<Item = &'a Row> + Clone {
        let retained = self.stored.iter().filter(move |it| it.event_time >= self.oldest);
        let rebuilt_at = self.event.rebuilt_at();
        let is_in_order = move |it: &Row| {
            rebuilt_at.is_none_or(|index| {
                it.log_index < index
                    || self
                        .event
                        .current()
                        .is_some_and(|current| current.row == it.version())
            })
        };
        retained.chain(self.new).filter(move |it| {
            let is_candidate = if has_created_time {
                it.created_time == row.created_time
            } else {
                is_in_order(it)
            };
            it.event_time == row.event_time && is_candidate
        })
    }

    /// Whether `row` repeats `old`, which is one of the `candidates` with its times.
    pub(super) fn repeats(self, row: &Row, old: &Row, mut candidates: impl Iterator<Item = &'a Row>) -> bool {
        match self.identity.compare(old, row) {
            Relation::Same => true,
            // An old file is uploaded again with an added column. That must not undo the correction that replaced `old`. But if a later
            // version has filled `old` already, the row corrects the added column.
            Relation::Fills => !candidates.any(|later| {
                later.log_index > old.log_index && self.identity.compare(old, later) == Relation::Fills
            }),
            Relation::Ambiguous | Relation::Different => false,
        }
    }
}
