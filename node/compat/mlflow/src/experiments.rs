//! Experiments.

use covey_state::tracking::filter::{self, EXPERIMENTS, Entity};
use covey_state::tracking::{Experiment, ExperimentChange, Lifecycle};
use serde_json::{Value as Json, json};

use super::asked::{Asked, Fields};
use super::forms::{lifecycle, millis, pairs};
use super::found::{Found, Value, select};
use super::location;
use super::refused::Refused;
use super::reply::{Answer, Reply};

/// The maximum page size.
const PAGE_MAX: usize = 50_000;

fn form(experiment: &Experiment) -> Json {
    json!({
        "experiment_id": experiment.id.to_string(),
        "name": experiment.name,
        "artifact_location": location::of_experiment(experiment),
        "lifecycle_stage": lifecycle(experiment.deleted_at.is_some()),
        "creation_time": millis(experiment.created_at),
        "last_update_time": millis(experiment.updated_at),
        "tags": pairs(&experiment.tags),
    })
}

/// Parses an experiment id.
pub(super) fn number(id: &str) -> Result<u64, Refused> {
    id.parse()
        .map_err(|_| Refused::missing(format!("No Experiment with id={id} exists")))
}

/// Parses a search's lifecycle filter.
pub(super) fn view(fields: &Fields, name: &str) -> Result<Lifecycle, Refused> {
    match fields.any_text(name)? {
        "" | "ACTIVE_ONLY" => Ok(Lifecycle::Active),
        "DELETED_ONLY" => Ok(Lifecycle::Deleted),
        "ALL" => Ok(Lifecycle::Any),
        other => Err(Refused::invalid(format!(
            "Invalid value \"{other}\" for parameter '{name}' supplied: one of ACTIVE_ONLY, DELETED_ONLY and ALL is expected"
        ))),
    }
}

pub(super) async fn create(asked: Asked) -> Answer {
    let (name, tags) = (asked.fields.text("name")?, asked.fields.tags()?);
    let files_at = asked.fields.some_text("artifact_location")?;
    let files_at = files_at.map(location::read).transpose()?;
    let about = covey_tracking::About { tags, files_at };
    let experiment = covey_tracking::create_experiment(&asked.context, &asked.caller, name, about).await?;
    Ok(Reply::new(&json!({"experiment_id": experiment.id.to_string()})))
}

pub(super) async fn get(asked: Asked) -> Answer {
    let id = number(asked.fields.text("experiment_id")?)?;
    let experiment = covey_tracking::experiment(&asked.context, &asked.caller, id).await?;
    Ok(Reply::new(&json!({"experiment": form(&experiment)})))
}

pub(super) async fn get_by_name(asked: Asked) -> Answer {
    let name = asked.fields.text("experiment_name")?;
    let found = covey_tracking::experiment_named(&asked.context, &asked.caller, name).await;
    let found = found
        .map_err(Refused::from)
        .map_err(|refused| match refused.is_missing() {
            true => Refused::missing(format!("Could not find experiment with name '{name}'")),
            false => refused,
        });
    Ok(Reply::new(&json!({"experiment": form(&found?)})))
}

impl Found for Experiment {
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

pub(super) async fn search(asked: Asked) -> Answer {
    let fields = &asked.fields;
    let lifecycle = view(fields, "view_type")?;
    let clauses = filter::clauses(fields.any_text("filter")?, &EXPERIMENTS).map_err(Refused::invalid)?;
    let order = filter::columns(&fields.texts("order_by")?, &EXPERIMENTS).map_err(Refused::invalid)?;
    let limit = fields.count("max_results", 1_000, PAGE_MAX)?;
    let mut all = covey_tracking::experiments(&asked.context, &asked.caller).await?;
    all.retain(|experiment| lifecycle.takes(experiment.deleted_at.is_some()));
    // Ties are ordered newest first.
    all.reverse();
    let (page, next) = select(all, (&clauses, &order), (limit, fields.any_text("page_token")?))?;
    Ok(Reply::page("experiments", page.iter().map(form), next))
}

async fn change(asked: &Asked, change: ExperimentChange) -> Answer {
    let id = number(asked.fields.text("experiment_id")?)?;
    covey_tracking::change_experiment(&asked.context, &asked.caller, id, change).await?;
    Ok(Reply::empty())
}

pub(super) async fn update(asked: Asked) -> Answer {
    let name = asked.fields.text("new_name")?.to_owned();
    change(&asked, ExperimentChange::Rename(name)).await
}

pub(super) async fn delete(asked: Asked) -> Answer {
    change(&asked, ExperimentChange::Delete).await
}

pub(super) async fn restore(asked: Asked) -> Answer {
    change(&asked, ExperimentChange::Restore).await
}

pub(super) async fn set_tag(asked: Asked) -> Answer {
    let (key, value) = (asked.fields.text("key")?, asked.fields.any_text("value")?);
    let tag = ExperimentChange::SetTag(key.to_owned(), Some(value.to_owned()));
    change(&asked, tag).await
}

pub(super) async fn delete_tag(asked: Asked) -> Answer {
    let key = asked.fields.text("key")?.to_owned();
    change(&asked, ExperimentChange::SetTag(key, None)).await
}
