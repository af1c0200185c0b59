//! Determines which tiles and raw rows a multi-window read scans.
//!
//! All windows of a read end at the same time, so they are nested. The interval between two window starts is read once and
//! contributes to every window that contains it. It is covered by the widest tiles that fit, then narrower ones, then raw rows.
//!
//! Invariant: a cover's segments do not overlap, and together they span the longest window.

use crate::id::Timestamp;
use crate::read::ReadTime;
use crate::window::Hop;

/// Maximum gap, in tiles, between two segments of one scan. Skipping this many is cheaper than starting another scan.
const SKIPPED_TILES_MAX: i64 = 8;

/// The scans for one read time, shared by all entities.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cover {
    pub(super) read_time: ReadTime,
    /// The distinct window starts, longest window first.
    pub(super) starts: Vec<Timestamp>,
    /// The tile scans.
    pub(super) tiles: Vec<(Hop, Vec<Segment>)>,
    /// The row scans before the head.
    pub(super) rows: Vec<Vec<Segment>>,
    /// The row scan from the last whole tile to the read time. Empty if that tile ends at the read time.
    pub(super) head: Vec<Segment>,
}

/// A half-open time range within a part.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Segment {
    pub(super) from: Timestamp,
    pub(super) until: Timestamp,
    /// Its part (the interval between two window starts), as the index of the first start.
    pub(super) part: usize,
}

impl Cover {
    /// The read time.
    pub const fn read_time(&self) -> ReadTime {
        self.read_time
    }

    /// Covers windows that end at `read_time` with tiles of these widths, the narrowest first.
    pub(super) fn new(read_time: ReadTime, mut starts: Vec<Timestamp>, hops: &[Hop]) -> Self {
        starts.sort_unstable();
        starts.dedup();
        let end = read_time.newest().plus_micros(1);
        let ends = starts.iter().skip(1).chain([&end]);
        let parts = starts.iter().zip(ends).enumerate();
        let mut rest: Vec<Segment> = parts
            .map(|(part, (from, until))| Segment {
                from: *from,
                until: *until,
                part,
            })
            .collect();
        let mut tiles = Vec::new();
        for hop in hops.iter().rev() {
            let (whole, edges) = split_by_width(&rest, hop.micros());
            let max_gap = SKIPPED_TILES_MAX * hop.micros();
            tiles.extend(scans(&whole, max_gap).map(|scan| (*hop, scan)));
            rest = edges;
        }
        let mut rows: Vec<Vec<Segment>> = scans(&rest, 0).collect();
        let head = rows.pop_if(|scan| scan.last().is_some_and(|last| last.until == end));
        Self {
            read_time,
            starts,
            tiles,
            rows,
            head: head.unwrap_or_default(),
        }
    }

    /// When the head begins.
    pub(super) fn head_from(&self) -> Timestamp {
        let end = self.read_time.newest().plus_micros(1);
        self.head.first().map_or(end, |first| first.from)
    }
}

/// Splits segments into ranges covered by whole tiles of this width, and the remaining edges.
fn split_by_width(segments: &[Segment], width: i64) -> (Vec<Segment>, Vec<Segment>) {
    let (mut whole, mut edges) = (Vec::new(), Vec::new());
    for segment in segments {
        let from = segment.from.plus_micros(width - 1).floor_to(width);
        let until = segment.until.floor_to(width);
        if from >= until {
            edges.push(*segment);
            continue;
        }
        whole.push(Segment {
            from,
            until,
            ..*segment
        });
        let (before, after) = (segment.from..from, until..segment.until);
        let sides = [before, after].into_iter().filter(|side| !side.is_empty());
        edges.extend(sides.map(|side| Segment {
            from: side.start,
            until: side.end,
            ..*segment
        }));
    }
    (whole, edges)
}

/// Groups segments that are at most `max_gap` microseconds apart into one scan.
fn scans(segments: &[Segment], max_gap: i64) -> impl Iterator<Item = Vec<Segment>> {
    let is_near = move |one: &Segment, next: &Segment| next.from <= one.until.plus_micros(max_gap);
    segments.chunk_by(is_near).map(<[Segment]>::to_vec)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::window::{DAY, HOUR, MINUTE};

    const HOPS: [Hop; 3] = [Hop::FiveMinutes, Hop::Hour, Hop::Day];

    fn at(micros: i64) -> Timestamp {
        Timestamp::from_micros(micros)
    }

    #[test]
    fn month_window_uses_day_then_hour_then_minute_tiles() {
        let now = 100 * DAY + 7 * HOUR + 12 * MINUTE + 1;
        let starts = vec![
            at(now - 30 * DAY).floor_to(DAY),
            at(now - HOUR).floor_to(5 * MINUTE),
        ];
        let cover = Cover::new(ReadTime::Before(at(now)), starts, &HOPS);
        let tiles = cover.tiles.iter().flat_map(|(hop, scan)| {
            let until = scan
                .iter()
                .map(|segment| segment.until.micros() - segment.from.micros());
            until.map(|time| (*hop, time / hop.micros()))
        });
        let expected = [
            (Hop::Day, 30),
            (Hop::Hour, 6),
            (Hop::FiveMinutes, 2),
            (Hop::FiveMinutes, 12),
        ];
        assert_eq!(tiles.collect::<Vec<_>>(), expected);
        assert!(cover.rows.is_empty());
        assert_eq!(cover.head_from(), at(now - 2 * MINUTE - 1));
    }

    proptest! {
        #[test]
        fn window_is_covered_without_gaps_or_overlaps(
            now in 0..200 * DAY,
            windows in prop::collection::vec((1i64..100 * DAY, prop::sample::select(vec![1, MINUTE, HOUR, DAY])), 1..6),
            kept in 0usize..4,
        ) {
            let begins: Vec<Timestamp> = windows.iter().map(|(length, step)| at(now - length).floor_to(*step)).collect();
            let cover = Cover::new(ReadTime::Before(at(now)), begins.clone(), &HOPS[..kept]);
            for (hop, stretch) in cover.tiles.iter().flat_map(|(hop, scan)| scan.iter().map(move |stretch| (hop, stretch))) {
                prop_assert_eq!(stretch.from.floor_to(hop.micros()), stretch.from);
                prop_assert_eq!(stretch.until.floor_to(hop.micros()), stretch.until);
            }
            let tiles = cover.tiles.iter().map(|(_, scan)| scan);
            let mut all: Vec<Segment> = tiles.chain(&cover.rows).chain([&cover.head]).flatten().copied().collect();
            all.sort_by_key(|stretch| stretch.from);
            let mut reached = *begins.iter().min().unwrap();
            for stretch in all {
                prop_assert_eq!(stretch.from, reached);
                prop_assert!(stretch.from < stretch.until);
                let next = cover.starts.get(stretch.part + 1).copied();
                prop_assert!(cover.starts[stretch.part] <= stretch.from && next.is_none_or(|next| stretch.until <= next));
                reached = stretch.until;
            }
            prop_assert_eq!(reached, at(now));
        }
    }
}
