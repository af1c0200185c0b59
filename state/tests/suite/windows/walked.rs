//! Compares windows computed by a row scan with windows computed from tiles.

use std::cell::Cell;
use std::ops::ControlFlow;

use proptest::prelude::*;

use covey_state::catalog::InstalledView;
use covey_state::entity::EntityKey;
use covey_state::read::{AsOf, Moment, WindowPlan, Windows, aggregates};
use covey_state::window::{DAY, HOUR};
use covey_state::{Fault, Key, Record, StateReader, Value};

use super::later::later_windows;
use super::swept::crowded;
use super::{Fact, as_of, every_window, facts, taken};
use crate::suite::samples;
use crate::suite::world::{START, World};

/// A map that counts its scans.
struct Counting<'a>(&'a World, Cell<usize>);

impl StateReader for Counting<'_> {
    fn get(&self, key: &Key) -> Result<Option<Record>, Fault> {
        self.0.map.get(key)
    }

    fn scan(&self, from: &Key, visit: &mut dyn FnMut(Key, Record) -> ControlFlow<()>) -> Result<(), Fault> {
        self.1.set(self.1.get() + 1);
        self.0.map.scan(from, visit)
    }
}

/// Computes the windows up to `longest` from rows, checks them against tiles and returns the scan count.
fn scans(world: &World, view: &InstalledView, longest: i64, as_of: AsOf) -> usize {
    let windows = view.definition.aggregates.iter().enumerate();
    let wanted = windows.filter_map(|(place, window)| (window.window_micros <= longest).then_some(place));
    let (wanted, card): (Vec<usize>, _) = (wanted.collect(), EntityKey::text("c0"));
    let map = Counting(world, Cell::new(0));
    let plan = WindowPlan::new(&map, view, &wanted, &[]).expect("in-memory read");
    let walked = Windows::new(&map, &card, &plan, as_of.through)
        .walking()
        .at(&plan.cover(as_of.moment));
    let walked: Vec<Value> = walked.expect("in-memory read");
    let tiled = aggregates(&world.map, view, &card, as_of, &wanted).expect("in-memory read");
    let is_same = walked
        .iter()
        .zip(&tiled)
        .all(|(walked, tiled)| walked.same_bits(tiled));
    assert!(
        is_same && walked.len() == tiled.len(),
        "{walked:?} is not {tiled:?}"
    );
    map.1.get()
}

const NOW: AsOf = AsOf {
    moment: Moment::Before(START),
    through: None,
};

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn a_walk_yields_the_bits_that_tiles_yield(
        (facts, order) in facts(),
        definition in prop::sample::select(vec![every_window(), later_windows()]),
        longest in prop::sample::select(vec![0, 3 * HOUR, DAY, 90 * DAY]),
        as_of in as_of(),
    ) {
        let world = taken(&definition, &facts, &order, (7, 0));
        scans(&world, &samples::installed(definition, 1), longest, as_of);
    }
}

#[test]
fn all_windows_of_an_entity_with_few_rows_take_one_scan() {
    let facts: Vec<Fact> = (0..20)
        .map(|number| (0, number * 5 * DAY + 1, Some(0.1), Some(number), 0))
        .collect();
    let order: Vec<usize> = (0..facts.len()).collect();
    let world = taken(&every_window(), &facts, &order, (7, 0));
    assert_eq!(
        scans(&world, &samples::installed(every_window(), 1), 90 * DAY, NOW),
        1
    );
}

#[test]
fn many_rows_are_left_to_tiles() {
    let view = samples::installed(every_window(), 1);
    assert!(scans(&crowded(&view.definition), &view, 90 * DAY, NOW) > 1);
}
