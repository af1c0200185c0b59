//! Fills the partial versions of an event with the values that they keep; see [`covey_state::partial`].
//!
//! For example, a payment has the amount 10, and a partial update adds a label. That version is stored with the amount 10. Then a
//! correction to 20 arrives late, with a created time between the two, so the labeled version must have 20. A stored row is never changed
//! in place, because earlier training sets must rebuild. It is *refilled*: it gets a copy with the same timestamps and the new values.
//!
//! Invariant: of the versions with one created time, the last has the values of all versions up to it.

use covey_state::row::{Row, RowVersion};
use covey_state::rows::event::{EventVersion, VERSIONS_MAX};

use super::EventUpdate;

impl EventUpdate {
    /// Fills a row that is about to become a version, and passes its values on to the partial versions that follow it.
    pub(super) fn fill_versions(&mut self, row: &mut Row, is_deletion: bool) {
        let versions = self.event.versions();
        let position = versions.partition_point(|it| it.row.created_time <= row.created_time);
        if row.partial.is_some() {
            let previous = match versions[..position].last() {
                Some(previous) => self.row_of(previous),
                None => self
                    .expired
                    .as_ref()
                    .filter(|it| it.created_time <= row.created_time),
            };
            row.keep_values_of(previous);
        }
        // Such a row is dropped at once, and its predecessor is unknown.
        let is_too_old = position == 0 && versions.len() == VERSIONS_MAX;
        if position == versions.len() || is_too_old {
            return;
        }
        let mut previous = (!is_deletion).then(|| row.clone());
        for version in self.without_restored(&versions[position..]) {
            let next = self.row_of(&version);
            let next = next.filter(|it| it.partial.is_some() && it.event_time >= self.oldest);
            let Some(mut next) = next.cloned() else { break };
            next.keep_values_of(previous.as_ref());
            match self.new.iter_mut().find(|it| it.version() == version.row) {
                Some(new) => new.clone_from(&next),
                None => drop(self.refilled.insert(version.row, next.clone())),
            }
            previous = Some(next);
        }
    }

    /// The versions without those that a [restore](Self::restore) has undone: a deletion, and the earlier ones with its created time.
    fn without_restored(&self, versions: &[EventVersion]) -> Vec<EventVersion> {
        let mut remaining = Vec::with_capacity(versions.len());
        for simultaneous in versions.chunk_by(|one, next| one.row.created_time == next.row.created_time) {
            let after_deletion = simultaneous
                .iter()
                .rposition(|it| it.deleted)
                .map_or(0, |it| it + 1);
            let next = simultaneous.get(after_deletion).and_then(|it| self.row_of(it));
            let is_restored = self.may_be_restored && next.is_some_and(|it| it.partial.is_some());
            remaining.extend(&simultaneous[if is_restored { after_deletion } else { 0 }..]);
        }
        remaining
    }

    /// Adds a copy of each stored version whose kept values have changed. `ordinal` is the next unused one of the log entry.
    pub(super) fn add_refilled(&mut self, log_index: u64, ordinal: &mut u32) {
        for (version, mut row) in std::mem::take(&mut self.refilled) {
            let mut newest_first = self.event.versions().iter().rev().map(|it| it.row);
            let is_last = newest_first.find(|it| it.created_time == version.created_time) == Some(version);
            if !is_last || self.stored.contains(&row) {
                continue;
            }
            row.log_index = log_index;
            row.ordinal = *ordinal;
            *ordinal += 1;
            self.event.insert(EventVersion {
                row: row.version(),
                deleted: false,
            });
            self.new.push(row);
        }
    }

    /// Whether a partial row's values are those of the event's current version.
    pub(super) fn is_in_effect(&self, row: &Row) -> bool {
        let current = self.event.current().and_then(|current| self.row_of(current));
        row.partial.is_some() && current.is_some_and(|current| row.agrees_with(current))
    }

    /// The values of a version; `None` for a deletion, and if some replicas may have deleted them.
    pub(super) fn row_of(&self, version: &EventVersion) -> Option<&Row> {
        let wanted: RowVersion = version.row;
        if version.deleted {
            return None;
        }
        let retained = self.stored.iter().filter(|row| row.event_time >= self.oldest);
        let rows = self.new.iter().rev().chain(self.refilled.get(&wanted));
        let mut rows = rows.chain(retained).chain(&self.expired);
        rows.find(|row| row.version() == wanted)
    }
}
