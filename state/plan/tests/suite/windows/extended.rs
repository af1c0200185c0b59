//! Compares the functions, conditions and steps added after release 0.1 with a naive computation.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use covey_plan::invariants::violations;
use covey_state::catalog::FeatureView;
use covey_state::catalog::window::condition::from_text;
use covey_state::catalog::window::{Aggregate, Function, LIFETIME_MICROS};
use covey_state::entity::EntityKey;
use covey_state::exact_sum::ExactSum;
use covey_state::rows::read::{AsOf, ReadTime};
use covey_state::time_span::{DAY, HOUR, MINUTE, SECOND};
use covey_state::value::list::{Element, List};
use covey_state::{ClusterVersion, Command, DataType, Request, Row, Value};

use super::{as_of, assert_same_bits, every_window, facts, ingest, is_visible, read, row, rows_of};
use crate::suite::samples;
use crate::suite::world::{START, TestGroup};

const FUNCTIONS: [Function; 6] = [
    Function::Variance,
    Function::Stddev,
    Function::DistinctCount,
    Function::Quantile,
    Function::TopK,
    Function::LastN,
];
/// Length of list aggregates.
const LIST_LEN: u16 = 3;

/// A window condition and the equivalent predicate.
type Rule = (&'static str, fn(Option<f64>, Option<i64>) -> bool);
const RULES: [Rule; 3] = [
    ("", |_, _| true),
    ("n > 0", |_, n| n.is_some_and(|n| n > 0)),
    ("x <= 100 and n != 3", |x, n| {
        x.is_some_and(|x| x <= 100.0) && n.is_some_and(|n| n != 3)
    }),
];

/// Windows for every tile width, with steps up to that width.
const WINDOWS: [(i64, Option<i64>); 8] = [
    (10 * SECOND, Some(SECOND)),
    (7 * MINUTE, Some(MINUTE)),
    (3 * HOUR, Some(5 * MINUTE)),
    (3 * HOUR, Some(SECOND)),
    (24 * HOUR, Some(10 * SECOND)),
    (24 * HOUR, None),
    (20 * DAY, Some(HOUR)),
    (20 * DAY, None),
];

/// The length, step and offset of windows that need cluster version 3.
const SHIFTED_WINDOWS: [(i64, Option<i64>, i64); 8] = [
    (10 * SECOND, Some(SECOND), 5 * SECOND),
    (HOUR, None, 0),
    (3 * HOUR, None, 10 * MINUTE),
    (DAY, None, DAY),
    (12 * DAY, None, 2 * DAY),
    (800 * DAY, None, 0),
    (LIFETIME_MICROS, None, 0),
    (LIFETIME_MICROS, Some(MINUTE), HOUR),
];

/// A view with the same columns and the window types added in release 0.3.
pub(super) fn shifted_windows() -> FeatureView {
    use Function::{DistinctCount, First, Last, Sum, TimeSinceFirst, TimeSinceLast};
    let mut aggregates = Vec::new();
    for (number, (window, step_micros, offset_micros)) in SHIFTED_WINDOWS.into_iter().enumerate() {
        for (rule, (text, _)) in RULES.into_iter().enumerate().take(2) {
            for function in [Sum, Last, DistinctCount, First, TimeSinceLast, TimeSinceFirst] {
                let column = if (number + rule) % 2 == 0 { "x" } else { "n" };
                aggregates.push(Aggregate {
                    conditions: from_text(text).expect("valid condition"),
                    step_micros,
                    offset_micros,
                    title: Some(format!("s{number}_{rule}_{function}")),
                    ..samples::aggregate(column, function, window)
                });
            }
        }
    }
    FeatureView {
        aggregates,
        ..every_window()
    }
}

/// A view with the same columns and the window types added after release 0.1.
pub(super) fn extended_windows() -> FeatureView {
    let mut aggregates = Vec::new();
    for (number, (window, step_micros)) in WINDOWS.into_iter().enumerate() {
        for (rule, (text, _)) in RULES.into_iter().enumerate() {
            for function in FUNCTIONS.into_iter().chain([Function::Sum, Function::Last]) {
                let column = if (number + rule) % 2 == 0 { "x" } else { "n" };
                aggregates.push(Aggregate {
                    conditions: from_text(text).expect("valid condition"),
                    quantile_permille: if function == Function::Quantile { 900 } else { 0 },
                    step_micros,
                    count: if function.yields_list() { LIST_LEN } else { 0 },
                    title: Some(format!("w{number}_{rule}_{function}")),
                    ..samples::aggregate(column, function, window)
                });
            }
        }
    }
    FeatureView {
        aggregates,
        ..every_window()
    }
}

/// The rows in an aggregate's window that meet its conditions, oldest first.
pub(super) fn rows_in_window<'a>(rows: &'a [Row], aggregate: &Aggregate, as_of: AsOf) -> Vec<&'a Row> {
    let at = as_of.read_time.at().plus_micros(-aggregate.offset_micros);
    let step = aggregate.step_micros.unwrap_or(aggregate.hop().micros());
    let from = at.plus_micros(-aggregate.window_micros).floor_to(step);
    let text = covey_state::catalog::window::condition::to_text(&aggregate.conditions);
    let rule = RULES
        .iter()
        .find(|(known, _)| *known == text)
        .expect("known condition")
        .1;
    let counts = |row: &&Row| {
        let n = match row.values[1] {
            Value::Int64(n) => Some(n),
            _ => None,
        };
        let is_before_end = aggregate.offset_micros == 0 || row.event_time < at.floor_to(step);
        row.event_time >= from
            && is_before_end
            && is_visible(row, as_of)
            && rule(row.values[0].as_number(), n)
    };
    let mut rows: Vec<&Row> = rows.iter().filter(counts).collect();
    rows.sort_by_key(|row| row.version());
    rows
}

/// The value of an aggregate over these rows, computed from its definition.
fn naive_aggregate(rows: &[Row], aggregate: &Aggregate, as_of: AsOf) -> Value {
    let position = usize::from(aggregate.column == "n");
    let mut rows = rows_in_window(rows, aggregate, as_of);
    rows.retain(|row| !row.values[position].is_null());
    let age = |row: &&Row| (as_of.read_time.at().micros() - row.event_time.micros()) as f64 / 1e6;
    let values: Vec<f64> = rows
        .iter()
        .filter_map(|row| row.values[position].as_number())
        .collect();
    let number = |number: Option<f64>| number.map_or(Value::Null, Value::Float64);
    match aggregate.function {
        Function::Variance => number(variance(&values)),
        Function::Stddev => number(variance(&values).map(f64::sqrt)),
        Function::DistinctCount => {
            let stored = rows.iter().map(|row| &row.values[position]);
            let distinct: BTreeSet<String> = stored
                .filter(|value| !value.is_null())
                .map(|value| value.to_string().replace("-0", "0"))
                .collect();
            Value::Int64(distinct.len() as i64)
        }
        Function::Quantile => {
            let mut sorted = values;
            sorted.sort_by(|a, b| a.partial_cmp(b).unwrap_or(Ordering::Equal));
            let rank = (sorted.len() * 9).div_ceil(10);
            number(rank.checked_sub(1).map(|index| sorted[index] + 0.0))
        }
        Function::Last => number(values.last().copied()),
        Function::First => rows
            .first()
            .map_or(Value::Null, |row| row.values[position].clone()),
        Function::TimeSinceFirst => number(rows.first().map(age)),
        Function::TimeSinceLast => number(rows.last().map(age)),
        Function::TopK | Function::LastN => {
            let stored = rows.iter().rev().map(|row| &row.values[position]);
            let newest: Vec<&Value> = stored.filter(|value| !value.is_null()).collect();
            naive_list(aggregate, &newest)
        }
        Function::Sum => {
            let mut sum = ExactSum::default();
            values.iter().for_each(|value| sum.add(*value));
            Value::Float64(sum.value())
        }
        _ => unreachable!("the view has no such window"),
    }
}

/// Computes a list aggregate over values sorted newest first.
fn naive_list(aggregate: &Aggregate, newest: &[&Value]) -> Value {
    let mut values: Vec<Value> = newest.iter().map(|value| (*value).clone()).collect();
    if aggregate.function == Function::TopK {
        let count = |value: &Value| newest.iter().filter(|other| **other == value).count();
        let number = |value: &Value| match value {
            // Sample values are small.
            Value::Int64(number) => *number as f64,
            other => other.as_number().unwrap_or_default(),
        };
        values.sort_by(|one, other| {
            let by_count = count(other).cmp(&count(one));
            by_count.then_with(|| number(one).total_cmp(&number(other)))
        });
        values.dedup();
    }
    values.truncate(usize::from(LIST_LEN));
    let data_type = if aggregate.column == "x" { DataType::Float64 } else { DataType::Int64 };
    let list = Element::new(data_type).and_then(|element| List::new(element, &values));
    list.map_or(Value::Null, Value::List)
}

/// Sample variance, or `None` for fewer than two values. Exact for small integers, like most used here.
fn variance(values: &[f64]) -> Option<f64> {
    let count = values.len() as i128;
    if count < 2 {
        return None;
    }
    let integers = values.iter().map(|value| *value as i128);
    let (sum, squares) = integers.fold((0, 0), |(sum, squares), value| {
        (sum + value, squares + value * value)
    });
    Some((count * squares - sum * sum) as f64 / (count * (count - 1)) as f64)
}

/// Rounds the numbers of a fact, so that variances can be computed with integers.
pub(super) fn rounded(facts: Vec<super::Fact>) -> Vec<super::Fact> {
    let fact = |(card, ago, x, n, late): super::Fact| {
        let x = x.map(|x| (x % 1_000.0).trunc());
        (card, ago, x, n.map(|n| n % 7), late)
    };
    facts.into_iter().map(fact).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(150))]

    #[test]
    fn extended_window_matches_its_definition(
        is_shifted in any::<bool>(),
        (facts, order) in facts(),
        per_command in 1usize..20,
        as_of in as_of(),
    ) {
        let definition = if is_shifted { shifted_windows() } else { extended_windows() };
        let world = ingest(&definition, &rounded(facts), &order, per_command, 0);
        let view = samples::installed(definition, 1);
        let card = EntityKey::text("c0");
        let rows = rows_of(&world, &card);
        let windows = view.definition.aggregates.iter();
        let counted: Vec<Value> = windows.map(|aggregate| naive_aggregate(&rows, aggregate, as_of)).collect();
        assert_same_bits(&read(&world, &view, &card, as_of), &counted, &view.definition)?;
        let violations = violations(&world.map);
        prop_assert!(violations.is_empty(), "{:?}", violations);
    }

    #[test]
    fn extended_window_is_independent_of_arrival_order(
        (facts, order) in facts(),
        per_command in 1usize..20,
        as_of in as_of(),
    ) {
        let definition = extended_windows();
        let in_order: Vec<usize> = (0..facts.len()).collect();
        let one = ingest(&definition, &facts, &in_order, 7, 0);
        let other = ingest(&definition, &facts, &order, per_command, 0);
        let view = samples::installed(definition, 1);
        let card = EntityKey::text("c1");
        let as_of = AsOf { through: None, ..as_of };
        let expected = read(&one, &view, &card, as_of);
        assert_same_bits(&read(&other, &view, &card, as_of), &expected, &view.definition)?;
    }

    #[test]
    fn newly_declared_window_includes_existing_rows(
        (facts, order) in facts(),
        per_command in 1usize..20,
    ) {
        // The first rows arrive at version 1, while the view has only the original windows.
        let facts = rounded(facts);
        let mut world = ingest(&every_window(), &facts, &order, per_command, 8);
        let mut later = every_window();
        later.aggregates.extend(extended_windows().aggregates.into_iter().take(60));
        let view = samples::installed(later, 2);
        world.execute(Command::InstallSchema(view.clone())).expect("windows may be added");
        let again = facts.iter().enumerate().map(|(position, fact)| row(fact, position)).collect();
        world.execute(samples::push(again)).expect("rows are valid");
        let card = EntityKey::text("c0");
        let rows = rows_of(&world, &card);
        let as_of = AsOf { read_time: ReadTime::Before(START), through: None };
        let found = read(&world, &view, &card, as_of);
        for (aggregate, found) in view.definition.aggregates.iter().zip(found).skip(every_window().aggregates.len()) {
            let expected = naive_aggregate(&rows, aggregate, as_of);
            prop_assert!(found.same_bits(&expected), "{} is {found}, not {expected}", aggregate.name());
        }
    }
}

#[test]
fn high_cardinality_aggregates_merge_across_tiles() {
    let mut world = TestGroup::after([Command::InstallSchema(samples::installed(extended_windows(), 1))]);
    let facts: Vec<super::Fact> = (0..6_000i64)
        .map(|number| {
            (
                0,
                number * 4 * SECOND,
                Some((number * 37 % 5_000) as f64),
                Some(number),
                0,
            )
        })
        .collect();
    for (index, part) in facts.chunks(2_000).enumerate() {
        let rows = part.iter().enumerate();
        let rows = rows
            .map(|(position, fact)| row(fact, index * 2_000 + position))
            .collect();
        world.execute(samples::push(rows)).expect("rows are valid");
    }
    let view = samples::installed(extended_windows(), 1);
    let read_time = ReadTime::Before(START.plus_micros(SECOND));
    let values = read(
        &world,
        &view,
        &EntityKey::text("c0"),
        AsOf {
            read_time,
            through: None,
        },
    );
    let by_name: BTreeMap<String, &Value> = view
        .definition
        .aggregates
        .iter()
        .map(Aggregate::name)
        .zip(&values)
        .collect();
    let number = |name: &str| by_name[name].as_number().expect("numeric value");
    // The 20-day windows cover all rows: 5,000 distinct values, with a p90 of about 4,499.
    let distinct = number("w6_0_distinct_count");
    let high = number("w6_0_quantile");
    assert!((4_500.0..5_500.0).contains(&distinct), "{distinct}");
    assert!((4_300.0..4_600.0).contains(&high), "{high}");
    assert_eq!(by_name["w6_0_top_k"], &Value::Null, "too many distinct values");
    // Excludes the first row, but its value occurs again.
    assert_eq!(number("w7_1_distinct_count"), distinct);
}

#[test]
fn long_and_shifted_windows_have_limits() {
    let rejection = |version, change: fn(&mut FeatureView)| {
        let mut view = samples::payments();
        change(&mut view);
        TestGroup::at_version(version, samples::catalog()).rejection(Command::PutView(view))
    };
    assert_eq!(
        rejection(ClusterVersion::V2, |view| view.aggregates[0].window_micros =
            91 * DAY),
        "aggregates[0].window_micros is invalid: 91d is not a window from 1m to 90d"
    );
    assert_eq!(
        rejection(ClusterVersion::V3, |view| view.aggregates[0].window_micros =
            3_654 * DAY),
        "aggregates[0].window_micros is invalid: 3654d is not a window from 1m to 3653d"
    );
    assert_eq!(
        rejection(ClusterVersion::V3, |view| view.aggregates[0].offset_micros =
            -HOUR),
        "aggregates[0].offset_micros is invalid: -1h must be from 0s to 3653d, and a multiple of the window's step, 5m"
    );
    assert_eq!(
        rejection(ClusterVersion::V3, |view| {
            view.aggregates[0].window_micros = LIFETIME_MICROS;
            view.retention_micros = Some(400 * DAY);
        }),
        "retention_micros is invalid: `amount_sum_lifetime` needs all rows; remove the retention or shorten the window"
    );
}

#[test]
fn invalid_windows_are_rejected() {
    let mut world = TestGroup::at_version(ClusterVersion::V2, samples::catalog());
    let mut rejection = |change: fn(&mut Aggregate)| {
        let mut view = samples::payments();
        change(&mut view.aggregates[0]);
        world.rejection(Command::PutView(view))
    };
    assert_eq!(
        rejection(|window| window.function = Function::Quantile),
        "aggregates[0].quantile is invalid: 0 thousandths are no quantile: give one from 0.001 to 0.999"
    );
    assert_eq!(
        rejection(|window| window.quantile_permille = 500),
        "aggregates[0].quantile is invalid: a sum has none; the function `quantile` does"
    );
    assert_eq!(
        rejection(|window| window.function = Function::TopK),
        "aggregates[0].count is invalid: a top_k yields 1 to 100 values, not 0"
    );
    assert_eq!(
        rejection(|window| window.count = 3),
        "aggregates[0].count is invalid: a sum has none; the functions `top_k` and `last_n` do"
    );
    assert_eq!(
        rejection(|window| window.step_micros = Some(7 * SECOND)),
        "aggregates[0].step_micros is invalid: 7s is not a step from 1s that divides 5m, the width of its tiles"
    );
    assert_eq!(
        rejection(|window| {
            window.step_micros = Some(MINUTE);
            window.window_micros = 90 * SECOND;
        }),
        "aggregates[0].window_micros is invalid: 90s is not a multiple of 1m, its step"
    );
    assert_eq!(
        rejection(|window| window.conditions = from_text("country = 3").unwrap()),
        "aggregates[0].condition is invalid: `country` is string, which cannot be compared with 3"
    );
    assert_eq!(
        rejection(|window| window.conditions = from_text("channel = 'online'").unwrap()),
        "aggregates[0].condition is invalid: there is no column `channel`"
    );
    assert_eq!(
        rejection(|window| window.step_micros = Some(MINUTE)),
        "aggregates[0] is invalid: `amount_sum_10m` was another window: give this one a name of its own"
    );
}

#[test]
fn older_cluster_version_rejects_extended_windows() {
    let world = TestGroup::default();
    let early = |definition| Request {
        version: ClusterVersion::V1,
        ..world.request(Command::InstallSchema(samples::installed(definition, 1)))
    };
    assert!(early(extended_windows()).check_version().is_err());
    assert!(early(every_window()).check_version().is_ok());
}
