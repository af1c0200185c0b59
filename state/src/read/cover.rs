//! Determines which tiles and raw rows a multi-window read scans.
//!
//! All windows of a read end at the same time, so they are nested. The interval between two window starts is read once and
//! contributes to every window that contains it. It is covered by the widest tiles that fit, then narrower ones, then raw rows.
//!
//! Invariant: a cover's segments do not overlap, and together they span the longest window.

use crate::id::Timestamp;
use crate::read::Moment;
use crate::window::Hop;

/// Maximum gap, in tiles, between two segments of one scan. Skipping this many is cheaper than starting another scan.
const PASSED_TILES_MAX: i64 = 8;

/// The scans for one read time, shared by all entities.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cover {
    pub(super) moment: Moment,
    /// The distinct window starts, longest window first.
    pub(super) begins: Vec<Timestamp>,
    /// The tile scans.
    pub(super) tiles: Vec<(Hop, Vec<Stretch>)>,
    /// The row scans before the head.
    pub(super) rows: Vec<Vec<Stretch>>,
    /// The row scan from the last whole tile to the read time. Empty if that tile ends at the read time.
    pub(super) head: Vec<Stretch>,
}

/// A half-open time range within a part.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Stretch {
    pub(super) from: Timestamp,
    pub(super) until: Timestamp,
    /// Its part (the interval between two window starts), as the index of the first start.
    pub(super) part: usize,
}

impl Cover {
    /// The read time.
    pub const fn moment(&self) -> Moment {
        self.moment
    }

    /// Covers windows that end at `moment` with tiles of these widths, the narrowest first.
    pub(super) fn new(moment: Moment, mut begins: Vec<Timestamp>, hops: &[Hop]) -> Self {
        begins.sort_unstable();
        begins.dedup();
        let end = moment.newest().plus_micros(1);
        let ends = begins.iter().skip(1).chain([&end]);
        let parts = begins.iter().zip(ends).enumerate();
        let mut rest: Vec<Stretch> = parts
            .map(|(part, (from, until))| Stretch {
                from: *from,
                until: *until,
                part,
            })
            .collect();
        let mut tiles = Vec::new();
        for hop in hops.iter().rev() {
            let (whole, edges) = cut(&rest, hop.micros());
            let near = PASSED_TILES_MAX * hop.micros();
            tiles.extend(scans(&whole, near).map(|scan| (*hop, scan)));
            rest = edges;
        }
        let mut rows: Vec<Vec<Stretch>> = scans(&rest, 0).collect();
        let head = rows.pop_if(|scan| scan.last().is_some_and(|last| last.until == end));
        Self {
            moment,
            begins,
            tiles,
            rows,
            head: head.unwrap_or_default(),
        }
    }

    /// When the head begins.
    pub(super) fn head_from(&self) -> Timestamp {
        let end = self.moment.newest().plus_micros(1);
        self.head.first().map_or(end, |first| first.from)
    }
}

/// Splits segments into ranges covered by whole tiles of this width, and the remaining edges.
fn cut(stretches: &[Stretch], width: i64) -> (Vec<Stretch>, Vec<Stretch>) {
    let (mut whole, mut edges) = (Vec::new(), Vec::new());
    for stretch in stretches {
        let from = stretch.from.plus_micros(width - 1).floor_to(width);
        let until = stretch.until.floor_to(width);
        if from >= until {
            edges.push(*stretch);
            continue;
        }
        whole.push(Stretch {
            from,
            until,
            ..*stretch
        });
        let (before, after) = (stretch.from..from, until..stretch.until);
        let sides = [before, after].into_iter().filter(|side| !side.is_empty());
        edges.extend(sides.map(|side| Stretch {
            from: side.start,
            until: side.end,
            ..*stretch
        }));
    }
    (whole, edges)
}

/// Groups segments that are at most `near` microseconds apart into one scan.
fn scans(stretches: &[Stretch], near: i64) -> impl Iterator<Item = Vec<Stretch>> {
    let is_near = move |one: &Stretch, next: &Stretch| next.from <= one.until.plus_micros(near);
    stretches.chunk_by(is_near).map(<[Stretch]>::to_vec)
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
    fn a_month_takes_days_and_then_hours_and_then_minutes() {
        let now = 100 * DAY + 7 * HOUR + 12 * MINUTE + 1;
        let begins = vec![
            at(now - 30 * DAY).floor_to(DAY),
            at(now - HOUR).floor_to(5 * MINUTE),
        ];
        let cover = Cover::new(Moment::Before(at(now)), begins, &HOPS);
        let tiles = cover.tiles.iter().flat_map(|(hop, scan)| {
            let until = scan
                .iter()
                .map(|stretch| stretch.until.micros() - stretch.from.micros());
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
        fn every_moment_of_a_window_is_covered_once(
            now in 0..200 * DAY,
            windows in prop::collection::vec((1i64..100 * DAY, prop::sample::select(vec![1, MINUTE, HOUR, DAY])), 1..6),
            kept in 0usize..4,
        ) {
            let begins: Vec<Timestamp> = windows.iter().map(|(length, step)| at(now - length).floor_to(*step)).collect();
            let cover = Cover::new(Moment::Before(at(now)), begins.clone(), &HOPS[..kept]);
            for (hop, stretch) in cover.tiles.iter().flat_map(|(hop, scan)| scan.iter().map(move |stretch| (hop, stretch))) {
                prop_assert_eq!(stretch.from.floor_to(hop.micros()), stretch.from);
                prop_assert_eq!(stretch.until.floor_to(hop.micros()), stretch.until);
            }
            let tiles = cover.tiles.iter().map(|(_, scan)| scan);
            let mut all: Vec<Stretch> = tiles.chain(&cover.rows).chain([&cover.head]).flatten().copied().collect();
            all.sort_by_key(|stretch| stretch.from);
            let mut reached = *begins.iter().min().unwrap();
            for stretch in all {
                prop_assert_eq!(stretch.from, reached);
                prop_assert!(stretch.from < stretch.until);
                let next = cover.begins.get(stretch.part + 1).copied();
                prop_assert!(cover.begins[stretch.part] <= stretch.from && next.is_none_or(|next| stretch.until <= next));
                reached = stretch.until;
            }
            prop_assert_eq!(reached, at(now));
        }
    }
}
