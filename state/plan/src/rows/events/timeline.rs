//! Changes what reads see of an event at given times, by adding versions.
//!
//! For example, a payment has the amount 10 since Monday, and a label since Friday. Setting the amount to 20 from Monday adds two
//! versions: one on Monday, and a copy of Friday's with the new amount. No stored version changes, so earlier training sets rebuild.
//!
//! Invariant: all versions that one row adds have its log position, and differ in their created time or their event time.

use covey_state::id::Timestamp;
use covey_state::partial::{ColumnSet, Partial};
use covey_state::row::Row;
use covey_state::rows::event::{EventVersion, VERSIONS_MAX};
use covey_state::value::Value;

use super::EventUpdate;
use crate::rows::decision::{Repeat, Verdict};

/// The verdict on a row that changes no read.
pub(super) const UNCHANGED: Verdict = Verdict::Repeat(Repeat::Settled);

/// Values by their stored positions.
pub(super) type Values = Vec<(usize, Value)>;

/// The marker of a version that writes these columns, and keeps the others.
pub(super) fn writing(written: ColumnSet) -> Box<Partial> {
    Box::new(Partial {
        written,
        is_sparse: false,
        kept: Vec::new(),
    })
}

pub(super) const fn replacement_if(is_changed: bool) -> Verdict {
    if is_changed { Verdict::REPLACEMENT } else { UNCHANGED }
}

impl EventUpdate {
    /// The row that is current at a created time; `None` if the event has not arrived or is deleted.
    pub(super) fn row_at(&self, at: Timestamp) -> Option<&Row> {
        let mut newest_first = self.event.versions().iter().rev();
        self.row_of(newest_first.find(|it| it.row.created_time <= at)?)
    }

    /// The current row.
    pub(super) fn current_row(&self) -> Option<&Row> {
        self.row_at(Timestamp::MAX)
    }

    /// The distinct created times of the versions, in ascending order.
    pub(super) fn created_times(&self) -> Vec<Timestamp> {
        let versions = self.event.versions().iter();
        let mut times: Vec<Timestamp> = versions.map(|it| it.row.created_time).collect();
        times.dedup();
        times
    }

    /// Shows values from a created time on, each until a later version writes its column. Returns whether anything has changed.
    ///
    /// `origin` is the command's row that has them.
    pub(super) fn set_from(&mut self, origin: &Row, from: Timestamp, mut values: Values) -> bool {
        let later = self.created_times().into_iter().filter(|it| *it > from);
        let mut is_changed = false;
        for at in std::iter::once(from).chain(later) {
            if at > from {
                values.retain(|(position, _)| !self.is_written_at(at, *position));
            }
            let Some(visible) = self.row_at(at) else {
                break;
            };
            let differs = |(position, value): &&(usize, Value)| !visible.value(*position).same_bits(value);
            let changed: Vec<&(usize, Value)> = values.iter().filter(differs).collect();
            if changed.is_empty() {
                continue;
            }
            let mut row = copy_at(visible, origin, at);
            for (position, value) in changed {
                row.set_value(*position, value.clone());
                if let Some(marker) = &mut row.partial
                    && at == from
                {
                    marker.written.insert(*position);
                }
            }
            self.put_version(row);
            is_changed = true;
        }
        is_changed
    }

    /// Gives a column the value of `origin` in every later version that writes another one. If that value is `due` later, the versions
    /// before then get the one that was visible when `origin` was created.
    pub(super) fn overwrite_later(&mut self, origin: &Row, position: usize, due: Option<Timestamp>) {
        let visible = self.row_at(origin.created_time);
        let earlier = visible.map_or(Value::Null, |it| it.value(position).clone());
        for at in self.created_times() {
            if at > origin.created_time && self.is_written_at(at, position) {
                let is_known = due.is_none_or(|due| at >= due);
                let value = if is_known { origin.value(position) } else { &earlier };
                self.set_from(origin, at, vec![(position, value.clone())]);
            }
        }
    }

    /// Writes the visible values of some columns again at a created time, or with `None` of all, so that no earlier change passes it.
    pub(super) fn pin(&mut self, origin: &Row, at: Timestamp, columns: Option<ColumnSet>) {
        if let Some(visible) = self.row_at(at) {
            let mut row = copy_at(visible, origin, at);
            row.partial = columns.map(writing);
            self.put_version(row);
        }
    }

    /// Hides the event from all reads from a created time on. Returns whether any of them saw it.
    pub(super) fn delete_from(&mut self, origin: &Row, from: Timestamp) -> bool {
        let later = self.created_times().into_iter().filter(|it| *it > from);
        let mut is_changed = false;
        let times: Vec<Timestamp> = std::iter::once(from).chain(later).collect();
        for at in times {
            is_changed |= self.delete_at(origin, at);
        }
        is_changed
    }

    /// Hides the event from a created time until its next version. Returns whether it was visible then.
    pub(super) fn delete_at(&mut self, origin: &Row, at: Timestamp) -> bool {
        let Some(visible) = self.row_at(at) else {
            return false;
        };
        let row = Row {
            event_time: visible.event_time,
            created_time: at,
            ..origin.clone()
        };
        self.drop_hidden_version();
        self.event.insert(EventVersion {
            row: row.version(),
            deleted: true,
        });
        self.new.push(row);
        true
    }

    /// Shows a deleted event again from the created time of its `first` row. Later versions with its event time stay in effect.
    pub(super) fn restore(&mut self, first: &Row) {
        let from = first.created_time;
        let later = self.created_times().into_iter().filter(|it| *it > from);
        let mut previous = first.clone();
        for at in std::iter::once(from).chain(later) {
            if let Some(visible) = self.row_at(at).filter(|it| it.event_time == first.event_time) {
                previous = visible.clone();
            } else if at == from {
                self.put_version(first.clone());
            } else {
                self.put_version(copy_at(&previous, first, at));
            }
        }
    }

    /// Whether a version with this created time writes a column, and no deletion with that time follows it.
    fn is_written_at(&self, at: Timestamp, position: usize) -> bool {
        let newest_first = self.event.versions().iter().rev();
        let simultaneous = newest_first.filter(|it| it.row.created_time == at);
        let mut rows = simultaneous.map_while(|it| self.row_of(it));
        rows.any(|row| row.writes(position))
    }

    /// If the event is full, drops a version that no read sees. Otherwise the next one would drop the event's arrival.
    fn drop_hidden_version(&mut self) {
        let versions = self.event.versions();
        if versions.len() < VERSIONS_MAX {
            return;
        }
        let mut position = 0;
        for simultaneous in versions.chunk_by(|one, next| one.row.created_time == next.row.created_time) {
            for (index, pair) in simultaneous.windows(2).enumerate() {
                // Of the first versions, only the last matters. Of later ones, it matters which columns they write.
                let is_deleted = simultaneous[index..].iter().any(|it| it.deleted);
                let rows = self.row_of(&pair[0]).zip(self.row_of(&pair[1]));
                let is_rewritten = rows.is_some_and(|(row, next)| {
                    (0..row.values.len()).all(|it| !row.writes(it) || next.writes(it))
                });
                if position == 0 || is_deleted || is_rewritten {
                    self.event.remove(position + index);
                    return;
                }
            }
            position += simultaneous.len();
        }
    }

    /// Adds a filled version, or replaces the one that the same row has added for its created time.
    pub(super) fn put_version(&mut self, row: Row) {
        if let Some(own) = self.new.iter_mut().find(|it| it.version() == row.version()) {
            *own = row;
            return;
        }
        self.drop_hidden_version();
        self.event.insert(EventVersion {
            row: row.version(),
            deleted: false,
        });
        self.new.push(row);
    }
}

/// The version that `origin` adds at a created time, with the values of `visible`.
fn copy_at(visible: &Row, origin: &Row, at: Timestamp) -> Row {
    let copy = Row {
        event_time: visible.event_time,
        created_time: at,
        values: visible.values.clone(),
        partial: Some(writing(ColumnSet::default())),
        ..*origin
    };
    if copy.version() == visible.version() { visible.clone() } else { copy }
}
