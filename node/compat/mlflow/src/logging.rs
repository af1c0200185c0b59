//! Run logging: parameters, tags, metrics, datasets and models.

use std::collections::BTreeMap;

use covey_state::tracking::{Batch, DatasetInput, DatasetRef, Links, MetricValue, Point, RunUpdate};
use covey_tracking::PAGE_POINTS_MAX;
use serde_json::{Value as Json, json};

use super::asked::{Asked, Fields};
use super::forms::point;
use super::refused::Refused;
use super::reply::{Answer, Reply};
use super::runs::{NAME_TAG, run_of};

/// MLflow's per-batch limits on parameters, tags and metrics. The group also limits their total.
const PARAMS_MAX: usize = 100;
const TAGS_MAX: usize = 100;
const METRICS_MAX: usize = 1_000;
/// The tag with the models that clients before MLflow 3 have logged.
const HISTORY_TAG: &str = "mlflow.log-model.history";

fn measured(fields: &Fields) -> Result<Point, Refused> {
    let dataset = match (
        fields.some_text("dataset_name")?,
        fields.some_text("dataset_digest")?,
    ) {
        (None, None) => None,
        (name, digest) => Some(DatasetRef {
            name: name.unwrap_or_default().to_owned(),
            digest: digest.unwrap_or_default().to_owned(),
        }),
    };
    Ok(Point {
        metric: fields.text("key")?.to_owned(),
        value: MetricValue::new(fields.value("value")?),
        at: fields
            .moment("timestamp")?
            .ok_or_else(|| fields.missing("timestamp"))?,
        step: fields.number("step")?.unwrap_or(0),
        other: fields.some_text("model_id")?.map(str::to_owned),
        dataset,
    })
}

/// Logs a batch to a run, and also logs model metrics to their model. Each step is safe to retry.
async fn log(asked: &Asked, batch: Batch) -> Answer {
    let (context, caller, run) = (&asked.context, &asked.caller, asked.fields.run_id()?);
    let mut of_models: BTreeMap<String, Vec<Point>> = BTreeMap::new();
    for point in &batch.points {
        if let Some(model) = &point.other {
            let other = Some(run.to_owned());
            let point = Point {
                other,
                ..point.clone()
            };
            of_models.entry(model.clone()).or_default().push(point);
        }
    }
    let name = batch.tags.iter().rfind(|(key, _)| key == NAME_TAG);
    let name = name.map(|(_, name)| name.clone());
    covey_tracking::log(context, caller, run, batch).await?;
    for (model, points) in of_models {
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

pub(super) async fn log_metric(asked: Asked) -> Answer {
    let points = vec![measured(&asked.fields)?];
    let batch = Batch {
        points,
        ..Batch::default()
    };
    log(&asked, batch).await
}

/// Parses the key and value of a parameter or tag. As in MLflow, errors are reported in field order.
fn named_text(fields: &Fields) -> Result<(&str, &str), Refused> {
    fields.run_id()?;
    Ok((fields.text("key")?, fields.any_text("value")?))
}

pub(super) async fn log_param(asked: Asked) -> Answer {
    let (key, value) = named_text(&asked.fields)?;
    let batch = Batch {
        params: vec![(key.to_owned(), value.to_owned())],
        ..Batch::default()
    };
    log(&asked, batch).await
}

pub(super) async fn set_tag(asked: Asked) -> Answer {
    let (key, value) = named_text(&asked.fields)?;
    let batch = Batch {
        tags: vec![(key.to_owned(), value.to_owned())],
        ..Batch::default()
    };
    log(&asked, batch).await
}

pub(super) async fn delete_tag(asked: Asked) -> Answer {
    let (run, key) = (asked.fields.run_id()?, asked.fields.text("key")?);
    let removed = covey_tracking::remove_tag(&asked.context, &asked.caller, run, key).await;
    removed.map_err(Refused::from)?;
    Ok(Reply::empty())
}

pub(super) async fn log_batch(asked: Asked) -> Answer {
    let fields = &asked.fields;
    let metrics = fields.objects("metrics")?;
    let (params, tags) = (fields.pairs("params")?, fields.pairs("tags")?);
    for (what, count, most) in [
        ("params", params.len(), PARAMS_MAX),
        ("tags", tags.len(), TAGS_MAX),
        ("metrics", metrics.len(), METRICS_MAX),
    ] {
        if count > most {
            return Err(Refused::invalid(format!(
                "A batch logging request can contain at most {most} {what}. Got {count} {what}. \
                 Please split up {what} across multiple requests and try again."
            )));
        }
    }
    let points = metrics.iter().map(measured).collect::<Result<Vec<_>, _>>();
    let points = points.map_err(|refused| fields.within("metrics", &refused))?;
    log(&asked, Batch { params, tags, points }).await
}

fn dataset(fields: &Fields) -> Result<DatasetInput, Refused> {
    let dataset = fields.object("dataset")?;
    let text = |name: &str| dataset.any_text(name).map(str::to_owned);
    Ok(DatasetInput {
        name: dataset.text("name")?.to_owned(),
        digest: dataset.text("digest")?.to_owned(),
        source_type: text("source_type")?,
        source: text("source")?,
        schema: text("schema")?,
        profile: text("profile")?,
        tags: fields.tags()?,
    })
}

pub(super) async fn log_inputs(asked: Asked) -> Answer {
    let fields = &asked.fields;
    if !fields.has("datasets") && !fields.has("models") {
        return Err(fields.missing("datasets"));
    }
    let datasets = fields.objects("datasets")?;
    let model = |fields: &Fields| Ok::<_, Refused>(fields.text("model_id")?.to_owned());
    let links = Links {
        datasets: datasets.iter().map(dataset).collect::<Result<_, _>>()?,
        read: fields
            .objects("models")?
            .iter()
            .map(model)
            .collect::<Result<_, _>>()?,
        written: Vec::new(),
    };
    covey_tracking::link(&asked.context, &asked.caller, fields.run_id()?, links).await?;
    Ok(Reply::empty())
}

pub(super) async fn log_outputs(asked: Asked) -> Answer {
    let fields = &asked.fields;
    let model = |fields: &Fields| {
        let step = fields.number("step")?.unwrap_or(0);
        Ok::<_, Refused>((fields.text("model_id")?.to_owned(), step))
    };
    let links = Links {
        written: fields
            .objects("models")?
            .iter()
            .map(model)
            .collect::<Result<_, _>>()?,
        ..Links::default()
    };
    covey_tracking::link(&asked.context, &asked.caller, fields.run_id()?, links).await?;
    Ok(Reply::empty())
}

/// Appends a model's metadata to the run's history tag, which clients before MLflow 3 read.
pub(super) async fn log_model(asked: Asked) -> Answer {
    let described = asked.fields.text("model_json")?;
    let described: Json = serde_json::from_str(described).map_err(|error| {
        Refused::invalid(format!(
            "Malformed model info. {described} is not valid JSON: {error}"
        ))
    })?;
    let found = run_of(&asked).await?;
    let known = found.tags.get(HISTORY_TAG);
    let mut all: Vec<Json> = known
        .and_then(|known| serde_json::from_str(known).ok())
        .unwrap_or_default();
    if !all.contains(&described) {
        all.push(described);
    }
    let batch = Batch {
        tags: vec![(HISTORY_TAG.to_owned(), json!(all).to_string())],
        ..Batch::default()
    };
    log(&asked, batch).await
}

pub(super) async fn history(asked: Asked) -> Answer {
    let (fields, found) = (&asked.fields, run_of(&asked).await?);
    let limit = fields.count("max_results", PAGE_POINTS_MAX, PAGE_POINTS_MAX)?;
    let (metric, token) = (fields.text("metric_key")?, fields.any_text("page_token")?);
    let from = (found.run.id.as_str(), metric);
    let page = covey_tracking::history(&asked.context, &asked.caller, from, (limit, token)).await?;
    let points = page.items.iter().map(|measured| point(&found.run, measured));
    Ok(Reply::page("metrics", points, page.next))
}
