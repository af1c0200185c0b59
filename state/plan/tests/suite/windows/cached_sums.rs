//! Compares windows computed from cached sums with windows computed from tiles.

use std::cell::{Cell, RefCell};
use std::ops::ControlFlow;

use proptest::prelude::*;

use covey_state::catalog::InstalledView;
use covey_state::entity::EntityKey;
use covey_state::rows::read::{AsOf, ReadTime, WindowPlan, WindowSums, Windows, aggregates, latest_row};
use covey_state::time_span::{DAY, HOUR, MINUTE};
use covey_state::{Fault, Key, Record, Row, StateReader, ViewId};

use super::counted::counted_windows;
use super::extended::extended_windows;
use super::sweep::dense_history;
use super::{assert_same_bits, every_window, facts, ingest};
use crate::suite::samples;
use crate::suite::world::{START, TestGroup};

/// An immutable map that caches the sums of one entity and counts scans.
struct CachingReader {
    world: TestGroup,
    view: InstalledView,
    sums: RefCell<Option<WindowSums>>,
    scans: Cell<usize>,
}

impl StateReader for CachingReader {
    fn get(&self, key: &Key) -> Result<Option<Record>, Fault> {
        self.world.map.get(key)
    }

    fn scan(&self, from: &Key, visit: &mut dyn FnMut(Key, Record) -> ControlFlow<()>) -> Result<(), Fault> {
        self.scans.set(self.scans.get() + 1);
        self.world.map.scan(from, visit)
    }

    fn window_sums(&self, _: (&EntityKey, ViewId)) -> Result<Option<WindowSums>, Fault> {
        Ok(self.sums.borrow().clone())
    }

    fn keep_window_sums(&self, _: (&EntityKey, ViewId), sums: WindowSums) {
        self.sums.replace(Some(sums));
    }
}

impl CachingReader {
    fn new(world: TestGroup, view: InstalledView) -> Self {
        let (sums, scans) = Default::default();
        Self {
            world,
            view,
            sums,
            scans,
        }
    }

    /// Reads the windows up to `longest` at `after` past the start, checks them against tiles and returns the scan count.
    fn scans(&self, longest: i64, after: i64) -> usize {
        let mut requested = self.view.definition.clone();
        let windows = requested.aggregates.iter().enumerate();
        let wanted = windows.filter_map(|(index, window)| (window.window_micros <= longest).then_some(index));
        let wanted: Vec<usize> = wanted.collect();
        let card = EntityKey::text("c0");
        requested
            .aggregates
            .retain(|window| window.window_micros <= longest);
        let read_time = ReadTime::Before(START.plus_micros(after));
        let through = None;
        let map = &self.world.map;
        let as_of = AsOf { read_time, through };
        let plan = WindowPlan::new(map, &self.view, &wanted, &[]).expect("in-memory read");
        let mut windows = Windows::new(self, &card, &plan, through).with_row_scan();
        let from_sums = windows.at(&plan.cover(read_time)).expect("in-memory read");
        let from_tiles = aggregates(map, &self.view, &card, as_of, &wanted).expect("in-memory read");
        assert_eq!(from_sums.len(), from_tiles.len());
        assert_same_bits(&from_sums, &from_tiles, &requested).expect("results are bit-identical");
        let newest = latest_row(map, &card, &self.view, as_of).expect("in-memory read");
        assert_eq!(
            windows.newest().map(Row::version),
            newest.as_ref().map(Row::version)
        );
        self.scans.take()
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]

    #[test]
    fn nearby_reads_in_any_order_match_tiles(
        (facts, order) in facts(),
        definition in prop::sample::select(vec![every_window(), counted_windows(), extended_windows()]),
        early in 0usize..3,
        around in prop_oneof![Just(0), Just(HOUR), -3 * HOUR..0],
        reads in prop::collection::vec((prop::sample::select(vec![3 * HOUR, 90 * DAY]), prop_oneof![0i64..500, 0..6 * MINUTE]), 10),
    ) {
        let world = ingest(&definition, &facts, &order, 7, early);
        let map = CachingReader::new(world, samples::installed(definition, 1));
        for (longest, after) in reads {
            map.scans(longest, around + after);
        }
    }
}

#[test]
fn recently_read_entity_needs_no_scan_for_any_service() {
    let map = CachingReader::new(
        dense_history(&every_window()),
        samples::installed(every_window(), 1),
    );
    // A five-minute boundary at which all rows are visible.
    let at = START.plus_micros(HOUR).floor_to(5 * MINUTE).micros() - START.micros();
    assert!(map.scans(90 * DAY, at + 1) > 1 && map.scans(DAY, at + 2) > 1);
    assert_eq!((map.scans(90 * DAY, at + MINUTE), map.scans(DAY, at + 1)), (0, 0));
    assert!(
        map.scans(DAY, at + 5 * MINUTE + 1) > 1,
        "another tile is complete"
    );
}
