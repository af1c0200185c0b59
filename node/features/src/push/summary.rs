//! The result of a push.

use std::collections::{BTreeMap, BTreeSet};

use covey_state::GroupId;

use super::Conclusion;
use super::warnings::{self, AffectedRows, Warnings};

/// What one view of a stream did with the rows of a push.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ViewCounts {
    /// The number of written rows.
    pub accepted: u64,
    /// The number of rows that it already had.
    pub present: u64,
    /// The number of rows that became its dead letters.
    pub rejected: u64,
    /// The number of rows without its join key.
    pub skipped: u64,
}

/// The result of a push. For a stream, a row counts once for each view.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct PushSummary {
    /// The number of written rows.
    pub accepted: u64,
    /// The number of rows that the view already had.
    pub present: u64,
    /// Whether the rows were compared with existing ones.
    pub compared: bool,
    /// Whether every node of the cluster honors bulk pushes.
    pub supports_bulk: bool,
    /// Whether every node of the cluster honors partial pushes.
    pub supports_partial: bool,
    /// Whether every node of the cluster honors [explicit created times](super::timed_rows).
    pub supports_created_times: bool,
    /// For a view of a stream, the rows whose event it already had. The value is true if the row corrects or deletes the event, and
    /// false if it repeats a version.
    pub(super) known: BTreeMap<u64, bool>,
    /// The deletions that wait for the rest of their upload. They count as present.
    pub(super) deferred: BTreeSet<u64>,
    /// What the caller must write at the end of the upload.
    pub conclusions: Vec<Conclusion>,
    /// The rows that became dead letters, each with the reason, in the order of the request.
    pub rejected: Vec<(u64, String)>,
    /// Likely mistakes in the rows that were not rejected.
    pub warnings: Warnings,
    /// While one view is written, the group and index of each log entry with its rows. A stored stream derives its views from them.
    pub(super) entries: Vec<(GroupId, u64)>,
    /// For each group, the log index from which a read sees the rows.
    pub positions: BTreeMap<GroupId, u64>,
    /// The counts of each view of a stream; empty for a push to a view.
    pub views: BTreeMap<String, ViewCounts>,
}

impl PushSummary {
    /// The sum of several results whose row numbers refer to the same table.
    pub fn total(summaries: impl IntoIterator<Item = Self>) -> Self {
        let mut summaries = summaries.into_iter();
        let mut total = summaries.next().unwrap_or_default();
        for summary in summaries {
            total.add(summary, 0);
        }
        total
    }

    /// How many of the present rows were skipped because a later version of their event remains in effect.
    pub fn superseded(&self) -> u64 {
        let messages = [warnings::SUPERSEDED, warnings::TIED].into_iter();
        messages
            .filter_map(|message| self.warnings.get(message))
            .map(|rows| rows.count)
            .sum()
    }

    /// For a merge, how many of the written rows changed a stored event.
    pub fn corrected(&self) -> u64 {
        self.known.values().filter(|corrects| **corrects).count() as u64
    }

    /// The number of rows that were dropped because their entity is on the suppression list.
    pub fn suppressed(&self) -> u64 {
        self.warnings
            .get(warnings::SUPPRESSED)
            .map_or(0, |rows| rows.count)
    }

    /// For recorded events, the warnings about those whose values are not in effect.
    pub fn unrecorded(&self) -> Vec<String> {
        let causes = [
            (warnings::SUPERSEDED, warnings::NOT_RECORDED_AGAIN),
            (warnings::SUPPRESSED, warnings::SUPPRESSED),
        ];
        let mut messages = Vec::new();
        for (cause, message) in causes {
            if let Some(AffectedRows { count, first }) = self.warnings.get(cause) {
                messages.push(format!("{message} (rows: {count}, for example row {first})"));
            }
        }
        messages
    }

    /// Adds a warning about these rows, which are in ascending order, if there are any.
    pub(crate) fn warn(&mut self, message: &str, mut rows: impl Iterator<Item = usize>) {
        if let Some(first) = rows.next() {
            let affected = AffectedRows {
                count: 1 + rows.count() as u64,
                first: first as u64,
            };
            self.warnings.insert(message.to_owned(), affected);
        }
    }

    /// For a push of some rows of a request, gives the rejected rows and the warnings their `numbers` in that request.
    pub(crate) fn renumber(&mut self, numbers: &[usize]) {
        let rejected = self.rejected.iter_mut().map(|(row, _)| row);
        let warned = self.warnings.values_mut().map(|rows| &mut rows.first);
        for row in rejected.chain(warned) {
            *row = numbers[*row as usize] as u64;
        }
    }

    /// Whether no group has acknowledged any row.
    pub(super) fn is_empty(&self) -> bool {
        self.positions.is_empty()
    }

    /// Adds the result for other rows, whose numbers begin at `start`.
    pub(crate) fn add(&mut self, other: Self, start: u64) {
        self.accepted += other.accepted;
        self.present += other.present;
        self.compared |= other.compared;
        self.supports_bulk |= other.supports_bulk;
        self.supports_partial |= other.supports_partial;
        self.supports_created_times |= other.supports_created_times;
        self.known.extend(
            other
                .known
                .into_iter()
                .map(|(row, corrects)| (start + row, corrects)),
        );
        self.rejected.extend(
            other
                .rejected
                .into_iter()
                .map(|(row, reason)| (start + row, reason)),
        );
        for (message, rows) in other.warnings {
            let first = start + rows.first;
            let total = self
                .warnings
                .entry(message)
                .or_insert(AffectedRows { count: 0, first });
            total.count += rows.count;
            total.first = total.first.min(first);
        }
        self.deferred
            .extend(other.deferred.into_iter().map(|row| start + row));
        self.conclusions.extend(other.conclusions);
        self.entries.extend(other.entries);
        for (group, index) in other.positions {
            let newest = self.positions.entry(group).or_default();
            *newest = index.max(*newest);
        }
        for (view, counts) in other.views {
            let total = self.views.entry(view).or_default();
            total.accepted += counts.accepted;
            total.present += counts.present;
            total.rejected += counts.rejected;
            total.skipped += counts.skipped;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summaries_merge_with_row_numbers_spanning_batches() {
        let result = |accepted, index| PushSummary {
            accepted,
            rejected: vec![(1, "late".to_owned())],
            positions: BTreeMap::from([(GroupId::new(1), index)]),
            ..PushSummary::default()
        };
        let mut totals = PushSummary::default();
        totals.add(result(3, 9), 0);
        totals.add(result(4, 8), 10);
        assert_eq!(totals.accepted, 7);
        assert_eq!(totals.rejected, [(1, "late".to_owned()), (11, "late".to_owned())]);
        assert_eq!(totals.positions, BTreeMap::from([(GroupId::new(1), 9)]));
    }
}
