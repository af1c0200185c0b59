//! Experiments.

use covey_state::tracking::filter::{self, EXPERIMENTS, Entity};
use covey_state::tracking::{Experiment, ExperimentChange, Lifecycle};
use serde_json::{Value as Json, json};

use super::error::MlflowError;
use super::location;
use super::reply::{MlflowResult, Reply};
use super::request::{Fields, MlflowRequest};
use super::run_json::{lifecycle, millis, pairs};
use super::search::{Searchable, Value, select};

/// The maximum page size.
const PAGE_MAX: usize = 50_000;

fn to_json(experiment: &Experiment) -> Json {
    json!({
        "experiment_id": experiment.id.to_string(),
        "name": experiment.name,
        "artifact_location": location::experiment_root(experiment),
        "lifecycle_stage": lifecycle(experiment.deleted_at.is_some()),
        "creation_time": millis(experiment.created_at),
        "last_update_time": millis(experiment.updated_at),
        "tags": pairs(&experiment.tags),
    })
}

/// Parses an experiment id.
pub(super) fn parse_experiment_id(id: &str) -> Result<u64, MlflowError> {
    id.parse()
        .map_err(|_| MlflowError::not_found(format!("No Experiment with id={id} exists")))
}

/// Parses a search's lifecycle filter.
pub(super) fn parse_view_type(fields: &Fields, name: &str) -> Result<Lifecycle, MlflowError> {
    match fields.string_or_empty(name)? {
        "" | "ACTIVE_ONLY" => Ok(Lifecycle::Active),
        "DELETED_ONLY" => Ok(Lifecycle::Deleted),
        "ALL" => Ok(Lifecycle::Any),
        other => Err(MlflowError::invalid(format!(
            "Invalid value \"{other}\" for parameter '{name}' supplied: one of ACTIVE_ONLY, DELETED_ONLY and ALL is expected"
        ))),
    }
}

pub(super) async fn create(request: MlflowRequest) -> MlflowResult {
    let (name, tags) = (request.fields.string("name")?, request.fields.tags()?);
    let files_at = request.fields.optional_string("artifact_location")?;
    let files_at = files_at.map(location::parse).transpose()?;
    let metadata = covey_tracking::ExperimentOptions {
        tags,
        artifact_location: files_at,
    };
    let experiment =
        covey_tracking::create_experiment(&request.context, &request.caller, name, metadata).await?;
    Ok(Reply::new(&json!({"experiment_id": experiment.id.to_string()})))
}

pub(super) async fn get(request: MlflowRequest) -> MlflowResult {
    let id = parse_experiment_id(request.fields.string("experiment_id")?)?;
    let experiment = covey_tracking::experiment(&request.context, &request.caller, id).await?;
    Ok(Reply::new(&json!({"experiment": to_json(&experiment)})))
}

pub(super) async fn get_by_name(request: MlflowRequest) -> MlflowResult {
    let name = request.fields.string("experiment_name")?;
    let found = covey_tracking::experiment_named(&request.context, &request.caller, name).await;
    let found = found
        .map_err(MlflowError::from)
        .map_err(|error| match error.is_not_found() {
            true => MlflowError::not_found(format!("Could not find experiment with name '{name}'")),
            false => error,
        });
    Ok(Reply::new(&json!({"experiment": to_json(&found?)})))
}

impl Searchable for Experiment {
    fn value(&self, entity: Entity, key: &str) -> Option<Value<'_>> {
        match (entity, key) {
            (Entity::Tag, key) => self.tags.get(key).map(|tag| Value::Text(tag.into())),
            (_, "name") => Some(Value::Text(self.name.as_str().into())),
            (_, "experiment_id") => Some(Value::Text(self.id.to_string().into())),
            (_, "creation_time") => Some(Value::Number(millis(self.created_at))),
            (_, "last_update_time") => Some(Value::Number(millis(self.updated_at))),
            (_, _) => None,
        }
    }

    fn id(&self) -> String {
        self.id.to_string()
    }
}

pub(super) async fn search(request: MlflowRequest) -> MlflowResult {
    let fields = &request.fields;
    let lifecycle = parse_view_type(fields, "view_type")?;
    let clauses = filter::parse_clauses(fields.string_or_empty("filter")?, &EXPERIMENTS)
        .map_err(MlflowError::invalid)?;
    let order =
        filter::parse_columns(&fields.strings("order_by")?, &EXPERIMENTS).map_err(MlflowError::invalid)?;
    let limit = fields.count("max_results", 1_000, PAGE_MAX)?;
    let mut all = covey_tracking::experiments(&request.context, &request.caller).await?;
    all.retain(|experiment| lifecycle.includes(experiment.deleted_at.is_some()));
    // Ties are ordered newest first.
    all.reverse();
    let (page, next) = select(
        all,
        (&clauses, &order),
        (limit, fields.string_or_empty("page_token")?),
    )?;
    Ok(Reply::page("experiments", page.iter().map(to_json), next))
}

async fn change(request: &MlflowRequest, change: ExperimentChange) -> MlflowResult {
    let id = parse_experiment_id(request.fields.string("experiment_id")?)?;
    covey_tracking::change_experiment(&request.context, &request.caller, id, change).await?;
    Ok(Reply::empty())
}

pub(super) async fn update(request: MlflowRequest) -> MlflowResult {
    let name = request.fields.string("new_name")?.to_owned();
    change(&request, ExperimentChange::Rename(name)).await
}

pub(super) async fn delete(request: MlflowRequest) -> MlflowResult {
    change(&request, ExperimentChange::Delete).await
}

pub(super) async fn restore(request: MlflowRequest) -> MlflowResult {
    change(&request, ExperimentChange::Restore).await
}

pub(super) async fn set_tag(request: MlflowRequest) -> MlflowResult {
    let (key, value) = (
        request.fields.string("key")?,
        request.fields.string_or_empty("value")?,
    );
    let tag = ExperimentChange::SetTag(key.to_owned(), Some(value.to_owned()));
    change(&request, tag).await
}

pub(super) async fn delete_tag(request: MlflowRequest) -> MlflowResult {
    let key = request.fields.string("key")?.to_owned();
    change(&request, ExperimentChange::SetTag(key, None)).await
}
