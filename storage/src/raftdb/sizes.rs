//! Tracks log size in segments of about 1 MiB: precise enough to pick a purge index, and compact regardless of the number of
//! entries.
//!
//! Invariant: a segment's size is never underestimated, so a log within a limit here is also within it on disk.

use std::collections::VecDeque;

/// Size at which a new segment starts.
const STEP_BYTES: u64 = 1 << 20;

/// The sizes of a log's entries, by segment.
#[derive(Debug, Default)]
pub(super) struct LogSizes {
    /// In ascending order; each extends to the next one's first entry.
    steps: VecDeque<Step>,
    bytes: u64,
}

/// A run of consecutive entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Step {
    /// Index of the first entry.
    pub(super) first: u64,
    /// Total size.
    pub(super) bytes: u64,
}

impl LogSizes {
    /// The sizes of a log recovered from disk.
    pub(super) fn recovered(steps: Vec<Step>) -> Self {
        Self {
            bytes: steps.iter().map(|step| step.bytes).sum(),
            steps: steps.into(),
        }
    }

    /// The size of all entries.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Adds an entry at the end.
    pub(super) fn append(&mut self, index: u64, bytes: usize) {
        let bytes = bytes as u64;
        self.bytes += bytes;
        match self.steps.back_mut() {
            Some(step) if step.bytes + bytes <= STEP_BYTES => step.bytes += bytes,
            _ => self.steps.push_back(Step { first: index, bytes }),
        }
    }

    /// Removes entries at and after `end`. A partially removed segment keeps its full size.
    pub(super) fn truncate(&mut self, end: u64) {
        while self.steps.back().is_some_and(|step| step.first >= end) {
            self.bytes -= self.steps.pop_back().map_or(0, |step| step.bytes);
        }
    }

    /// Removes entries up to `through`. A partially removed segment keeps its full size.
    pub(super) fn purge(&mut self, through: u64) {
        let end = through.saturating_add(1);
        while self.steps.get(1).is_some_and(|next| next.first <= end) {
            self.bytes -= self.steps.pop_front().map_or(0, |step| step.bytes);
        }
    }

    /// The index to purge through so that at most `keep` bytes remain, or `None` if no purge is needed. The newest segment is
    /// always retained.
    pub(super) fn cut(&self, keep: u64) -> Option<u64> {
        let (mut left, mut through) = (self.bytes, None);
        for (step, next) in self.steps.iter().zip(self.steps.iter().skip(1)) {
            if left <= keep {
                break;
            }
            left -= step.bytes;
            through = Some(next.first - 1);
        }
        through
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A quarter of a segment.
    const QUARTER: usize = 256 << 10;

    fn filled(entries: std::ops::Range<u64>) -> LogSizes {
        let mut sizes = LogSizes::default();
        entries.for_each(|index| sizes.append(index, QUARTER));
        sizes
    }

    #[test]
    fn a_log_is_cut_where_the_rest_keeps_the_bound() {
        let mut sizes = filled(10..30);
        assert_eq!(sizes.bytes(), 20 * QUARTER as u64);
        assert_eq!(sizes.cut(20 * QUARTER as u64), None);
        assert_eq!(sizes.cut(3 * STEP_BYTES), Some(17));
        sizes.purge(17);
        assert_eq!(sizes.bytes(), 3 * STEP_BYTES);
        assert_eq!(sizes.cut(0), Some(25), "the newest segment is retained");
    }

    #[test]
    fn no_entry_counts_for_less_than_it_takes_whatever_is_removed() {
        let mut sizes = filled(0..20);
        sizes.truncate(10);
        sizes.purge(4);
        let held = 5 * QUARTER as u64;
        assert!(sizes.bytes() >= held && sizes.bytes() <= held + 2 * STEP_BYTES);
        for _ in 0..100 {
            sizes.append(10, QUARTER);
            sizes.truncate(10);
        }
        assert!(
            sizes.bytes() <= held + 2 * STEP_BYTES,
            "replaced entries do not accumulate"
        );
        sizes.truncate(0);
        assert_eq!(sizes.bytes(), 0);
    }

    #[test]
    fn large_entries_have_a_step_each() {
        let mut sizes = LogSizes::default();
        (0..5).for_each(|index| sizes.append(index, 16 << 20));
        assert_eq!(sizes.cut(32 << 20), Some(2));
    }
}
