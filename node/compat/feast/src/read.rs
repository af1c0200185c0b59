//! Reads the requested features, given as a service or as `view:feature` references.

use std::collections::BTreeMap;
use std::sync::Arc;

use covey_auth::Visibility;
use covey_features::consistency::Freshness;
use covey_features::online::{self, OnlineRows};
use covey_features::{plan, schema};
use covey_files::{TimestampUnit, column_from_json};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::rows::TableRows;
use covey_runtime::service_plan::{FeatureSource, Schemas, ServicePlan, ViewPlan};
use covey_state::access::project::{LocalName, Scope, local_name};
use covey_state::access::{Action, Object, ObjectKind};
use covey_state::catalog::{FeatureService, ViewSelection};
use covey_state::{DataType, Value};
use serde::Deserialize;
use serde_json::Value as Json;

#[derive(Debug, Deserialize)]
pub(super) struct OnlineFeaturesRequest {
    /// Join keys and request features. Other columns are ignored, as in Feast.
    entities: BTreeMap<String, Vec<Json>>,
    #[serde(default)]
    features: Option<Vec<String>>,
    /// Takes precedence over `features`.
    #[serde(default)]
    feature_service: Option<LocalName<'static>>,
    #[serde(default)]
    full_feature_names: bool,
    /// An extension for the online store: also returns rows whose event time is in the future, as other Feast stores do.
    #[serde(default)]
    include_future: bool,
}

/// Feature vectors with the keys that they belong to.
pub(super) struct KeyedFeatures {
    /// The join keys and the request features, in the order of the definitions.
    pub(super) entities: TableRows,
    /// Each view's features, followed by its event time.
    pub(super) rows: OnlineRows,
    /// Whether features are named `view__feature`.
    pub(super) has_full_names: bool,
}

/// Reads the newest features of the entities. It requires `read` on the service, or on each view.
pub(super) async fn read(
    ctx: &Context,
    caller: &Caller,
    visibility: &Visibility,
    request: OnlineFeaturesRequest,
) -> Result<KeyedFeatures, Failure> {
    let OnlineFeaturesRequest {
        entities,
        features,
        feature_service,
        full_feature_names,
        include_future,
    } = request;
    let plan = match (feature_service, features) {
        (Some(service), _) => {
            let service = caller.scope().resolve(&service);
            visibility.require(Action::Read, Object::named(ObjectKind::Service, &*service))?;
            plan::current(ctx, caller, &service).await?
        }
        (None, Some(features)) if !features.is_empty() => {
            let views = selections(caller.scope(), &features)?;
            for selection in &views {
                visibility.require(Action::Read, Object::named(ObjectKind::View, &selection.view))?;
            }
            Arc::new(ad_hoc_plan(ctx, caller, views).await?)
        }
        (None, _) => {
            let reason = "no features requested; list them as `view:feature`, or set `feature_service`";
            return Err(Failure::invalid("features", reason));
        }
    };
    let entities = parse_entities(entities, &plan)?;
    let timed = Arc::new(with_event_times(&plan));
    let rows = if include_future {
        read_latest(ctx, caller, timed, &entities).await?
    } else {
        online::read_planned(ctx, caller, timed, (&entities, Vec::new(), Freshness::Local)).await?
    };
    Ok(KeyedFeatures {
        entities,
        rows,
        has_full_names: full_feature_names,
    })
}

/// Reads each entity's latest row of one view, even if its event time is in the future. `plan` includes the event time.
async fn read_latest(
    ctx: &Context,
    caller: &Caller,
    plan: Arc<ServicePlan>,
    entities: &TableRows,
) -> Result<OnlineRows, Failure> {
    let [view] = plan.views.as_slice() else {
        return Err(Failure::invalid(
            "include_future",
            format!("it supports one view, not {}", plan.views.len()),
        ));
    };
    let read = |as_of| {
        online::read_planned(
            ctx,
            caller,
            Arc::clone(&plan),
            (entities, as_of, Freshness::Local),
        )
    };
    let definition = &view.view.definition;
    let now = ctx.clock.now();
    let latest = read(vec![now.plus_micros(definition.future_tolerance_micros)]).await?;
    let has_windows = view
        .sources
        .iter()
        .any(|it| matches!(it, FeatureSource::Aggregate(_)));
    if definition.ttl_micros.is_none() && !has_windows && plan.computed.is_empty() {
        return Ok(latest);
    }
    // An as-of read sees rows created before its time, so plain columns are read as late as their TTL allows. Other values depend
    // on the read time, and are read just after the row.
    let ahead_micros = match definition.ttl_micros {
        Some(ttl) if !has_windows && plan.computed.is_empty() => ttl,
        _ => 1,
    };
    let event_times = &latest.features.columns()[view.sources.len() - 1];
    let as_of: Vec<_> = event_times
        .iter()
        .map(|time| match time {
            Value::Timestamp(at) => now.max(at.plus_micros(ahead_micros)),
            _ => now,
        })
        .collect();
    read(as_of).await
}

/// Groups the features by the stored name of their view, in order of first appearance.
fn selections(scope: &Scope, features: &[String]) -> Result<Vec<ViewSelection>, Failure> {
    let mut selections: Vec<ViewSelection> = Vec::new();
    for reference in features {
        let Some((view, feature)) = reference.split_once(':') else {
            let reason = format!("`{reference}` is not a feature reference; write it as `view:feature`");
            return Err(Failure::invalid("features", reason));
        };
        if let Some((view, version)) = view.split_once('@') {
            let reason = format!(
                "`{reference}` requests view version `{version}`, but only the latest is served; write `{view}:{feature}`"
            );
            return Err(Failure::invalid("features", reason));
        }
        let view = scope.resolve(view);
        let existing = selections
            .iter_mut()
            .find(|selection| local_name(&selection.view) == local_name(&view));
        match existing {
            Some(existing) if existing.view != *view => {
                let other = scope.display(&existing.view);
                let view = scope.display(&view);
                let reason = format!(
                    "views `{other}` and `{view}` would give the same feature names; read them separately"
                );
                return Err(Failure::invalid("features", reason));
            }
            Some(existing) if existing.features.iter().any(|existing| existing == feature) => {}
            Some(existing) => existing.features.push(feature.to_owned()),
            None => selections.push(ViewSelection {
                view: view.into_owned(),
                features: vec![feature.to_owned()],
                ..ViewSelection::default()
            }),
        }
    }
    Ok(selections)
}

/// Plans a read of these features, which need not belong to a service.
async fn ad_hoc_plan(
    ctx: &Context,
    caller: &Caller,
    views: Vec<ViewSelection>,
) -> Result<ServicePlan, Failure> {
    let mut schemas = Schemas::new();
    for ViewSelection { view, .. } in &views {
        schemas.insert(view.clone(), schema::usable(ctx, caller, view).await?);
    }
    let service = FeatureService {
        name: String::new(),
        description: String::new(),
        views,
        request: Vec::new(),
        annotations: Default::default(),
        transformations: Vec::new(),
    };
    ServicePlan::resolve(&service, &schemas)
}

/// The same plan with the event time of each view after its features.
fn with_event_times(plan: &ServicePlan) -> ServicePlan {
    let request_range = plan.stored_count()..plan.stored_count() + plan.request.len();
    let mut names = Vec::new();
    let mut data_types = Vec::new();
    let mut views = Vec::new();
    for view in &plan.views {
        let first = names.len();
        let features = view.first..view.first + view.sources.len();
        names.extend_from_slice(&plan.names[features.clone()]);
        data_types.extend_from_slice(&plan.data_types[features]);
        // No feature has a name with spaces.
        names.push(format!("event time of {first}"));
        data_types.push(DataType::Timestamp);
        let sources = view.sources.iter().copied().chain([FeatureSource::EventTime]);
        views.push(ViewPlan {
            sources: sources.collect(),
            first,
            ..view.clone()
        });
    }
    names.extend_from_slice(&plan.names[request_range.clone()]);
    data_types.extend_from_slice(&plan.data_types[request_range]);
    let mut timed = ServicePlan {
        service: Arc::clone(&plan.service),
        unavailable: plan.unavailable.clone(),
        names,
        data_types,
        views,
        request: plan.request.clone(),
        computed: Vec::new(),
        fingerprint_column: None,
    };
    plan.computed
        .iter()
        .for_each(|computed| timed.add_transformation(&computed.formula));
    timed
}

/// Extracts the plan's input columns, in its order and with its types. Missing columns are reported on lookup.
fn parse_entities(
    mut entities: BTreeMap<String, Vec<Json>>,
    plan: &ServicePlan,
) -> Result<TableRows, Failure> {
    let mut names = Vec::new();
    let mut columns = Vec::new();
    for (name, data_type) in plan.typed_inputs() {
        let Some(column) = entities.remove(name) else {
            continue;
        };
        columns.push(parse_column("entities", name, &column, Some(data_type), None)?);
        names.push(name.to_owned());
    }
    TableRows::new("entities", names, columns)
}

/// Parses a JSON column as the given type. Without a unit, that of numeric timestamps is inferred from the whole column.
pub(super) fn parse_column(
    field: &str,
    name: &str,
    column: &[Json],
    data_type: Option<DataType>,
    unit: Option<TimestampUnit>,
) -> Result<Vec<Value>, Failure> {
    let value = |(row, value): (usize, Result<Value, String>)| {
        value.map_err(|reason| Failure::invalid(field, format!("`{name}` of row {row}: {reason}")))
    };
    column_from_json(name, column, data_type, unit)
        .into_iter()
        .enumerate()
        .map(value)
        .collect()
}

#[cfg(test)]
mod tests {
    use covey_testkit::sample;
    use serde_json::json;

    use super::*;

    fn named(features: &[&str]) -> Vec<String> {
        features.iter().map(|name| (*name).to_owned()).collect()
    }

    fn plan(features: &[&str]) -> ServicePlan {
        let service = FeatureService {
            name: String::new(),
            description: String::new(),
            views: selections(&Scope::default(), &named(features)).unwrap(),
            request: Vec::new(),
            annotations: Default::default(),
            transformations: Vec::new(),
        };
        let schemas = Schemas::from([("weather".to_owned(), Arc::new(sample::weather()))]);
        ServicePlan::resolve(&service, &schemas).unwrap()
    }

    #[test]
    fn features_are_grouped_by_view_and_deduplicated() {
        let selected = selections(&Scope::default(), &named(&["a:x", "b:y", "a:z", "a:x"])).unwrap();
        let selected: Vec<_> = selected
            .iter()
            .map(|it| (&*it.view, it.features.concat()))
            .collect();
        assert_eq!(selected, [("a", "xz".to_owned()), ("b", "y".to_owned())]);
    }

    #[test]
    fn references_are_resolved_in_the_project_and_must_be_unambiguous() {
        let select = |features: &[&str]| selections(&Scope::new("risk"), &named(features));
        let selected = select(&["a:x", "ads.b:y", "risk.a:z"]).unwrap();
        let views: Vec<&str> = selected.iter().map(|it| it.view.as_str()).collect();
        assert_eq!(views, ["risk.a", "ads.b"]);
        let error = select(&["a:x", "ads.a:y"]).unwrap_err().to_string();
        assert!(error.contains("views `a` and `ads.a`"), "{error}");
    }

    #[test]
    fn invalid_feature_reference_is_rejected_with_a_hint() {
        let error = |name: &str| {
            selections(&Scope::default(), &named(&[name]))
                .unwrap_err()
                .to_string()
        };
        assert!(error("wind").ends_with("write it as `view:feature`"));
        assert!(error("weather@v2:wind").ends_with("write `weather:wind`"));
    }

    #[test]
    fn event_time_follows_each_views_features() {
        let timed = with_event_times(&plan(&["weather:gust", "weather:wind_mean_3h"]));
        assert_eq!(
            timed.names,
            ["weather__gust", "weather__wind_mean_3h", "event time of 0"]
        );
        assert_eq!(timed.names.len(), timed.data_types.len());
        assert_eq!(timed.views[0].sources.last(), Some(&FeatureSource::EventTime));
    }

    #[test]
    fn keys_are_cast_to_the_entity_type_and_extra_columns_are_ignored() {
        let given = |json: Json| serde_json::from_value(json).unwrap();
        let plan = plan(&["weather:gust"]);
        let entities = parse_entities(
            given(json!({"origin": ["JFK", null, 7], "note": [1, 2, 3]})),
            &plan,
        )
        .unwrap();
        let text = |text: &str| Value::String(text.to_owned());
        assert_eq!(entities.names(), ["origin"]);
        assert_eq!(
            entities.column("origin").unwrap(),
            [text("JFK"), Value::Null, text("7")]
        );
    }
}
