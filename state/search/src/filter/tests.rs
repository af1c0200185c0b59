//! The grammar, rule by rule.

use super::*;
use crate::Comparison;

fn parse_one(filter: &str) -> Condition {
    let mut conditions = parse_run_filter(filter).unwrap_or_else(|reason| panic!("{filter}: {reason}"));
    assert_eq!(conditions.len(), 1, "{filter}");
    conditions.remove(0)
}

fn parse_error(filter: &str) -> String {
    parse_run_filter(filter).expect_err(filter)
}

#[test]
fn empty_filter_has_no_conditions() {
    assert_eq!(parse_run_filter(""), Ok(Vec::new()));
    assert_eq!(parse_run_filter("  \n"), Ok(Vec::new()));
}

#[test]
fn metrics_are_compared_with_numbers() {
    for (operator, comparison) in [
        (">", Comparison::More),
        (">=", Comparison::AtLeast),
        ("=", Comparison::Equal),
        ("!=", Comparison::Unequal),
        ("<", Comparison::Less),
        ("<=", Comparison::AtMost),
    ] {
        for entity in ["metric", "metrics"] {
            let found = parse_one(&format!("{entity}.rmse {operator} -1.5e-3"));
            assert_eq!(found.column, Column::Metric("rmse".to_owned()));
            assert_eq!(found.test, ValuePredicate::Number(comparison, -0.0015));
        }
    }
    assert_eq!(
        parse_one("metrics.a>-1").test,
        ValuePredicate::Number(Comparison::More, -1.0)
    );
    assert_eq!(
        parse_error("metrics.rmse > 'x'"),
        "Expected numeric value type for metric. Found 'x' (at character 16)"
    );
    assert!(parse_error("metrics.rmse LIKE 'x'").starts_with("Invalid comparator 'LIKE' for metric 'rmse'"));
    assert!(parse_error("metrics.rmse > 1x").starts_with("`1x` is not a number"));
}

#[test]
fn parameters_and_tags_are_compared_with_quoted_strings() {
    for name in ["param.a", "params.a", "parameter.a", "parameters.a"] {
        let found = parse_one(&format!("{name} = '0.1'"));
        assert_eq!(found.column, Column::Param("a".to_owned()));
        assert_eq!(found.test, ValuePredicate::Is("0.1".to_owned()));
    }
    let like = |ignore_case| ValuePredicate::Like {
        pattern: "x%".to_owned(),
        any_case: ignore_case,
    };
    for (text, test) in [
        ("!= \"b c\"", ValuePredicate::IsNot("b c".to_owned())),
        ("LIKE 'x%'", like(false)),
        ("ilike 'x%'", like(true)),
        ("IS NULL", ValuePredicate::Missing),
        ("is not null", ValuePredicate::Present),
    ] {
        let found = parse_one(&format!("tags.mlflow.source.name {text}"));
        assert_eq!(found.column, Column::Tag("mlflow.source.name".to_owned()));
        assert_eq!(found.test, test, "{text}");
    }
    assert!(parse_error("params.a = 0.1").starts_with("Expected a quoted string value for parameter"));
    for invalid in ["params.a > '1'", "tags.a IN ('1')", "tags.a IS 'x'", "tags.a"] {
        assert!(
            parse_error(invalid).starts_with("Invalid comparator '"),
            "{invalid}"
        );
    }
}

#[test]
fn keys_with_other_characters_are_quoted() {
    let column = Column::Metric("F1 score".to_owned());
    for name in [
        "metrics.`F1 score`",
        "metrics.\"F1 score\"",
        "`metrics`.`F1 score`",
    ] {
        assert_eq!(parse_one(&format!("{name} > 0")).column, column, "{name}");
    }
    assert_eq!(
        parse_one("tags.`it``s` = 'it''s'").column,
        Column::Tag("it`s".to_owned())
    );
    assert_eq!(
        parse_one("tags.a = 'it''s'").test,
        ValuePredicate::Is("it's".to_owned())
    );
    assert!(parse_error("tags.a = 'x").starts_with("the quote ' is not closed"));
}

#[test]
fn a_name_without_an_entity_is_an_attribute() {
    for (name, attribute) in [
        ("run_id", Attribute::Id),
        ("attributes.run_name", Attribute::Name),
        ("attr.`run name`", Attribute::Name),
        ("run.status", Attribute::Status),
        ("user_id", Attribute::User),
        ("attributes.model_id", Attribute::Id),
    ] {
        let found = parse_one(&format!("{name} IN ('a', \"b\")"));
        assert_eq!(found.column, Column::Attribute(attribute));
        assert_eq!(
            found.test,
            ValuePredicate::OneOf(vec!["a".to_owned(), "b".to_owned()])
        );
    }
    for (name, attribute) in [
        ("start_time", Attribute::Started),
        ("Created", Attribute::Started),
        ("attribute.end_time", Attribute::Ended),
    ] {
        let found = parse_one(&format!("{name} >= 1664067852747"));
        assert_eq!(found.column, Column::Attribute(attribute));
    }
    assert_eq!(
        parse_one("run_id NOT IN ('a')").test,
        ValuePredicate::NoneOf(vec!["a".to_owned()])
    );
    for invalid in [
        "run_id IN ()",
        "run_id IN ('a',)",
        "run_id IN 'a'",
        "run_id IN ('a' 'b')",
        "run_id IN (1)",
    ] {
        assert!(
            parse_error(invalid).contains("expected a non-empty list of string values"),
            "{invalid}"
        );
    }
    assert!(parse_error("colour = 'red'").starts_with("Invalid attribute key 'colour' specified."));
    assert!(
        parse_error("start_time = 'x'")
            .starts_with("Expected numeric value type for numeric attribute: start_time")
    );
}

#[test]
fn datasets_have_a_name_a_digest_and_a_context() {
    let found = parse_one("datasets.context = 'train'");
    assert_eq!(found.column, Column::Dataset(DatasetField::Context));
    assert_eq!(
        parse_one("dataset.digest IN ('a')").column,
        Column::Dataset(DatasetField::Digest)
    );
    assert!(parse_error("dataset.size = '1'").starts_with("Invalid dataset key 'size' specified."));
}

#[test]
fn only_and_joins_clauses() {
    assert_eq!(
        parse_run_filter("metrics.a > 1 AND params.b = 'x' and status != 'FAILED'")
            .unwrap()
            .len(),
        3
    );
    for invalid in [
        "metrics.a > 1 OR metrics.b > 1",
        "metrics.a > 1 metrics.b > 1",
        "(metrics.a > 1)",
        "metrics.a > 1;",
    ] {
        let reason = parse_error(invalid);
        assert!(
            reason.contains("Invalid clause") || reason.contains("no meaning"),
            "{reason}"
        );
    }
    assert_eq!(
        parse_error("tags.é = 'x' OR a = 'b'"),
        "Invalid clause(s) in filter string: 'OR'; only AND joins clauses (at character 14)"
    );
    assert!(parse_error("params.a = 'b' AND").contains("a name is expected"));
    assert!(parse_error("AND params.a = 'b'").starts_with("Invalid attribute key 'AND'"));
    assert!(parse_error("trace.a = 'b'").starts_with("Invalid entity type 'trace'."));
}

#[test]
fn overlong_filter_is_rejected() {
    let filter = |clauses: usize| vec!["metrics.a > 1"; clauses].join(" AND ");
    assert_eq!(parse_run_filter(&filter(CLAUSES_MAX)).unwrap().len(), CLAUSES_MAX);
    assert!(parse_error(&filter(CLAUSES_MAX + 1)).starts_with("a filter has at most 100 clauses"));
    assert!(parse_run_order(&vec!["name".to_owned(); CLAUSES_MAX + 1]).is_err());
}

#[test]
fn orders_are_names_with_a_direction() {
    let columns = ["metric.x DESC", "metrics.`F1 score` asc", "start_time", "tags.a"].map(str::to_owned);
    let order = parse_run_order(&columns).unwrap();
    let descending: Vec<bool> = order.iter().map(|order| order.descending).collect();
    assert_eq!(descending, [true, false, false, false]);
    assert_eq!(order[1].column, Column::Metric("F1 score".to_owned()));
    assert_eq!(order[2].column, Column::Attribute(Attribute::Started));
    for invalid in [
        "metric.x down",
        "",
        "metric.x DESC, metric.y",
        "dataset.name",
        "colour",
    ] {
        let reason = super::parse_run_order(&[invalid.to_owned()]).expect_err(invalid);
        assert!(reason.starts_with("Invalid order_by clause '"), "{reason}");
    }
}

#[test]
fn each_searchable_kind_has_its_own_vocabulary() {
    let found = parse_clauses(
        "name LIKE 'a%' AND tags.`mlflow.prompt.is_prompt` != 'true'",
        &MODELS,
    )
    .unwrap();
    assert_eq!(found[1].0.entity, Entity::Tag);
    assert_eq!(found[1].0.key, "mlflow.prompt.is_prompt");
    assert!(parse_clauses("version_number > 3 AND run_id IN ('a')", &VERSIONS).is_ok());
    assert!(parse_clauses("last_update_time > 3 AND name != 'Default'", &EXPERIMENTS).is_ok());
    for vocabulary in [&EXPERIMENTS, &MODELS, &VERSIONS] {
        assert!(
            parse_clauses("metrics.a > 1", vocabulary)
                .unwrap_err()
                .starts_with("Invalid entity type 'metrics'")
        );
        assert!(
            parse_clauses("run_name = 'a'", vocabulary)
                .unwrap_err()
                .starts_with("Invalid attribute key")
        );
    }
}
