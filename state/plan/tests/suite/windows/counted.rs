//! Compares windows by row count, decayed windows and the other functions of cluster version 5 with a naive computation.

use proptest::prelude::*;

use covey_plan::invariants::violations;
use covey_state::catalog::FeatureView;
use covey_state::catalog::window::condition::from_text;
use covey_state::catalog::window::{Aggregate, Function, LIFETIME_MICROS};
use covey_state::entity::EntityKey;
use covey_state::rows::read::AsOf;
use covey_state::time_span::{DAY, HOUR, MINUTE};
use covey_state::{Command, Row, Value};

use super::extended::{rounded, rows_in_window};
use super::{as_of, assert_same_bits, every_window, facts, ingest, read, rows_of};
use crate::suite::samples;
use crate::suite::world::TestGroup;

const LAST: u16 = 4;

/// The length, offset and half-life of each window. The first two are nearly as long as an epoch.
const WINDOWS: [(i64, i64, i64); 4] = [
    (4 * HOUR, 0, MINUTE),
    (20 * DAY, 0, 2 * HOUR),
    (DAY, HOUR, DAY),
    (LIFETIME_MICROS, 0, 0),
];

/// A view with the same columns and the window types added in release 0.5.
pub(super) fn counted_windows() -> FeatureView {
    use Function as F;
    let limited = [
        F::Count,
        F::Sum,
        F::Mean,
        F::Min,
        F::Max,
        F::Variance,
        F::DistinctCount,
        F::Quantile,
        F::First,
        F::TimeSinceFirst,
        F::Trend,
    ];
    let others = [
        F::FirstN,
        F::LastNDistinct,
        F::TopShare,
        F::DecayedSum,
        F::DecayedMean,
    ];
    let mut aggregates = Vec::new();
    for (number, (window, offset_micros, half_life)) in WINDOWS.into_iter().enumerate() {
        for (column, condition) in [("x", "n > 0"), ("n", "")] {
            for function in limited.into_iter().chain(others) {
                if function.decays() && half_life == 0 {
                    continue;
                }
                aggregates.push(Aggregate {
                    conditions: from_text(condition).expect("valid condition"),
                    quantile_permille: if function == F::Quantile { 500 } else { 0 },
                    count: if function.yields_list() { LAST } else { 0 },
                    last: if limited.contains(&function) { LAST } else { 0 },
                    half_life_micros: if function.decays() { half_life } else { 0 },
                    offset_micros,
                    title: Some(format!("c{number}_{column}_{function}")),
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

/// The expected number, or the elements of a list; empty for null. Also returns the magnitude of its terms.
fn naive(rows: &[Row], aggregate: &Aggregate, as_of: AsOf) -> (Vec<f64>, f64) {
    let position = usize::from(aggregate.column == "n");
    let age = |row: &Row| (as_of.read_time.at().micros() - row.event_time.micros()) as f64;
    let rows = rows_in_window(rows, aggregate, as_of).into_iter();
    let mut rows: Vec<(f64, f64)> = rows
        .filter_map(|row| Some((row.values[position].as_number()?, age(row))))
        .collect();
    if aggregate.last > 0 {
        rows.drain(..rows.len().saturating_sub(usize::from(LAST)));
    }
    let values: Vec<f64> = rows.iter().map(|(value, _)| *value).collect();
    let count = values.len() as f64;
    let mean = values.iter().sum::<f64>() / count;
    let weight = |age: f64| 0.5_f64.powf(age / aggregate.half_life_micros as f64);
    let weighted = |term: fn(f64) -> f64| {
        rows.iter()
            .map(|(value, age)| term(*value) * weight(*age))
            .sum::<f64>()
    };
    let mut distinct: Vec<f64> = Vec::new();
    for value in values.iter().rev() {
        if !distinct.contains(value) {
            distinct.push(*value);
        }
    }
    let mut sorted = values.clone();
    sorted.sort_by(f64::total_cmp);
    let deviations = || values.iter().map(|it| it - mean);
    let positions = || (0..values.len()).map(|it| it as f64 - (count - 1.0) / 2.0);
    let occurrences = |value: &f64| values.iter().filter(|it| *it == value).count() as f64;
    let number = match aggregate.function {
        Function::FirstN => return (values.into_iter().take(usize::from(LAST)).collect(), 0.0),
        Function::LastNDistinct => return (distinct.into_iter().take(usize::from(LAST)).collect(), 0.0),
        Function::DecayedSum => return (vec![weighted(|it| it)], weighted(f64::abs)),
        Function::DecayedMean => Some(weighted(|it| it) / weighted(|_| 1.0)),
        Function::Count => Some(count),
        Function::Sum => Some(values.iter().sum()),
        Function::Mean => Some(mean),
        Function::Min => sorted.first().copied(),
        Function::Max => sorted.last().copied(),
        Function::Variance if count < 2.0 => None,
        Function::Variance => Some(deviations().map(|it| it * it).sum::<f64>() / (count - 1.0)),
        Function::DistinctCount => Some(distinct.len() as f64),
        Function::Quantile => sorted.get(sorted.len().saturating_sub(1) / 2).copied(),
        Function::First => values.first().copied(),
        Function::TimeSinceFirst => rows.first().map(|(_, age)| age / 1e6),
        Function::Trend => {
            let covariance: f64 = positions()
                .zip(deviations())
                .map(|(one, other)| one * other)
                .sum();
            Some(covariance / positions().map(|it| it * it).sum::<f64>())
        }
        Function::TopShare => values
            .iter()
            .map(occurrences)
            .reduce(f64::max)
            .map(|it| it / count),
        other => unreachable!("the view has no {other}"),
    };
    (Vec::from_iter(number.filter(|it| !it.is_nan())), 1e6)
}

fn numbers(value: &Value) -> Vec<f64> {
    match value {
        Value::List(list) => list.values().filter_map(|it| it.as_number()).collect(),
        other => Vec::from_iter(other.as_number()),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn counted_window_matches_its_definition_in_any_arrival_order(
        (facts, order) in facts(),
        per_command in 1usize..20,
        as_of in as_of(),
    ) {
        let definition = counted_windows();
        let facts = rounded(facts);
        let world = ingest(&definition, &facts, &order, per_command, 0);
        let in_order = ingest(&definition, &facts, &Vec::from_iter(0..facts.len()), 7, 0);
        let view = samples::installed(definition, 1);
        let card = EntityKey::text("c0");
        let rows = rows_of(&world, &card);
        for (aggregate, found) in view.definition.aggregates.iter().zip(read(&world, &view, &card, as_of)) {
            let (expected, magnitude) = naive(&rows, aggregate, as_of);
            let found = numbers(&found);
            let mut pairs = found.iter().zip(&expected);
            let is_close = found.len() == expected.len() && pairs.all(|(one, other)| (one - other).abs() <= 1e-12 * magnitude);
            prop_assert!(is_close, "{} is {found:?}, not {expected:?}", aggregate.name());
        }
        let violations = violations(&world.map);
        prop_assert!(violations.is_empty(), "{:?}", violations);
        let as_of = AsOf { through: None, ..as_of };
        assert_same_bits(&read(&world, &view, &card, as_of), &read(&in_order, &view, &card, as_of), &view.definition)?;
    }
}

#[test]
fn a_limit_and_a_half_life_are_checked_against_their_function() {
    let rejection = |function, window, last, half_life_micros| {
        let aggregate = Aggregate {
            last,
            half_life_micros,
            ..samples::aggregate("x", function, window)
        };
        let definition = FeatureView {
            aggregates: vec![aggregate],
            ..every_window()
        };
        let command = Command::InstallSchema(samples::installed(definition, 1));
        TestGroup::after([]).execute(command).unwrap_err().to_string()
    };
    for (found, expected) in [
        (
            rejection(Function::Mean, DAY, 101, 0),
            "the last 1 to 100 values, not 101",
        ),
        (
            rejection(Function::Last, DAY, 3, 0),
            "a last cannot be limited to the last 3 values",
        ),
        (
            rejection(Function::Trend, DAY, 0, 0),
            "a trend needs the number of values",
        ),
        (
            rejection(Function::Sum, DAY, 0, HOUR),
            "half_life_micros is invalid: a sum has none",
        ),
        (
            rejection(Function::DecayedSum, DAY, 0, 0),
            "is not a half-life from 1s to 3653d",
        ),
        (
            rejection(Function::DecayedSum, DAY, 0, MINUTE),
            "longer than 256 half-lives of 1m",
        ),
        (
            rejection(Function::DecayedMean, LIFETIME_MICROS, 0, DAY),
            "the window, lifetime,",
        ),
    ] {
        assert!(found.contains(expected), "{found}");
    }
}
