//! Handles job commands: coordination, progress and completion.
//!
//! Invariants: the epoch only grows; only the current epoch's coordinator advances a job, one step at a time; a finished job
//! never advances; unfinished jobs are in the open job index.

mod batch;
mod build;
mod custom;

use std::collections::BTreeMap;

use covey_state::id::NodeId;
use covey_state::jobs::custom_job::{LOG_BYTES_MAX, is_claimable};
use covey_state::jobs::job::{FinishPrediction, Job, JobKind, JobSpec, JobState};
use covey_state::key::Key;
use covey_state::machine::expiry::{Expiry, FINISHED_WORK_RETENTION_MICROS};
use covey_state::machine::output::CommandOutput;
use covey_state::machine::rejection::Rejection;
use covey_state::machine::validation::{
    CHECKPOINT_BYTES_MAX, check_finite, check_limit, check_name, check_object_name, check_text, check_token,
    conflict, ensure, wrong_state,
};
use covey_state::machine::version::{ClusterFeature, ClusterVersion};
use covey_state::registry::Artifact;
use covey_state::registry::output_files::OutputFiles;

use crate::draft::{Draft, PlanError, PlanResult};
use crate::registry::{check_artifact, check_numbers, check_strings};

pub(crate) use self::build::{filter as filter_build, register as register_build};
pub(crate) use self::custom::check_program;

/// Maximum number of steps per job.
pub const STEPS_MAX: u64 = 100_000;
/// Maximum number of excluded features per job.
const EXCLUDED_MAX: usize = 10_000;

/// Submits a job.
pub(crate) fn submit(draft: &mut Draft<'_>, id: &str, spec: &JobSpec) -> PlanResult {
    check_token("id", id)?;
    check_spec(spec, draft.version)?;
    let key = Key::Job(id.to_owned());
    if draft.get::<Job>(&key)?.is_some() {
        return Err(Rejection::Exists {
            kind: "job".to_owned(),
            name: id.to_owned(),
        }
        .into());
    }
    let job = Job {
        id: id.to_owned(),
        spec: spec.clone(),
        state: JobState::Pending,
        epoch: 0,
        coordinator: None,
        step: 0,
        checkpoint: Vec::new(),
        losses: Vec::new(),
        metrics: BTreeMap::new(),
        submitted_at: draft.now,
        updated_at: draft.now,
        submitted_by: draft.by.to_owned(),
        output: Vec::new(),
        erased_at: None,
        owner: draft.owner.cloned(),
        files: covey_state::registry::output_files::OutputFiles::default(),
    };
    let open = JobKind::of(spec, draft.now).to_record();
    draft.put(key, job);
    draft.put(Key::OpenJob(id.to_owned()), open);
    Ok(CommandOutput::Done)
}

/// Assigns the job to a coordinator with the next epoch. A custom job cannot be claimed while its lease is held.
pub(crate) fn claim(draft: &mut Draft<'_>, id: &str, node: NodeId) -> PlanResult {
    let mut job = require_unfinished(draft, id)?;
    if let Some(holder) = job.coordinator
        && job.spec.run.is_some()
        && !is_claimable(&job, draft.now)
    {
        return Err(wrong_state("job", id, format!("at work on {holder}"), "leave it there").into());
    }
    job.epoch += 1;
    job.coordinator = Some(node);
    job.state = JobState::Running;
    let epoch = job.epoch;
    put(draft, job);
    Ok(CommandOutput::Number(epoch))
}

/// Commits one step. The checkpoint is truncated to `prefix_len` bytes, and the new bytes are appended.
pub(crate) fn advance(
    draft: &mut Draft<'_>,
    id: &str,
    epoch: u64,
    step: u64,
    prefix_len: u64,
    checkpoint: &[u8],
    loss: f64,
) -> PlanResult {
    let mut job = require_epoch(draft, id, epoch)?;
    if step != job.step + 1 {
        let expected = format!("step {step} to be next");
        let found = format!("step {} done", job.step);
        return Err(conflict("job", id, expected, found).into());
    }
    // A custom job's steps only renew its lease and accumulate no state.
    if step > STEPS_MAX && job.spec.run.is_none() {
        return Err(Rejection::Limit {
            what: "steps of a job".to_owned(),
            limit: STEPS_MAX,
        }
        .into());
    }
    let prefix_len = usize::try_from(prefix_len).unwrap_or(usize::MAX);
    ensure(prefix_len <= job.checkpoint.len(), "kept", || {
        format!(
            "the checkpoint has {} bytes, not {prefix_len}",
            job.checkpoint.len()
        )
    })?;
    check_limit(
        prefix_len + checkpoint.len(),
        CHECKPOINT_BYTES_MAX,
        "bytes of a checkpoint",
    )?;
    if job.spec.run.is_some() {
        check_limit(prefix_len + checkpoint.len(), LOG_BYTES_MAX, "bytes of a log")?;
    }
    check_finite("loss", loss)?;
    job.step = step;
    job.checkpoint.truncate(prefix_len);
    job.checkpoint.extend_from_slice(checkpoint);
    if job.spec.is_training() {
        job.losses.push(loss);
    }
    put(draft, job);
    Ok(CommandOutput::Done)
}

/// Ends a job that has produced a version or, as a batch prediction, files.
pub(crate) fn finish(
    draft: &mut Draft<'_>,
    id: &str,
    epoch: u64,
    version: u64,
    metrics: &BTreeMap<String, f64>,
    output: &[Artifact],
) -> PlanResult {
    let mut job = require_epoch(draft, id, epoch)?;
    ensure(version > 0 || job.spec.run.is_some(), "version", || {
        "versions count from 1".to_owned()
    })?;
    let registered = job.spec.dataset_version;
    ensure(
        job.spec.build.is_none() || version == registered,
        "version",
        || format!("the build has not registered version {version}"),
    )?;
    check_numbers("metrics", metrics)?;
    check_limit(output.len(), batch::RESULT_PARTS_MAX, "parts of a result")?;
    for (position, part) in output.iter().enumerate() {
        check_artifact(&format!("output[{position}]"), part)?;
    }
    job.state = JobState::Succeeded { version };
    job.metrics.clone_from(metrics);
    job.output = output.to_vec();
    put(draft, job);
    Ok(CommandOutput::Done)
}

/// Ends a batch prediction, and records the files of its result.
pub(crate) fn finish_prediction(draft: &mut Draft<'_>, command: &FinishPrediction) -> PlanResult {
    let mut job = require_epoch(draft, &command.id, command.epoch)?;
    let version = job.spec.batch.as_ref().map_or(0, |batch| batch.version);
    ensure(version > 0, "id", || {
        format!("job `{}` is not a batch prediction", command.id)
    })?;
    check_numbers("metrics", &command.metrics)?;
    check_artifact("output", &command.output)?;
    job.state = JobState::Succeeded { version };
    job.metrics.clone_from(&command.metrics);
    job.output = vec![command.output.clone()];
    job.files = OutputFiles::new(command.parts.clone());
    put(draft, job);
    Ok(CommandOutput::Done)
}

/// Ends a job that cannot continue.
pub(crate) fn fail(draft: &mut Draft<'_>, id: &str, epoch: u64, reason: &str) -> PlanResult {
    let mut job = require_epoch(draft, id, epoch)?;
    check_text("reason", reason)?;
    job.state = JobState::Failed {
        reason: reason.to_owned(),
    };
    put(draft, job);
    Ok(CommandOutput::Done)
}

/// Cancels a job. A build that has registered its version can no longer be cancelled.
pub(crate) fn cancel(draft: &mut Draft<'_>, id: &str) -> PlanResult {
    let mut job = require_unfinished(draft, id)?;
    if job.spec.build.is_some() && job.spec.dataset_version > 0 {
        let state = format!("finishing with version {}", job.spec.dataset_version);
        return Err(wrong_state(
            "job",
            id,
            state,
            "delete the dataset version if you do not need it",
        )
        .into());
    }
    job.state = JobState::Cancelled;
    put(draft, job);
    Ok(CommandOutput::Done)
}

fn put(draft: &mut Draft<'_>, mut job: Job) {
    job.updated_at = draft.now;
    if job.state.is_final() {
        draft.delete(Key::OpenJob(job.id.clone()));
        draft.schedule_deletion(FINISHED_WORK_RETENTION_MICROS, Expiry::Job(job.id.clone()));
        if draft.version.supports(ClusterFeature::Expiry) && job.spec.is_training() {
            // A finished training job is never resumed, and its checkpoint can dwarf the rest of the record. Other checkpoints
            // are still needed: a batch prediction's lists the chunks to delete, and a custom job's is its log.
            job.checkpoint = Vec::new();
        }
        if let Some(build) = &mut job.spec.build {
            build.parts = Vec::new();
            build.filters = Vec::new();
        }
    }
    draft.put(Key::Job(job.id.clone()), job);
}

/// The job, if it has not finished.
fn require_unfinished(draft: &Draft<'_>, id: &str) -> Result<Job, PlanError> {
    let job: Job = draft.require(&Key::Job(id.to_owned()), "job", id)?;
    let state = match &job.state {
        JobState::Pending | JobState::Running => return Ok(job),
        JobState::Succeeded { version: 0 } => "finished".to_owned(),
        JobState::Succeeded { version } => format!("finished with version {version}"),
        JobState::Failed { .. } => "failed".to_owned(),
        JobState::Cancelled => "cancelled".to_owned(),
    };
    Err(wrong_state("job", id, state, "submit a new job").into())
}

/// The job, if it is running under `epoch`.
fn require_epoch(draft: &Draft<'_>, id: &str, epoch: u64) -> Result<Job, PlanError> {
    let job = require_unfinished(draft, id)?;
    if job.epoch != epoch || job.state == JobState::Pending {
        return Err(conflict(
            "job",
            id,
            format!("epoch {epoch}"),
            format!("epoch {}", job.epoch),
        )
        .into());
    }
    Ok(job)
}

fn check_spec(spec: &JobSpec, version: ClusterVersion) -> Result<(), Rejection> {
    if let Some(dataset_build) = &spec.build {
        return build::check(spec, dataset_build, version);
    }
    if let Some(run) = &spec.run {
        return custom::check(spec, run);
    }
    if let Some(prediction) = &spec.batch {
        return batch::check(spec, prediction, version);
    }
    check_object_name(version, "dataset", &spec.dataset)?;
    ensure(spec.dataset_version > 0, "dataset_version", || {
        "versions count from 1".to_owned()
    })?;
    check_object_name(version, "model", &spec.model)?;
    check_token("algorithm", &spec.algorithm)?;
    check_numbers("parameters", &spec.parameters)?;
    check_strings("parameters", &spec.text_parameters)?;
    if let Some(search) = &spec.search {
        check_strings("search.ranges", &search.ranges)?;
        for text in [&search.metric, &search.group_column].into_iter().flatten() {
            check_text("search", text)?;
        }
    }
    check_limit(spec.exclude.len(), EXCLUDED_MAX, "features that a job leaves out")?;
    spec.alias
        .as_ref()
        .map_or(Ok(()), |alias| check_name("alias", alias))
}
