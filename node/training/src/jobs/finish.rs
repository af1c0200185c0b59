//! Registers a trained model: stores its artifacts and its reference profile, registers the version, and moves the alias.
//!
//! Invariant: repeating this, on any node, returns the same version, because the request ids are derived from the job's id alone.

use std::collections::BTreeMap;

use bytes::Bytes;
use covey_ml::ReferenceProfile;
use covey_ml::search::Search;
use covey_ml::training::TrainedModel;
use covey_proto::metadata::{CHOSEN, HOLDOUT, VALUES_KEPT};
use covey_registry::registry::report::{self, ModelReport};
use covey_registry::registry::{self, AliasChange};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::lineage;
use covey_state::jobs::dataset::DatasetManifest;
use covey_state::jobs::job::Job;
use covey_state::registry::{Lineage, ModelVersion, TrainingLineage, VersionSpec};
use covey_state::{Digest, RequestId};

/// The file name of the model among a version's artifacts.
pub(crate) const MODEL_FILE: &str = "model.json";
/// The file name of the reference profile.
pub(crate) const PROFILE_FILE: &str = "profile.json";

/// The file name of the hyperparameter trials.
const TRIALS_FILE: &str = "trials.json";

/// Metadata about a trained model.
pub(crate) struct TrainingMetadata<'a> {
    /// The metrics on the test rows; empty without any.
    pub(crate) holdout: BTreeMap<String, f64>,
    /// The hyperparameter search, if any.
    pub(crate) search: Option<&'a Search>,
    /// The evaluation report.
    pub(crate) report: Option<ModelReport>,
    /// The names of its classes, if they have any.
    pub(crate) classes: Vec<String>,
    /// The completed reference profile.
    pub(crate) profile: ReferenceProfile,
}

/// Registers the result of a job. Returns the version and its metrics.
pub(crate) async fn register(
    context: &Context,
    caller: &Caller,
    (job, dataset): (&Job, &DatasetManifest),
    trained: &TrainedModel,
    metadata: TrainingMetadata<'_>,
) -> Result<(ModelVersion, BTreeMap<String, f64>), Failure> {
    let failed = |error: covey_ml::Error| Failure::internal("writing the model", error);
    let model = Bytes::from(trained.artifact.to_bytes().map_err(failed)?);
    let profile = serde_json::to_vec(&metadata.profile)
        .map_err(|error| Failure::internal("writing the profile", error))?;
    let files = context.artifacts.of(&job.spec.model);
    let model = files.store(MODEL_FILE, model).await?;
    let profile = files.store(PROFILE_FILE, Bytes::from(profile)).await?;
    let mut artifacts = vec![model, profile.clone()];
    let mut metrics = metrics(trained);
    for (name, value) in &metadata.holdout {
        metrics.insert(format!("{HOLDOUT}{name}"), *value);
    }
    if let Some(mut report) = metadata.report {
        report.report.set_test_metrics(metadata.holdout);
        let report = serde_json::to_vec(&report);
        let report = report.map_err(|error| Failure::internal("writing the report", error))?;
        artifacts.push(files.store(report::FILE, Bytes::from(report)).await?);
    }
    if let Some(search) = metadata.search {
        let trials = serde_json::to_vec(search);
        let trials = trials.map_err(|error| Failure::internal("writing the trials", error))?;
        artifacts.push(files.store(TRIALS_FILE, Bytes::from(trials)).await?);
        let chosen = search.best().into_iter().flat_map(|trial| &trial.parameters);
        metrics.extend(chosen.map(|(name, value)| (format!("{CHOSEN}{name}"), *value)));
    }
    let mut spec = VersionSpec {
        algorithm: job.spec.algorithm.clone(),
        signature: registry::signature(&trained.artifact.features),
        service: Some(dataset.spec.service.clone()),
        lineage: Lineage {
            job: Some(job.id.clone()),
            dataset: Some((dataset.spec.name.clone(), dataset.version)),
            view_versions: dataset.view_versions.clone(),
            training: None,
            trained_until: None,
        },
        metrics: metrics.clone(),
        profile: Some(profile.digest),
        artifacts,
        classes: metadata.classes,
        service_revision: dataset.pinned_service().revision,
        rules: None,
        inputs_digest: None,
        verification: None,
        typed: None,
    };
    let provenance = lineage::of_dataset(context, caller, &dataset.spec, dataset.service_revision).await?;
    spec.lineage.training = Some(Box::new(TrainingLineage::new(dataset, provenance, &spec)));
    let version =
        registry::create_version(context, caller, request_id(job, 0), &job.spec.model, spec).await?;
    move_alias(context, caller, job, version.number).await?;
    Ok((version, metrics))
}

/// Points the job's alias, if it has one, to its version.
async fn move_alias(context: &Context, caller: &Caller, job: &Job, version: u64) -> Result<(), Failure> {
    if let Some(alias) = &job.spec.alias {
        let change = AliasChange {
            model: job.spec.model.clone(),
            alias: alias.clone(),
            version: Some(version),
            expected: None,
            reason: format!("trained by job {}", job.id),
        };
        registry::set_alias_with_id(context, caller, request_id(job, 1), change).await?;
    }
    Ok(())
}

/// The training metrics, plus the number of retained values for each feature whose distinct values were truncated.
fn metrics(trained: &TrainedModel) -> BTreeMap<String, f64> {
    let mut metrics = trained.artifact.metrics.clone();
    for (feature, kept) in trained.artifact.truncated_features() {
        #[allow(clippy::cast_precision_loss, reason = "a model has few columns")]
        metrics.insert(format!("{VALUES_KEPT}{feature}"), kept as f64);
    }
    metrics
}

/// The request id for the job's `part`-th request to the registry. It is the same on every node and in every attempt.
fn request_id(job: &Job, part: u32) -> RequestId {
    let digest = Digest::of(format!("job {}", job.id).as_bytes());
    let mut number = [0; 16];
    number.copy_from_slice(&digest.as_bytes()[..16]);
    RequestId::Unique(u128::from_be_bytes(number), part)
}
