//! Submits a dataset build as a job, and waits for its result.
//!
//! Invariant: a job's id follows from the request, so all retries of a request share one job and register one version.

use std::time::Duration;

use covey_cluster::Consistency;
use covey_runtime::artifacts::BatchCheckpoint;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::running_jobs::wake_coordinator;
use covey_state::governance::residency::Flow;
use covey_state::jobs::dataset::{DatasetManifest, DatasetSpec};
use covey_state::jobs::job::{DatasetBuild, Job, JobSpec, JobState};
use covey_state::slot::slot_of;
use covey_state::{ClusterFeature, Command, Digest, Key, Record, Rejection};
use futures::future::BoxFuture;
use tokio::time::{Instant, sleep, timeout};

use super::inputs::{BuildInputs, BuildOptions};
use super::{MaskPredicate, parts, with_step_deadline};

/// The longest part of a dataset's name in a job id; no valid name with its project is longer.
const NAME_CHARS_MAX: usize = 127;
/// The number of hexadecimal digits that distinguish the builds of one dataset.
const ID_DIGITS: usize = 16;
/// A waiting request pauses between reads for this fraction of its age, so that a busy group does not cause constant reads.
const PAUSE_DIVISOR: u32 = 128;
/// The shortest pause worth a timer.
const PAUSE_MIN: Duration = Duration::from_millis(2);
/// The longest pause, and the longest wait for the group to apply an entry.
const PAUSE_MAX: Duration = Duration::from_millis(200);
/// A waiting request fails if it cannot read its job for this long. The job continues.
const UNREACHABLE_MAX: Duration = Duration::from_secs(60);

/// Whether every node supports build jobs.
pub fn is_supported(ctx: &Context) -> bool {
    ctx.control
        .current()
        .version()
        .supports(ClusterFeature::DatasetBuilds)
}

/// Validates a build, pins its inputs and submits it, and returns the job's id.
pub fn submit<'a>(
    ctx: &'a Context,
    caller: &'a Caller,
    mut spec: DatasetSpec,
    options: BuildOptions,
    hidden: MaskPredicate<'a>,
) -> BoxFuture<'a, Result<String, Failure>> {
    Box::pin(async move {
        if !is_supported(ctx) {
            return Err(Failure::Rejected(Rejection::WrongState {
                kind: "cluster version".to_owned(),
                name: ctx.control.current().version().to_string(),
                state: "too old for dataset builds as jobs".to_owned(),
                hint: "finish the upgrade with `covey upgrade finalize`".to_owned(),
            }));
        }
        let caller = &with_step_deadline(caller);
        ctx.groups.await_qualifier(caller, &spec.name).await?;
        let id = job_id(ctx, caller, &spec.name);
        if find(ctx, caller, &id).await?.is_some() {
            return Ok(id);
        }
        // Planning reads rows, so a dataset that may not hold them is rejected first.
        ctx.groups
            .check_flows(caller, Flow::of_dataset(&spec, None))
            .await?;
        let inputs = BuildInputs::pin(ctx, caller, &mut spec, options, hidden).await?;
        let plan = parts::plan(ctx, caller, &spec, &inputs).await?;
        let build = DatasetBuild {
            spec,
            pinned: inputs.pinned,
            catalog_index: ctx.control.current().index,
            rows: plan.rows,
            parts: plan.parts,
            warnings: plan.warnings,
            filters: Vec::new(),
        };
        let command = Command::SubmitJob {
            id: id.clone(),
            spec: JobSpec::for_build(build),
        };
        let caller = &with_step_deadline(caller);
        let group = ctx.groups.group_of_name(&id);
        match ctx.groups.propose_unique(caller, group, command).await {
            // Another attempt of this request may have submitted the job in the meantime.
            Ok(_) | Err(Failure::Rejected(Rejection::Exists { .. })) => wake_coordinator(ctx, &id),
            Err(failure) => return Err(failure),
        }
        Ok(id)
    })
}

/// Waits for a build, and returns its version with warnings, or its error. Dropping the future leaves the job running.
pub async fn wait(
    ctx: &Context,
    caller: &Caller,
    id: &str,
    progress: &(impl Fn(u64, u64) + Sync),
) -> Result<(DatasetManifest, Vec<String>), Failure> {
    let job = ctx.jobs.unless_stopped(until_ended(ctx, id, progress)).await?;
    let state = match job.state {
        JobState::Succeeded { version } => {
            let caller = &with_step_deadline(caller);
            let manifest = super::newest_successor(ctx, caller, &job.spec.dataset, version).await?;
            let warnings = job.spec.build.map(|build| build.warnings);
            return Ok((manifest, warnings.unwrap_or_default()));
        }
        JobState::Failed { reason } => match BatchCheckpoint::from_bytes(&job.checkpoint)?.failure {
            Some(failure) => return Err(failure.into()),
            None => format!("failed ({reason})"),
        },
        JobState::Cancelled | JobState::Pending | JobState::Running => "cancelled".to_owned(),
    };
    Err(Failure::Rejected(Rejection::WrongState {
        kind: "job".to_owned(),
        name: job.id,
        state,
        hint: "build the dataset again".to_owned(),
    }))
}

/// Reads a job whenever its group changes, until it has ended.
async fn until_ended(ctx: &Context, id: &str, progress: &(impl Fn(u64, u64) + Sync)) -> Result<Job, Failure> {
    let group = ctx.groups.group_of_name(id);
    let started = Instant::now();
    let mut read_at = started;
    let mut reported = None;
    loop {
        let mut applied = ctx.groups.applied(group);
        if let Some(applied) = &mut applied {
            applied.mark_unchanged();
        }
        match find(ctx, &Caller::internal("dataset build"), id).await {
            Ok(Some(job)) if job.state.is_final() => return Ok(job),
            Ok(Some(job)) => {
                read_at = Instant::now();
                let rows = finished_rows(&job)?;
                if reported.replace(rows) != Some(rows) {
                    progress(rows.0, rows.1);
                }
            }
            Ok(None) => return Err(Failure::not_found("job", id)),
            Err(failure) if failure.is_transient() && read_at.elapsed() < UNREACHABLE_MAX => {}
            Err(failure) => return Err(failure),
        }
        // Without a running replica, this node is not notified of changes.
        let is_watched = match &mut applied {
            Some(applied) => !matches!(timeout(PAUSE_MAX, applied.changed()).await, Ok(Err(_))),
            None => false,
        };
        let pause = started.elapsed() / PAUSE_DIVISOR;
        if !is_watched || pause >= PAUSE_MIN {
            // sleep: limits the rate of reads, and delays the result by a small fraction of the build's duration.
            sleep(pause.clamp(PAUSE_MIN, PAUSE_MAX)).await;
        }
    }
}

/// The finished rows of an unfinished build, and the total.
fn finished_rows(job: &Job) -> Result<(u64, u64), Failure> {
    let Some(build) = &job.spec.build else {
        return Err(Failure::invalid(
            "id",
            format!("job `{}` is not a dataset build", job.id),
        ));
    };
    if job.spec.dataset_version > 0 {
        return Ok((build.rows, build.rows));
    }
    let finished = BatchCheckpoint::from_bytes(&job.checkpoint)?.partitions.len();
    Ok((build.rows_after(finished as u64), build.rows))
}

pub(super) async fn find(ctx: &Context, caller: &Caller, id: &str) -> Result<Option<Job>, Failure> {
    let group = ctx.groups.group_of_name(id);
    let key = Key::Job(id.to_owned());
    match ctx
        .groups
        .get(caller, group, key, Consistency::Linearizable)
        .await?
    {
        Some(Record::Job(job)) => Ok(Some(*job)),
        _ => Ok(None),
    }
}

/// The id of a request's job. It belongs to the dataset's group, so that one entry can both register a version and record it in the
/// job. It starts with the dataset's name, so that permissions on a name prefix cover both.
fn job_id(ctx: &Context, caller: &Caller, dataset: &str) -> String {
    // An invalid name must be reported as such, and not as an invalid job id.
    let prefix: String = dataset
        .chars()
        .filter(char::is_ascii_graphic)
        .take(NAME_CHARS_MAX)
        .collect();
    let home = ctx.groups.home(dataset);
    let group_of = |name: &str| home.root_of_slot(slot_of(name.as_bytes()));
    let mut digest = Digest::of(format!("{:032x} {} {dataset}", caller.request_id, caller.by).as_bytes());
    // This takes as many attempts as there are groups, on average.
    loop {
        let id = format!("{prefix}-build-{}", &digest.to_string()[..ID_DIGITS]);
        if group_of(&id) == group_of(dataset) {
            return id;
        }
        digest = Digest::of(digest.as_bytes());
    }
}
