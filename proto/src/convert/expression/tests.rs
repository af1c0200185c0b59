//! Parses and evaluates expressions. `python/tests/data/test_transformations.py` compares many more with DuckDB.

use covey_state::catalog::transformation::Formula;
use covey_state::value::vector::Vector;
use covey_state::{DataType, Timestamp};

use super::*;

/// Thursday, 29 February 2024, 13:45 in UTC.
const NOW: Timestamp = Timestamp::from_micros(1_709_214_300_000_000);

fn features() -> Vec<(&'static str, DataType, Value)> {
    let vector = |numbers: &[f32]| Value::Vector(Vector::new(numbers).unwrap());
    vec![
        ("cards__count_1h", DataType::Int64, Value::Int64(3)),
        ("cards__count_1d", DataType::Int64, Value::Int64(12)),
        (
            "user",
            DataType::String,
            Value::String("Zoë@example.org".to_owned()),
        ),
        ("date", DataType::Date, Value::Date(-1)),
        ("small", DataType::Float32, Value::Float32(0.5)),
        ("with-dash", DataType::Int32, Value::Int32(7)),
        ("interval", DataType::Int64, Value::Int64(2)),
        ("like", DataType::Bool, Value::Bool(true)),
        ("zone", DataType::String, Value::String("Asia/Tokyo".to_owned())),
        ("missing", DataType::Float64, Value::Null),
        ("taste", DataType::Vector(2), vector(&[3.0, 4.0])),
        ("item", DataType::Vector(2), vector(&[4.0, 3.0])),
    ]
}

fn evaluate(text: &str) -> Result<Value, String> {
    let features = features();
    let find = |name: &str| features.iter().find(|(known, ..)| *known == name);
    let transformation = Transformation {
        name: "it".to_owned(),
        text: text.to_owned(),
        expression: parse(text)?,
        is_rounded: false,
    };
    let formula = Formula::new(&transformation, &|name| find(name).map(|feature| feature.1))?;
    let column = |name: &String| std::slice::from_ref(&find(name).unwrap().2);
    let value = formula.compute(&formula.inputs.iter().map(column).collect::<Vec<_>>(), 0, NOW);
    assert!(
        value.data_type().is_none_or(|found| found == formula.data_type),
        "{text}"
    );
    Ok(value)
}

#[test]
fn expressions_follow_sql_semantics() {
    use Value::{Bool, Float64, Int64, Null};
    let text = |text: &str| Value::String(text.to_owned());
    for (expression, expected) in [
        ("cards__count_1h / cards.count_1d", Float64(0.25)),
        ("1 + 2 * 3 - 8 % 5", Int64(4)),
        ("small * \"with-dash\"", Float64(3.5)),
        ("COALESCE(missing, 1)", Float64(1.0)),
        ("missing > 1 or true", Bool(true)),
        ("missing > 1 and true", Null),
        ("1 not in (2, null)", Null),
        ("missing is not distinct from null", Bool(true)),
        (
            "case when missing > 0 then 1 when small > 0 then 2.5 end",
            Float64(2.5),
        ),
        (
            "case cards__count_1h when 2 then 'two' when 3.0 then 'three' else 'more' end",
            text("three"),
        ),
        (
            "upper(split_part(user, '@', -1)) || cast(length(user) as string)",
            text("EXAMPLE.ORG15"),
        ),
        ("year(date) * 100 + day(date)", Int64(196_931)),
        (
            "extract(dow from now()) * 10000 + month(now()) * 100 + day(now())",
            Int64(40_229),
        ),
        ("epoch(now()) - epoch(date)", Float64(1_709_300_700.0)),
        ("cosine_similarity(taste, item)", Float64(0.96)),
        ("small::int + '12'::int", Int64(12)),
        ("interval - 1", Int64(1)),
        ("not like", Bool(false)),
        ("like and user not like 'Z_e%'", Bool(true)),
        ("hour(now() at time zone zone)", Int64(22)),
        ("day(now() + interval (interval) years)", Int64(28)),
        ("date_diff('day', date '2024-02-01', now())", Int64(28)),
    ] {
        assert_eq!(evaluate(expression), Ok(expected), "{expression}");
    }
}

#[test]
fn undefined_results_are_null_instead_of_errors() {
    let long = format!("'{}' || user", "x".repeat(1_020));
    for expression in [
        "1 / 0",
        "1 % 0",
        "ln(0)",
        "sqrt(-1)",
        "exp(1000)",
        "9223372036854775807 + 1",
        "cast(1e19 as int64)",
        "cast('many' as float64)",
        "cast('nan' as float64)",
        "substring(user, 0)",
        "now() at time zone user",
        "now() + interval 9223372036854775807 months",
        "now() + interval 9000000 years",
        "make_date(2023, 2, 29)",
        "make_date(-9223372036854775807 - 1, 1, 1)",
        "lpad(user, 9223372036854775807, 'x')",
        "to_timestamp(1e300)",
        &long,
    ] {
        assert_eq!(evaluate(expression), Ok(Value::Null), "{expression}");
    }
}

#[test]
fn invalid_expressions_are_rejected_with_a_reason() {
    for (expression, reason) in [
        ("", "Expected: an expression"),
        (
            "small small",
            "expected end of expression, found `small` at Line: 1, Column: 7",
        ),
        ("1; drop table cards", "expected end of expression, found `;`"),
        ("count_1h", "`count_1h` is no feature of the service"),
        ("user + 1", "`+` does not take (string, int64)"),
        (
            "case when 1 then 2 end",
            "`case` does not take (int64, int64, null)",
        ),
        ("ln()", "`ln` does not take ()"),
        ("coalesce()", "`coalesce` does not take ()"),
        (
            "sum(small)",
            "unknown function `sum`; supported functions: now, coalesce",
        ),
        ("cast(small as date)", "cannot cast to `date`"),
        ("1 << 2", "`<<` is not supported in transformations"),
        ("taste", "it gives vector(2), which no model reads"),
        ("null", "it is always null"),
        (
            "now() at time zone 'Europe/Pariss'",
            "unknown time zone `Europe/Pariss`",
        ),
        (
            "now() at time zone zone at time zone zone",
            "is a local time already",
        ),
        ("date_trunc('fortnight', now())", "unknown time unit `fortnight`"),
        ("now() - date > interval 1 day", "use `date_diff`"),
        ("now() + interval '1.5 days'", "`1.5 days` is not an interval"),
        ("timestamp '2024-01-01 10:00+02'", "is not a UTC time"),
        ("1e999", "`1e999` is not a finite number"),
    ] {
        let error = evaluate(expression).unwrap_err();
        assert!(error.contains(reason), "{expression}: {error}");
    }
}

#[test]
fn no_input_overflows_the_stack_or_hangs_the_parser() {
    for part in [
        "(",
        "1+",
        "not ",
        "- ",
        "cast(",
        "case ",
        "case when ",
        "abs(",
        "extract(",
        "1 in (",
        "[",
        "1::int",
        "interval (",
        "date at time zone ",
    ] {
        for tail in ["", "1"] {
            let text = part.repeat((TEXT_BYTES_MAX - 1) / part.len()) + tail;
            assert!(evaluate(&text).is_err(), "{part}");
        }
    }
    let chain = "1+".repeat(2_000);
    for text in [
        format!("1::int{}", "[]".repeat(2_000)),
        format!("({chain}1, 2)"),
        format!("({chain}1) is true"),
        format!("{chain}1 << 2"),
    ] {
        assert!(evaluate(&text).is_err());
    }
}
