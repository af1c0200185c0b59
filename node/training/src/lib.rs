//! Training jobs: submits them, and runs each one on the leader of its group until it has produced a model version.
//!
//! The progress of a job is in the log. A coordinator actor adds up the partial sums from the worker actors on all nodes, in the
//! order of the partitions, and commits every step. After a change of leader, the new leader of the job's group continues from
//! there. For example, in one step of a logistic regression each worker sums the gradient over its partitions of the training set,
//! and the coordinator commits the updated weights.
//!
//! Invariants: each epoch has one coordinator; the state machine rejects an older one, which then stops. The result of a job
//! depends only on its specification and its dataset.

pub mod custom_jobs;
mod jobs;
pub mod pipelines;
mod quality;
mod training_data;
mod workers;

use covey_cluster::Consistency;
use covey_registry::{readers, registry};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::supervisor;
use covey_state::jobs::job::{Job, JobSpec, JobState};
use covey_state::registry::VersionSpec;
use covey_state::{Command, Key, Record, Rejection};
use futures::future::BoxFuture;

use crate::jobs::{options, settings, tuning};
use crate::training_data::columns;
use crate::workers::worker;

pub use jobs::claim::Claim;
pub use jobs::free_text::job_warnings as free_text_warnings;
pub use jobs::options::{WEIGHT_PARAMETERS, weight_column};
pub use jobs::progress::{collect as progress, local_progress};
pub use jobs::runner::JobRunner;
pub use quality::evaluate::column;
pub use quality::evaluation::evaluate_dataset;
pub use workers::fitting::serve as serve_fit;
pub use workers::grower::grow;
pub use workers::worker::train;

/// The parts of a request that submits a job. Their numbers are fixed: a retry that finds the model in place must not use the
/// model's part number for the job.
const MODEL_PART: u32 = 0;
const JOB_PART: u32 = 1;

/// Starts the worker of this node, and restarts it after failures.
pub fn spawn(context: &Context) -> BoxFuture<'_, Result<(), Failure>> {
    let worker = supervisor::actor_factory(worker::name(context), || worker::Worker, context.clone());
    supervisor::supervise(context.groups.node(), "training", vec![worker])
}

/// Validates and submits a job. Submitting the same job again returns the existing one; another job with the same id is rejected.
pub fn submit<'a>(
    context: &'a Context,
    caller: &'a Caller,
    id: &'a str,
    mut spec: JobSpec,
) -> BoxFuture<'a, Result<Job, Failure>> {
    Box::pin(async move {
        if let Ok(existing) = job(context, caller, id).await {
            return unless_withdrawn(context, caller, same_job(existing, &spec)?).await;
        }
        let algorithm = settings::algorithm(&spec, context.control.current().version())?;
        let newest = (spec.dataset_version > 0).then_some(spec.dataset_version);
        let dataset = covey_datasets::dataset::manifest(context, caller, &spec.dataset, newest).await?;
        spec.dataset_version = dataset.version;
        settings::check_dataset(&algorithm, &options::Options::of(&spec)?, &dataset)?;
        if let Some(search) = &spec.search {
            tuning::check(&spec, search, &dataset)?;
        }
        let features = columns::features(&context.control.current(), &dataset, &spec)
            .map_err(|failure| context.control.adjust_not_found(failure))?;
        algorithm
            .check_constraints(&features)
            .map_err(|error| Failure::invalid("parameters.monotone_constraints", error.to_string()))?;
        algorithm
            .check_inputs(&features)
            .map_err(|error| Failure::invalid("exclude", format!("{error}; exclude some features")))?;
        settings::check_memory(context, &algorithm, features.len(), &dataset)?;
        if let Some(alias) = &spec.alias {
            let mut signature = registry::signature(&features);
            signature.retain(|input| !dataset.masked.iter().any(|it| it == input.feature()));
            let version = VersionSpec {
                signature,
                service: Some(dataset.spec.service.clone()),
                service_revision: dataset.pinned_service().revision,
                ..VersionSpec::default()
            };
            readers::check_import(context, caller, &spec.model, alias, &version).await?;
        }
        registry::create_model_with_id(context, caller, caller.request_part(MODEL_PART), &spec.model, "")
            .await?;
        drop(covey_runtime::blocking::spawn(|| fail::fail_point!("training::submit")).await);
        let requested = spec.clone();
        let command = Command::SubmitJob {
            id: id.to_owned(),
            spec,
        };
        let groups = &context.groups;
        let part = caller.request_part(JOB_PART);
        match groups
            .propose(caller, groups.group_of_name(id), part, command)
            .await
        {
            // Another request has created a job with this id in the meantime, possibly the same one.
            Ok(_) | Err(Failure::Rejected(Rejection::Exists { .. })) => {}
            Err(failure) => return Err(failure),
        }
        let submitted = same_job(job(context, caller, id).await?, &requested)?;
        unless_withdrawn(context, caller, submitted).await
    })
}

/// Fails if an erasure removed the training set while the job was being submitted. Its coordinator then cancels the job.
async fn unless_withdrawn(context: &Context, caller: &Caller, job: Job) -> Result<Job, Failure> {
    if matches!(job.state, JobState::Succeeded { .. }) {
        return Ok(job);
    }
    match covey_datasets::dataset::of_training(context, caller, &job).await {
        Err(failure) if covey_datasets::dataset::is_lost_to_erasure(&failure) => Err(failure),
        // The coordinator reports any other failure.
        Ok(_) | Err(_) => Ok(job),
    }
}

/// The existing job, if it equals the requested one. A request for the newest training set matches whichever version was used.
fn same_job(existing: Job, requested: &JobSpec) -> Result<Job, Failure> {
    let mut existing_spec = existing.spec.clone();
    if requested.dataset_version == 0 {
        existing_spec.dataset_version = 0;
    }
    if existing_spec == *requested {
        return Ok(existing);
    }
    Err(Failure::Rejected(Rejection::Exists {
        kind: "another job".to_owned(),
        name: existing.id,
    }))
}

/// The current state of a job.
pub async fn job(context: &Context, caller: &Caller, id: &str) -> Result<Job, Failure> {
    let group = context.groups.group_of_name(id);
    let found = context
        .groups
        .get(caller, group, Key::Job(id.to_owned()), Consistency::Linearizable)
        .await?;
    match found {
        Some(Record::Job(job)) => Ok(*job),
        _ => Err(Failure::not_found("job", id)),
    }
}

/// All jobs, newest first.
pub async fn jobs(context: &Context, caller: &Caller) -> Result<Vec<Job>, Failure> {
    let from = Key::Job(String::new());
    let found = context.groups.list(caller, from).await?;
    let mut jobs: Vec<Job> = found
        .into_iter()
        .filter_map(|(_, record)| job_of(record))
        .collect();
    jobs.sort_by(|a, b| b.submitted_at.cmp(&a.submitted_at).then_with(|| a.id.cmp(&b.id)));
    Ok(jobs)
}

/// Cancels a job permanently.
pub async fn cancel(context: &Context, caller: &Caller, id: &str) -> Result<Job, Failure> {
    let command = Command::CancelJob { id: id.to_owned() };
    context
        .groups
        .propose_unique(caller, context.groups.group_of_name(id), command)
        .await?;
    job(context, caller, id).await
}

fn job_of(record: Record) -> Option<Job> {
    match record {
        Record::Job(job) => Some(*job),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use covey_state::{ClusterVersion, Timestamp};

    use super::*;

    fn spec(dataset_version: u64, algorithm: &str) -> JobSpec {
        JobSpec {
            dataset: "trips".to_owned(),
            dataset_version,
            algorithm: algorithm.to_owned(),
            parameters: BTreeMap::new(),
            seed: 7,
            exclude: Vec::new(),
            model: "late".to_owned(),
            alias: None,
            batch: None,
            text_parameters: BTreeMap::new(),
            search: None,
            run: None,
            build: None,
        }
    }

    #[test]
    fn parameters_that_older_nodes_reject_need_cluster_version_3() {
        for (algorithm, name, value, is_released) in [
            ("k_means", "holdout_fraction", "0.2", false),
            ("k_means", "random_state", "7", false),
            ("k_means", "n_jobs", "-1", false),
            ("linear_regression", "weight_column", "exposure", false),
            ("random_forest", "max_depth", "-1", false),
            ("random_forest", "max_depth", "3", true),
            ("gradient_boosting", "is_unbalance", "1", false),
            ("gradient_boosting", "max_depth", "None", false),
            ("gradient_boosting", "max_depth", "-1", true),
            ("gradient_boosting", "class_weight", "balanced", true),
        ] {
            let mut job = spec(1, algorithm);
            match value.parse::<f64>() {
                Ok(number) => job.parameters = [(name.to_owned(), number)].into(),
                Err(_) => job.text_parameters = [(name.to_owned(), value.to_owned())].into(),
            }
            settings::algorithm(&job, ClusterVersion::V3).unwrap();
            let before = settings::algorithm(&job, ClusterVersion::V2);
            assert_eq!(before.is_ok(), is_released, "{algorithm}: {name}={value}");
        }
    }

    #[test]
    fn a_gaussian_mixture_needs_cluster_version_5() {
        let job = spec(1, "gaussian_mixture");
        settings::algorithm(&job, ClusterVersion::V5).unwrap();
        let error = settings::algorithm(&job, ClusterVersion::V4)
            .unwrap_err()
            .to_string();
        assert!(error.contains("too old for gaussian_mixture"), "{error}");
    }

    #[test]
    fn resubmission_is_idempotent_and_id_reuse_is_rejected() {
        let existing = || Job {
            id: "nightly".to_owned(),
            spec: spec(3, "k_means"),
            state: JobState::Pending,
            epoch: 0,
            coordinator: None,
            step: 0,
            checkpoint: Vec::new(),
            losses: Vec::new(),
            metrics: BTreeMap::new(),
            submitted_at: Timestamp::default(),
            updated_at: Timestamp::default(),
            submitted_by: "ada".to_owned(),
            owner: None,
            output: Vec::new(),
            erased_at: None,
            files: covey_state::registry::output_files::OutputFiles::default(),
        };
        assert!(same_job(existing(), &spec(3, "k_means")).is_ok());
        assert!(
            same_job(existing(), &spec(0, "k_means")).is_ok(),
            "the newest was version 3"
        );
        for other in [spec(2, "k_means"), spec(3, "naive_bayes")] {
            let error = same_job(existing(), &other).unwrap_err().to_string();
            assert_eq!(error, "another job `nightly` exists already");
        }
    }
}
