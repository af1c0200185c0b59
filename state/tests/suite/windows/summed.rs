//! Compares windows computed from cached sums with windows computed from tiles.

use std::cell::{Cell, RefCell};
use std::ops::ControlFlow;

use proptest::prelude::*;

use covey_state::catalog::InstalledView;
use covey_state::entity::EntityKey;
use covey_state::read::{AsOf, Moment, WindowPlan, WindowSums, Windows, aggregates, latest_row};
use covey_state::window::{DAY, HOUR, MINUTE};
use covey_state::{Fault, Key, Record, Row, StateReader, ViewId};

use super::later::later_windows;
use super::swept::crowded;
use super::{assert_same_bits, every_window, facts, taken};
use crate::suite::samples;
use crate::suite::world::{START, World};

/// An immutable map that caches the sums of one entity and counts scans.
struct Keeping {
    world: World,
    view: InstalledView,
    sums: RefCell<Option<WindowSums>>,
    scans: Cell<usize>,
}

impl StateReader for Keeping {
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

impl Keeping {
    fn new(world: World, view: InstalledView) -> Self {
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
        let mut asked = self.view.definition.clone();
        let windows = asked.aggregates.iter().enumerate();
        let wanted = windows.filter_map(|(place, window)| (window.window_micros <= longest).then_some(place));
        let (wanted, card): (Vec<usize>, _) = (wanted.collect(), EntityKey::text("c0"));
        asked.aggregates.retain(|window| window.window_micros <= longest);
        let (moment, through) = (Moment::Before(START.plus_micros(after)), None);
        let (map, as_of) = (&self.world.map, AsOf { moment, through });
        let plan = WindowPlan::new(map, &self.view, &wanted, &[]).expect("in-memory read");
        let mut windows = Windows::new(self, &card, &plan, through).walking();
        let summed = windows.at(&plan.cover(moment)).expect("in-memory read");
        let tiled = aggregates(map, &self.view, &card, as_of, &wanted).expect("in-memory read");
        assert_eq!(summed.len(), tiled.len());
        assert_same_bits(&summed, &tiled, &asked).expect("results are bit-identical");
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
    fn reads_near_each_other_in_any_order_yield_the_bits_that_tiles_yield(
        (facts, order) in facts(),
        definition in prop::sample::select(vec![every_window(), later_windows()]),
        early in 0usize..3,
        around in prop_oneof![Just(0), Just(HOUR), -3 * HOUR..0],
        reads in prop::collection::vec((prop::sample::select(vec![3 * HOUR, 90 * DAY]), prop_oneof![0i64..500, 0..6 * MINUTE]), 10),
    ) {
        let world = taken(&definition, &facts, &order, (7, early));
        let map = Keeping::new(world, samples::installed(definition, 1));
        for (longest, after) in reads {
            map.scans(longest, around + after);
        }
    }
}

#[test]
fn an_entity_that_was_read_a_moment_ago_takes_no_scan_for_any_of_its_services() {
    let map = Keeping::new(crowded(&every_window()), samples::installed(every_window(), 1));
    // A five-minute boundary at which all rows are visible.
    let at = START.plus_micros(HOUR).floor_to(5 * MINUTE).micros() - START.micros();
    assert!(map.scans(90 * DAY, at + 1) > 1 && map.scans(DAY, at + 2) > 1);
    assert_eq!((map.scans(90 * DAY, at + MINUTE), map.scans(DAY, at + 1)), (0, 0));
    assert!(map.scans(DAY, at + 5 * MINUTE + 1) > 1, "another tile is complete");
}
