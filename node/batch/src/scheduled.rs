//! The stages of a pipeline run with `predict`: builds the input file, runs a batch prediction, and writes the result to a view.
//! A run with `replay` only submits its job and waits for it.
//!
//! Invariants: every stage is idempotent, so a new leader repeats it and the view gets each row once; a run has the current
//! permissions of the pipeline's owner.

mod input;
mod output;

use std::sync::Arc;

use covey_auth::Authorizer;
use covey_auth::work::RunAccess;
use covey_features::push::EVENT_TIME;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_serving::PinnedDeployment;
use covey_state::Rejection;
use covey_state::governance::lineage::Owner;
use covey_state::jobs::dataset::DatasetSpec;
use covey_state::jobs::job::{BatchPrediction, Job, JobState, RowTime};
use covey_state::jobs::pipeline::{PipelineRun, Predict, PredictInput, Stage};
use covey_training::pipelines::PredictStep;
use futures::FutureExt as _;

use super::replay;

/// The function with which the pipeline driver advances these runs.
pub fn pipeline_step(context: Context, authorizer: Authorizer) -> PredictStep {
    Arc::new(move |run: PipelineRun| advance(context.clone(), authorizer.clone(), run).boxed())
}

/// A run and what it needs.
struct Run<'a> {
    context: &'a Context,
    authorizer: &'a Authorizer,
    record: &'a PipelineRun,
    predict: &'a Predict,
}

async fn advance(
    context: Context,
    authorizer: Authorizer,
    record: PipelineRun,
) -> Result<Option<Stage>, Failure> {
    let predict = record.pipeline.predict.as_deref();
    let run = Run {
        context: &context,
        authorizer: &authorizer,
        record: &record,
        predict: predict.ok_or_else(|| Failure::invalid("predict", "it is missing"))?,
    };
    let id = run.job_id();
    if record.stage == Stage::Dataset {
        if run.job().await?.is_none() {
            match run.submit().await {
                // The previous leader's submission has arrived.
                Ok(()) | Err(Failure::Rejected(Rejection::Exists { .. })) => {}
                Err(failure) => return Err(failure),
            }
        }
        return Ok(Some(Stage::Predicting { job: id }));
    }
    let job = run.job().await?.ok_or_else(|| Failure::not_found("job", &id))?;
    let failed = |reason: String| Err(Failure::invalid("predict", reason));
    match &job.state {
        JobState::Pending | JobState::Running => Ok(None),
        JobState::Failed { reason } => failed(format!("job `{id}` failed: {reason}")),
        JobState::Cancelled => failed(format!("job `{id}` was cancelled")),
        JobState::Succeeded { .. } if record.pipeline.is_replay() => {
            let (rows, skipped_rows) = replay::counts(run.context, &job).await?;
            Ok(Some(Stage::Written {
                job: id,
                rows,
                skipped_rows,
            }))
        }
        JobState::Succeeded { .. } => {
            run.authorize(None).await?;
            let (rows, skipped_rows) = output::write(&run, &job).await?;
            if rows == 0 {
                return failed(format!(
                    "none of the {skipped_rows} rows was written; see the `reason` column in the result of job `{id}`, and the dead letters of view `{}`",
                    run.predict.into
                ));
            }
            Ok(Some(Stage::Written {
                job: id,
                rows,
                skipped_rows,
            }))
        }
    }
}

impl Run<'_> {
    fn job_id(&self) -> String {
        format!("{}-{}", self.record.pipeline.name, self.record.number)
    }

    /// The name under which the run submits its job and writes its rows.
    fn author(&self) -> String {
        format!("pipeline {}", self.record.pipeline.name)
    }

    /// The run's job, if it was submitted. Another user's job with the same id is an error.
    async fn job(&self) -> Result<Option<Job>, Failure> {
        let id = self.job_id();
        let caller = Caller::internal(&self.author());
        match covey_training::job(self.context, &caller, &id).await {
            Ok(job) if job.submitted_by == self.author() => Ok(Some(job)),
            Ok(_) => Err(Failure::invalid(
                "job",
                format!("another job has the id `{id}`; start a new run"),
            )),
            Err(Failure::NotFound { .. }) => Ok(None),
            Err(failure) => Err(failure),
        }
    }

    /// Checks the owner's current permissions, including those for the rows of this grid.
    async fn authorize(&self, grid: Option<&DatasetSpec>) -> Result<RunAccess, Failure> {
        RunAccess::authorize(self.authorizer, &self.record.pipeline, grid).await
    }

    /// Builds the input file and submits the job.
    async fn submit(&self) -> Result<(), Failure> {
        let access = self.authorize(None).await?;
        let context = self.context;
        let policy = access.pii_policy();
        let deployment = &self.predict.deployment;
        if let PredictInput::Replay(last) = self.predict.input {
            let request = v1::SubmitReplayRequest {
                deployment: deployment.clone(),
                last_micros: Some(last),
                current_data: true,
                ..v1::SubmitReplayRequest::default()
            };
            let caller = Caller::internal(&self.author()).owned_by(access.owner());
            let id = self.job_id();
            let spec = replay::prepare(context, &caller, request, None).await?;
            policy.hidden_in_replay(context, &caller, &spec).await?.check()?;
            return replay::submit(context, &caller, &id, spec).await.map(drop);
        }
        let caller = Caller::internal(&self.author());
        let into = covey_features::schema::usable(context, &caller, &self.predict.into).await?;
        let selection = covey_serving::select_models(context, &caller, deployment).await?;
        let models = PinnedDeployment::load(context, &caller, &selection).await?;
        let provenance = super::provenance_of(context, &caller, &selection).await?;
        let owner = Owner::Response(&provenance);
        for output in models.output_columns() {
            let is_written = into
                .definition
                .columns
                .iter()
                .any(|column| column.name == output.name);
            if is_written && output.sources.iter().any(|source| policy.hides(owner, source)) {
                return Err(hidden_error(&output.name));
            }
        }
        let views = (&self.predict.input, &into.definition);
        crate::destination::check_pipeline(&context.control.current(), views, &models, &provenance)?;
        let raw = models.version().spec.pinned_service().is_none();
        let inputs = super::input_types(context, models.version(), raw)?;
        let is_wanted = |name: &str| inputs.contains_key(name) || output::column_type(&into, name).is_some();
        let (file, sources) = input::build(self, &policy, &is_wanted).await?;
        let batch = BatchPrediction {
            deployment: deployment.clone(),
            version: 0,
            file: vec![file],
            rows: 0,
            partition_rows: 0,
            raw,
            as_of: Some(RowTime::Column(EVENT_TIME.to_owned())),
            service: None,
            pinned_deployment: None,
            sources,
            input: Some(self.predict.input.clone()),
            replay: None,
        };
        let caller = Caller::internal(&self.author()).owned_by(access.owner());
        let spec = super::batch_job(Some(batch));
        super::submit(context, &caller, &self.job_id(), spec, None, &policy)
            .await
            .map(drop)
    }
}

/// A masked value would silently change a prediction or replace a stored value, so the run fails instead.
fn hidden_error(column: &str) -> Failure {
    let reason = format!("`{column}` has personal data that the pipeline's owner may not read");
    Failure::Denied { reason }
}
