//! The part of one group's log that is in memory: its bounds, its markers, and the entries not yet on disk.
//!
//! It reflects the last submitted job, ahead of the disk. The tail is a contiguous suffix of the log that includes every
//! unwritten entry, so everything before it can be read from disk.

use std::collections::VecDeque;

use bytes::Bytes;
use covey_state::GroupId;

use super::sizes::{LogSegment, LogSizes};
use super::{LogBounds, LogEntry};
use crate::error::Error;

/// The in-memory state of one group's log.
#[derive(Debug, Default)]
pub(super) struct LogMemory {
    /// Corruption detected at open. Every call returns this error.
    pub(super) corruption: Option<Error>,
    pub(super) vote: Option<Bytes>,
    /// The condition that a re-created replica has to meet before it may vote.
    pub(super) probation: Option<Bytes>,
    /// The commit marker.
    pub(super) committed: Option<Bytes>,
    /// The largest purged index and the marker of that purge.
    pub(super) purged: Option<(u64, Bytes)>,
    /// The index of the first entry, when there is one.
    first: u64,
    last: Option<LogEntry>,
    /// The sizes of the entries.
    pub(super) sizes: LogSizes,
    /// The index after the last entry that was found on disk when the log was opened.
    pub(super) recovered_end: u64,
    tail: VecDeque<TailEntry>,
    tail_bytes: usize,
    /// Counts the jobs submitted.
    sequence: u64,
    /// Sequence number of the last written job.
    written: u64,
    /// Removal counter, which lets disk reads detect concurrent removals.
    removals: u64,
}

#[derive(Debug)]
struct TailEntry {
    sequence: u64,
    entry: LogEntry,
}

/// The parts of a range that are in memory, and those that are only on disk.
#[derive(Debug)]
pub(super) struct ReadPlan {
    /// Indexes to read from disk, first.
    pub(super) on_disk: std::ops::Range<u64>,
    /// Entries that follow them.
    pub(super) in_memory: Vec<LogEntry>,
    /// The number of removals when the plan was made; see [`LogMemory::removals`].
    pub(super) removals: u64,
}

impl LogMemory {
    /// Builds the state of a log recovered from disk.
    pub(super) fn recovered(
        purged: Option<(u64, Bytes)>,
        first: u64,
        last: Option<LogEntry>,
        segments: Vec<LogSegment>,
    ) -> Self {
        Self {
            purged,
            first,
            recovered_end: last.as_ref().map_or(0, |last| last.index + 1),
            last,
            sizes: LogSizes::recovered(segments),
            ..Self::default()
        }
    }

    /// A log that cannot be used.
    pub(super) fn corrupt(corruption: Error) -> Self {
        Self {
            corruption: Some(corruption),
            ..Self::default()
        }
    }

    /// Whether nothing was ever stored.
    pub(super) fn is_empty(&self) -> bool {
        self.corruption.is_none()
            && self.vote.is_none()
            && self.probation.is_none()
            && self.committed.is_none()
            && self.purged.is_none()
            && self.last.is_none()
    }

    pub(super) fn bounds(&self) -> LogBounds {
        LogBounds {
            purged: self.purged.as_ref().map(|(_, marker)| marker.clone()),
            first_index: self.first_index(),
            last: self.last.clone(),
        }
    }

    /// The index of the first entry or, in an empty log, of the next one.
    pub(super) fn first_index(&self) -> u64 {
        match (&self.last, &self.purged) {
            (Some(_), _) => self.first,
            (None, Some((through, _))) => through + 1,
            (None, None) => 0,
        }
    }

    /// The index after the last entry.
    pub(super) fn end_index(&self) -> u64 {
        self.last
            .as_ref()
            .map_or_else(|| self.first_index(), |last| last.index + 1)
    }

    /// The removal count, used to detect concurrent removals.
    pub(super) fn removals(&self) -> u64 {
        self.removals
    }

    /// The number of the next job.
    pub(super) fn next_sequence(&self) -> u64 {
        self.sequence + 1
    }

    /// Records that a job has been submitted.
    pub(super) fn mark_submitted(&mut self) {
        self.sequence += 1;
    }

    /// Rejects entries that would leave a gap. The first entry of a never-purged log may have any index.
    pub(super) fn check_append(&self, group: GroupId, entries: &[LogEntry]) -> Result<(), Error> {
        let any_start = self.last.is_none() && self.purged.is_none();
        let start = entries.first().map_or(0, |entry| entry.index);
        let expected = if any_start { start } else { self.end_index() };
        match (expected..)
            .zip(entries)
            .find(|(expected, entry)| entry.index != *expected)
        {
            Some((expected, entry)) => Err(Error::Gap {
                group,
                expected,
                found: entry.index,
            }),
            None => Ok(()),
        }
    }

    /// Adds checked entries, which belong to the job being submitted.
    pub(super) fn append(&mut self, entries: Vec<LogEntry>) {
        if self.last.is_none() {
            self.first = entries.first().map_or(self.first, |entry| entry.index);
        }
        self.last = entries.last().cloned().or_else(|| self.last.take());
        for entry in entries {
            self.sizes.append(entry.index, entry.bytes.len());
            self.tail_bytes += entry.bytes.len();
            self.tail.push_back(TailEntry {
                sequence: self.sequence,
                entry,
            });
        }
    }

    /// Updates the copies of an entry that is replaced.
    pub(super) fn replace(&mut self, entry: LogEntry) {
        if let Some(tail) = self.tail.iter_mut().find(|tail| tail.entry.index == entry.index) {
            self.tail_bytes -= tail.entry.bytes.len();
            self.tail_bytes += entry.bytes.len();
            tail.entry = entry.clone();
        }
        if self.last.as_ref().is_some_and(|last| last.index == entry.index) {
            self.last = Some(entry);
        }
    }

    /// Removes every entry after `last_retained`.
    pub(super) fn truncate(&mut self, last_retained: Option<LogEntry>) {
        self.removals += 1;
        let end = last_retained
            .as_ref()
            .map_or(0, |last_retained| last_retained.index + 1);
        while self.tail.back().is_some_and(|tail| tail.entry.index >= end) {
            let removed = self.tail.pop_back().expect("tail is not empty");
            self.tail_bytes -= removed.entry.bytes.len();
        }
        self.sizes.truncate(end);
        self.last = last_retained;
    }

    /// Removes every entry up to `through`, which may be past the end of the log.
    pub(super) fn purge(&mut self, through: u64, marker: Bytes) {
        self.removals += 1;
        self.purged = Some((through, marker));
        self.first = self.first.max(through + 1);
        while self.tail.front().is_some_and(|tail| tail.entry.index <= through) {
            self.pop_tail();
        }
        self.sizes.purge(through);
        if self.last.as_ref().is_some_and(|last| last.index <= through) {
            self.last = None;
            self.sizes = LogSizes::default();
        }
    }

    pub(super) fn clear(&mut self) {
        *self = Self {
            sequence: self.sequence,
            written: self.written,
            removals: self.removals + 1,
            ..Self::default()
        };
    }

    /// Marks a job as written and evicts written entries in excess of `bytes_max`.
    pub(super) fn mark_written(&mut self, sequence: u64, bytes_max: usize) {
        self.written = sequence;
        while self.tail_bytes > bytes_max
            && self
                .tail
                .front()
                .is_some_and(|tail| tail.sequence <= self.written)
        {
            self.pop_tail();
        }
    }

    fn pop_tail(&mut self) {
        let removed = self.tail.pop_front().expect("tail is not empty");
        self.tail_bytes -= removed.entry.bytes.len();
    }

    /// The entry at `index` if it is in memory.
    pub(super) fn entry(&self, index: u64) -> Option<LogEntry> {
        let front = self.tail.front()?.entry.index;
        let position = usize::try_from(index.checked_sub(front)?).ok()?;
        self.tail.get(position).map(|tail| tail.entry.clone())
    }

    /// Splits a range into what must come from disk and what is in memory, up to `bytes_max` of the latter.
    pub(super) fn plan_read(&self, range: std::ops::Range<u64>, bytes_max: usize) -> ReadPlan {
        let start = range.start.max(self.first_index());
        let end = range.end.min(self.end_index());
        let tail_start = self.tail.front().map_or(end, |tail| tail.entry.index);
        let on_disk = start..tail_start.min(end).max(start);
        let mut budget = bytes_max;
        let in_memory = (on_disk.end..end)
            .map_while(|index| self.entry(index))
            .enumerate()
            .take_while(|(position, entry)| {
                let fits = *position == 0 || entry.bytes.len() <= budget;
                budget = budget.saturating_sub(entry.bytes.len());
                fits
            })
            .map(|(_, entry)| entry)
            .collect();
        ReadPlan {
            on_disk,
            in_memory,
            removals: self.removals,
        }
    }
}
