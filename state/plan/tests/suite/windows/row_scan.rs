//! Compares windows computed by a row scan with windows computed from tiles.

use std::cell::Cell;
use std::ops::ControlFlow;

use proptest::prelude::*;

use covey_state::catalog::InstalledView;
use covey_state::entity::EntityKey;
use covey_state::rows::read::{AsOf, ReadTime, WindowPlan, Windows, aggregates};
use covey_state::time_span::{DAY, HOUR};
use covey_state::{Fault, Key, Record, StateReader, Value};

use super::counted::counted_windows;
use super::extended::extended_windows;
use super::sweep::dense_history;
use super::{Fact, as_of, every_window, facts, ingest};
use crate::suite::samples;
use crate::suite::world::{START, TestGroup};

/// A map that counts its scans.
struct CountingReader<'a>(&'a TestGroup, Cell<usize>);

impl StateReader for CountingReader<'_> {
    fn get(&self, key: &Key) -> Result<Option<Record>, Fault> {
        self.0.map.get(key)
    }

    fn scan(&self, from: &Key, visit: &mut dyn FnMut(Key, Record) -> ControlFlow<()>) -> Result<(), Fault> {
        self.1.set(self.1.get() + 1);
        self.0.map.scan(from, visit)
    }
}

/// Computes the windows up to `longest` from rows, checks them against tiles and returns the scan count.
fn scans(world: &TestGroup, view: &InstalledView, longest: i64, as_of: AsOf) -> usize {
    let windows = view.definition.aggregates.iter().enumerate();
    let wanted = windows.filter_map(|(index, window)| (window.window_micros <= longest).then_some(index));
    let wanted: Vec<usize> = wanted.collect();
    let card = EntityKey::text("c0");
    let map = CountingReader(world, Cell::new(0));
    let plan = WindowPlan::new(&map, view, &wanted, &[]).expect("in-memory read");
    let from_rows = Windows::new(&map, &card, &plan, as_of.through)
        .with_row_scan()
        .at(&plan.cover(as_of.read_time));
    let from_rows: Vec<Value> = from_rows.expect("in-memory read");
    let from_tiles = aggregates(&world.map, view, &card, as_of, &wanted).expect("in-memory read");
    let is_same = from_rows
        .iter()
        .zip(&from_tiles)
        .all(|(from_rows, from_tiles)| from_rows.same_bits(from_tiles));
    assert!(
        is_same && from_rows.len() == from_tiles.len(),
        "{from_rows:?} is not {from_tiles:?}"
    );
    map.1.get()
}

const NOW: AsOf = AsOf {
    read_time: ReadTime::Before(START),
    through: None,
};

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn row_scan_matches_tiles(
        (facts, order) in facts(),
        definition in prop::sample::select(vec![every_window(), counted_windows(), extended_windows()]),
        longest in prop::sample::select(vec![0, 3 * HOUR, DAY, 90 * DAY]),
        as_of in as_of(),
    ) {
        let world = ingest(&definition, &facts, &order, 7, 0);
        scans(&world, &samples::installed(definition, 1), longest, as_of);
    }
}

#[test]
fn all_windows_of_an_entity_with_few_rows_take_one_scan() {
    let facts: Vec<Fact> = (0..20)
        .map(|number| (0, number * 5 * DAY + 1, Some(0.1), Some(number), 0))
        .collect();
    let order: Vec<usize> = (0..facts.len()).collect();
    let world = ingest(&every_window(), &facts, &order, 7, 0);
    assert_eq!(
        scans(&world, &samples::installed(every_window(), 1), 90 * DAY, NOW),
        1
    );
}

#[test]
fn many_rows_fall_back_to_tiles() {
    let view = samples::installed(every_window(), 1);
    assert!(scans(&dense_history(&view.definition), &view, 90 * DAY, NOW) > 1);
}
