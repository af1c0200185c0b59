//! Run logging: parameters, tags, metrics, datasets and models.

use std::collections::BTreeMap;

use covey_state::access::Action;
use covey_state::registry::tracking::{
    Batch, DatasetInput, DatasetRef, Links, MetricValue, Point, RunUpdate,
};
use covey_tracking::PAGE_POINTS_MAX;
use serde_json::{Value as Json, json};

use super::error::MlflowError;
use super::reply::{MlflowResult, Reply};
use super::request::{Fields, MlflowRequest};
use super::run_json::point;
use super::runs::{NAME_TAG, load_run};

/// MLflow's per-batch limits on parameters, tags and metrics. The group also limits their total.
const PARAMS_MAX: usize = 100;
const TAGS_MAX: usize = 100;
const METRICS_MAX: usize = 1_000;
/// The tag with the models that clients before MLflow 3 have logged.
const HISTORY_TAG: &str = "mlflow.log-model.history";

fn parse_point(fields: &Fields) -> Result<Point, MlflowError> {
    let dataset = match (
        fields.optional_string("dataset_name")?,
        fields.optional_string("dataset_digest")?,
    ) {
        (None, None) => None,
        (name, digest) => Some(DatasetRef {
            name: name.unwrap_or_default().to_owned(),
            digest: digest.unwrap_or_default().to_owned(),
        }),
    };
    Ok(Point {
        metric: fields.string("key")?.to_owned(),
        value: MetricValue::new(fields.float("value")?),
        at: fields
            .timestamp("timestamp")?
            .ok_or_else(|| fields.missing("timestamp"))?,
        step: fields.integer("step")?.unwrap_or(0),
        other: fields.optional_string("model_id")?.map(str::to_owned),
        dataset,
    })
}

/// Logs a batch to a run, and also logs model metrics to their model. Each step is safe to retry.
async fn log(request: &MlflowRequest, batch: Batch) -> MlflowResult {
    let context = &request.context;
    let caller = &request.caller;
    let run = request.fields.run_id()?;
    let mut by_model: BTreeMap<String, Vec<Point>> = BTreeMap::new();
    for point in &batch.points {
        if let Some(model) = &point.other {
            let other = Some(run.to_owned());
            let point = Point {
                other,
                ..point.clone()
            };
            by_model.entry(model.clone()).or_default().push(point);
        }
    }
    for model in by_model.keys() {
        request.authorize_run(Action::Write, model).await?;
    }
    let name = batch.tags.iter().rfind(|(key, _)| key == NAME_TAG);
    let name = name.map(|(_, name)| name.clone());
    covey_tracking::log(context, caller, run, batch).await?;
    for (model, points) in by_model {
        let batch = Batch {
            points,
            ..Batch::default()
        };
        covey_tracking::log(context, caller, &model, batch).await?;
    }
    if name.is_some() {
        let update = RunUpdate {
            name,
            ..RunUpdate::default()
        };
        covey_tracking::update_run(context, caller, run, update).await?;
    }
    Ok(Reply::empty())
}

pub(super) async fn log_metric(request: MlflowRequest) -> MlflowResult {
    let points = vec![parse_point(&request.fields)?];
    let batch = Batch {
        points,
        ..Batch::default()
    };
    log(&request, batch).await
}

/// Parses the key and value of a parameter or tag. As in MLflow, errors are reported in field order.
fn parse_key_value(fields: &Fields) -> Result<(&str, &str), MlflowError> {
    fields.run_id()?;
    Ok((fields.string("key")?, fields.string_or_empty("value")?))
}

pub(super) async fn log_param(request: MlflowRequest) -> MlflowResult {
    let (key, value) = parse_key_value(&request.fields)?;
    let batch = Batch {
        params: vec![(key.to_owned(), value.to_owned())],
        ..Batch::default()
    };
    log(&request, batch).await
}

pub(super) async fn set_tag(request: MlflowRequest) -> MlflowResult {
    let (key, value) = parse_key_value(&request.fields)?;
    let batch = Batch {
        tags: vec![(key.to_owned(), value.to_owned())],
        ..Batch::default()
    };
    log(&request, batch).await
}

pub(super) async fn delete_tag(request: MlflowRequest) -> MlflowResult {
    let run = request.fields.run_id()?;
    let key = request.fields.string("key")?;
    let removed = covey_tracking::remove_tag(&request.context, &request.caller, run, key).await;
    removed.map_err(MlflowError::from)?;
    Ok(Reply::empty())
}

pub(super) async fn log_batch(request: MlflowRequest) -> MlflowResult {
    let fields = &request.fields;
    let metrics = fields.objects("metrics")?;
    let params = fields.pairs("params")?;
    let tags = fields.pairs("tags")?;
    for (kind, count, max) in [
        ("params", params.len(), PARAMS_MAX),
        ("tags", tags.len(), TAGS_MAX),
        ("metrics", metrics.len(), METRICS_MAX),
    ] {
        if count > max {
            return Err(MlflowError::invalid(format!(
                "A batch logging request can contain at most {max} {kind}. Got {count} {kind}. \
                 Please split up {kind} across multiple requests and try again."
            )));
        }
    }
    let points = metrics.iter().map(parse_point).collect::<Result<Vec<_>, _>>();
    let points = points.map_err(|error| fields.invalid_element("metrics", &error))?;
    log(&request, Batch { params, tags, points }).await
}

fn dataset(fields: &Fields) -> Result<DatasetInput, MlflowError> {
    let dataset = fields.object("dataset")?;
    let text = |name: &str| dataset.string_or_empty(name).map(str::to_owned);
    Ok(DatasetInput {
        name: dataset.string("name")?.to_owned(),
        digest: dataset.string("digest")?.to_owned(),
        source_type: text("source_type")?,
        source: text("source")?,
        schema: text("schema")?,
        profile: text("profile")?,
        tags: fields.tags()?,
    })
}

pub(super) async fn log_inputs(request: MlflowRequest) -> MlflowResult {
    let fields = &request.fields;
    if !fields.has("datasets") && !fields.has("models") {
        return Err(fields.missing("datasets"));
    }
    let datasets = fields.objects("datasets")?;
    let model = |fields: &Fields| Ok::<_, MlflowError>(fields.string("model_id")?.to_owned());
    let links = Links {
        datasets: datasets.iter().map(dataset).collect::<Result<_, _>>()?,
        read: fields
            .objects("models")?
            .iter()
            .map(model)
            .collect::<Result<_, _>>()?,
        written: Vec::new(),
    };
    covey_tracking::link(&request.context, &request.caller, fields.run_id()?, links).await?;
    Ok(Reply::empty())
}

pub(super) async fn log_outputs(request: MlflowRequest) -> MlflowResult {
    let fields = &request.fields;
    let model = |fields: &Fields| {
        let step = fields.integer("step")?.unwrap_or(0);
        Ok::<_, MlflowError>((fields.string("model_id")?.to_owned(), step))
    };
    let links = Links {
        written: fields
            .objects("models")?
            .iter()
            .map(model)
            .collect::<Result<_, _>>()?,
        ..Links::default()
    };
    covey_tracking::link(&request.context, &request.caller, fields.run_id()?, links).await?;
    Ok(Reply::empty())
}

/// Appends a model's metadata to the run's history tag, which clients before MLflow 3 read.
pub(super) async fn log_model(request: MlflowRequest) -> MlflowResult {
    let model_info = request.fields.string("model_json")?;
    let model_info: Json = serde_json::from_str(model_info).map_err(|error| {
        MlflowError::invalid(format!(
            "Malformed model info. {model_info} is not valid JSON: {error}"
        ))
    })?;
    let found = load_run(&request).await?;
    let existing = found.tags.get(HISTORY_TAG);
    let mut all: Vec<Json> = existing
        .and_then(|existing| serde_json::from_str(existing).ok())
        .unwrap_or_default();
    if !all.contains(&model_info) {
        all.push(model_info);
    }
    let batch = Batch {
        tags: vec![(HISTORY_TAG.to_owned(), json!(all).to_string())],
        ..Batch::default()
    };
    log(&request, batch).await
}

pub(super) async fn history(request: MlflowRequest) -> MlflowResult {
    let fields = &request.fields;
    let found = load_run(&request).await?;
    let limit = fields.count("max_results", PAGE_POINTS_MAX, PAGE_POINTS_MAX)?;
    let metric = fields.string("metric_key")?;
    let token = fields.string_or_empty("page_token")?;
    let from = (found.run.id.as_str(), metric);
    let page = covey_tracking::history(&request.context, &request.caller, from, (limit, token)).await?;
    let points = page.items.iter().map(|entry| point(&found.run, entry));
    Ok(Reply::page("metrics", points, page.next))
}
