//! Plans of services with roles, request features and transformations.

use covey_state::Value;

use super::*;
use covey_testkit::sample;

fn service(features: &[&str]) -> FeatureService {
    FeatureService {
        name: "delays".to_owned(),
        description: String::new(),
        views: vec![ViewSelection {
            view: "weather".to_owned(),
            features: features.iter().map(|name| (*name).to_owned()).collect(),
            ..ViewSelection::default()
        }],
        request: vec![RequestFeature {
            name: "hour".to_owned(),
            data_type: DataType::Int64,
            pii: false,
        }],
        ..FeatureService::default()
    }
}

fn schemas() -> Schemas {
    Schemas::from([("weather".to_owned(), Arc::new(sample::weather()))])
}

#[test]
fn a_vector_holds_the_views_features_and_then_the_request() {
    let plan = ServicePlan::resolve(&service(&["wind_mean_3h", "gust"]), &schemas()).unwrap();
    assert_eq!(plan.names, ["weather__wind_mean_3h", "weather__gust", "hour"]);
    assert_eq!(
        plan.data_types,
        [DataType::Float64, DataType::Float64, DataType::Int64]
    );
    assert_eq!(
        *plan.views[0].sources,
        [FeatureSource::Aggregate(0), FeatureSource::Column(1)]
    );
    assert_eq!(plan.inputs(), ["origin", "hour"]);
}

#[test]
fn a_view_that_is_read_in_two_roles_has_two_keys() {
    let mut service = service(&["gust"]);
    let start = ViewSelection {
        role: Some("start".to_owned()),
        keys: [("origin".to_owned(), "from".to_owned())].into(),
        ..service.views[0].clone()
    };
    service.views.push(start);
    let plan = ServicePlan::resolve(&service, &schemas()).unwrap();
    assert_eq!(plan.names, ["weather__gust", "start__weather__gust", "hour"]);
    assert_eq!(plan.inputs(), ["origin", "from", "hour"]);
}

#[test]
fn inputs_unused_by_the_model_are_optional() {
    let plan = ServicePlan::resolve(&service(&["gust"]), &schemas()).unwrap();
    let model = |name: &str| {
        let kind = FeatureKind::Numeric;
        vec![SignatureField {
            name: name.to_owned(),
            kind,
        }]
    };
    let table =
        |name: &str| TableRows::new("rows", vec![name.to_owned()], vec![vec![Value::Int64(7)]]).unwrap();
    let pruned = plan.without_missing(&model("hour"), &table("hour")).unwrap();
    assert_eq!((pruned.names, pruned.views.len()), (vec!["hour".to_owned()], 0));
    let pruned = plan
        .without_missing(&model("weather__gust"), &table("origin"))
        .unwrap();
    assert_eq!(
        (pruned.names, pruned.request.len()),
        (vec!["weather__gust".to_owned()], 0)
    );
    let unpruned = plan.without_missing(&model("weather__gust"), &table("hour"));
    assert_eq!(unpruned, None, "the missing join key is still required");
}

#[test]
fn empty_selection_means_all_features() {
    let plan = ServicePlan::resolve(&service(&[]), &schemas()).unwrap();
    assert_eq!(
        plan.names,
        ["weather__wind", "weather__gust", "weather__wind_mean_3h", "hour"]
    );
}

#[test]
fn unknown_feature_error_lists_known_features() {
    assert_eq!(
        ServicePlan::resolve(&service(&["rain"]), &schemas())
            .unwrap_err()
            .to_string(),
        "service is invalid: `rain` is not a feature of view `weather`; known: `wind`, `gust`, `wind_mean_3h`"
    );
}

#[test]
fn pruning_keeps_only_transformations_that_the_model_needs() {
    let transformation = |name: &str, expression: &str| {
        let name = name.to_owned();
        let expression = expression.to_owned();
        covey_proto::v1::Transformation { name, expression }
            .try_into()
            .unwrap()
    };
    let service = FeatureService {
        transformations: vec![
            transformation("gusty", "weather__gust > 10"),
            transformation("late", "hour > 20"),
            transformation("night", "late or hour < 5"),
        ],
        ..service(&["gust"])
    };
    let plan = ServicePlan::resolve(&service, &schemas()).unwrap();
    let model = [SignatureField {
        name: "night".to_owned(),
        kind: FeatureKind::Numeric,
    }];
    let pruned = plan.without_missing(&model, &TableRows::default()).unwrap();
    assert_eq!(pruned.names, ["hour", "late", "night"]);
    assert_eq!(pruned.computed[1].positions, [1, 0]);
}
