//! Tests of type checking, evaluation and versions.

use super::*;
use crate::catalog::transformation::{Expression, Function};
use crate::id::Timestamp;
use crate::value::{DataType, Value};

fn feature(name: &str) -> Expression {
    Expression::Feature(name.to_owned())
}

fn above(name: &str, limit: f64) -> Expression {
    let limit = Expression::Constant(Value::Float64(limit));
    Expression::Call(Function::Less, vec![limit, feature(name)])
}

fn named(name: &str, expression: Expression) -> Transformation {
    Transformation {
        name: name.to_owned(),
        text: String::new(),
        expression,
        is_rounded: false,
    }
}

/// Reason codes, and their number.
fn outputs(limit: f64) -> Vec<Output> {
    let rules = vec![
        named("SCORE", above("prediction", 0.5)),
        named("AMOUNT", above("amount", limit)),
    ];
    let count = Expression::Call(Function::Length, vec![feature("reasons")]);
    let name = "reasons".to_owned();
    vec![
        Output::Rules { name, rules },
        Output::Expression(named("count", count)),
    ]
}

fn scope(features: &[(&str, DataType)]) -> Scope {
    let features = features.iter().map(|(name, it)| ((*name).to_owned(), *it));
    Scope {
        scores: [("prediction".to_owned(), DataType::Float64)].into(),
        features: features.collect(),
        is_partial: false,
    }
}

#[test]
fn only_true_conditions_fire_and_float32_features_compare_as_written() {
    let program = Program::new(&outputs(0.1), &scope(&[("amount", DataType::Float32)])).unwrap();
    let predictions = [0.9, 0.9, 0.1].map(Value::Float64);
    let amounts = [Value::Float32(0.2), Value::Null, Value::Float32(0.1)];
    let columns = program.evaluate(&[&predictions, &amounts], &[Timestamp::default()], 3);
    assert_eq!(columns[1], [2, 1, 0].map(Value::Int64));
    assert_eq!(program.columns[1].sources, ["amount"]);
}

#[test]
fn unknown_name_is_an_error_unless_the_scope_is_partial() {
    let (position, reason) = Program::new(&outputs(1.0), &scope(&[])).unwrap_err();
    assert_eq!(position, 0);
    assert!(reason.contains("rule `AMOUNT`: `amount` is not"), "{reason}");
    let partial = Scope {
        is_partial: true,
        ..scope(&[])
    };
    let program = Program::new(&outputs(1.0), &partial).unwrap();
    let columns = program.evaluate(&[&[Value::Float64(0.9)]], &[Timestamp::default()], 1);
    assert_eq!(columns, [[Value::Null], [Value::Null]]);
}

#[test]
fn output_that_handles_the_fallback_reads_missing_features_as_null() {
    let mut partial = scope(&[]);
    partial.is_partial = true;
    partial.scores.insert(IS_FALLBACK.to_owned(), DataType::Bool);
    let mut declared = outputs(1.0);
    if let Output::Rules { rules, .. } = &mut declared[0] {
        rules.push(named("FALLBACK", feature(IS_FALLBACK)));
    }
    let program = Program::new(&declared, &partial).unwrap();
    let inputs: [&[Value]; 2] = [&[Value::Float64(0.9)], &[Value::Bool(true)]];
    let columns = program.evaluate(&inputs, &[Timestamp::default()], 1);
    assert_eq!(columns[1], [Value::Int64(2)]);
}

#[test]
fn version_changes_with_the_meaning_but_not_with_the_text() {
    let output = |text: &str| {
        [Output::Expression(Transformation {
            text: text.to_owned(),
            ..named("high", above("prediction", 0.5))
        })]
    };
    assert_eq!(
        version(&output("prediction>0.5")),
        version(&output("prediction > 0.5"))
    );
    assert_ne!(version(&outputs(1.0)), version(&outputs(2.0)));
}

#[test]
fn logged_name_keeps_the_sources() {
    let column = logged_name("decision", &["a__b".to_owned(), "c, d".to_owned()]);
    let (name, sources) = parse_logged_name(&column).unwrap();
    assert_eq!(name, "decision");
    assert_eq!(sources.collect::<Vec<_>>(), ["a__b", "c, d"]);
    assert!(parse_logged_name("decision").is_none());
}
