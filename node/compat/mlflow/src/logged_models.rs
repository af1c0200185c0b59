//! MLflow 3 logged models, which runs log before they are registered.

use covey_run_search::{Attribute, Column, Condition, Order, Search, ValuePredicate, filter};
use covey_runtime::error::Failure;
use covey_state::registry::tracking::{Batch, RunContent, RunKind, RunSpec, RunStatus, RunUpdate};
use serde_json::{Value as Json, json};

use super::copied_id::with_requested_id;
use super::error::MlflowError;
use super::experiments::parse_experiment_id;
use super::importer;
use super::location::{self, artifact_uri};
use super::reply::{MlflowResult, Reply};
use super::request::{Fields, MlflowRequest};
use super::run_json::{millis, pairs, point};
use super::runs::{conditions, experiments, search_page};

/// The default and maximum page size.
const PAGE_MAX: usize = 100;
/// The number of id characters in a default model name.
const SHORT_ID: usize = 10;

/// Model states: MLflow's short and long names, and the corresponding run status.
const STATES: [(&str, &str, RunStatus); 3] = [
    ("PENDING", "LOGGED_MODEL_PENDING", RunStatus::Running),
    ("READY", "LOGGED_MODEL_READY", RunStatus::Finished),
    ("FAILED", "LOGGED_MODEL_UPLOAD_FAILED", RunStatus::Failed),
];

fn status(name: &str) -> Option<RunStatus> {
    let mut states = STATES.into_iter();
    let found = states.find(|(short, long, _)| [*short, *long].contains(&name));
    found.map(|(.., status)| status)
}

fn to_json(content: &RunContent) -> Json {
    let run = &content.run;
    let state = STATES.into_iter().find(|(.., status)| *status == run.status);
    json!({
        "info": {
            "model_id": run.id,
            "experiment_id": run.experiment.to_string(),
            "name": run.name,
            "creation_timestamp_ms": millis(run.created_at),
            "last_updated_timestamp_ms": millis(run.updated_at),
            "artifact_uri": artifact_uri(run),
            "status": state.map_or("LOGGED_MODEL_STATUS_UNSPECIFIED", |(_, long, _)| long),
            "model_type": run.model_type,
            "source_run_id": run.source.as_deref().unwrap_or_default(),
            "tags": pairs(&content.tags),
        },
        "data": {
            "params": pairs(&content.params),
            "metrics": content.metrics.iter().map(|last| point(run, last)).collect::<Vec<_>>(),
        },
    })
}

/// The error for a failed lookup of a logged model.
pub(super) fn model_error(id: &str, failure: Failure) -> MlflowError {
    match MlflowError::from(failure) {
        error if error.is_not_found() => {
            MlflowError::not_found(format!("Logged model with ID '{id}' not found."))
        }
        error => error,
    }
}

/// A model that a run has logged.
pub(super) async fn model(request: &MlflowRequest, id: &str) -> Result<RunContent, MlflowError> {
    let found = covey_tracking::run(&request.context, &request.caller, id).await;
    let mut found = found.map_err(|failure| model_error(id, failure))?;
    if found.run.kind != RunKind::Model || found.run.deleted_at.is_some() {
        return Err(model_error(id, Failure::not_found("run", id)));
    }
    request.display_run(&mut found.run).await?;
    Ok(found)
}

async fn respond(request: &MlflowRequest) -> MlflowResult {
    let found = model(request, request.fields.string("model_id")?).await?;
    Ok(Reply::new(
        &json!({"model": to_json(&importer::rewrite_artifact_uri(request, found))}),
    ))
}

pub(super) async fn create(request: MlflowRequest) -> MlflowResult {
    let fields = &request.fields;
    let id = covey_tracking::new_id(&request.caller, RunKind::Model);
    let name = fields.optional_string("name")?.map(str::to_owned);
    let experiment = parse_experiment_id(fields.string("experiment_id")?)?;
    let spec = RunSpec {
        kind: RunKind::Model,
        experiment: request.experiment_for_write(experiment).await?,
        name: name
            .unwrap_or_else(|| format!("model-{}", id.chars().skip(2).take(SHORT_ID).collect::<String>())),
        id,
        user: request.caller.by.to_string(),
        started_at: None,
        source: fields.optional_string("source_run_id")?.map(str::to_owned),
        model_type: fields.string_or_empty("model_type")?.to_owned(),
        logged: Batch {
            params: fields.pairs("params")?,
            tags: fields.pairs("tags")?,
            points: Vec::new(),
        },
        files_at: None,
    };
    let spec = with_requested_id(&request, spec).await?;
    let spec = location::with_location(&request, spec).await?;
    let mut created = covey_tracking::create_run(&request.context, &request.caller, spec).await?;
    request.display_run(&mut created.run).await?;
    Ok(Reply::new(
        &json!({"model": to_json(&importer::rewrite_artifact_uri(&request, created))}),
    ))
}

pub(super) async fn get(request: MlflowRequest) -> MlflowResult {
    respond(&request).await
}

pub(super) async fn finalize(request: MlflowRequest) -> MlflowResult {
    let id = request.fields.string("model_id")?;
    let name = request.fields.string("status")?;
    let status = status(name).ok_or_else(|| {
        let known = STATES.map(|(_, long, _)| long).join(", ");
        MlflowError::invalid(format!(
            "Invalid value \"{name}\" for parameter 'status' supplied: one of {known} is expected"
        ))
    })?;
    model(&request, id).await?;
    let update = RunUpdate {
        status: Some(status),
        ..RunUpdate::default()
    };
    covey_tracking::update_run(&request.context, &request.caller, id, update).await?;
    respond(&request).await
}

pub(super) async fn delete(request: MlflowRequest) -> MlflowResult {
    let found = model(&request, request.fields.string("model_id")?).await?;
    covey_tracking::delete_run(&request.context, &request.caller, &found.run.id).await?;
    Ok(Reply::empty())
}

async fn log(request: &MlflowRequest, batch: Batch) -> Result<(), MlflowError> {
    let found = model(request, request.fields.string("model_id")?).await?;
    Ok(covey_tracking::log(&request.context, &request.caller, &found.run.id, batch).await?)
}

pub(super) async fn set_tags(request: MlflowRequest) -> MlflowResult {
    let tags = request.fields.pairs("tags")?;
    let batch = Batch {
        tags,
        ..Batch::default()
    };
    log(&request, batch).await?;
    respond(&request).await
}

pub(super) async fn log_params(request: MlflowRequest) -> MlflowResult {
    let params = request.fields.pairs("params")?;
    let batch = Batch {
        params,
        ..Batch::default()
    };
    log(&request, batch).await?;
    Ok(Reply::empty())
}

pub(super) async fn delete_tag(request: MlflowRequest) -> MlflowResult {
    let found = model(&request, request.fields.string("model_id")?).await?;
    let key = request.fields.string("tag_key")?;
    covey_tracking::remove_tag(&request.context, &request.caller, &found.run.id, key).await?;
    Ok(Reply::empty())
}

/// Parses the sort order, given as one object per column. Defaults to newest first.
fn order(fields: &Fields) -> Result<Vec<Order>, MlflowError> {
    let columns = fields.objects("order_by")?;
    let mut order = Vec::new();
    for column in &columns {
        if column.has("dataset_name") {
            return Err(no_datasets());
        }
        let direction = if column.has("ascending") && !column.flag("ascending")? {
            "DESC"
        } else {
            "ASC"
        };
        order.push(format!("{} {direction}", column.string("field_name")?));
    }
    if order.is_empty() {
        order.push("creation_timestamp DESC".to_owned());
    }
    filter::parse_run_order(&order).map_err(MlflowError::invalid)
}

fn no_datasets() -> MlflowError {
    MlflowError::unsupported(
        "searching models by per-dataset metrics is not supported; omit the datasets, or search runs",
    )
}

/// Parses a filter, translating model states to run statuses.
fn parse_filter(text: &str) -> Result<Vec<Condition>, MlflowError> {
    let mut conditions = conditions(text)?;
    let translate = |name: &mut String| {
        if let Some(status) = status(name) {
            status.name().clone_into(name);
        }
    };
    let status_conditions = conditions
        .iter_mut()
        .filter(|condition| condition.column == Column::Attribute(Attribute::Status));
    for condition in status_conditions {
        match &mut condition.test {
            ValuePredicate::Is(name) | ValuePredicate::IsNot(name) => translate(name),
            ValuePredicate::OneOf(names) | ValuePredicate::NoneOf(names) => {
                names.iter_mut().for_each(translate)
            }
            ValuePredicate::Number(..)
            | ValuePredicate::Like { .. }
            | ValuePredicate::Missing
            | ValuePredicate::Present => {}
        }
    }
    Ok(conditions)
}

pub(super) async fn search(request: MlflowRequest) -> MlflowResult {
    let fields = &request.fields;
    if !fields.objects("datasets")?.is_empty() {
        return Err(no_datasets());
    }
    let search = Search {
        kind: RunKind::Model,
        experiments: experiments(fields)?,
        conditions: parse_filter(fields.string_or_empty("filter")?)?,
        order: order(fields)?,
        ..Search::default()
    };
    let limit = fields.count("max_results", PAGE_MAX, PAGE_MAX)?;
    let from = (limit, fields.string_or_empty("page_token")?);
    let (models, next) = search_page(&request, search, from).await?;
    Ok(Reply::page("models", models.iter().map(to_json), next))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filter_accepts_mlflow_state_names() {
        for name in ["READY", "LOGGED_MODEL_READY"] {
            let found = parse_filter(&format!("status = '{name}' AND name = 'READY'")).unwrap();
            assert_eq!(found[0].test, ValuePredicate::Is("FINISHED".to_owned()));
            assert_eq!(found[1].test, ValuePredicate::Is("READY".to_owned()));
        }
    }
}
