//! Divides the windows of one read into time ranges.
//!
//! The interval between two window boundaries is read once and contributes to every window that contains it.
//!
//! Invariant: a cover's segments do not overlap, and together they reach from the earliest window start to the read time.

use crate::catalog::window::Hop;
use crate::id::Timestamp;
use crate::rows::read::ReadTime;

/// The time ranges for one read time, shared by all entities.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cover {
    pub(super) read_time: ReadTime,
    /// The distinct window starts, and the ends of windows with an offset, in ascending order.
    pub(super) starts: Vec<Timestamp>,
    /// The start of the last few minutes, which cached sums exclude.
    pub(super) head_from: Timestamp,
    /// Oldest first. A part is the index of a window start; in the head, it is offset by the number of starts.
    pub(super) segments: Vec<Segment>,
}

/// A half-open range of event times.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Segment {
    /// The start, inclusive.
    pub from: Timestamp,
    /// The end, exclusive.
    pub until: Timestamp,
    /// The index of the sum that it contributes to.
    pub part: usize,
}

impl Cover {
    pub const fn read_time(&self) -> ReadTime {
        self.read_time
    }

    /// Covers windows that end at `read_time`.
    pub(super) fn new(read_time: ReadTime, mut starts: Vec<Timestamp>) -> Self {
        starts.sort_unstable();
        starts.dedup();
        let end = read_time.newest().plus_micros(1);
        let head_from = end.floor_to(Hop::FiveMinutes.micros());
        let mut segments = Vec::with_capacity(starts.len() + 1);
        for whole in Segment::between(&starts, end) {
            let body = Segment {
                until: whole.until.min(head_from),
                ..whole
            };
            let head = Segment {
                from: whole.from.max(head_from),
                part: starts.len() + whole.part,
                ..whole
            };
            segments.extend([body, head].into_iter().filter(|it| it.from < it.until));
        }
        Self {
            read_time,
            starts,
            head_from,
            segments,
        }
    }

    /// The segments from [`Self::head_from`] on.
    pub(super) fn head(&self) -> &[Segment] {
        &self.segments[self.segments.partition_point(|it| it.from < self.head_from)..]
    }
}

impl Segment {
    /// One segment from each of the ascending `starts` to the next, and from the last to `end`.
    pub(super) fn between(starts: &[Timestamp], end: Timestamp) -> impl Iterator<Item = Self> {
        let ends = starts.iter().copied().skip(1).chain([end]);
        let ranges = starts.iter().copied().zip(ends).enumerate();
        ranges.map(|(part, (from, until))| Self { from, until, part })
    }

    /// The part that an event time belongs to; `None` if it precedes all segments. The segments must be adjacent, and the times
    /// of successive calls must not increase, because newer segments are dropped.
    #[inline]
    pub(crate) fn part_at(segments: &mut &[Self], at: Timestamp) -> Option<usize> {
        while let [older @ .., newest] = segments {
            if newest.from <= at {
                return Some(newest.part);
            }
            *segments = older;
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::time_span::{DAY, HOUR, MINUTE};

    proptest! {
        #[test]
        fn windows_are_covered_without_gaps_or_overlaps(
            now in 0..200 * DAY,
            windows in prop::collection::vec(
                (prop_oneof![1..9 * MINUTE, 1..100 * DAY], prop::sample::select(vec![1, MINUTE, HOUR, DAY])),
                1..6,
            ),
        ) {
            let at = Timestamp::from_micros;
            let starts = windows.iter().map(|(length, step)| at(now - length).floor_to(*step));
            let cover = Cover::new(ReadTime::Before(at(now)), starts.collect());
            let mut reached = cover.starts[0];
            for segment in &cover.segments {
                prop_assert_eq!(segment.from, reached);
                prop_assert!(segment.from < segment.until);
                prop_assert_eq!(segment.part >= cover.starts.len(), cover.head().contains(segment));
                let part = segment.part % cover.starts.len();
                let next = cover.starts.get(part + 1).copied();
                prop_assert!(cover.starts[part] <= segment.from && next.is_none_or(|next| segment.until <= next));
                reached = segment.until;
            }
            prop_assert_eq!(reached, at(now));
        }
    }
}
