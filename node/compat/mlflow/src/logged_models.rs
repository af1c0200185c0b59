//! MLflow 3 logged models, which runs log before they are registered.

use covey_state::tracking::{
    Attribute, Batch, Column, Condition, Order, RunContent, RunKind, RunSpec, RunStatus, RunUpdate, Search,
    Test, filter,
};
use serde_json::{Value as Json, json};

use super::asked::{Asked, Fields};
use super::experiments::number;
use super::forms::{millis, pairs, point};
use super::importer;
use super::location::{self, artifact_uri};
use super::refused::Refused;
use super::reply::{Answer, Reply};
use super::runs::{conditions, experiments};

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

fn form(content: &RunContent) -> Json {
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

/// A model that a run has logged.
pub(super) async fn model(asked: &Asked, id: &str) -> Result<RunContent, Refused> {
    let missing = || Refused::missing(format!("Logged model with ID '{id}' not found."));
    let found = covey_tracking::run(&asked.context, &asked.caller, id).await;
    let found = found
        .map_err(Refused::from)
        .map_err(|refused| match refused.is_missing() {
            true => missing(),
            false => refused,
        })?;
    match found.run.kind {
        RunKind::Model if found.run.deleted_at.is_none() => Ok(found),
        RunKind::Model | RunKind::Run => Err(missing()),
    }
}

async fn answer(asked: &Asked) -> Answer {
    let found = model(asked, asked.fields.text("model_id")?).await?;
    Ok(Reply::new(
        &json!({"model": form(&importer::shown(asked, found))}),
    ))
}

pub(super) async fn create(asked: Asked) -> Answer {
    let fields = &asked.fields;
    let id = covey_tracking::new_id(&asked.caller, RunKind::Model);
    let name = fields.some_text("name")?.map(str::to_owned);
    let spec = RunSpec {
        kind: RunKind::Model,
        experiment: number(fields.text("experiment_id")?)?,
        name: name
            .unwrap_or_else(|| format!("model-{}", id.chars().skip(2).take(SHORT_ID).collect::<String>())),
        id,
        user: asked.caller.by.to_string(),
        started_at: None,
        source: fields.some_text("source_run_id")?.map(str::to_owned),
        model_type: fields.any_text("model_type")?.to_owned(),
        logged: Batch {
            params: fields.pairs("params")?,
            tags: fields.pairs("tags")?,
            points: Vec::new(),
        },
        files_at: None,
    };
    let spec = location::placed(&asked, spec).await?;
    let made = covey_tracking::create_run(&asked.context, &asked.caller, spec).await?;
    Ok(Reply::new(
        &json!({"model": form(&importer::shown(&asked, made))}),
    ))
}

pub(super) async fn get(asked: Asked) -> Answer {
    answer(&asked).await
}

pub(super) async fn finalize(asked: Asked) -> Answer {
    let (id, name) = (asked.fields.text("model_id")?, asked.fields.text("status")?);
    let status = status(name).ok_or_else(|| {
        let known = STATES.map(|(_, long, _)| long).join(", ");
        Refused::invalid(format!(
            "Invalid value \"{name}\" for parameter 'status' supplied: one of {known} is expected"
        ))
    })?;
    model(&asked, id).await?;
    let update = RunUpdate {
        status: Some(status),
        ..RunUpdate::default()
    };
    covey_tracking::update_run(&asked.context, &asked.caller, id, update).await?;
    answer(&asked).await
}

pub(super) async fn delete(asked: Asked) -> Answer {
    let found = model(&asked, asked.fields.text("model_id")?).await?;
    covey_tracking::delete_run(&asked.context, &asked.caller, &found.run.id).await?;
    Ok(Reply::empty())
}

async fn log(asked: &Asked, batch: Batch) -> Result<(), Refused> {
    let found = model(asked, asked.fields.text("model_id")?).await?;
    Ok(covey_tracking::log(&asked.context, &asked.caller, &found.run.id, batch).await?)
}

pub(super) async fn set_tags(asked: Asked) -> Answer {
    let tags = asked.fields.pairs("tags")?;
    let batch = Batch {
        tags,
        ..Batch::default()
    };
    log(&asked, batch).await?;
    answer(&asked).await
}

pub(super) async fn log_params(asked: Asked) -> Answer {
    let params = asked.fields.pairs("params")?;
    let batch = Batch {
        params,
        ..Batch::default()
    };
    log(&asked, batch).await?;
    Ok(Reply::empty())
}

pub(super) async fn delete_tag(asked: Asked) -> Answer {
    let found = model(&asked, asked.fields.text("model_id")?).await?;
    let key = asked.fields.text("tag_key")?;
    covey_tracking::remove_tag(&asked.context, &asked.caller, &found.run.id, key).await?;
    Ok(Reply::empty())
}

/// Parses the sort order, given as one object per column. Defaults to newest first.
fn order(fields: &Fields) -> Result<Vec<Order>, Refused> {
    let columns = fields.objects("order_by")?;
    let mut order = Vec::new();
    for column in &columns {
        if column.has("dataset_name") {
            return Err(no_datasets());
        }
        let direction = match column.has("ascending") && !column.flag("ascending")? {
            true => "DESC",
            false => "ASC",
        };
        order.push(format!("{} {direction}", column.text("field_name")?));
    }
    if order.is_empty() {
        order.push("creation_timestamp DESC".to_owned());
    }
    filter::order(&order).map_err(Refused::invalid)
}

fn no_datasets() -> Refused {
    Refused::not_done(
        "searching models by per-dataset metrics is not supported; omit the datasets, or search runs",
    )
}

/// Parses a filter, translating model states to run statuses.
fn wanted(text: &str) -> Result<Vec<Condition>, Refused> {
    let mut conditions = conditions(text)?;
    let translate = |name: &mut String| {
        if let Some(status) = status(name) {
            status.name().clone_into(name);
        }
    };
    let of_states = conditions
        .iter_mut()
        .filter(|condition| condition.column == Column::Attribute(Attribute::Status));
    for condition in of_states {
        match &mut condition.test {
            Test::Is(name) | Test::IsNot(name) => translate(name),
            Test::OneOf(names) | Test::NoneOf(names) => names.iter_mut().for_each(translate),
            Test::Number(..) | Test::Like { .. } | Test::Missing | Test::Present => {}
        }
    }
    Ok(conditions)
}

pub(super) async fn search(asked: Asked) -> Answer {
    let fields = &asked.fields;
    if !fields.objects("datasets")?.is_empty() {
        return Err(no_datasets());
    }
    let search = Search {
        kind: RunKind::Model,
        experiments: experiments(fields)?,
        conditions: wanted(fields.any_text("filter")?)?,
        order: order(fields)?,
        ..Search::default()
    };
    let limit = fields.count("max_results", PAGE_MAX, PAGE_MAX)?;
    let from = (limit, fields.any_text("page_token")?);
    let page = covey_tracking::search(&asked.context, &asked.caller, &search, from).await?;
    Ok(Reply::page("models", page.items.iter().map(form), page.next))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_names_states_as_mlflow_does() {
        for name in ["READY", "LOGGED_MODEL_READY"] {
            let found = wanted(&format!("status = '{name}' AND name = 'READY'")).unwrap();
            assert_eq!(found[0].test, Test::Is("FINISHED".to_owned()));
            assert_eq!(found[1].test, Test::Is("READY".to_owned()));
        }
    }
}
