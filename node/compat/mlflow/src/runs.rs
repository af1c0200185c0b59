//! Creates, updates, searches, deletes and restores runs.

use std::collections::BTreeMap;

use covey_state::tracking::{
    Attribute, Batch, Column, Condition, RunContent, RunKind, RunSpec, RunStatus, RunUpdate, Search, Test,
    filter,
};
use covey_tracking::PAGE_RUNS_MAX;

use super::asked::{Asked, Fields};
use super::experiments::{number, view};
use super::forms::{Form, Info};
use super::refused::Refused;
use super::reply::{Answer, Reply};
use super::{importer, location};

/// The tag that mirrors a run's name.
pub(super) const NAME_TAG: &str = "mlflow.runName";
/// The number of id characters in a default run name.
const SHORT_ID: usize = 8;

/// Loads the requested run. Logged models do not count as runs.
pub(super) async fn run_of(asked: &Asked) -> Result<RunContent, Refused> {
    let id = asked.fields.run_id()?;
    let found = covey_tracking::run(&asked.context, &asked.caller, id).await?;
    match found.run.kind {
        RunKind::Run => Ok(found),
        RunKind::Model => Err(Refused::missing(format!("Run with id={id} not found"))),
    }
}

fn answer(asked: &Asked, run: RunContent) -> Reply {
    let run = importer::shown(asked, run);
    Reply::new(&BTreeMap::from([("run", Form::from(&run))]))
}

pub(super) async fn create(asked: Asked) -> Answer {
    let fields = &asked.fields;
    let id = covey_tracking::new_id(&asked.caller, RunKind::Run);
    let mut tags = fields.tags()?;
    let name = match (fields.some_text("run_name")?, tags.get(NAME_TAG)) {
        (Some(name), Some(tag)) if name != tag => {
            return Err(Refused::invalid(format!(
                "Both 'run_name' argument and '{NAME_TAG}' tag are specified, but with different values \
                 (run_name='{name}', {NAME_TAG}='{tag}')."
            )));
        }
        (Some(name), _) => name.to_owned(),
        (None, Some(tag)) => tag.clone(),
        (None, None) => format!("run-{}", id.chars().take(SHORT_ID).collect::<String>()),
    };
    tags.insert(NAME_TAG.to_owned(), name.clone());
    let spec = RunSpec {
        id,
        kind: RunKind::Run,
        experiment: number(fields.some_text("experiment_id")?.unwrap_or("0"))?,
        name,
        user: fields
            .some_text("user_id")?
            .unwrap_or(&asked.caller.by)
            .to_owned(),
        started_at: fields.moment("start_time")?,
        source: None,
        model_type: String::new(),
        logged: Batch {
            tags: tags.into_iter().collect(),
            ..Batch::default()
        },
        files_at: None,
    };
    let spec = location::placed(&asked, spec).await?;
    let made = covey_tracking::create_run(&asked.context, &asked.caller, spec).await?;
    Ok(answer(&asked, made))
}

pub(super) async fn get(asked: Asked) -> Answer {
    let found = run_of(&asked).await?;
    Ok(answer(&asked, found))
}

fn status(fields: &Fields) -> Result<Option<RunStatus>, Refused> {
    let Some(name) = fields.some_text("status")? else {
        return Ok(None);
    };
    let found = RunStatus::ALL.into_iter().find(|status| status.name() == name);
    let known = RunStatus::ALL.map(RunStatus::name).join(", ");
    let refused =
        || format!("Invalid value \"{name}\" for parameter 'status' supplied: one of {known} is expected");
    found.map(Some).ok_or_else(|| Refused::invalid(refused()))
}

pub(super) async fn update(asked: Asked) -> Answer {
    let fields = &asked.fields;
    let name = fields.some_text("run_name")?.map(str::to_owned);
    let update = RunUpdate {
        status: status(fields)?,
        ended_at: fields.moment("end_time")?,
        name: name.clone(),
    };
    let id = fields.run_id()?;
    if let Some(name) = name {
        let tags = vec![(NAME_TAG.to_owned(), name)];
        let batch = Batch {
            tags,
            ..Batch::default()
        };
        covey_tracking::log(&asked.context, &asked.caller, id, batch).await?;
    }
    let run = covey_tracking::update_run(&asked.context, &asked.caller, id, update).await?;
    Ok(Reply::new(&BTreeMap::from([("run_info", Info::from(&run))])))
}

pub(super) async fn delete(asked: Asked) -> Answer {
    covey_tracking::delete_run(&asked.context, &asked.caller, asked.fields.run_id()?).await?;
    Ok(Reply::empty())
}

pub(super) async fn restore(asked: Asked) -> Answer {
    covey_tracking::restore_run(&asked.context, &asked.caller, asked.fields.run_id()?).await?;
    Ok(Reply::empty())
}

/// The experiment ids of a search. Malformed ids match no runs.
pub(super) fn experiments(fields: &Fields) -> Result<Vec<u64>, Refused> {
    let ids = fields.texts("experiment_ids")?;
    Ok(ids.iter().filter_map(|id| id.parse().ok()).collect())
}

/// The conditions of a filter, in which times are milliseconds.
pub(super) fn conditions(filter: &str) -> Result<Vec<Condition>, Refused> {
    let mut conditions = filter::runs(filter).map_err(Refused::invalid)?;
    for condition in &mut conditions {
        let is_time = matches!(
            condition.column,
            Column::Attribute(
                Attribute::Started | Attribute::Ended | Attribute::Created | Attribute::Updated
            )
        );
        if let (true, Test::Number(_, than)) = (is_time, &mut condition.test) {
            *than *= 1_000.0;
        }
    }
    Ok(conditions)
}

pub(super) async fn search(asked: Asked) -> Answer {
    let fields = &asked.fields;
    let search = Search {
        kind: RunKind::Run,
        experiments: experiments(fields)?,
        conditions: conditions(fields.any_text("filter")?)?,
        order: filter::order(&fields.texts("order_by")?).map_err(Refused::invalid)?,
        lifecycle: view(fields, "run_view_type")?,
    };
    let limit = fields.count("max_results", 1_000, PAGE_RUNS_MAX)?;
    let from = (limit, fields.any_text("page_token")?);
    let page = covey_tracking::search(&asked.context, &asked.caller, &search, from).await?;
    Ok(Reply::page("runs", page.items.iter().map(Form::from), page.next))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_in_filters_are_milliseconds() {
        let found = conditions("start_time >= 1664067852747 AND metrics.a > 3").unwrap();
        let numbers = found.iter().map(|condition| match condition.test {
            Test::Number(_, than) => than,
            _ => f64::NAN,
        });
        assert_eq!(numbers.collect::<Vec<_>>(), [1_664_067_852_747_000.0, 3.0]);
    }
}
