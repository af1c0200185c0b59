//! Tracks log size in segments of about 1 MiB: precise enough to pick a purge index, and compact regardless of the number of
//! entries.
//!
//! Invariant: a segment's size is never underestimated, so a log within a limit here is also within it on disk.

use std::collections::VecDeque;

/// Size at which a new segment starts.
const SEGMENT_BYTES: u64 = 1 << 20;

/// The sizes of a log's entries, by segment.
#[derive(Debug, Default)]
pub(super) struct LogSizes {
    /// In ascending order; each extends to the next one's first entry.
    segments: VecDeque<LogSegment>,
    bytes: u64,
}

/// A run of consecutive entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct LogSegment {
    /// Index of the first entry.
    pub(super) first: u64,
    /// Total size.
    pub(super) bytes: u64,
}

impl LogSizes {
    /// The sizes of a log recovered from disk.
    pub(super) fn recovered(segments: Vec<LogSegment>) -> Self {
        Self {
            bytes: segments.iter().map(|segment| segment.bytes).sum(),
            segments: segments.into(),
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
        match self.segments.back_mut() {
            Some(segment) if segment.bytes + bytes <= SEGMENT_BYTES => segment.bytes += bytes,
            _ => self.segments.push_back(LogSegment { first: index, bytes }),
        }
    }

    /// Removes entries at and after `end`. A partially removed segment keeps its full size.
    pub(super) fn truncate(&mut self, end: u64) {
        while self.segments.back().is_some_and(|segment| segment.first >= end) {
            self.bytes -= self.segments.pop_back().map_or(0, |segment| segment.bytes);
        }
    }

    /// Removes entries up to `through`. A partially removed segment keeps its full size.
    pub(super) fn purge(&mut self, through: u64) {
        let end = through.saturating_add(1);
        while self.segments.get(1).is_some_and(|next| next.first <= end) {
            self.bytes -= self.segments.pop_front().map_or(0, |segment| segment.bytes);
        }
    }

    /// The index to purge through so that at most `keep` bytes remain, or `None` if no purge is needed. The newest segment is
    /// always retained.
    pub(super) fn purge_index(&self, keep: u64) -> Option<u64> {
        let mut remaining = self.bytes;
        let mut through = None;
        for (segment, next) in self.segments.iter().zip(self.segments.iter().skip(1)) {
            if remaining <= keep {
                break;
            }
            remaining -= segment.bytes;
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
    fn purge_index_keeps_log_within_limit() {
        let mut sizes = filled(10..30);
        assert_eq!(sizes.bytes(), 20 * QUARTER as u64);
        assert_eq!(sizes.purge_index(20 * QUARTER as u64), None);
        assert_eq!(sizes.purge_index(3 * SEGMENT_BYTES), Some(17));
        sizes.purge(17);
        assert_eq!(sizes.bytes(), 3 * SEGMENT_BYTES);
        assert_eq!(sizes.purge_index(0), Some(25), "the newest segment is retained");
    }

    #[test]
    fn removals_never_underestimate_size() {
        let mut sizes = filled(0..20);
        sizes.truncate(10);
        sizes.purge(4);
        let actual = 5 * QUARTER as u64;
        assert!(sizes.bytes() >= actual && sizes.bytes() <= actual + 2 * SEGMENT_BYTES);
        for _ in 0..100 {
            sizes.append(10, QUARTER);
            sizes.truncate(10);
        }
        assert!(
            sizes.bytes() <= actual + 2 * SEGMENT_BYTES,
            "replaced entries do not accumulate"
        );
        sizes.truncate(0);
        assert_eq!(sizes.bytes(), 0);
    }

    #[test]
    fn large_entries_get_their_own_segment() {
        let mut sizes = LogSizes::default();
        (0..5).for_each(|index| sizes.append(index, 16 << 20));
        assert_eq!(sizes.purge_index(32 << 20), Some(2));
    }
}
