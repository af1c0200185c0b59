//! Advances one run of a pipeline: it does the work of the current stage, and records the next stage in the log.
//!
//! Invariants: the id of every request to the log is derived from the run and its stage, so repeating a stage, here or on the
//! next leader, changes nothing. A temporary failure leaves the run in its stage. Each stage has the current permissions of the
//! pipeline's owner.

use covey_auth::Authorizer;
use covey_auth::work::{RUN_AUTHOR, RunAccess};
use covey_features::prediction_log::{SAMPLED_LOG_WARNING, UNLOGGED_WARNING};
use covey_registry::registry::{self, AliasChange};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::{Failure, chain};
use covey_state::access::project::local_name;
use covey_state::governance::lineage::Owner;
use covey_state::jobs::dataset::{DatasetManifest, DatasetSpec, Spine};
use covey_state::jobs::job::{Job, JobSpec, JobState};
use covey_state::jobs::pipeline::{FinishGate, GateResult, Pipeline, PipelineRun, Stage};
use covey_state::registry::ModelVersion;
use covey_state::{ClusterFeature, Command, Rejection};
use tokio::time::Duration;

use super::{PredictStep, deterministic_caller, gate, leakage, ranges};
use crate::custom_jobs;
use crate::evaluate::score_rows;
use crate::row_origins::keep_join_keys;

/// How often the state of a running training job is checked.
const JOB_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The maximum length of a recorded failure reason, in bytes.
const REASON_BYTES_MAX: usize = 1_000;

/// Identifies a run, whose state is in the log.
pub(crate) struct RunExecutor {
    pub(crate) context: Context,
    pub(crate) authorizer: Authorizer,
    pub(crate) predict: PredictStep,
    pub(crate) pipeline: String,
    pub(crate) number: u64,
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
    pub(crate) async fn run(self) {
        let (pipeline, run) = (&self.pipeline, self.number);
        loop {
            match self.advance().await {
                // sleep: the job of the current stage may be in another group.
                Ok(true) => tokio::time::sleep(JOB_POLL_INTERVAL).await,
                Ok(false) => return,
                Err(error) => {
                    return tracing::warn!(
                        pipeline,
                        run,
                        error = chain(&error),
                        "pipeline run interrupted; it will be resumed"
                    );
                }
            }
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

    async fn step(&self, run: &PipelineRun) -> Result<Step, Failure> {
        if run.pipeline.predict.is_some() {
            let next = (self.predict)(run.clone()).await?;
            return Ok(next.map_or(Step::Wait, Step::Enter));
        }
        match &run.stage {
            Stage::Dataset => self.build(run).await,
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

    /// Builds the training set of the candidate, and submits the training job.
    async fn build(&self, run: &PipelineRun) -> Result<Step, Failure> {
        let pipeline = &run.pipeline;
        let caller = self.caller(run, "training set");
        let spec = self.training_set(run, &caller).await?;
        let access = RunAccess::authorize(&self.authorizer, pipeline, Some(&spec)).await?;
        // This also covers the hold-out set, which ends before the run starts.
        let unflushed = match &spec.spine {
            Spine::Served { deployment, .. } => {
                covey_drift::flush_predictions(&self.context, &caller, deployment).await
            }
            Spine::View { .. } | Spine::File { .. } | Spine::Grid(_) => None,
        };
        let (dataset, warnings) = self.build_set(&access, caller, spec).await?;
        // No client waits for a pipeline run, so its warnings go only to the log.
        for warning in warnings.into_iter().chain(unflushed) {
            tracing::warn!(pipeline = pipeline.name, "{warning}");
        }
        let current = self
            .context
            .control
            .current()
            .pipeline_with_current_names(pipeline);
        covey_datasets::dataset::null_features::warnings(&self.context, &dataset, &current.exclude).await;
        let job = format!("{}-{}", pipeline.name, run.number);
        // The pipeline may have been transferred during the build.
        let access = RunAccess::authorize(&self.authorizer, pipeline, None).await?;
        access.check_training_set(pipeline, &dataset).await?;
        let caller = self.caller(run, "job").owned_by(access.owner());
        let spec = build_job_spec(&current, dataset.version);
        if spec.is_training() {
            crate::submit(&self.context, &caller, &job, spec).await?;
        } else {
            custom_jobs::submit_admitted(&self.context, &caller, &job, spec, true).await?;
        };
        Ok(Step::Enter(Stage::Training {
            dataset_version: dataset.version,
            job,
        }))
    }

    /// Builds a dataset version in which the columns that the pipeline may not read are masked.
    async fn build_set(
        &self,
        access: &RunAccess,
        caller: Caller,
        spec: DatasetSpec,
    ) -> Result<(DatasetManifest, Vec<String>), Failure> {
        let caller = caller.owned_by(access.owner());
        let is_hidden = |owner: Owner<'_>, column: &str| access.hides(owner, column);
        covey_datasets::dataset::build(&self.context, &caller, spec, &is_hidden, |_, _| {}).await
    }

    /// Waits for the training job, and builds the hold-out set.
    async fn train(&self, run: &PipelineRun, dataset_version: u64, job: &str) -> Result<Step, Failure> {
        let Job { state, epoch, .. } = crate::job(&self.context, &Caller::internal("pipeline"), job).await?;
        let candidate = match state {
            JobState::Pending | JobState::Running => return Ok(Step::Wait),
            JobState::Succeeded { version: 0 } => {
                let (model, by) = (&run.pipeline.model, custom_jobs::token_name(job, epoch));
                let versions =
                    registry::versions(&self.context, &Caller::internal("pipeline"), model).await?;
                let own = versions.iter().filter(|version| version.created_by == by);
                let Some(newest) = own.map(|version| version.number).max() else {
                    return Ok(failed_step(&format!(
                        "job `{job}` has registered no version of `{model}`"
                    )));
                };
                newest
            }
            JobState::Succeeded { version } => version,
            JobState::Failed { reason } => return Ok(failed_step(&format!("job `{job}` failed: {reason}"))),
            JobState::Cancelled => return Ok(failed_step(&format!("job `{job}` was cancelled"))),
        };
        let caller = self.caller(run, "hold-out set");
        let (name, version) = (&run.pipeline.dataset, Some(dataset_version));
        let training = covey_datasets::dataset::manifest(&self.context, &caller, name, version).await?;
        let mut spec = ranges::holdout(&run.pipeline, &training.spec)?;
        keep_join_keys(&mut spec, &self.context.control.current(), &training);
        let access = RunAccess::authorize(&self.authorizer, &run.pipeline, Some(&spec)).await?;
        let (holdout, warnings) = self.build_set(&access, caller, spec).await?;
        // Both versions are compared on the same sample, and a feature that is not logged cannot favor the candidate.
        let harmless = [SAMPLED_LOG_WARNING, UNLOGGED_WARNING];
        let warning = warnings
            .iter()
            .find(|warning| !harmless.iter().any(|it| warning.starts_with(it)));
        if let (Spine::Served { .. }, Some(warning)) = (&holdout.spec.spine, warning) {
            return Ok(failed_step(&format!(
                "the versions cannot be compared on the prediction log: {warning}"
            )));
        }
        Ok(Step::Enter(Stage::Gate {
            dataset_version: holdout.version,
            candidate,
        }))
    }

    /// Evaluates candidate and champion on the hold-out set, and moves the alias if the candidate passes.
    async fn gate(&self, run: &PipelineRun, holdout: u64, candidate: u64) -> Result<Step, Failure> {
        let pipeline = &run.pipeline;
        let caller = self.caller(run, "promotion");
        let name = format!("{}-holdout", pipeline.dataset);
        let holdout = covey_datasets::dataset::manifest(&self.context, &caller, &name, Some(holdout)).await?;
        let access = RunAccess::authorize(&self.authorizer, pipeline, Some(&holdout.spec)).await?;
        let champion = self.champion(&caller, run, candidate).await?;
        let version =
            async |number: u64| registry::version(&self.context, &caller, &pipeline.model, number).await;
        let champion_version = match champion {
            Some(champion) => Some(version(champion).await?),
            None => None,
        };
        let rows = match &champion_version {
            Some(champion) => leakage::unseen_rows(&self.context, &caller, champion, &holdout).await?,
            None => 0..holdout.rows,
        };
        if rows.is_empty() {
            return Ok(failed_step(&no_unseen_rows_reason(
                pipeline, candidate, champion, &holdout,
            )));
        }
        let score = async |version: &ModelVersion| {
            access.check_gate(&caller, version, &holdout).await?;
            let holdout =
                covey_datasets::dataset::for_model(&self.context, &caller, &holdout, &version.spec).await?;
            score_rows(&self.context, version, &holdout, rows.clone()).await
        };
        let (new, _new_memory) = score(&version(candidate).await?).await?;
        let (old, _old_memory) = match &champion_version {
            Some(champion) => Some(score(champion).await?),
            None => None,
        }
        .unzip();
        let declared = pipeline.clone();
        let decide = move || gate::decide(&declared, &new, old.as_ref());
        match self.context.compute.run(decide).await {
            Ok(decision) => self.conclude(run, &caller, candidate, champion, decision).await,
            Err(reason) => Ok(failed_step(&reason)),
        }
    }

    /// Carries out the gate's decision.
    async fn conclude(
        &self,
        run: &PipelineRun,
        caller: &Caller,
        candidate: u64,
        champion: Option<u64>,
        decision: gate::Decision,
    ) -> Result<Step, Failure> {
        let (pipeline, promotes, evidence) = (&run.pipeline, decision.promotes(), decision.evidence);
        let finish = |stage| match champion.zip(decision.comparison) {
            Some((champion, comparison)) => Step::Finish(stage, GateResult { champion, comparison }),
            None => Step::Enter(stage),
        };
        if !promotes {
            return Ok(finish(Stage::Kept { candidate, evidence }));
        }
        let access = RunAccess::authorize(&self.authorizer, pipeline, None).await?;
        let caller = &caller.clone().owned_by(access.owner());
        let change = AliasChange {
            model: pipeline.model.clone(),
            alias: pipeline.alias.clone(),
            version: Some(candidate),
            expected: Some(champion),
            reason: format!(
                "run {} of pipeline {}: {}",
                run.number, pipeline.name, run.trigger
            ),
        };
        registry::set_alias_with_id(&self.context, caller, caller.request_part(0), change).await?;
        Ok(finish(Stage::Promoted {
            candidate,
            champion,
            evidence,
        }))
    }

    /// The version with which the candidate is compared. If an earlier attempt has already moved the alias, this is the previous
    /// version.
    async fn champion(
        &self,
        caller: &Caller,
        run: &PipelineRun,
        candidate: u64,
    ) -> Result<Option<u64>, Failure> {
        let (model, alias) = (&run.pipeline.model, &run.pipeline.alias);
        let history = registry::alias_history(&self.context, caller, model, alias).await?;
        let Some(last) = history.last() else {
            return Ok(None);
        };
        Ok(if last.version == Some(candidate) { last.previous } else { last.version })
    }

    /// The candidate's training set, with the same specification as the newest version of the pipeline's dataset.
    async fn training_set(&self, run: &PipelineRun, caller: &Caller) -> Result<DatasetSpec, Failure> {
        let newest =
            covey_datasets::dataset::newest_manifest(&self.context, caller, &run.pipeline.dataset).await?;
        let catalog = self.context.control.current();
        let deployment = match &newest.spec.spine {
            Spine::Served { deployment, .. } => catalog.deployments.get(deployment),
            Spine::View { .. } | Spine::File { .. } | Spine::Grid(_) => None,
        };
        let policy = deployment.and_then(|deployment| deployment.spec.labels.as_ref());
        let maturity = policy.map_or(0, |policy| policy.maturity_micros);
        ranges::training(&run.pipeline, &newest.spec, run.as_of, maturity)
    }

    async fn enter(
        &self,
        run: &PipelineRun,
        stage: Stage,
        mut result: Option<GateResult>,
    ) -> Result<bool, Failure> {
        let continues = !stage.is_final();
        let (name, number, from) = (self.pipeline.clone(), self.number, run.stage.rank());
        let groups = &self.context.groups;
        let version = self.context.control.current().version();
        if let Some(result) = &mut result
            && version.lacks(ClusterFeature::ClusteredComparisons)
        {
            result.comparison.coverage = None;
        }
        let is_storable = version.supports(ClusterFeature::Comparisons);
        let command = match result.filter(|_| is_storable) {
            Some(result) => Command::FinishGate(FinishGate {
                name,
                number,
                stage,
                result,
            }),
            None => Command::AdvancePipeline {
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

fn no_unseen_rows_reason(
    pipeline: &Pipeline,
    candidate: u64,
    champion: Option<u64>,
    holdout: &DatasetManifest,
) -> String {
    let champion = champion.unwrap_or(0);
    format!(
        "version {champion}, the {}, was trained on the whole time range of the hold-out set `{}@{}`, so no rows are unseen by both it \
         and version {candidate}; the alias is unchanged, and a run as of a later time can start immediately",
        pipeline.alias, holdout.spec.name, holdout.version
    )
}
