//! The per-row cost of ten transformations, using the same code as the nodes.

use std::hint::black_box;
use std::time::Instant;

use anyhow::{Context, Result, anyhow};
use covey_proto::v1;
use covey_state::catalog::transformation::{Formula, Transformation};
use covey_state::{DataType, Timestamp, Value};

const ROWS: usize = 100_000;
const EXPRESSIONS: [&str; 10] = [
    "count_1h / count_1d",
    "ln(1 + amount)",
    "(amount - mean) / nullif(spread, 0)",
    "case when amount > 10 * mean then 2 when amount > 3 * mean then 1 else 0 end",
    "hour(now()) between 1 and 5",
    "sin(radians(15 * hour(now())))",
    "lower(split_part(mail, '@', 2))",
    "mail in ('a@example.org', 'b@example.org') or count_1h > 5",
    "least(greatest(amount, 1), 1000)",
    "sqrt(power(amount - mean, 2) + power(spread, 2))",
];

/// Returns microseconds per row for all ten, evaluating distinct rows one at a time.
pub(super) fn measure() -> Result<(String, f64)> {
    let column = |value: fn(u32) -> Value| (0..).take(ROWS).map(value).collect::<Vec<_>>();
    let features = [
        ("count_1h", column(|row| Value::Int64((row % 7).into()))),
        ("count_1d", column(|row| Value::Int64((row % 31).into()))),
        ("amount", column(|row| Value::Float64(f64::from(row % 997) / 3.0))),
        ("mean", column(|row| Value::Float64(f64::from(row % 89)))),
        ("spread", column(|row| Value::Float64(f64::from(row % 13)))),
        ("mail", column(|row| Value::String(format!("u{row}@Example.org")))),
    ];
    let find = |name: &str| {
        features
            .iter()
            .find(|(feature, _)| *feature == name)
            .map(|(_, values)| values.as_slice())
    };
    let type_of = |name: &str| -> Option<DataType> { find(name)?[0].data_type() };
    let mut formulas = Vec::new();
    for expression in EXPRESSIONS {
        let name = String::new();
        let expression = expression.to_owned();
        let transformation = Transformation::try_from(v1::Transformation { name, expression })?;
        let formula = Formula::new(&transformation, &type_of).map_err(|reason| anyhow!(reason))?;
        let inputs: Option<Vec<&[Value]>> = formula.inputs.iter().map(|name| find(name)).collect();
        formulas.push((inputs.context("an input is missing")?, formula));
    }
    let started = Instant::now();
    for (row, second) in (0..ROWS).zip(0..) {
        for (inputs, formula) in &formulas {
            black_box(formula.compute(inputs, row, Timestamp::from_micros(second * 1_000_000)));
        }
    }
    let micros = started.elapsed().as_secs_f64() * 1e6 / ROWS as f64;
    Ok(("ten_transformations_us".to_owned(), micros))
}
