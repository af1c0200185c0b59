//! Converts a job or pipeline run to a tracking run. The run is in the same project, so it has local names.

use std::collections::BTreeMap;

use covey_cluster::Consistency;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::access::project::{Scope, local_name, project_of};
use covey_state::governance::lineage::is_class_metric;
use covey_state::jobs::job::{Job, JobState};
use covey_state::jobs::pipeline::{PipelineRun, Stage};
use covey_state::registry::tracking::{
    BATCH_MAX, Batch, DatasetInput, Links, MetricValue, Point, Run, RunChange, RunKind, RunPart, RunSpec,
    RunStatus, RunUpdate, TrackingCommand,
};
use covey_state::{Digest, Key, Record, Rejection, Timestamp};

use crate::{propose, short_id};

/// The tag that MLflow clients use for the parent run.
const PARENT: &str = "mlflow.parentRunId";
/// The metric with the loss of each step.
const LOSS: &str = "loss";
/// Explains which rows the metrics of a training job describe.
const METRICS_NOTE: &str = "in-sample, except holdout_* and validation_loss";
/// The maximum length of a failure reason, in characters.
const REASON_CHARS_MAX: usize = 1_000;

/// A job or a pipeline run, as a run.
pub(super) struct TrackedRun {
    id: String,
    name: String,
    user: String,
    started_at: Timestamp,
    params: Vec<(String, String)>,
    tags: BTreeMap<String, String>,
    points: Vec<Point>,
    dataset: Option<DatasetInput>,
    /// The final status and end time.
    end: Option<(RunStatus, Timestamp)>,
    /// The child run, if it exists yet.
    child: Option<String>,
}

fn job_run_id(job: &str) -> String {
    short_id(Digest::of(format!("job/{job}").as_bytes()), RunKind::Run)
}

impl TrackedRun {
    /// Converts a job or pipeline run record; `None` for others.
    pub(super) fn from_record(record: &Record) -> Option<Self> {
        match record {
            // A custom job logs its own runs, and a dataset build has no model.
            Record::Job(job) if job.spec.run.is_none() && job.spec.build.is_none() => {
                Some(Self::from_job(job))
            }
            Record::PipelineRun(run) => Some(Self::from_pipeline_run(run)),
            _ => None,
        }
    }

    fn from_job(job: &Job) -> Self {
        let point = |metric: &str, value: f64, step: u64| Point {
            metric: metric.to_owned(),
            value: MetricValue::new(value),
            // Step times are not stored, and this node's current time would differ from the next leader's.
            at: job.submitted_at,
            step: i64::try_from(step).unwrap_or(i64::MAX),
            other: None,
            dataset: None,
        };
        let losses = job
            .losses
            .iter()
            .zip(1..)
            .map(|(loss, step)| point(LOSS, *loss, step));
        let metrics = job
            .metrics
            .iter()
            .map(|(name, value)| point(name, *value, job.step));
        let name = Scope::new(project_of(&job.spec.model))
            .display_label(&job.id)
            .into_owned();
        let mut tags = BTreeMap::from([("covey.job".to_owned(), name.clone())]);
        let end = match &job.state {
            JobState::Pending | JobState::Running => None,
            JobState::Succeeded { version } => {
                tags.insert(
                    "covey.model".to_owned(),
                    format!("{}/{version}", local_name(&job.spec.model)),
                );
                if job.spec.is_training() {
                    tags.insert("covey.metrics".to_owned(), METRICS_NOTE.to_owned());
                }
                Some(RunStatus::Finished)
            }
            JobState::Failed { reason } => {
                tags.insert(
                    "covey.reason".to_owned(),
                    reason.chars().take(REASON_CHARS_MAX).collect(),
                );
                Some(RunStatus::Failed)
            }
            JobState::Cancelled => Some(RunStatus::Killed),
        };
        Self {
            id: job_run_id(&job.id),
            name: name.to_owned(),
            user: job.submitted_by.clone(),
            started_at: job.submitted_at,
            params: params_of(job),
            tags,
            points: losses.chain(metrics).collect(),
            dataset: dataset(local_name(&job.spec.dataset), job.spec.dataset_version),
            end: end.map(|status| (status, job.updated_at)),
            child: None,
        }
    }

    fn from_pipeline_run(run: &PipelineRun) -> Self {
        let pipeline = &run.pipeline;
        let name = format!("{}/{}", run.pipeline.name, run.number);
        let mut tags = BTreeMap::from([
            ("covey.pipeline".to_owned(), local_name(&pipeline.name).to_owned()),
            ("covey.trigger".to_owned(), run.trigger.clone()),
        ]);
        let mut points = Vec::new();
        let mut status = RunStatus::Finished;
        match &run.stage {
            Stage::Dataset
            | Stage::Training { .. }
            | Stage::Gate { .. }
            | Stage::Predicting { .. }
            | Stage::Written { .. } => {}
            Stage::Promoted {
                candidate, evidence, ..
            }
            | Stage::Kept { candidate, evidence } => {
                tags.insert(
                    "covey.model".to_owned(),
                    format!("{}/{candidate}", local_name(&pipeline.model)),
                );
                points.push(Point {
                    metric: pipeline.gate_metric.clone(),
                    value: MetricValue::new(evidence.0),
                    at: run.started_at,
                    step: 0,
                    other: None,
                    dataset: None,
                });
            }
            Stage::Failed { reason } => {
                tags.insert(
                    "covey.reason".to_owned(),
                    reason.chars().take(REASON_CHARS_MAX).collect(),
                );
                status = RunStatus::Failed;
            }
        }
        let params = [
            ("algorithm", pipeline.algorithm.as_str()),
            ("dataset", local_name(&pipeline.dataset)),
            ("model", local_name(&pipeline.model)),
        ];
        Self {
            id: short_id(Digest::of(format!("pipeline/{name}").as_bytes()), RunKind::Run),
            user: String::new(),
            started_at: run.started_at,
            params: params
                .map(|(name, text)| (name.to_owned(), text.to_owned()))
                .to_vec(),
            tags,
            points,
            dataset: None,
            end: run.stage.is_final().then_some((status, run.updated_at)),
            // The pipeline gives its job this id.
            child: (run.stage.rank() > 0).then(|| job_run_id(&format!("{}-{}", pipeline.name, run.number))),
            name: local_name(&name).to_owned(),
        }
    }

    /// The same run in the home of the job or pipeline with this name.
    pub(super) fn in_home_of(mut self, context: &Context, name: &str) -> Self {
        let groups = &context.groups;
        let home = context.groups.home(name);
        self.id = groups.run_id_in(home, &self.id);
        self.child = self.child.map(|child| groups.run_id_in(home, &child));
        self
    }

    /// Omits the metrics that are named after a class.
    pub(super) fn remove_class_metrics(&mut self) {
        self.points.retain(|point| !is_class_metric(&point.metric));
    }

    /// The stored run, if it exists.
    pub(super) async fn fetch_run(&self, context: &Context, caller: &Caller) -> Result<Option<Run>, Failure> {
        let group = context.groups.group_of_run(&self.id);
        let key = Key::Run(self.id.clone(), RunPart::Head);
        match context
            .groups
            .get(caller, group, key, Consistency::Linearizable)
            .await?
        {
            Some(Record::Run(run)) => Ok(Some(*run)),
            _ => Ok(None),
        }
    }

    /// Whether the stored run is up to date, or a user has deleted it.
    pub(super) fn is_synced(&self, run: Option<&Run>) -> bool {
        run.is_some_and(|run| match self.end {
            _ if run.deleted_at.is_some() => true,
            Some((status, _)) => run.status == status,
            None => run.counts.points >= self.points.len() as u64,
        })
    }

    /// Writes the run, which already has the first `logged` points.
    pub(super) async fn write(self, context: &Context, experiment: u64, logged: u64) -> Result<(), Failure> {
        let caller = &Caller::internal("runs of jobs");
        let create = TrackingCommand::CreateRun(RunSpec {
            experiment,
            name: self.name,
            user: self.user,
            started_at: Some(self.started_at),
            logged: Batch {
                params: self.params,
                ..Batch::default()
            },
            ..RunSpec::new(self.id.clone())
        });
        propose(context, caller, &self.id, create).await?;
        let mut changes = vec![RunChange::Log(Batch {
            tags: self.tags.into_iter().collect(),
            ..Batch::default()
        })];
        let logged = usize::try_from(logged)
            .unwrap_or(usize::MAX)
            .min(self.points.len());
        changes.extend(self.points[logged..].chunks(BATCH_MAX).map(|points| {
            RunChange::Log(Batch {
                points: points.to_vec(),
                ..Batch::default()
            })
        }));
        changes.extend(self.dataset.map(|dataset| {
            RunChange::Link(Links {
                datasets: vec![dataset],
                ..Links::default()
            })
        }));
        // Write the status last, so that a finished run is always complete.
        changes.extend(self.end.map(|(status, at)| {
            RunChange::Update(RunUpdate {
                status: Some(status),
                ended_at: Some(at),
                name: None,
            })
        }));
        if let Some(child) = self.child {
            let tags = vec![(PARENT.to_owned(), self.id.clone())];
            change(
                context,
                caller,
                &child,
                RunChange::Log(Batch {
                    tags,
                    ..Batch::default()
                }),
            )
            .await?;
        }
        for update in changes {
            change(context, caller, &self.id, update).await?;
        }
        Ok(())
    }
}

/// Changes a run, unless it was deleted or does not exist yet.
async fn change(context: &Context, caller: &Caller, run: &str, change: RunChange) -> Result<(), Failure> {
    match propose(
        context,
        caller,
        run,
        TrackingCommand::ChangeRun(run.to_owned(), change),
    )
    .await
    {
        Err(Failure::Rejected(Rejection::WrongState { .. } | Rejection::NotFound { .. })) => Ok(()),
        result => result,
    }
}

/// A job's settings as run parameters.
fn params_of(job: &Job) -> Vec<(String, String)> {
    let spec = &job.spec;
    let numbers = spec
        .parameters
        .iter()
        .map(|(name, number)| (name.clone(), number.to_string()));
    let strings = spec
        .text_parameters
        .iter()
        .map(|(name, text)| (name.clone(), text.clone()));
    let mut params: BTreeMap<String, String> = numbers.chain(strings).collect();
    params.insert("model".to_owned(), local_name(&spec.model).to_owned());
    match &spec.batch {
        Some(batch) => {
            params.insert("deployment".to_owned(), local_name(&batch.deployment).to_owned());
            params.insert("rows".to_owned(), batch.rows.to_string());
        }
        None => {
            params.insert("algorithm".to_owned(), spec.algorithm.clone());
            let seed = spec.parameters.get("random_state").map(f64::to_string);
            params.insert("seed".to_owned(), seed.unwrap_or_else(|| spec.seed.to_string()));
        }
    }
    params.into_iter().collect()
}

/// A training set version as a run's dataset input.
fn dataset(name: &str, version: u64) -> Option<DatasetInput> {
    let context = (DatasetInput::CONTEXT.to_owned(), "training".to_owned());
    (!name.is_empty()).then(|| DatasetInput {
        name: name.to_owned(),
        digest: version.to_string(),
        source_type: "covey".to_owned(),
        source: format!("{name}/{version}"),
        tags: BTreeMap::from([context]),
        ..DatasetInput::default()
    })
}

#[cfg(test)]
mod tests {
    use covey_state::jobs::job::JobSpec;

    use super::*;

    fn job(state: JobState) -> Job {
        Job {
            id: "train-1".to_owned(),
            spec: JobSpec {
                dataset: "flights".to_owned(),
                dataset_version: 3,
                algorithm: "logistic_regression".to_owned(),
                parameters: BTreeMap::from([("l2".to_owned(), 0.5)]),
                seed: 7,
                exclude: Vec::new(),
                model: "delay".to_owned(),
                alias: None,
                batch: None,
                text_parameters: BTreeMap::new(),
                search: None,
                run: None,
                build: None,
            },
            state,
            epoch: 1,
            coordinator: None,
            step: 2,
            checkpoint: Vec::new(),
            losses: vec![0.75, 0.5],
            metrics: BTreeMap::from([("auc".to_owned(), 0.9)]),
            submitted_at: Timestamp::from_micros(5),
            updated_at: Timestamp::from_micros(9),
            submitted_by: "ada".to_owned(),
            owner: None,
            output: Vec::new(),
            erased_at: None,
            files: covey_state::registry::output_files::OutputFiles::default(),
        }
    }

    #[test]
    fn finished_job_records_its_model_and_every_loss() {
        let tracked = TrackedRun::from_job(&job(JobState::Succeeded { version: 4 }));
        assert_eq!(tracked.tags["covey.model"], "delay/4");
        assert_eq!(
            tracked.end,
            Some((RunStatus::Finished, Timestamp::from_micros(9)))
        );
        let points = tracked
            .points
            .iter()
            .map(|point| (point.metric.as_str(), point.step, point.value.get()));
        assert_eq!(
            points.collect::<Vec<_>>(),
            [("loss", 1, 0.75), ("loss", 2, 0.5), ("auc", 2, 0.9)]
        );
    }

    #[test]
    fn the_next_leader_writes_the_same_points() {
        let [running, ended] =
            [JobState::Running, JobState::Cancelled].map(|state| TrackedRun::from_job(&job(state)));
        assert_eq!((&running.id, &running.points), (&ended.id, &ended.points));
    }
}
