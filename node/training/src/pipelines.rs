//! Retraining pipelines: build a training set, train a model, compare it with the champion, and promote it. A run is a record in
//! the log, which the leader of its group advances.
//!
//! Invariant: every stage is idempotent, so that after a change of leader the new leader continues the run with the same result.

mod champions;
mod deployment;
mod diagnosis;
mod gate;
mod leakage;
mod ranges;
mod retest;
mod retest_poller;
mod run;
mod scheduler;

use std::sync::Arc;

use covey_auth::work;
use covey_cluster::Consistency;
use covey_ml::quality::Metric;
use covey_runtime::caller::Caller;
use covey_runtime::catalog_sync;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::pipeline_trigger::{self, deterministic_caller};
use covey_runtime::schedule;
use covey_state::catalog::Removable;
use covey_state::jobs::pipeline::{Cause, Pipeline, PipelineRun, Stage};
use covey_state::topology::schedule::Schedule;
use covey_state::{Command, Key, Record, Timestamp};
use futures::future::BoxFuture;

pub use self::diagnosis::{ignored_parameters, predictable_failures};
pub use self::gate::ineffective_margin;
pub use self::retest::start as start_retest;
pub use self::retest_poller::run as run_retests;
pub(crate) use self::run::RunExecutor;
pub use self::run::build_job_spec;
pub use self::scheduler::run as run_schedules;

/// Does the work of the current stage of a run with `predict`, and returns the next stage; `None` to be called again. Batch
/// predictions depend on this crate, so the node supplies the function.
pub type PredictStep =
    Arc<dyn Fn(PipelineRun) -> BoxFuture<'static, Result<Option<Stage>, Failure>> + Send + Sync>;

/// Creates or changes a pipeline.
pub async fn apply(context: &Context, caller: &Caller, mut pipeline: Pipeline) -> Result<Pipeline, Failure> {
    prepare(context, &mut pipeline)?;
    catalog_sync::commit(context, caller, Command::PutPipeline(pipeline.clone())).await?;
    Ok(pipeline)
}

/// Validates what the state machine cannot, and sets the time from which the schedule counts.
pub fn prepare(context: &Context, pipeline: &mut Pipeline) -> Result<(), Failure> {
    if pipeline.predict.is_none()
        && let Err(error) = pipeline.gate_metric.parse::<Metric>()
    {
        return Err(Failure::invalid("gate_metric", error.to_string()));
    }
    if let Some(schedule) = &mut pipeline.schedule {
        schedule::check(schedule)?;
        let catalog = context.control.current();
        let existing = catalog.pipelines.get(&pipeline.name);
        // Runs that were due during a pause are not caught up.
        let existing = existing.filter(|existing| existing.paused == pipeline.paused);
        let existing = existing.and_then(|existing| existing.schedule.as_ref());
        let is_same = |existing: &&Schedule| {
            let Schedule { cron, time_zone, .. } = existing;
            (cron, time_zone) == (&schedule.cron, &schedule.time_zone)
        };
        let since = existing.filter(is_same).map(|existing| existing.since);
        schedule.since = since.unwrap_or_else(|| context.clock.now());
    }
    Ok(())
}

/// Removes a pipeline. Its runs are retained.
pub async fn remove(context: &Context, caller: &Caller, name: String) -> Result<(), Failure> {
    catalog_sync::commit(context, caller, Command::Remove(Removable::Pipeline, name)).await
}

/// All pipelines.
pub fn list(context: &Context) -> Vec<Pipeline> {
    context.control.current().pipelines.values().cloned().collect()
}

/// Starts a run. Rejected while another run is open, and during the cooldown.
pub async fn start(
    context: &Context,
    caller: &Caller,
    name: &str,
    as_of: Timestamp,
    trigger: String,
    cause: Cause,
) -> Result<PipelineRun, Failure> {
    let number = pipeline_trigger::start(context, caller, name, as_of, trigger, cause).await?;
    run(context, caller, name, number).await
}

/// Starts the run scheduled for `due`, unless a run as of that time or later exists. Returns false if another run must finish
/// first, and a denial while the owner has lost access.
async fn start_scheduled(
    context: &Context,
    pipeline: &Pipeline,
    schedule: &Schedule,
    due: Timestamp,
) -> Result<bool, Failure> {
    let name = &pipeline.name;
    let newest = runs(context, &Caller::internal("schedule"), name)
        .await?
        .into_iter()
        .find(|run| run.retest().is_none());
    let number = match newest {
        Some(run) if covers(&run, due) => return Ok(true),
        Some(run) if !run.stage.is_final() => return Ok(false),
        newest => newest.map_or(0, |run| run.number),
    };
    work::check_pipeline(context, &Caller::internal("schedule"), pipeline).await?;
    // Successive leaders derive the same request id, so only one run starts.
    let operation = format!("pipeline {name} as of {}us after run {number}", due.micros());
    let caller = deterministic_caller(&operation, "schedule")
        .on_behalf_of("schedule", format!("schedule {}", schedule.cron));
    let trigger = format!("schedule {} {}", schedule.cron, schedule.time_zone);
    match start(context, &caller, name, due, trigger, Cause::Schedule).await {
        Ok(_) => Ok(true),
        Err(Failure::Rejected(refusal)) => {
            tracing::info!(pipeline = name, %refusal, "scheduled run skipped");
            Ok(true)
        }
        Err(failure) => Err(failure),
    }
}

/// Whether a run replaces the one that is scheduled for `due`. Retraining as of a future time has not seen the rows until then.
fn covers(run: &PipelineRun, due: Timestamp) -> bool {
    let is_ahead = run.cause == Some(Cause::User) && run.pipeline.predict.is_none() && run.started_at < due;
    run.as_of >= due && !is_ahead
}

/// The runs of a pipeline, newest first; those of all pipelines if the name is empty.
pub async fn runs(context: &Context, caller: &Caller, name: &str) -> Result<Vec<PipelineRun>, Failure> {
    let from = Key::PipelineRun(name.to_owned(), 0);
    let records = context.groups.list(caller, from).await?;
    let run = |(_, record)| match record {
        Record::PipelineRun(run) => Some(*run),
        _ => None,
    };
    let mut runs: Vec<PipelineRun> = records.into_iter().filter_map(run).collect();
    runs.sort_by(|left, right| {
        right
            .started_at
            .cmp(&left.started_at)
            .then_with(|| right.number.cmp(&left.number))
    });
    Ok(runs)
}

/// The current state of a run.
async fn run(context: &Context, caller: &Caller, name: &str, number: u64) -> Result<PipelineRun, Failure> {
    let group = context.groups.group_of_name(name);
    let key = Key::PipelineRun(name.to_owned(), number);
    match context
        .groups
        .get(caller, group, key, Consistency::Linearizable)
        .await?
    {
        Some(Record::PipelineRun(run)) => Ok(*run),
        _ => Err(Failure::not_found("pipeline run", format!("{name}/{number}"))),
    }
}
