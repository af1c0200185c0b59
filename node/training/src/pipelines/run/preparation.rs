//! The stages of a run before its gate: the training set, the training job and the holdout set.

use covey_auth::work::RunAccess;
use covey_datasets::dataset;
use covey_features::prediction_log::{SAMPLED_LOG_WARNING, UNLOGGED_WARNING};
use covey_registry::registry;
use covey_runtime::caller::Caller;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::lineage::stored_manifest;
use covey_runtime::service_plan::ServicePlan;
use covey_state::governance::lineage::Owner;
use covey_state::jobs::dataset::{DatasetManifest, DatasetSpec, Spine};
use covey_state::jobs::job::{Job, JobState};
use covey_state::jobs::pipeline::{Pipeline, PipelineRun, Retest, Stage};
use covey_state::registry::ModelVersion;

use super::{RunExecutor, Step, build_job_spec, failed_step};
use crate::custom_jobs;
use crate::pipelines::{champions, deployment, ranges, retest};
use crate::training_data::row_origins::keep_join_keys;

impl RunExecutor {
    /// Builds the training set of the candidate, and submits the training job.
    pub(super) async fn build(&self, run: &PipelineRun) -> Result<Step, Failure> {
        let pipeline = &run.pipeline;
        let caller = self.builder(run, "training set");
        let champion = if pipeline.champion_features {
            champions::newest(&self.context, &caller, pipeline).await?
        } else {
            None
        };
        let spec = self.training_set(run, &caller, champion.as_ref()).await?;
        let access = RunAccess::authorize(&self.authorizer, pipeline, Some(&spec)).await?;
        let catalog = self.context.control.current();
        let mut current = catalog.pipeline_with_current_names(pipeline);
        let mut revision = None;
        if let Some(champion) = &champion {
            current.exclude = unused_features(&catalog, pipeline, champion, &spec)?;
            revision = champion.spec.service_revision;
        }
        // This also covers the hold-out set, which ends before the run starts.
        let unflushed = match &spec.spine {
            Spine::Served { deployment, .. } => {
                covey_drift::flush_predictions(&self.context, &caller, deployment).await
            }
            Spine::View { .. } | Spine::File { .. } | Spine::Grid(_) => None,
        };
        let (dataset, warnings) = self.build_set(pipeline, &access, caller, spec, revision).await?;
        // No client waits for a pipeline run, so its warnings go only to the log.
        let history = covey_datasets::dataset::source_history::warnings(&self.context, &dataset).await;
        for warning in warnings.into_iter().chain(unflushed).chain(history) {
            tracing::warn!(pipeline = pipeline.name, "{warning}");
        }
        covey_datasets::dataset::null_features::warnings(&self.context, &dataset, &current.exclude).await;
        let job = self.job_id(run, dataset.version).await?;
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

    /// Waits for the training job, and builds the hold-out set.
    pub(super) async fn train(
        &self,
        run: &PipelineRun,
        dataset_version: u64,
        job: &str,
    ) -> Result<Step, Failure> {
        let Job { state, epoch, .. } = crate::job(&self.context, &Caller::internal("pipeline"), job).await?;
        let candidate = match state {
            JobState::Pending | JobState::Running => return Ok(Step::Wait),
            JobState::Succeeded { version: 0 } => {
                let model = &run.pipeline.model;
                let by = custom_jobs::token_name(job, epoch);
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
        let name = &run.pipeline.dataset;
        // Only its definition is needed, so it may have been erased.
        let training = stored_manifest(&self.context, &caller, name, dataset_version).await?;
        let training = training
            .ok_or_else(|| Failure::not_found("dataset", format!("{name} version {dataset_version}")))?;
        let mut spec = ranges::holdout(&run.pipeline, &training.spec)?;
        keep_join_keys(&mut spec, &self.context.control.current(), &training);
        let revision = if run.pipeline.champion_features { training.service_revision } else { None };
        self.build_holdout(run, spec, revision, candidate).await
    }

    /// Builds the holdout set of a retest: that of the candidate's last test, with all labels that have arrived since.
    pub(super) async fn extend_holdout(&self, run: &PipelineRun, retest: Retest) -> Result<Step, Failure> {
        let caller = self.caller(run, "hold-out set");
        let last = retest::last_holdout(&self.context, &caller, &run.pipeline, retest).await?;
        let maturity = retest::maturity_micros(&self.context.control.current(), &run.pipeline, &last.spec);
        let spec = ranges::ending_at(&last.spec, run.as_of.plus_micros(-maturity))?;
        self.build_holdout(run, spec, last.service_revision, retest.candidate)
            .await
    }

    /// The ID of the run's training job. It gets the dataset's version as a suffix if an erasure has withdrawn the first job.
    async fn job_id(&self, run: &PipelineRun, dataset_version: u64) -> Result<String, Failure> {
        let id = format!("{}-{}", run.pipeline.name, run.number);
        let caller = Caller::internal("pipeline");
        let earlier = match crate::job(&self.context, &caller, &id).await {
            Err(Failure::NotFound { .. }) => return Ok(id),
            found => found?,
        };
        match crate::unless_withdrawn(&self.context, &caller, earlier).await {
            Ok(_) => Ok(id),
            Err(_) => Ok(format!("{id}-{dataset_version}")),
        }
    }

    /// The holdout set of the gate. If an erasure has removed it, this is its successor or a new build.
    pub(super) async fn holdout(&self, run: &PipelineRun, version: u64) -> Result<DatasetManifest, Failure> {
        let caller = self.builder(run, "hold-out set");
        let name = run.pipeline.holdout_dataset();
        let failure = match dataset::newest_successor(&self.context, &caller, &name, version).await {
            Err(failure) if dataset::is_lost_to_erasure(&failure) => failure,
            found => return found,
        };
        let erased = stored_manifest(&self.context, &caller, &name, version)
            .await?
            .ok_or(failure)?;
        let access = RunAccess::authorize(&self.authorizer, &run.pipeline, Some(&erased.spec)).await?;
        let built = self.build_set(
            &run.pipeline,
            &access,
            caller,
            erased.spec,
            erased.service_revision,
        );
        Ok(built.await?.0)
    }

    async fn build_holdout(
        &self,
        run: &PipelineRun,
        spec: DatasetSpec,
        revision: Option<u64>,
        candidate: u64,
    ) -> Result<Step, Failure> {
        let caller = self.builder(run, "hold-out set");
        let access = RunAccess::authorize(&self.authorizer, &run.pipeline, Some(&spec)).await?;
        let (holdout, warnings) = match self
            .build_set(&run.pipeline, &access, caller, spec, revision)
            .await
        {
            Err(failure) if matches!(&failure, Failure::Invalid { field, .. } if field == "spine") => {
                return Ok(failed_step(&format!(
                    "{failure}; this concerns the holdout period, so set `label_maturity` if labels arrive late"
                )));
            }
            built => built?,
        };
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

    /// Builds a dataset version in which the columns that the pipeline may not read are masked.
    async fn build_set(
        &self,
        pipeline: &Pipeline,
        access: &RunAccess,
        caller: Caller,
        spec: DatasetSpec,
        revision: Option<u64>,
    ) -> Result<(DatasetManifest, Vec<String>), Failure> {
        let options = deployment::build_options(&self.context.control.current(), pipeline, revision)?;
        let caller = caller.owned_by(access.owner());
        let is_hidden = |owner: Owner<'_>, column: &str| access.hides(owner, column);
        covey_datasets::dataset::build(&self.context, &caller, spec, options, &is_hidden, |_, _| {}).await
    }

    /// The candidate's training set. It has the specification of the newest version of the pipeline's dataset, or that of the
    /// champion's version if both read the same data.
    async fn training_set(
        &self,
        run: &PipelineRun,
        caller: &Caller,
        champion: Option<&ModelVersion>,
    ) -> Result<DatasetSpec, Failure> {
        let pipeline = &run.pipeline;
        let mut template = covey_datasets::dataset::newest_manifest(&self.context, caller, &pipeline.dataset)
            .await?
            .spec;
        if let Some((name, version)) = champion.and_then(|it| it.spec.lineage.dataset.as_ref())
            && let Some(own) = stored_manifest(&self.context, caller, name, *version).await?
            && reads_same_data(&own.spec, &template)
        {
            template = own.spec;
        }
        let maturity = deployment::maturity_micros(&self.context.control.current(), pipeline, &template);
        ranges::training(pipeline, &template, run.as_of, maturity)
    }
}

fn reads_same_data(one: &DatasetSpec, other: &DatasetSpec) -> bool {
    one.name == other.name
        && one.service == other.service
        && one.label == other.label
        && one.keep == other.keep
        && one.time_column() == other.time_column()
        && one
            .spine
            .view()
            .is_some_and(|view| Some(view) == other.spine.view())
}

/// The features of the champion's service revision that it does not receive, or that the pipeline excludes.
fn unused_features(
    catalog: &ControlState,
    pipeline: &Pipeline,
    champion: &ModelVersion,
    spec: &DatasetSpec,
) -> Result<Vec<String>, Failure> {
    let Some(service) = champion
        .spec
        .pinned_service()
        .filter(|it| it.name == spec.service)
    else {
        let reason = format!(
            "version {} does not read service `{}`",
            champion.number, spec.service
        );
        return Err(Failure::invalid("champion_features", reason));
    };
    let inputs = &champion.spec.signature;
    let plan = ServicePlan::from_catalog(catalog, service)?;
    plan.check_available(inputs)?;
    let training = champion.spec.lineage.training.as_deref();
    let is_unused = |name: &String| {
        pipeline.exclude.contains(name)
            || training.is_some_and(|it| it.masked.contains(name))
            || inputs.iter().all(|input| input.feature() != name)
    };
    Ok(plan.names.into_iter().filter(is_unused).collect())
}
