//! Compares columnar reads with one tile read per timestamp.

use proptest::prelude::*;

use covey_state::catalog::window::Function;
use covey_state::catalog::{FeatureView, InstalledView};
use covey_state::entity::EntityKey;
use covey_state::rows::read::{AsOf, ColumnarReader, Cutoff, ReadTime, VisitCurrent, WindowPlan, latest_row};
use covey_state::time_span::{HOUR, MINUTE, SECOND};
use covey_state::{Command, Row, Timestamp};

use super::extended::shifted_windows;
use super::sweep::dense_history;
use super::{every_window, fact, facts, ingest, read};
use crate::suite::samples;
use crate::suite::world::{START, TestGroup};

/// Every function with a kernel, over windows with offsets, steps and conditions.
fn shifted() -> FeatureView {
    let mut definition = shifted_windows();
    for (number, aggregate) in definition.aggregates.iter_mut().enumerate() {
        aggregate.function = match aggregate.function {
            Function::DistinctCount => [Function::Count, Function::Mean][number / 12 % 2],
            Function::First => [Function::Min, Function::Max][number / 12 % 2],
            other => other,
        };
    }
    definition
}

/// Reads two cards with one reader, and asserts that the results are those of single reads. Returns whether it read both.
fn compare(
    world: &TestGroup,
    view: &InstalledView,
    read_times: &[ReadTime],
    through: Option<u64>,
    with_rows: bool,
) -> bool {
    let wanted: Vec<usize> = (0..view.definition.aggregates.len()).collect();
    let columns: Vec<usize> = (0..view.definition.columns.len()).collect();
    let plan = WindowPlan::new(&world.map, view, &wanted, &columns).expect("in-memory read");
    let reader = ColumnarReader::new(&world.map, &plan, through, 0).expect("in-memory read");
    let mut reader = reader.expect("all functions have kernels");
    let mut rows = Vec::<Option<Row>>::new();
    let cards = ["c0", "c1"].map(EntityKey::text);
    let mut reads = Vec::new();
    for card in &cards {
        let current: VisitCurrent<'_> = &mut |indexes, row| {
            rows.extend(std::iter::repeat_n(row.cloned(), indexes.len()));
            Ok(())
        };
        if reader
            .read(card, read_times.iter().copied(), with_rows.then_some(current))
            .expect("in-memory read")
        {
            reads.extend(
                read_times
                    .iter()
                    .map(|&read_time| (card, AsOf { read_time, through })),
            );
        }
    }
    let found = reader.finish();
    assert!(found.iter().all(|column| column.len() == reads.len()));
    for (index, &(card, as_of)) in reads.iter().enumerate() {
        if with_rows {
            assert_eq!(
                rows[index],
                latest_row(&world.map, card, view, as_of).expect("in-memory read")
            );
        }
        for (position, expected) in read(world, view, card, as_of).iter().enumerate() {
            let number = found[position][index];
            let aggregate = &view.definition.aggregates[position];
            let bits = (!number.is_nan()).then_some(number.to_bits());
            assert_eq!(
                bits,
                expected.as_number().map(f64::to_bits),
                "{aggregate:?} at {as_of:?}"
            );
        }
    }
    reads.len() == cards.len() * read_times.len()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn columnar_reads_match_single_reads(
        (mut facts, order) in facts(),
        examples in prop::collection::vec(fact(), 2..12),
        cutoff in prop::sample::select(vec![Cutoff::UpTo, Cutoff::Before]),
        through in prop::option::of(0u64..12),
        (per_command, with_rows, has_extremes) in (1..20_usize, any::<bool>(), prop::bool::weighted(0.2)),
        definition in prop::sample::select(vec![every_window(), shifted(), FeatureView { aggregates: Vec::new(), ..every_window() }]),
    ) {
        for fact in &mut facts {
            fact.2 = fact.2.filter(|number| has_extremes || *number == 0.0 || number.abs() >= 0.1);
        }
        let mut read_times: Vec<ReadTime> = examples.iter().map(|it| cutoff.as_of(START.plus_micros(-it.1))).collect();
        read_times.sort_unstable();
        let world = ingest(&definition, &facts, &order, per_command, 0);
        let is_read = compare(&world, &samples::installed(definition, 1), &read_times, through, with_rows);
        prop_assert!(is_read || has_extremes);
    }
}

#[test]
fn many_blocks_with_late_rows_are_read_unless_timestamps_are_few_or_unordered() {
    let view = samples::installed(shifted(), 1);
    let world = dense_history(&view.definition);
    let before = |ago: i64| ReadTime::Before(START.plus_micros(-ago));
    let mut read_times: Vec<ReadTime> = (0..100)
        .rev()
        .map(|number| before(number * 141 * SECOND))
        .collect();
    assert!(compare(&world, &view, &read_times, None, true));
    assert!(!compare(&world, &view, &[before(0)], None, true));
    for last in [before(HOUR), before(0).arriving_at(START.plus_micros(1))] {
        read_times[99] = last;
        assert!(!compare(&world, &view, &read_times, None, true));
    }
}

#[test]
fn entity_with_an_event_updated_after_the_first_timestamp_is_declined() {
    let mut definition = samples::payments();
    definition.event_key = vec!["count".to_owned()];
    definition.columns[1].nullable = false;
    let view = samples::installed(definition, 1);
    let push = |amount, created_time: Timestamp| {
        let mut row = samples::payment("c0", -600, amount);
        row.created_time = created_time;
        samples::push(vec![row])
    };
    let first = START.plus_micros(-9 * MINUTE);
    let corrected = START.plus_micros(-5 * MINUTE);
    let world = TestGroup::after([
        Command::InstallSchema(view.clone()),
        push(1.0, first),
        push(2.0, corrected),
    ]);
    let is_read = |at: Timestamp| compare(&world, &view, &[at, START].map(ReadTime::Before), None, true);
    assert!(!is_read(corrected) && is_read(corrected.plus_micros(1)));
}
