//! Advances one run of a pipeline: it does the work of the current stage, and records the next stage in the log.
//!
//! Invariants: the id of every request to the log is derived from the run and its stage, so repeating a stage, here or on the
//! next leader, changes nothing. A temporary failure leaves the run in its stage. Each stage has the current permissions of the
//! pipeline's owner.

mod preparation;
mod promotion;

use std::sync::atomic::{AtomicU32, Ordering};

use covey_auth::Authorizer;
use covey_auth::work::RUN_AUTHOR;
use covey_datasets::dataset;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::{Failure, chain};
use covey_state::access::project::local_name;
use covey_state::jobs::job::JobSpec;
use covey_state::jobs::pipeline::{FinishGate, GateResult, Pipeline, PipelineRun, Stage};
use covey_state::{ClusterFeature, Command, Rejection};
use tokio::time::Duration;

use super::{PredictStep, deterministic_caller};

/// How often the state of a running training job is checked.
const JOB_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The maximum length of a recorded failure reason, in bytes.
const REASON_BYTES_MAX: usize = 1_000;
/// How often a run builds a set again that an erasure has removed before the run could use it.
const REBUILDS_MAX: u32 = 8;

/// Identifies a run, whose state is in the log.
pub(crate) struct RunExecutor {
    pub(crate) context: Context,
    pub(crate) authorizer: Authorizer,
    pub(crate) predict: PredictStep,
    pub(crate) pipeline: String,
    pub(crate) number: u64,
    /// How many of its sets have been lost to erasures. The next leader counts them again, because their builds fail again.
    pub(crate) rebuilds: AtomicU32,
}

/// The result of one step.
enum Step {
    /// The run enters this stage.
    Enter(Stage),
    /// The run ends in this stage, after a comparison with the champion.
    Finish(Stage, GateResult),
    /// The stage is not finished yet.
    Wait,
}

impl RunExecutor {
    /// Advances the run until it ends, fails temporarily, or another node leads its group.
    /// Passes the result of each step to `report`.
    pub(crate) async fn run(self, report: impl Fn(Result<(), Failure>) + Send) {
        loop {
            let continues = match self.advance().await {
                Ok(continues) => continues,
                Err(error) => {
                    tracing::warn!(
                        pipeline = self.pipeline,
                        run = self.number,
                        error = chain(&error),
                        "pipeline run interrupted; it will be resumed"
                    );
                    report(Err(error));
                    return;
                }
            };
            report(Ok(()));
            if !continues {
                return;
            }
            // sleep: the job of the current stage may be in another group.
            tokio::time::sleep(JOB_POLL_INTERVAL).await;
        }
    }

    /// Does the work of the current stage. Returns false if the run has ended or another node leads its group.
    async fn advance(&self) -> Result<bool, Failure> {
        let groups = &self.context.groups;
        let run = super::run(
            &self.context,
            &Caller::internal("pipeline"),
            &self.pipeline,
            self.number,
        )
        .await?;
        if run.stage.is_final() || !groups.leads(groups.group_of_name(&self.pipeline)) {
            return Ok(false);
        }
        let (stage, result) = match self.step(&run).await {
            Ok(Step::Wait) => return Ok(true),
            Ok(Step::Enter(stage)) => (stage, None),
            Ok(Step::Finish(stage, result)) => (stage, Some(result)),
            Err(failure) if failure.is_transient() => return Err(failure),
            Err(failure) if self.may_rebuild(&run, &failure) => return Ok(true),
            Err(failure) => (failed_stage(&chain(&failure)), None),
        };
        tracing::info!(
            pipeline = self.pipeline,
            run = self.number,
            ?stage,
            "pipeline run advanced"
        );
        self.enter(&run, stage, result).await
    }

    /// Whether a stage is repeated with a new build. This counts the repetition.
    fn may_rebuild(&self, run: &PipelineRun, failure: &Failure) -> bool {
        run.pipeline.predict.is_none()
            && dataset::is_lost_to_erasure(failure)
            && self.rebuilds.fetch_add(1, Ordering::Relaxed) < REBUILDS_MAX
    }

    async fn step(&self, run: &PipelineRun) -> Result<Step, Failure> {
        if run.stage == Stage::Dataset && self.is_queued(run).await? {
            return Ok(Step::Wait);
        }
        if run.pipeline.predict.is_some() {
            let next = (self.predict)(run.clone()).await?;
            return Ok(next.map_or(Step::Wait, Step::Enter));
        }
        match &run.stage {
            Stage::Dataset => match run.retest() {
                Some(retest) => self.extend_holdout(run, retest).await,
                None => self.build(run).await,
            },
            Stage::Training { dataset_version, job } => self.train(run, *dataset_version, job).await,
            Stage::Gate {
                dataset_version,
                candidate,
            } => self.gate(run, *dataset_version, *candidate).await,
            Stage::Promoted { .. }
            | Stage::Kept { .. }
            | Stage::Failed { .. }
            | Stage::Predicting { .. }
            | Stage::Written { .. } => Ok(Step::Wait),
        }
    }

    /// Whether the retest before this run is still open.
    async fn is_queued(&self, run: &PipelineRun) -> Result<bool, Failure> {
        let caller = Caller::internal("pipeline");
        match super::run(&self.context, &caller, &self.pipeline, run.number - 1).await {
            Ok(previous) => Ok(!previous.stage.is_final()),
            Err(Failure::NotFound { .. }) => Ok(false),
            Err(failure) => Err(failure),
        }
    }

    async fn enter(
        &self,
        run: &PipelineRun,
        stage: Stage,
        mut result: Option<GateResult>,
    ) -> Result<bool, Failure> {
        let continues = !stage.is_final();
        let name = self.pipeline.clone();
        let number = self.number;
        let from = run.stage.rank();
        let groups = &self.context.groups;
        let version = self.context.control.current().version();
        if let Some(result) = &mut result
            && version.lacks(ClusterFeature::ClusteredComparisons)
        {
            result.comparison.coverage = None;
        }
        if let Some(result) = &mut result
            && version.lacks(ClusterFeature::RetrainingLoop)
        {
            result.holdout = None;
        }
        let is_storable = version.supports(ClusterFeature::Comparisons);
        let command = match result {
            Some(result) if is_storable => Command::FinishGate(FinishGate {
                name,
                number,
                stage,
                result,
            }),
            _ => Command::AdvancePipeline {
                name,
                number,
                from,
                stage,
            },
        };
        let caller = Caller::internal("pipeline");
        match groups
            .propose_unique(&caller, groups.group_of_name(&self.pipeline), command)
            .await
        {
            Ok(_) => Ok(continues),
            // Another node has already advanced the run.
            Err(Failure::Rejected(Rejection::Conflict { .. } | Rejection::WrongState { .. })) => Ok(false),
            Err(failure) => Err(failure),
        }
    }

    /// Like [`Self::caller`], for the build of a set. Each repetition has its own request id.
    fn builder(&self, run: &PipelineRun, set: &str) -> Caller {
        match self.rebuilds.load(Ordering::Relaxed) {
            0 => self.caller(run, set),
            rebuilds => self.caller(run, &format!("{set} {rebuilds}")),
        }
    }

    /// The caller for one part of a run. Its request id is the same on every node and in every attempt.
    fn caller(&self, run: &PipelineRun, part: &str) -> Caller {
        let name = format!("pipeline {} run {}", run.pipeline.name, run.number);
        let user = run.started_by.as_deref().unwrap_or("pipeline");
        deterministic_caller(&format!("{name} {part}"), RUN_AUTHOR).on_behalf_of(user, name)
    }
}

/// The job that trains the candidate on this version of the pipeline's dataset.
pub fn build_job_spec(pipeline: &Pipeline, dataset_version: u64) -> JobSpec {
    let training = JobSpec {
        dataset: pipeline.dataset.clone(),
        dataset_version,
        algorithm: pipeline.algorithm.clone(),
        parameters: pipeline.parameters.clone(),
        seed: pipeline.seed,
        exclude: pipeline.exclude.clone(),
        model: pipeline.model.clone(),
        alias: None,
        batch: None,
        text_parameters: pipeline.text_parameters.clone(),
        search: None,
        run: None,
        build: None,
    };
    let Some(mut program) = pipeline.run.clone() else {
        return training;
    };
    let dataset = format!("{}@{dataset_version}", local_name(&training.dataset));
    let variables = [
        ("COVEY_DATASET", dataset),
        ("COVEY_MODEL", local_name(&pipeline.model).to_owned()),
    ];
    program
        .environment
        .extend(variables.map(|(name, value)| (name.to_owned(), value)));
    JobSpec {
        dataset: String::new(),
        dataset_version: 0,
        model: String::new(),
        run: Some(program),
        ..training
    }
}

/// The final stage of a run that fails without changing the champion.
fn failed_stage(reason: &str) -> Stage {
    let reason = reason[..reason.floor_char_boundary(REASON_BYTES_MAX)].to_owned();
    Stage::Failed { reason }
}

fn failed_step(reason: &str) -> Step {
    Step::Enter(failed_stage(reason))
}
