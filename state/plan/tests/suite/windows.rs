//! Compares row and window reads with a naive computation over all rows.

mod cached_sums;
mod columnar;
mod counted;
mod extended;
mod row_scan;
mod sealing;
mod sweep;

use proptest::prelude::*;

use covey_state::catalog::window::{Aggregate, Function};
use covey_state::catalog::{Column, FeatureView, InstalledView};
use covey_state::entity::EntityKey;
use covey_state::exact_sum::ExactSum;
use covey_state::row::IncomingRow;
use covey_state::row::RowVersion;
use covey_state::rows::read::{AsOf, ReadTime, RowStatus, aggregates, latest_row, row_status};
use covey_state::time_span::{DAY, HOUR, MINUTE};
use covey_state::{ClusterVersion, Command, DataType, Request, Row, Timestamp, Value};

use crate::suite::samples;
use crate::suite::world::{START, TestGroup};

const FUNCTIONS: [Function; 6] = [
    Function::Count,
    Function::Sum,
    Function::Mean,
    Function::Min,
    Function::Max,
    Function::Last,
];
const WINDOWS: [i64; 9] = [
    5 * MINUTE,
    10 * MINUTE,
    3 * HOUR,
    12 * HOUR - 5 * MINUTE,
    12 * HOUR,
    24 * HOUR,
    11 * DAY,
    12 * DAY,
    90 * DAY,
];

/// A view with every function over every window of two columns.
fn every_window() -> FeatureView {
    let column = |name: &str, data_type| Column {
        name: name.to_owned(),
        data_type,
        nullable: true,
        rules: Vec::new(),
        pii: false,
        renamed_from: None,
        model_readers: Vec::new(),
    };
    let mut aggregates = Vec::new();
    for window in WINDOWS {
        for function in FUNCTIONS {
            aggregates.push(samples::aggregate("x", function, window));
            aggregates.push(samples::aggregate("n", function, window));
        }
    }
    FeatureView {
        columns: vec![column("x", DataType::Float64), column("n", DataType::Int64)],
        aggregates,
        ..samples::payments()
    }
}

/// An input row: card, microseconds before the start, values, and the delay of its created time.
type Fact = (u8, i64, Option<f64>, Option<i64>, i64);

fn fact() -> impl Strategy<Value = Fact> {
    // Most timestamps are at hop and window boundaries, where bugs are likely.
    let edge = prop::sample::select(vec![0, 5 * MINUTE, HOUR, 12 * HOUR, DAY, 12 * DAY, 90 * DAY]);
    let ago = prop_oneof![
        2 => (edge, -2i64..3).prop_map(|(edge, off)| START.micros() - START.floor_to(DAY).micros() + edge + off),
        1 => 0..2 * HOUR,
        1 => 0..100 * DAY,
    ];
    let number = prop_oneof![
        -1e9f64..1e9,
        Just(0.1),
        Just(-0.0),
        Just(1e17),
        Just(-1e17),
        Just(1e-300)
    ];
    (
        0u8..2,
        ago,
        prop::option::weighted(0.9, number),
        prop::option::weighted(0.8, any::<i64>()),
        prop::sample::select(vec![0, 0, 0, 7, 20 * MINUTE, 3 * DAY]),
    )
}

/// Builds the row for a fact. `position` breaks ties between equal created times.
fn row((card, ago, x, n, late): &Fact, position: usize) -> IncomingRow {
    let event_time = START.plus_micros(-ago);
    let created_time = event_time.plus_micros(*late).min(START.max(event_time));
    IncomingRow {
        key: vec![Value::String(format!("c{card}"))],
        event_time,
        // The spacing exceeds the smallest delay, so a delay cannot offset a position.
        created_time: created_time.plus_micros(8 * position as i64),
        values: vec![
            x.map_or(Value::Null, Value::Float64),
            n.map_or(Value::Null, Value::Int64),
        ],
    }
}

/// Pushes the facts to a new group in `order`, in batches. The first `early` commands run at version 1.
fn ingest(
    view: &FeatureView,
    facts: &[Fact],
    order: &[usize],
    per_command: usize,
    early: usize,
) -> TestGroup {
    let mut world = TestGroup::default();
    let schema = Command::InstallSchema(samples::installed(view.clone(), 1));
    let pushes = order.chunks(per_command).map(|part| {
        let rows = part
            .iter()
            .map(|position| row(&facts[*position], *position))
            .collect();
        samples::push(rows)
    });
    for (number, command) in [schema].into_iter().chain(pushes).enumerate() {
        let version = if number < early { ClusterVersion::V1 } else { ClusterVersion::CURRENT };
        let request = Request {
            version,
            ..world.request(command)
        };
        world.apply(&request).outcome.expect("rows are valid");
    }
    world
}

/// Whether a row is visible at `as_of`, according to the documentation.
fn is_visible(row: &Row, as_of: AsOf) -> bool {
    let in_time = match as_of.read_time {
        ReadTime::Now(at) | ReadTime::AsOf(at) => row.event_time <= at,
        ReadTime::Before(at) => row.event_time < at && row.created_time < at,
        ReadTime::Late(at, known) => row.event_time < at && row.created_time < known,
    };
    in_time && as_of.through.is_none_or(|through| row.log_index <= through)
}

fn as_of() -> impl Strategy<Value = AsOf> {
    let ago = prop_oneof![0i64..3 * HOUR, 0..100 * DAY];
    let late = prop::option::weighted(0.3, prop_oneof![1i64..3 * HOUR, 1..100 * DAY]);
    (ago, any::<bool>(), late, prop::option::of(0u64..30)).prop_map(|(ago, before, late, through)| {
        let at = START.plus_micros(-ago);
        let read_time = if before { ReadTime::Before(at) } else { ReadTime::AsOf(at) };
        let read_time = late.map_or(read_time, |late| read_time.arriving_at(at.plus_micros(late)));
        AsOf { read_time, through }
    })
}

fn rows_of(world: &TestGroup, card: &EntityKey) -> Vec<Row> {
    let history = world.history().into_iter();
    history
        .filter_map(|(entity, row)| (entity == card).then_some(row))
        .collect()
}

/// Computes the aggregate row by row.
fn naive_aggregate(rows: &[Row], aggregate: &Aggregate, as_of: AsOf) -> Value {
    let span = aggregate.span(as_of.read_time.at());
    let position = usize::from(aggregate.column == "n");
    let mut numbers: Vec<(RowVersion, f64)> = rows
        .iter()
        .filter(|row| row.event_time >= span.tail && is_visible(row, as_of))
        .filter_map(|row| Some((row.version(), row.values[position].as_number()?)))
        .collect();
    numbers.sort_by_key(|(version, _)| *version);
    let mut sum = ExactSum::default();
    numbers.iter().for_each(|(_, number)| sum.add(*number));
    let number = |number: Option<f64>| number.map_or(Value::Null, Value::Float64);
    let values = numbers.iter().map(|(_, number)| *number);
    match aggregate.function {
        Function::Count => Value::Int64(numbers.len() as i64),
        Function::Sum => Value::Float64(sum.value()),
        Function::Mean => number((!numbers.is_empty()).then(|| sum.value() / numbers.len() as f64)),
        Function::Min => number(values.reduce(f64::min)),
        Function::Max => number(values.reduce(f64::max)),
        Function::Last => number(numbers.last().map(|(_, number)| *number)),
        _ => unreachable!("tested separately"),
    }
}

fn read(world: &TestGroup, view: &InstalledView, card: &EntityKey, as_of: AsOf) -> Vec<Value> {
    let wanted: Vec<usize> = (0..view.definition.aggregates.len()).collect();
    aggregates(&world.map, view, card, as_of, &wanted).expect("in-memory read")
}

fn assert_same_bits(read: &[Value], expected: &[Value], view: &FeatureView) -> Result<(), TestCaseError> {
    for ((read, expected), aggregate) in read.iter().zip(expected).zip(&view.aggregates) {
        prop_assert!(
            read.same_bits(expected),
            "{} is {}, not {}",
            aggregate.name(),
            read,
            expected
        );
    }
    Ok(())
}

/// Facts with a shuffled arrival order.
fn facts() -> impl Strategy<Value = (Vec<Fact>, Vec<usize>)> {
    prop::collection::vec(fact(), 1..60).prop_flat_map(|facts| {
        let order: Vec<usize> = (0..facts.len()).collect();
        (Just(facts), Just(order).prop_shuffle())
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn window_is_bit_identical_to_naive_aggregate(
        (facts, order) in facts(),
        (per_command, early) in (1usize..20, 0usize..20),
        as_of in as_of(),
    ) {
        let world = ingest(&every_window(), &facts, &order, per_command, early);
        let view = samples::installed(every_window(), 1);
        let card = EntityKey::text("c0");
        let rows = rows_of(&world, &card);
        let counted: Vec<Value> =
            view.definition.aggregates.iter().map(|aggregate| naive_aggregate(&rows, aggregate, as_of)).collect();
        assert_same_bits(&read(&world, &view, &card, as_of), &counted, &view.definition)?;
    }

    #[test]
    fn window_is_independent_of_arrival_order(
        (facts, order) in facts(),
        per_command in 1usize..20,
        as_of in as_of(),
    ) {
        let in_order: Vec<usize> = (0..facts.len()).collect();
        let one = ingest(&every_window(), &facts, &in_order, 7, 0);
        let other = ingest(&every_window(), &facts, &order, per_command, 0);
        let view = samples::installed(every_window(), 1);
        let card = EntityKey::text("c1");
        let as_of = AsOf { through: None, ..as_of };
        let expected = read(&one, &view, &card, as_of);
        assert_same_bits(&read(&other, &view, &card, as_of), &expected, &view.definition)?;
    }

    #[test]
    fn point_in_time_read_returns_latest_visible_row(
        (facts, order) in facts(),
        per_command in 1usize..20,
        as_of in as_of(),
    ) {
        let world = ingest(&every_window(), &facts, &order, per_command, 0);
        let card = EntityKey::text("c0");
        let expected = rows_of(&world, &card)
            .into_iter()
            .filter(|row| is_visible(row, as_of))
            .max_by_key(Row::version);
        let found = latest_row(&world.map, &card, &samples::installed(every_window(), 1), as_of).expect("in-memory read");
        prop_assert_eq!(found, expected);
    }
}

#[test]
fn newly_aggregated_column_includes_existing_rows() {
    let mut earlier = every_window();
    earlier.aggregates.retain(|aggregate| aggregate.column == "x");
    let mut world = TestGroup::after([Command::InstallSchema(samples::installed(earlier, 1))]);
    let facts: Vec<Fact> = (0..20i64)
        .map(|number| (0, number * HOUR, Some(1.5), Some(number), 0))
        .collect();
    let rows = |facts: &[Fact]| {
        facts
            .iter()
            .enumerate()
            .map(|(created, fact)| row(fact, created))
            .collect::<Vec<_>>()
    };
    world
        .execute(samples::push(rows(&facts[..12])))
        .expect("rows are valid");
    let later = samples::installed(every_window(), 2);
    world
        .execute(Command::InstallSchema(later.clone()))
        .expect("tile columns can be appended");
    let card = EntityKey::text("c0");
    for _ in 0..2 {
        let as_of = AsOf {
            read_time: ReadTime::Before(START),
            through: None,
        };
        let stored = rows_of(&world, &card);
        let read = read(&world, &later, &card, as_of);
        for (value, aggregate) in read.iter().zip(&later.definition.aggregates) {
            assert!(
                value.same_bits(&naive_aggregate(&stored, aggregate, as_of)),
                "{} is {value}",
                aggregate.name()
            );
        }
        world
            .execute(samples::push(rows(&facts[8..])))
            .expect("rows are valid");
    }
}

#[test]
fn ttl_is_inclusive() {
    let world = ingest(&every_window(), &[(0, 0, Some(1.0), None, 0)], &[0], 1, 0);
    let card = EntityKey::text("c0");
    let now = AsOf {
        read_time: ReadTime::Before(START.plus_micros(1)),
        through: None,
    };
    let row =
        latest_row(&world.map, &card, &samples::installed(every_window(), 1), now).expect("in-memory read");
    let row = row.expect("row exists");
    assert_eq!(
        row_status(row.event_time, Some(DAY), START.plus_micros(DAY)),
        RowStatus::Present
    );
    assert_eq!(
        row_status(row.event_time, Some(DAY), START.plus_micros(DAY + 1)),
        RowStatus::Expired
    );
    assert_eq!(
        row_status(row.event_time, None, Timestamp::MAX),
        RowStatus::Present
    );
}
