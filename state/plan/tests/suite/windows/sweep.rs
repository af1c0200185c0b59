//! Compares a single pass over an entity's rows with one tile read per timestamp.

use proptest::prelude::*;

use covey_state::catalog::{FeatureView, InstalledView};
use covey_state::entity::EntityKey;
use covey_state::rows::read::{AsOf, Cutoff, ReadTime, Sweep, WindowPlan, latest_row};
use covey_state::time_span::{DAY, HOUR, MINUTE, SECOND};
use covey_state::{Command, Row, Timestamp, Value};

use super::counted::counted_windows;
use super::extended::{extended_windows, shifted_windows};
use super::{Fact, assert_same_bits, every_window, facts, ingest, read};
use crate::suite::samples;
use crate::suite::world::{START, TestGroup};

/// The latest row and the aggregates for each timestamp.
type SweepResults = Vec<(Option<Row>, Vec<Value>)>;

fn run_sweep(
    world: &TestGroup,
    view: &InstalledView,
    read_times: &[ReadTime],
    through: Option<u64>,
) -> Option<SweepResults> {
    let wanted: Vec<usize> = (0..view.definition.aggregates.len()).collect();
    let plan = WindowPlan::new(&world.map, view, &wanted, &[0, 1]).expect("in-memory read");
    let sweep = Sweep::read(&world.map, &EntityKey::text("c0"), &plan, read_times, through);
    let mut results = Vec::new();
    let visited = sweep.expect("in-memory read")?.visit(&mut |_, row, values| {
        results.push((row.cloned(), values.clone()));
        Ok(())
    });
    visited.expect("the visitor does not fail");
    Some(results)
}

fn assert_matches_tiles(
    world: &TestGroup,
    definition: FeatureView,
    read_times: &[ReadTime],
    through: Option<u64>,
) -> Result<(), TestCaseError> {
    let view = samples::installed(definition, 1);
    let card = EntityKey::text("c0");
    let results = run_sweep(world, &view, read_times, through).expect("there are few rows");
    prop_assert_eq!(results.len(), read_times.len());
    for (&read_time, (row, values)) in read_times.iter().zip(results) {
        let as_of = AsOf { read_time, through };
        prop_assert_eq!(
            row,
            latest_row(&world.map, &card, &view, as_of).expect("in-memory read")
        );
        assert_same_bits(&values, &read(world, &view, &card, as_of), &view.definition)?;
    }
    Ok(())
}

fn read_times() -> impl Strategy<Value = Vec<ReadTime>> {
    let ages = prop::collection::vec(prop_oneof![-HOUR..3 * HOUR, 0..100 * DAY], 2..12);
    (ages, prop::sample::select(vec![Cutoff::UpTo, Cutoff::Before])).prop_map(|(ages, cutoff)| {
        let mut read_times: Vec<ReadTime> = ages
            .iter()
            .map(|ago| cutoff.as_of(START.plus_micros(-ago)))
            .collect();
        read_times.sort_unstable();
        read_times
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn sweep_matches_tiles(
        (facts, order) in facts(),
        read_times in read_times(),
        through in prop::option::of(0u64..30),
        definition in prop::sample::select(vec![every_window(), counted_windows(), extended_windows(), shifted_windows()]),
    ) {
        let world = ingest(&definition, &facts, &order, 5, 0);
        assert_matches_tiles(&world, definition, &read_times, through)?;
    }
}

/// One row every ten seconds. Every other row arrives twenty minutes late.
pub(super) fn dense_history(definition: &FeatureView) -> TestGroup {
    let fact = |number: i32| -> Fact {
        let count = i64::from(number);
        let late = i64::from(number % 2) * 20 * MINUTE;
        (
            0,
            count * 10 * SECOND,
            Some(f64::from(number) / 7.0),
            Some(count % 11),
            late,
        )
    };
    let facts: Vec<Fact> = (0..1_500).map(fact).collect();
    let order: Vec<usize> = (0..facts.len()).collect();
    ingest(definition, &facts, &order, 500, 0)
}

#[test]
fn sweep_matches_tiles_with_many_window_starts_and_late_rows() {
    let mut definition = extended_windows();
    definition
        .aggregates
        .retain(|window| window.conditions.is_empty() && window.window_micros <= 3 * HOUR);
    let read_times = (0..300)
        .rev()
        .map(|number| ReadTime::Before(START.plus_micros(-number * 23 * SECOND)));
    let read_times: Vec<ReadTime> = read_times.collect();
    assert_matches_tiles(&dense_history(&definition), definition, &read_times, None)
        .expect("sweep matches tiles");
}

#[test]
fn sweep_matches_tiles_for_offsets_with_late_rows() {
    let definition = shifted_windows();
    let read_times = (0..300)
        .rev()
        .map(|number| ReadTime::Before(START.plus_micros(-number * 47 * SECOND)));
    let read_times: Vec<ReadTime> = read_times.collect();
    assert_matches_tiles(&dense_history(&definition), definition, &read_times, None)
        .expect("sweep matches tiles");
}

#[test]
fn few_timestamps_over_many_rows_fall_back_to_tiles() {
    let read_times = [-HOUR, 0].map(|later| ReadTime::Before(START.plus_micros(later)));
    let view = samples::installed(every_window(), 1);
    assert_eq!(
        run_sweep(&dense_history(&view.definition), &view, &read_times, None),
        None
    );
}

#[test]
fn event_updated_after_first_timestamp_falls_back_to_tiles() {
    let mut definition = samples::payments();
    definition.event_key = vec!["count".to_owned()];
    definition.columns[1].nullable = false;
    let view = samples::installed(definition, 1);
    let push_payment = |amount, created_time: Timestamp| {
        let mut row = samples::payment("c0", -600, amount);
        row.created_time = created_time;
        samples::push(vec![row])
    };
    let first = START.plus_micros(-9 * MINUTE);
    let corrected = START.plus_micros(-5 * MINUTE);
    let world = TestGroup::after([
        Command::InstallSchema(view.clone()),
        push_payment(1.0, first),
        push_payment(2.0, corrected),
    ]);
    let from = |at: Timestamp| run_sweep(&world, &view, &[at, START].map(ReadTime::Before), None);
    assert_eq!(from(corrected), None);
    let after = from(corrected.plus_micros(1)).expect("history is sufficient");
    assert_eq!(after[0].1[0], Value::Float64(2.0));
}
