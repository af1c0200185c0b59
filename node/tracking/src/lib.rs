//! Experiments and runs, for Covey's own API and for that of MLflow.
//!
//! Experiments are in the control group. A run is in the data group of its id, and a search asks all data groups. Every write can be
//! repeated: a parameter is written once, a tag is set, and a point of a metric is there once.

mod experiments;
mod files;
mod group;
mod notes;
mod searching;
pub mod sweep;
mod token;
pub mod work;

use covey_cluster::Consistency;
use covey_state::tracking::{
    Batch, Links, Run, RunChange, RunContent, RunKind, RunSpec, RunUpdate, TrackingCommand, content,
};
use covey_state::{Command, Digest, RequestId, StateReader};

pub use experiments::{
    About, change_experiment, create_experiment, experiment, experiment_named, experiments,
};
pub use files::{file, files, put_file, remove_file};
pub use notes::{note, notes};
pub use searching::{PAGE_POINTS_MAX, PAGE_RUNS_MAX, history, search};

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;

/// A new id for a run, or for a model with `m-` before it. The same request gets the same ids when it is repeated.
pub fn new_id(caller: &Caller, kind: RunKind) -> String {
    let digest = match caller.next_request_id() {
        RequestId::Unique(request, part) => Digest::of(format!("{request:032x}/{part}").as_bytes()),
        RequestId::Producer(..) => Digest::of(uuid::Uuid::new_v4().as_bytes()),
    };
    short_id(digest, kind)
}

/// An id made of a digest.
fn short_id(digest: Digest, kind: RunKind) -> String {
    let digits = &digest.to_string()[..32];
    match kind {
        RunKind::Run => digits.to_owned(),
        RunKind::Model => format!("m-{digits}"),
    }
}

/// Makes a run in an experiment that is not deleted, or a model. A run that is there already with this id is returned as it is.
pub async fn create_run(context: &Context, caller: &Caller, spec: RunSpec) -> Result<RunContent, Failure> {
    experiments::check_active(context, caller, spec.experiment).await?;
    let (id, group) = (spec.id.clone(), context.groups.group_of_name(&spec.id));
    let create = Command::Track(TrackingCommand::CreateRun(spec));
    let made = context.groups.ask_unique(caller, group, create).await?;
    let (wanted, written) = (id.clone(), Consistency::AtLeast(made.position.index));
    let question = move |view: &dyn StateReader| content(view, &wanted);
    let found = group::glance(context, caller, (group, written), question).await?;
    found.ok_or_else(|| Failure::not_found("run", id))
}

/// A run or a model with its parameters, tags, newest metrics, datasets and models. `deleted_at` is also set if its experiment is
/// deleted.
pub async fn run(context: &Context, caller: &Caller, id: &str) -> Result<RunContent, Failure> {
    let (group, wanted) = (context.groups.group_of_name(id), id.to_owned());
    let found = group::ask(context, caller, group, move |view| content(view, &wanted)).await?;
    let mut found = found.ok_or_else(|| Failure::not_found("run", id))?;
    let deleted = experiments::deleted(context, caller, found.run.experiment).await?;
    found.run.deleted_at = found.run.deleted_at.or(deleted);
    Ok(found)
}

/// Adds parameters, tags and points: all or nothing. A parameter that has another value already is refused with
/// `Rejection::WrongState` of the kind `parameter`, and a deleted run with that of the kind `run`.
pub async fn log(context: &Context, caller: &Caller, run: &str, batch: Batch) -> Result<(), Failure> {
    change(context, caller, run, RunChange::Log(batch)).await
}

/// Changes status, end or name of a run, and returns it.
pub async fn update_run(
    context: &Context,
    caller: &Caller,
    id: &str,
    update: RunUpdate,
) -> Result<Run, Failure> {
    change(context, caller, id, RunChange::Update(update)).await?;
    Ok(run(context, caller, id).await?.run)
}

/// Takes a tag away. One that is not there is `Rejection::NotFound` of the kind `tag`.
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
    ask(
        context,
        caller,
        run,
        TrackingCommand::ChangeRun(run.to_owned(), change),
    )
    .await
}

/// Sends a command to the group of a run.
async fn ask(context: &Context, caller: &Caller, run: &str, command: TrackingCommand) -> Result<(), Failure> {
    let group = context.groups.group_of_name(run);
    let asked = context.groups.ask_unique(caller, group, Command::Track(command));
    asked.await.map(drop)
}
