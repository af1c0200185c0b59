//! Experiments and runs, for Covey's own API and the MLflow API.
//!
//! A *run* records the parameters, metrics and files of one training attempt, and an *experiment* is a named set of runs. Experiments
//! are stored in the control group. A run is stored in its project's *home*, the data groups that hold the project's named objects, and
//! its id selects the group. For example, logging `auc` for a run writes to that one group, and a search for `metrics.auc > 0.9`
//! queries all groups of the home.
//!
//! Every write is idempotent: a parameter is written once, a tag is set, and a metric point is stored once.

mod audited;
mod experiments;
mod files;
mod group;
mod notes;
mod query;
pub mod sweep;
mod token;
pub mod work;

use covey_cluster::Consistency;
use covey_state::access::{Object, ObjectKind};
use covey_state::registry::tracking::{
    Batch, Links, Run, RunChange, RunContent, RunKind, RunSpec, RunUpdate, TrackingCommand, content,
};
use covey_state::{Command, Digest, RequestId, StateReader};
use futures::future::BoxFuture;

pub use experiments::{
    ExperimentOptions, change_experiment, create_experiment, ensure_experiment, experiment, experiment_named,
    experiment_of_run, experiments,
};
pub use files::{file, files, put_file, remove_file};
pub use notes::{notes, update_notes};
pub use query::{PAGE_POINTS_MAX, PAGE_RUNS_MAX, history, search};

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;

/// A new run id, or a model id with the prefix `m-`. A retried request gets the same ids.
pub fn new_id(caller: &Caller, kind: RunKind) -> String {
    let digest = match caller.next_request_id() {
        RequestId::Unique(request, part) => Digest::of(format!("{request:032x}/{part}").as_bytes()),
        RequestId::Producer(..) => Digest::of(uuid::Uuid::new_v4().as_bytes()),
    };
    short_id(digest, kind)
}

/// An id derived from a digest.
fn short_id(digest: Digest, kind: RunKind) -> String {
    let digits = &digest.to_string()[..32];
    match kind {
        RunKind::Run => digits.to_owned(),
        RunKind::Model => format!("m-{digits}"),
    }
}

/// Creates a run or model in an active experiment. An existing run with this id is returned unchanged. Outside the namespace
/// `default`, the id of the result has a suffix.
pub fn create_run<'a>(
    context: &'a Context,
    caller: &'a Caller,
    mut spec: RunSpec,
) -> BoxFuture<'a, Result<RunContent, Failure>> {
    Box::pin(async move {
        let experiment = experiments::require_active(context, caller, spec.experiment).await?;
        let home = experiments::home(context, caller, &experiment.name).await?;
        spec.id = context.groups.run_id_in(home, &spec.id);
        let id = spec.id.clone();
        let group = context.groups.group_of_run(&spec.id);
        let create = Command::Track(TrackingCommand::CreateRun(spec));
        let audited = caller.for_object(Object::named(ObjectKind::Experiment, experiment.name));
        let created = context.groups.propose_unique(&audited, group, create).await?;
        let run_id = id.clone();
        let written = Consistency::AtLeast(created.position.index);
        let read = move |view: &dyn StateReader| content(view, &run_id);
        let found = group::read_inline(context, caller, group, written, read).await?;
        found.ok_or_else(|| Failure::not_found("run", id))
    })
}

/// A run or a model with its parameters, tags, newest metrics, datasets and models. `deleted_at` is also set if its experiment is
/// deleted.
pub async fn run(context: &Context, caller: &Caller, id: &str) -> Result<RunContent, Failure> {
    let group = context.groups.group_of_run(id);
    let run_id = id.to_owned();
    let found = group::read(context, caller, group, move |view| content(view, &run_id)).await?;
    let mut found = found.ok_or_else(|| Failure::not_found("run", id))?;
    let deleted = experiments::deletion_time(context, caller, found.run.experiment).await?;
    found.run.deleted_at = found.run.deleted_at.or(deleted);
    Ok(found)
}

/// Atomically adds parameters, tags and points. A parameter that already has another value is rejected with
/// `Rejection::WrongState` of kind `parameter`, and a deleted run with kind `run`.
pub async fn log(context: &Context, caller: &Caller, run: &str, batch: Batch) -> Result<(), Failure> {
    change(context, caller, run, RunChange::Log(batch)).await
}

/// Updates a run's status, end time or name, and returns the run.
pub async fn update_run(
    context: &Context,
    caller: &Caller,
    id: &str,
    update: RunUpdate,
) -> Result<Run, Failure> {
    change(context, caller, id, RunChange::Update(update)).await?;
    Ok(run(context, caller, id).await?.run)
}

/// Removes a tag. A missing tag is `Rejection::NotFound` of kind `tag`.
pub async fn remove_tag(context: &Context, caller: &Caller, run: &str, name: &str) -> Result<(), Failure> {
    change(context, caller, run, RunChange::RemoveTag(name.to_owned())).await
}

/// Adds datasets that a run has read, and models that it has read or written.
pub async fn link(context: &Context, caller: &Caller, run: &str, links: Links) -> Result<(), Failure> {
    change(context, caller, run, RunChange::Link(links)).await
}

/// Deletes a run. It can be restored for 30 days.
pub async fn delete_run(context: &Context, caller: &Caller, run: &str) -> Result<(), Failure> {
    change(context, caller, run, RunChange::Delete).await
}

/// Restores a deleted run.
pub async fn restore_run(context: &Context, caller: &Caller, run: &str) -> Result<(), Failure> {
    change(context, caller, run, RunChange::Restore).await
}

async fn change(context: &Context, caller: &Caller, run: &str, change: RunChange) -> Result<(), Failure> {
    propose(
        context,
        caller,
        run,
        TrackingCommand::ChangeRun(run.to_owned(), change),
    )
    .await
}

/// Sends a command to the group of a run.
async fn propose(
    context: &Context,
    caller: &Caller,
    run: &str,
    command: TrackingCommand,
) -> Result<(), Failure> {
    let caller = &audited::for_run(context, caller, run).await;
    let group = context.groups.group_of_run(run);
    let proposal = context
        .groups
        .propose_unique(caller, group, Command::Track(command));
    proposal.await.map(drop)
}
