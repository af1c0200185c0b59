//! Experiments.

use covey_run_search::Lifecycle;
use covey_run_search::filter::{self, EXPERIMENTS, Entity};
use covey_runtime::error::Failure;
use covey_state::Rejection;
use covey_state::access::{Action, ObjectKind};
use covey_state::registry::tracking::{Experiment, ExperimentChange};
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

/// The stored name for a new or renamed experiment.
fn new_name(request: &MlflowRequest, name: &str) -> Result<String, Failure> {
    if name == Experiment::DEFAULT_NAME && !request.scope().is_default() {
        Err(Failure::Rejected(Rejection::Exists {
            kind: "experiment".to_owned(),
            name: name.to_owned(),
        }))
    } else {
        Ok(request.scope().resolve_label(name).into_owned())
    }
}

/// Removes the project from the name in a conflict, because callers match on its message.
fn with_local_name(request: &MlflowRequest, mut failure: Failure) -> Failure {
    if let Failure::Rejected(Rejection::Exists { name, .. }) = &mut failure {
        *name = request.scope().display_label(&*name).into_owned();
    }
    failure
}

/// The experiment with this stored name, for display.
async fn named(request: &MlflowRequest, stored: &str) -> Result<Experiment, Failure> {
    match covey_tracking::experiment_named(&request.context, &request.caller, stored).await {
        Err(failure @ Failure::NotFound { .. }) => request
            .initial_default()
            .filter(|it| it.name == stored)
            .ok_or(failure),
        found => found,
    }
}

fn respond(request: &MlflowRequest, experiment: Experiment) -> Reply {
    Reply::new(&json!({"experiment": to_json(&request.display_experiment(experiment))}))
}

pub(super) async fn create(request: MlflowRequest) -> MlflowResult {
    let name = request.fields.string("name")?;
    let tags = request.fields.tags()?;
    let files_at = request.fields.optional_string("artifact_location")?;
    let files_at = files_at.map(location::parse).transpose()?;
    let metadata = covey_tracking::ExperimentOptions {
        tags,
        artifact_location: files_at,
    };
    let stored = new_name(&request, name)?;
    let created =
        covey_tracking::create_experiment(&request.context, &request.caller, &stored, metadata).await;
    let experiment = created.map_err(|failure| with_local_name(&request, failure))?;
    Ok(Reply::new(&json!({"experiment_id": experiment.id.to_string()})))
}

pub(super) async fn get(request: MlflowRequest) -> MlflowResult {
    let id = parse_experiment_id(request.fields.string("experiment_id")?)?;
    let experiment = match request.project_default() {
        Some(stored) if id == Experiment::DEFAULT => named(&request, &stored).await?,
        _ => covey_tracking::experiment(&request.context, &request.caller, id).await?,
    };
    Ok(respond(&request, experiment))
}

pub(super) async fn get_by_name(request: MlflowRequest) -> MlflowResult {
    let name = request.fields.string("experiment_name")?;
    let found = named(&request, &request.scope().resolve_label(name)).await;
    let found = found.map_err(MlflowError::from).map_err(|error| {
        if error.is_not_found() {
            MlflowError::not_found(format!("Could not find experiment with name '{name}'"))
        } else {
            error
        }
    });
    Ok(respond(&request, found?))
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
    if let Some(initial) = request.initial_default()
        && all.iter().all(|experiment| experiment.name != initial.name)
    {
        all.insert(0, initial);
    }
    all.retain(|experiment| {
        lifecycle.includes(experiment.deleted_at.is_some())
            && request.visibility.lists(ObjectKind::Experiment, &experiment.name)
    });
    // Ties are ordered newest first.
    let all = all.into_iter().rev().map(|it| request.display_experiment(it));
    let (page, next) = select(
        all.collect::<Vec<Experiment>>(),
        &clauses,
        &order,
        (limit, fields.string_or_empty("page_token")?),
    )?;
    Ok(Reply::page("experiments", page.iter().map(to_json), next))
}

async fn change(request: &MlflowRequest, change: ExperimentChange) -> MlflowResult {
    let id = parse_experiment_id(request.fields.string("experiment_id")?)?;
    if id == Experiment::DEFAULT
        && !request.scope().is_default()
        && matches!(change, ExperimentChange::Rename(_))
    {
        return Err(MlflowError::invalid("The default experiment cannot be renamed."));
    }
    let id = request.experiment_for_write(id).await?;
    let changed = covey_tracking::change_experiment(&request.context, &request.caller, id, change).await;
    changed.map_err(|failure| with_local_name(request, failure))?;
    Ok(Reply::empty())
}

pub(super) async fn update(request: MlflowRequest) -> MlflowResult {
    let name = new_name(&request, request.fields.string("new_name")?)?;
    request.authorize_experiment(Action::Alter, &name)?;
    change(&request, ExperimentChange::Rename(name)).await
}

pub(super) async fn delete(request: MlflowRequest) -> MlflowResult {
    change(&request, ExperimentChange::Delete).await
}

pub(super) async fn restore(request: MlflowRequest) -> MlflowResult {
    change(&request, ExperimentChange::Restore).await
}

pub(super) async fn set_tag(request: MlflowRequest) -> MlflowResult {
    let key = request.fields.string("key")?;
    let value = request.fields.string_or_empty("value")?;
    let tag = ExperimentChange::SetTag(key.to_owned(), Some(value.to_owned()));
    change(&request, tag).await
}

pub(super) async fn delete_tag(request: MlflowRequest) -> MlflowResult {
    let key = request.fields.string("key")?.to_owned();
    change(&request, ExperimentChange::SetTag(key, None)).await
}
