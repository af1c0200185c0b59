//! Creates, updates, searches, deletes and restores runs.

use std::collections::{BTreeMap, BTreeSet};

use covey_run_search::{Attribute, Column, Condition, Search, ValuePredicate, filter};
use covey_state::access::{Action, ObjectKind};
use covey_state::registry::tracking::{
    Batch, Experiment, RunContent, RunKind, RunSpec, RunStatus, RunUpdate,
};
use covey_tracking::PAGE_RUNS_MAX;

use super::copied_id::with_requested_id;
use super::error::MlflowError;
use super::experiments::{parse_experiment_id, parse_view_type};
use super::reply::{MlflowResult, Reply};
use super::request::{Fields, MlflowRequest};
use super::run_json::{Info, RunJson};
use super::{importer, location};

/// The tag that mirrors a run's name.
pub(super) const NAME_TAG: &str = "mlflow.runName";
/// The number of id characters in a default run name.
const SHORT_ID: usize = 8;

/// Loads the requested run. Logged models do not count as runs.
pub(super) async fn load_run(request: &MlflowRequest) -> Result<RunContent, MlflowError> {
    let id = request.fields.run_id()?;
    let mut found = covey_tracking::run(&request.context, &request.caller, id).await?;
    request.display_run(&mut found.run).await?;
    match found.run.kind {
        RunKind::Run => Ok(found),
        RunKind::Model => Err(MlflowError::not_found(format!("Run with id={id} not found"))),
    }
}

fn respond(request: &MlflowRequest, run: RunContent) -> Reply {
    let run = importer::rewrite_artifact_uri(request, run);
    Reply::new(&BTreeMap::from([("run", RunJson::from(&run))]))
}

pub(super) async fn create(request: MlflowRequest) -> MlflowResult {
    let fields = &request.fields;
    let id = covey_tracking::new_id(&request.caller, RunKind::Run);
    let mut tags = fields.tags()?;
    let name = match (fields.optional_string("run_name")?, tags.get(NAME_TAG)) {
        (Some(name), Some(tag)) if name != tag => {
            return Err(MlflowError::invalid(format!(
                "Both 'run_name' argument and '{NAME_TAG}' tag are specified, but with different values \
                 (run_name='{name}', {NAME_TAG}='{tag}')."
            )));
        }
        (Some(name), _) => name.to_owned(),
        (None, Some(tag)) => tag.clone(),
        (None, None) => format!("run-{}", id.chars().take(SHORT_ID).collect::<String>()),
    };
    tags.insert(NAME_TAG.to_owned(), name.clone());
    let experiment = parse_experiment_id(fields.optional_string("experiment_id")?.unwrap_or("0"))?;
    let spec = RunSpec {
        id,
        kind: RunKind::Run,
        experiment: request.experiment_for_write(experiment).await?,
        name,
        user: fields
            .optional_string("user_id")?
            .unwrap_or(&request.caller.by)
            .to_owned(),
        started_at: fields.timestamp("start_time")?,
        source: None,
        model_type: String::new(),
        logged: Batch {
            tags: tags.into_iter().collect(),
            ..Batch::default()
        },
        files_at: None,
    };
    let spec = with_requested_id(&request, spec).await?;
    let spec = location::with_location(&request, spec).await?;
    let mut created = covey_tracking::create_run(&request.context, &request.caller, spec).await?;
    request.display_run(&mut created.run).await?;
    Ok(respond(&request, created))
}

pub(super) async fn get(request: MlflowRequest) -> MlflowResult {
    let found = load_run(&request).await?;
    Ok(respond(&request, found))
}

fn status(fields: &Fields) -> Result<Option<RunStatus>, MlflowError> {
    let Some(name) = fields.optional_string("status")? else {
        return Ok(None);
    };
    let found = RunStatus::ALL.into_iter().find(|status| status.name() == name);
    let known = RunStatus::ALL.map(RunStatus::name).join(", ");
    let message =
        || format!("Invalid value \"{name}\" for parameter 'status' supplied: one of {known} is expected");
    found.map(Some).ok_or_else(|| MlflowError::invalid(message()))
}

pub(super) async fn update(request: MlflowRequest) -> MlflowResult {
    let fields = &request.fields;
    let name = fields.optional_string("run_name")?.map(str::to_owned);
    let update = RunUpdate {
        status: status(fields)?,
        ended_at: fields.timestamp("end_time")?,
        name: name.clone(),
    };
    let id = fields.run_id()?;
    if let Some(name) = name {
        let tags = vec![(NAME_TAG.to_owned(), name)];
        let batch = Batch {
            tags,
            ..Batch::default()
        };
        covey_tracking::log(&request.context, &request.caller, id, batch).await?;
    }
    let mut run = covey_tracking::update_run(&request.context, &request.caller, id, update).await?;
    request.display_run(&mut run).await?;
    Ok(Reply::new(&BTreeMap::from([("run_info", Info::from(&run))])))
}

pub(super) async fn delete(request: MlflowRequest) -> MlflowResult {
    covey_tracking::delete_run(&request.context, &request.caller, request.fields.run_id()?).await?;
    Ok(Reply::empty())
}

pub(super) async fn restore(request: MlflowRequest) -> MlflowResult {
    covey_tracking::restore_run(&request.context, &request.caller, request.fields.run_id()?).await?;
    Ok(Reply::empty())
}

/// The experiment ids of a search. Malformed ids match no runs.
pub(super) fn experiments(fields: &Fields) -> Result<Vec<u64>, MlflowError> {
    let ids = fields.strings("experiment_ids")?;
    Ok(ids.iter().filter_map(|id| id.parse().ok()).collect())
}

/// A page of runs or logged models, with the token of the next one. Experiments that the request cannot reach match nothing.
pub(super) async fn search_page(
    request: &MlflowRequest,
    mut search: Search,
    from: (usize, &str),
) -> Result<(Vec<RunContent>, Option<String>), MlflowError> {
    let context = &request.context;
    let caller = &request.caller;
    let mut default_id = None;
    if !request.is_unrestricted(Action::Read, ObjectKind::Experiment) {
        let requested: BTreeSet<u64> = std::mem::take(&mut search.experiments).into_iter().collect();
        let default_name = request.project_default();
        for experiment in covey_tracking::experiments(context, caller).await? {
            let is_default = default_name.as_ref() == Some(&experiment.name);
            let is_requested =
                requested.contains(&experiment.id) || is_default && requested.contains(&Experiment::DEFAULT);
            if is_requested && request.reaches(&experiment) {
                request.authorize_experiment(Action::Read, &experiment.name)?;
                search.experiments.push(experiment.id);
                if is_default && default_id.is_none() {
                    default_id = Some(experiment.id);
                }
            }
        }
    }
    let mut page = covey_tracking::search(context, caller, &search, from).await?;
    for item in &mut page.items {
        if Some(item.run.experiment) == default_id {
            item.run.experiment = Experiment::DEFAULT;
        }
    }
    Ok((page.items, page.next))
}

/// The conditions of a filter, in which times are milliseconds.
pub(super) fn conditions(filter: &str) -> Result<Vec<Condition>, MlflowError> {
    let mut conditions = filter::parse_run_filter(filter).map_err(MlflowError::invalid)?;
    for condition in &mut conditions {
        let is_time = matches!(
            condition.column,
            Column::Attribute(
                Attribute::Started | Attribute::Ended | Attribute::Created | Attribute::Updated
            )
        );
        if let (true, ValuePredicate::Number(_, operand)) = (is_time, &mut condition.test) {
            *operand *= 1_000.0;
        }
    }
    Ok(conditions)
}

pub(super) async fn search(request: MlflowRequest) -> MlflowResult {
    let fields = &request.fields;
    let search = Search {
        kind: RunKind::Run,
        experiments: experiments(fields)?,
        conditions: conditions(fields.string_or_empty("filter")?)?,
        order: filter::parse_run_order(&fields.strings("order_by")?).map_err(MlflowError::invalid)?,
        lifecycle: parse_view_type(fields, "run_view_type")?,
    };
    let limit = fields.count("max_results", 1_000, PAGE_RUNS_MAX)?;
    let from = (limit, fields.string_or_empty("page_token")?);
    let (runs, next) = search_page(&request, search, from).await?;
    Ok(Reply::page("runs", runs.iter().map(RunJson::from), next))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_in_filters_are_milliseconds() {
        let found = conditions("start_time >= 1664067852747 AND metrics.a > 3").unwrap();
        let numbers = found.iter().map(|condition| match condition.test {
            ValuePredicate::Number(_, operand) => operand,
            _ => f64::NAN,
        });
        assert_eq!(numbers.collect::<Vec<_>>(), [1_664_067_852_747_000.0, 3.0]);
    }
}
