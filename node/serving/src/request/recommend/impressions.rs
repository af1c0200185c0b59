//! Impressions: the returned items of a recommendation, which are its predictions for drift monitoring, the prediction log and rollouts.
//!
//! Invariant: drift monitoring counts the same rows that an unsampled log has, and therefore the same kind as a ranking dataset from it.

use covey_drift::{LoggedColumns, ScoredBatch};
use covey_ml::Frame;
use covey_proto::v1;
use covey_registry::inputs;
use covey_runtime::error::Failure;
use covey_runtime::rows::TableRows;
use covey_state::monitoring::prediction_log::ServedColumn;
use covey_state::serving::retrieval::{POSITION_COLUMN, REQUEST_ID_COLUMN};
use covey_state::{DataType, Timestamp, Value};

use super::ranking::{RankRequest, Ranked};
use crate::recording::logged_inputs;
use crate::replicas::loaded::LoadedVersion;
use crate::replicas::replica_table::ServedDeployment;
use crate::request::query::{PredictQuery, Prediction};

/// The request ID of a recommendation.
pub(super) fn request_id(query: &PredictQuery) -> &str {
    query.ids.first().map_or("", String::as_str)
}

/// The prediction ID of each item.
pub(super) fn ids(request_id: &str, items: &[Value]) -> Vec<String> {
    let id = |item: &Value| match item {
        Value::String(text) => format!("{request_id}/{text}"),
        Value::Int64(number) => format!("{request_id}/{number}"),
        // An empty ID is not logged.
        _ => String::new(),
    };
    items.iter().map(id).collect()
}

/// The prediction request that is equivalent to a served one: for a recommendation, one row per returned item.
pub(crate) fn as_served(query: &PredictQuery, result: Option<&Prediction>) -> PredictQuery {
    let per_item = |features: &TableRows| {
        let item = features.names().first()?;
        let items = features.columns().first()?;
        let wire = v1::PredictRequest {
            rows: None,
            ranking: None,
            consistency: None,
            ids: ids(request_id(query), items),
            ..query.to_wire()
        };
        PredictQuery::new(request_rows(query, item, items).ok()?, wire, 0).ok()
    };
    let features = result.and_then(|result| result.features.as_ref());
    let features = if query.ranking().is_some() { features } else { None };
    features.and_then(per_item).unwrap_or_else(|| query.clone())
}

/// The request's row, repeated with each item.
fn request_rows(query: &PredictQuery, item: &str, items: &[Value]) -> Result<TableRows, Failure> {
    query
        .rows
        .select(&vec![0; items.len()])
        .with_column(item, items.to_vec())
}

/// Counts the returned items, and logs them if the deployment logs predictions.
pub(super) fn record(
    request: RankRequest<'_>,
    local: &ServedDeployment,
    loaded: &LoadedVersion,
    ranked: &Ranked,
    now: Timestamp,
) -> Result<(), Failure> {
    let RankRequest { context, query, .. } = request;
    let inputs = inputs::frame(&loaded.version.spec, &ranked.features)?;
    let inputs = loaded.model.as_read(inputs);
    let sample = crate::recording::log_entry::sample_of(
        context,
        crate::request::ensemble::deployment_of(&query.deployment),
    );
    let is_sampled = sample.is_none_or(|sample| sample.keeps(request_id(query)));
    let (ids, mut columns) = if local.logs_predictions(context) && is_sampled {
        (
            ids(request_id(query), &ranked.items),
            logged_columns(request, ranked, &inputs)?,
        )
    } else {
        (Vec::new(), LoggedColumns::default())
    };
    let catalog = context.control.current();
    let name = query.deployment.as_str();
    let version = loaded.version.number.to_string();
    let predictions = &context.metrics.serving.predictions;
    predictions
        .with_label_values(&[name, version.as_str()])
        .inc_by(ranked.items.len() as u64);
    let withheld = crate::request::ensemble::withheld_steps(context, local);
    for column in columns
        .features
        .iter_mut()
        .filter(|it| withheld.contains(&it.name))
    {
        column.values.fill(Value::Null);
    }
    columns
        .features
        .extend(sample.map(|sample| sample.column(ids.len())));
    let at = query.event_times(now);
    crate::request::ensemble::count_query_vectors(context, local, &ranked.features, &at);
    let keys = covey_drift::row_keys(Some(&*ranked.plan), &query.rows).repeat(ranked.items.len());
    let served = ScoredBatch {
        has_result: &[],
        version: &loaded.id,
        profile: loaded.profile.as_ref(),
        inputs: &inputs,
        predictions: &ranked.scores,
        at: &at,
        keys: &keys,
        ids: &ids,
        columns: &columns,
        window_micros: covey_drift::window_micros_of(&catalog, name),
    };
    if local
        .tally
        .count(&served, &covey_drift::segments_of(&catalog, name))
    {
        covey_drift::flush_soon(context, name);
    }
    Ok(())
}

/// The columns of a prediction, with the step outputs, the request ID and the position.
fn logged_columns(
    request: RankRequest<'_>,
    ranked: &Ranked,
    inputs: &Frame,
) -> Result<LoggedColumns, Failure> {
    let rows = request_rows(request.query, &request.retrieval.item, &ranked.items)?;
    let mut logged = logged_inputs::collect(Some(&*ranked.plan), &rows, &ranked.features, inputs);
    let column = |name: &str, data_type: DataType, values: Vec<Value>| ServedColumn {
        name: name.to_owned(),
        data_type,
        values,
    };
    let features = ranked.features.names().iter().zip(ranked.features.columns());
    for (name, values) in features.skip(ranked.plan.names.len()) {
        let is_logged = logged.features.iter().any(|it| it.name == *name);
        if !is_logged && let Some(data_type) = values.first().and_then(Value::data_type) {
            logged.features.push(column(name, data_type, values.clone()));
        }
    }
    let mut existing = logged.keys.iter().chain(&logged.features);
    if !existing.any(|it| it.name == REQUEST_ID_COLUMN) {
        let values = vec![Value::String(request_id(request.query).to_owned()); rows.len()];
        logged
            .keys
            .push(column(REQUEST_ID_COLUMN, DataType::String, values));
    }
    let positions = (1_i64..).take(rows.len()).map(Value::Int64).collect();
    logged
        .keys
        .push(column(POSITION_COLUMN, DataType::Int64, positions));
    Ok(logged)
}
