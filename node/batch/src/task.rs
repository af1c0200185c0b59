//! The two kinds of job that consist of partitions, and everything in which they differ.

use covey_datasets::dataset::run_parts_max;
use covey_datasets::dataset::worker::{self as builds, LoadedBuild};
use covey_proto::v1;
use covey_runtime::artifacts::{BatchCheckpoint, RecordedFailure, assemble};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::jobs::job::{BatchPrediction, DatasetBuild, FinishPrediction, Job};
use covey_state::{ClusterFeature, Command};
use covey_training::Claim;

use super::partition::LoadedJob;

/// The most runs of training set parts that a node builds at a time. Each uses several CPUs and up to a third of its user's memory.
pub(super) const BUILD_SLOTS_MAX: usize = 2;
/// The most characters of an error that a job's record repeats.
const REASON_CHARS_MAX: usize = 1_000;

/// A job as its coordinator sees it.
pub(super) enum Task {
    Build(Box<DatasetBuild>),
    Prediction(Box<BatchPrediction>),
}

/// A job whose inputs are loaded on a worker.
pub(super) enum LoadedTask {
    Build(Box<LoadedBuild>),
    Prediction(Box<LoadedJob>),
}

impl Task {
    /// The task of a job.
    pub(super) fn of(job: &Job) -> Result<Self, Failure> {
        match (&job.spec.build, &job.spec.batch) {
            (Some(build), _) => Ok(Self::Build(build.clone())),
            (None, Some(batch)) => Ok(Self::Prediction(Box::new(batch.clone()))),
            (None, None) => Err(Failure::invalid(
                "job",
                "it is neither a dataset build nor a batch prediction",
            )),
        }
    }

    /// Whether an earlier coordinator has already registered the job's result.
    pub(super) const fn is_registered(job: &Job) -> bool {
        job.spec.build.is_some() && job.spec.dataset_version > 0
    }

    /// The kind of job, for log messages.
    pub(super) const fn name(&self) -> &'static str {
        match self {
            Self::Build(_) => "dataset build",
            Self::Prediction(_) => super::NAME,
        }
    }

    /// The number of partitions.
    pub(super) fn parts(&self) -> u64 {
        match self {
            Self::Build(build) => build.parts.len() as u64,
            Self::Prediction(batch) => batch.chunk_count(),
        }
    }

    /// The number of runs that a node with this many CPUs is assigned at a time.
    pub(super) const fn slots(&self, cpus: usize) -> usize {
        match self {
            Self::Build(_) => 1,
            Self::Prediction(_) => cpus,
        }
    }

    /// The most partitions in a run. The parts of a build share their reads, and those of a prediction do not.
    pub(super) fn run_length_max(&self, context: &Context) -> u64 {
        match self {
            Self::Build(build) => run_parts_max(context, &build.parts),
            Self::Prediction(_) => 1,
        }
    }

    /// The progress after this many partitions, in rows.
    pub(super) fn progress(&self, finished: usize) -> v1::JobProgress {
        let finished = finished as u64;
        let (stage, done, rows) = match self {
            Self::Build(build) => ("joining", build.rows_after(finished), build.rows),
            Self::Prediction(batch) => (
                "predicting",
                (finished * batch.partition_rows).min(batch.rows),
                batch.rows,
            ),
        };
        v1::JobProgress {
            stage: stage.to_owned(),
            done,
            total: rows,
            rows,
            ..v1::JobProgress::default()
        }
    }

    /// The progress while the result is assembled.
    pub(super) fn writing(&self) -> v1::JobProgress {
        v1::JobProgress {
            stage: "writing".to_owned(),
            total: 0,
            ..self.progress(0)
        }
    }

    /// Assembles the result from all partitions and ends the job.
    pub(super) async fn finish(
        &self,
        claim: &mut Claim,
        checkpoint: &mut BatchCheckpoint,
    ) -> Result<(), Failure> {
        let finish = match self {
            Self::Build(build) => finish_build(claim, build, checkpoint).await?,
            Self::Prediction(batch) => finish_prediction(claim, batch, checkpoint).await?,
        };
        claim.propose(finish).await?;
        tracing::info!(job = claim.job.id, "{} done", self.name());
        Ok(())
    }

    /// Fails the job if the error is permanent. A build also records the error's status for the requests that wait.
    pub(super) async fn handle_error(
        &self,
        mut claim: Claim,
        mut checkpoint: BatchCheckpoint,
        error: Failure,
    ) {
        let (Self::Build(build), false) = (self, error.is_transient()) else {
            return claim.handle_error(&error).await;
        };
        let failure = RecordedFailure::from(builds::root_cause(&claim.context, build, error).await);
        let fail = Command::FailJob {
            id: claim.job.id.clone(),
            epoch: claim.job.epoch,
            reason: failure.message.chars().take(REASON_CHARS_MAX).collect(),
        };
        checkpoint.failure = Some(failure);
        // Both commands are rejected if the job was cancelled or has another coordinator.
        let failed = async {
            claim.advance(checkpoint.to_bytes(), 0.0).await?;
            claim.propose(fail).await
        };
        if let Err(error) = failed.await {
            tracing::info!(job = claim.job.id, %error, "build was not marked as failed");
        }
    }
}

/// Registers the version unless that is done, confirms it, and returns the command that ends the job.
async fn finish_build(
    claim: &mut Claim,
    build: &DatasetBuild,
    checkpoint: &mut BatchCheckpoint,
) -> Result<Command, Failure> {
    if !Task::is_registered(&claim.job) {
        claim.job.spec.dataset_version =
            builds::register(&claim.context, &claim.job, build, checkpoint).await?;
    }
    let version = claim.job.spec.dataset_version;
    builds::confirm(&claim.context, build, version).await?;
    Ok(Command::FinishJob {
        id: claim.job.id.clone(),
        epoch: claim.job.epoch,
        version,
        metrics: [].into(),
        output: Vec::new(),
    })
}

/// Assembles the predictions, and returns the command that ends the job.
#[allow(clippy::cast_precision_loss, reason = "a file has fewer than 2^53 rows")]
async fn finish_prediction(
    claim: &Claim,
    batch: &BatchPrediction,
    checkpoint: &BatchCheckpoint,
) -> Result<Command, Failure> {
    let context = &claim.context;
    let id = claim.job.id.clone();
    let epoch = claim.job.epoch;
    let group = context.groups.group_of_name(&id);
    let name = format!("{id}.parquet");
    let output = assemble(context, group, &name, checkpoint.files()).await?;
    let counts = [
        ("rows", batch.rows),
        ("without_prediction", checkpoint.rejected_rows()),
    ];
    let metrics = counts.map(|(name, count)| (name.to_owned(), count as f64)).into();
    if context
        .control
        .current()
        .version()
        .lacks(ClusterFeature::OutputFiles)
    {
        return Ok(Command::FinishJob {
            id,
            epoch,
            version: batch.version,
            metrics,
            output: vec![output.artifact],
        });
    }
    Ok(Command::FinishPrediction(Box::new(FinishPrediction {
        id,
        epoch,
        metrics,
        output: output.artifact,
        parts: output.parts,
    })))
}

impl LoadedTask {
    /// Reads a job and loads its inputs.
    pub(super) async fn open(context: &Context, id: &str) -> Result<Self, Failure> {
        let job = covey_training::job(context, &Caller::internal(super::NAME), id).await?;
        Ok(match &job.spec.build {
            Some(build) => Self::Build(Box::new(
                LoadedBuild::open(context, build, &job.submitted_by).await?,
            )),
            None => Self::Prediction(Box::new(LoadedJob::open(context, job).await?)),
        })
    }
}
