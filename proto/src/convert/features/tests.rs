//! Round-trip tests for catalog conversions.

use covey_state::catalog::window::{Aggregate, Function, condition};
use covey_state::value::Value;

use super::*;

/// Annotations shared by all test objects.
fn annotations() -> Annotations {
    Annotations {
        owner: "risk".to_owned(),
        tags: vec!["a tag".to_owned()],
    }
}

fn view() -> FeatureView {
    let column = |name: &str, data_type, rules| Column {
        name: name.to_owned(),
        data_type,
        nullable: true,
        rules,
        pii: true,
        renamed_from: None,
        model_readers: Vec::new(),
    };
    FeatureView {
        name: "weather".to_owned(),
        description: "hourly".to_owned(),
        entity: "origin".to_owned(),
        columns: vec![
            column(
                "temp",
                DataType::Float64,
                vec![Rule::Min(-100.0), Rule::Max(150.0)],
            ),
            column(
                "sky",
                DataType::String,
                vec![Rule::OneOf(vec![Value::String("clear".to_owned())])],
            ),
            column("map", DataType::Vector(3), Vec::new()),
            column(
                "tags",
                DataType::List(Element::new(DataType::String).unwrap()),
                Vec::new(),
            ),
        ],
        ttl_micros: None,
        future_tolerance_micros: 7,
        retention_micros: Some(9),
        event_key: vec!["sky".to_owned()],
        stream: Some("observations".to_owned()),
        aggregates: vec![
            Aggregate::new("temp", Function::Mean, 60),
            Aggregate {
                conditions: condition::from_text("sky = 'clear' and temp > 0.5").unwrap(),
                quantile_permille: 999,
                step_micros: Some(1),
                title: Some("warm".to_owned()),
                ..Aggregate::new("temp", Function::Quantile, 60)
            },
        ],
        annotations: annotations(),
        indexes: Vec::new(),
        computed: Vec::new(),
        joined: Vec::new(),
    }
}

#[test]
fn entities_views_and_services_round_trip() {
    let key = JoinKey {
        name: "origin".to_owned(),
        data_type: DataType::String,
    };
    let entity = Entity {
        name: "origin".to_owned(),
        description: String::new(),
        join_keys: vec![key],
        namespace: "payments".to_owned(),
        annotations: annotations(),
        events: None,
    };
    assert_eq!(Entity::try_from(v1::Entity::from(entity.clone())), Ok(entity));
    let view = view();
    assert_eq!(
        FeatureView::try_from(v1::FeatureView::from(view.clone())),
        Ok(view)
    );
    let service = FeatureService {
        name: "delay".to_owned(),
        description: "late or not".to_owned(),
        views: vec![ViewSelection {
            view: "weather".to_owned(),
            features: vec!["temp".to_owned()],
            role: Some("start".to_owned()),
            keys: [("origin".to_owned(), "start_airport".to_owned())].into(),
            tolerance_micros: Some(5),
            element: Some(2),
        }],
        request: vec![RequestFeature {
            name: "hour".to_owned(),
            data_type: DataType::Int64,
            pii: true,
        }],
        annotations: annotations(),
        transformations: Vec::new(),
    };
    assert_eq!(
        FeatureService::try_from(v1::FeatureService::from(service.clone())),
        Ok(service)
    );
}

#[test]
fn nested_error_reports_the_field_path() {
    let mut wire = v1::FeatureView::from(view());
    wire.columns[1].data_type = 0;
    assert_eq!(
        FeatureView::try_from(wire).unwrap_err().field,
        "columns[1].data_type"
    );
    let mut wire = v1::FeatureView::from(view());
    wire.aggregates[1].quantile = 0.9999;
    assert_eq!(
        FeatureView::try_from(wire).unwrap_err().to_string(),
        "aggregates[1].quantile is invalid: `0.9999` must be from 0.001 to 0.999 in steps of 0.001"
    );
    let mut wire = v1::FeatureView::from(view());
    wire.columns[0].rules[1].kind = Some(v1::rule::Kind::Max(f64::NAN));
    assert_eq!(
        FeatureView::try_from(wire).unwrap_err().field,
        "columns[0].rules[1].max"
    );
}
