//! Deletes a project together with its experiments that hold no user's work.
//!
//! Invariant: no experiment is deleted unless a dry run has shown that nothing else keeps the project.

use covey_run_search::Search;
use covey_runtime::caller::Caller;
use covey_runtime::catalog_sync::commit;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::access::project::{ProjectCommand, qualify};
use covey_state::governance::graph::used_by;
use covey_state::registry::tracking::{ExperimentChange, RunKind, TrackingCommand};
use covey_state::{Command, Rejection};

use super::contents;
use crate::dry_run::{self, Mode};

/// Deletes a project, or names what it still has in all groups.
pub(super) async fn delete(context: &Context, caller: &Caller, project: String) -> Result<(), Failure> {
    let catalog = context.groups.sync_catalog(caller).await?;
    if catalog.access.rules.project(&project).is_some() {
        let experiments = disposable_experiments(context, caller, &project).await?;
        // A retry has fewer experiments to delete, so these commands must not use the request's IDs.
        let internal = Caller::internal("project deletion");
        check(context, &internal, &project, &experiments).await?;
        for id in experiments {
            covey_tracking::change_experiment(context, &internal, id, ExperimentChange::Delete).await?;
        }
    }
    commit(context, caller, Command::Project(ProjectCommand::Delete(project))).await
}

/// Rejects the deletion of a project that has anything but these experiments.
async fn check(
    context: &Context,
    caller: &Caller,
    project: &str,
    experiments: &[u64],
) -> Result<(), Failure> {
    let mut commands: Vec<Command> = experiments
        .iter()
        .map(|id| Command::Track(TrackingCommand::ChangeExperiment(*id, ExperimentChange::Delete)))
        .collect();
    commands.push(Command::Project(ProjectCommand::Delete(project.to_owned())));
    let run = dry_run::run(context, caller, commands, Mode::Sequential).await?;
    let rejection = run.edits.into_iter().find_map(Result::err);
    let objects = contents::objects(context, caller, project).await?;
    if objects.is_empty() {
        return rejection.map_or(Ok(()), |rejection| Err(rejection.into()));
    }
    let hint = match rejection {
        Some(Rejection::WrongState { state, hint, .. }) => format!("it is also {state}; {hint}"),
        Some(_) | None => "delete those first".to_owned(),
    };
    Err(used_by("project", project, objects, &hint).into())
}

/// The IDs of a project's empty experiments, and of the one that records its jobs.
async fn disposable_experiments(
    context: &Context,
    caller: &Caller,
    project: &str,
) -> Result<Vec<u64>, Failure> {
    let prefix = qualify(project, "");
    let mut ids = Vec::new();
    for experiment in covey_tracking::experiments(context, caller).await? {
        if experiment.deleted_at.is_some() || !experiment.name.starts_with(&prefix) {
            continue;
        }
        let is_automatic = experiment.name == qualify(project, covey_tracking::work::EXPERIMENT);
        if is_automatic || is_empty(context, caller, experiment.id).await? {
            ids.push(experiment.id);
        }
    }
    Ok(ids)
}

/// Whether an experiment has no runs or logged models, other than deleted ones.
async fn is_empty(context: &Context, caller: &Caller, experiment: u64) -> Result<bool, Failure> {
    for kind in [RunKind::Run, RunKind::Model] {
        let search = Search {
            kind,
            experiments: vec![experiment],
            ..Search::default()
        };
        let page = covey_tracking::search(context, caller, &search, (1, "")).await?;
        if !page.items.is_empty() || page.next.is_some() {
            return Ok(false);
        }
    }
    Ok(true)
}
