//! Jobs that consist of independent partitions: dataset builds, and batch predictions, which use the online prediction code and
//! give bit-identical results.
//!
//! The leader of a job's group coordinates it: it assigns partitions to nodes and checkpoints the finished ones. Each partition's
//! output is a separate file, and the coordinator assembles the result from them. A new leader resumes with the missing partitions.
//! For example, if a node fails during a prediction of 40 partitions, only its unfinished ones are assigned again.
//!
//! Invariants: a job's inputs are fixed at submission, so a partition can be retried on any node. Predictions have one row per
//! input row, in the same order. Online requests have priority.

mod coordinator;
mod destination;
pub mod export;
mod inputs;
mod layout;
mod partition;
pub mod replay;
mod row_file;
mod scheduled;
mod scheduler;
mod stored_features;
mod task;
pub mod throttle;
mod worker;

use std::collections::BTreeSet;

use covey_auth::PiiPolicy;
use covey_features::consistency::Freshness;
use covey_files::ColumnTypes;
use covey_proto::node::v1 as node_v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::memory::LeaseOwner;
use covey_runtime::running_jobs::wake_coordinator;
use covey_runtime::service_plan::ServicePlan;
use covey_runtime::supervisor;
use covey_serving::{ModelSelection, PinnedDeployment, PredictQuery};
use covey_state::governance::lineage::{Owner, Provenance};
use covey_state::governance::residency::Flow;
use covey_state::jobs::dataset::{DatasetManifest, Spine};
use covey_state::jobs::job::{BatchPrediction, Job, JobSpec, RowTime};
use covey_state::registry::{ModelVersion, component};
use covey_state::value::FeatureKind;
use covey_state::value::list::Element;
use covey_state::{ClusterFeature, Command, DataType, Rejection};
use futures::future::BoxFuture;

use inputs::InputColumns;
use row_file::RowFile;

pub use coordinator::coordinate;
pub use scheduled::pipeline_step;

/// The name under which batch predictions read features and reserve memory.
const NAME: &str = "batch prediction";
/// The part number of the request that submits a job; a retry must use the same one.
const JOB_PART: u32 = 1;

/// Starts the worker of this node.
pub fn spawn(context: &Context) -> BoxFuture<'_, Result<(), Failure>> {
    Box::pin(async move {
        let start = supervisor::actor_factory(worker::name(context), || worker::Worker, context.clone());
        supervisor::supervise(context.groups.node(), "batch", vec![start]).await
    })
}

/// Validates and submits a batch prediction. Submitting the same one again returns the existing job; another job with the same id is
/// rejected. The result omits the outputs that derive from features which `policy` hides. `to_view` is the view that the caller will
/// push the result to, and must be allowed to receive it.
pub async fn submit(
    context: &Context,
    caller: &Caller,
    id: &str,
    requested: JobSpec,
    to_view: Option<&str>,
    policy: &PiiPolicy,
) -> Result<Job, Failure> {
    let Some(batch) = requested.batch.clone() else {
        return Err(Failure::invalid("spec.batch", "it is missing"));
    };
    let requested = only_batch(requested);
    if let Ok(existing) = covey_training::job(context, caller, id).await {
        let job = check_same_job(existing, &requested)?;
        destination::check_job(context, caller, id, &job.spec, to_view).await?;
        return Ok(job);
    }
    check_cluster(&context.control.current())?;
    let mut spec = requested.clone();
    let batch = if spec.dataset.is_empty() {
        batch
    } else {
        let newest = (spec.dataset_version > 0).then_some(spec.dataset_version);
        let dataset = covey_datasets::dataset::manifest(context, caller, &spec.dataset, newest).await?;
        spec.dataset_version = dataset.version;
        with_dataset(batch, dataset)
    };
    // The job's home must be allowed to hold the training set before this node caches any of it for the job.
    let flows = Flow::of_job(id, &spec);
    context.groups.await_qualifier(caller, id).await?;
    context.groups.check_flows(caller, flows).await?;
    let file = RowFile::open(context, id, &batch.file).await?;
    let (selection, pinned) = pin_models(context, caller, &batch.deployment, policy).await?;
    let set = (spec.dataset.as_str(), spec.dataset_version);
    // The job keeps `raw` as requested, so that a repeated request matches it.
    let effective = BatchPrediction {
        raw: stored_features::is_raw(context, caller, set, &batch, &file, &pinned).await?,
        ..batch.clone()
    };
    check(context, caller, &effective, &file, &pinned).await?;
    spec.model = selection.primary.model;
    let columns = pinned.output_columns();
    let outputs = columns.iter().flat_map(|output| &output.sources);
    let sources: BTreeSet<String> = outputs.chain(&batch.sources).cloned().collect();
    spec.batch = Some(BatchPrediction {
        sources: sources.into_iter().collect(),
        version: selection.primary.number,
        rows: file.rows(),
        partition_rows: file.partition_rows(),
        service: selection.service,
        pinned_deployment: selection.deployment,
        ..batch
    });
    destination::check_job(context, caller, id, &spec, to_view).await?;
    let groups = &context.groups;
    let part = caller.request_part(JOB_PART);
    let command = Command::SubmitJob {
        id: id.to_owned(),
        spec,
    };
    match groups
        .propose(caller, groups.group_of_name(id), part, command)
        .await
    {
        // Another request has created a job with this id in the meantime, possibly the same one.
        Ok(_) | Err(Failure::Rejected(Rejection::Exists { .. })) => wake_coordinator(context, id),
        Err(failure) => return Err(failure),
    }
    check_same_job(covey_training::job(context, caller, id).await?, &requested)
}

/// Selects and loads the models of a deployment, without the outputs that `policy` hides.
async fn pin_models(
    context: &Context,
    caller: &Caller,
    deployment: &str,
    policy: &PiiPolicy,
) -> Result<(ModelSelection, PinnedDeployment), Failure> {
    let mut selection = covey_serving::select_models(context, caller, deployment).await?;
    let pinned = PinnedDeployment::load(context, caller, &selection).await?;
    if pinned.output_columns().is_empty() || !policy.can_hide() {
        return Ok((selection, pinned));
    }
    let provenance = provenance_of(context, caller, &selection).await?;
    let owner = Owner::Response(&provenance);
    let hidden: Vec<String> = pinned
        .output_columns()
        .iter()
        .filter(|output| output.sources.iter().any(|source| policy.hides(owner, source)))
        .map(|output| output.name.clone())
        .collect();
    if hidden.is_empty() {
        return Ok((selection, pinned));
    }
    let Some(spec) = selection.deployment.as_mut() else {
        return Ok((selection, pinned));
    };
    spec.outputs
        .retain(|output| !hidden.iter().any(|name| name == output.name()));
    let pinned = PinnedDeployment::load(context, caller, &selection).await?;
    Ok((selection, pinned))
}

/// The provenance by which the files of a job with these models are authorized.
async fn provenance_of(
    context: &Context,
    caller: &Caller,
    selection: &ModelSelection,
) -> Result<Provenance, Failure> {
    let pinned = (selection.service.as_ref(), selection.deployment.as_deref());
    covey_runtime::lineage::of_batch(context, caller, &selection.primary, pinned).await
}

/// Handles `NodePeer.PredictPiece`, for either kind of job. Dropping this future stops the work soon after.
pub fn predict_piece(
    context: &Context,
    request: node_v1::PredictPieceRequest,
) -> BoxFuture<'_, Result<node_v1::PredictPieceReply, Failure>> {
    Box::pin(async move {
        let run = match request.run_end {
            0 => request.piece..request.piece.saturating_add(1),
            end => request.run_start..end,
        };
        let done = worker::run_partition(context, &request.job, request.piece, run).await?;
        Ok(node_v1::PredictPieceReply {
            file: Some(done.file.into()),
            refused: done.rejected,
        })
    })
}

/// Rejects a file that lacks a column, or has no rows.
async fn check(
    context: &Context,
    caller: &Caller,
    batch: &BatchPrediction,
    file: &RowFile,
    pinned: &PinnedDeployment,
) -> Result<(), Failure> {
    if file.rows() == 0 {
        return Err(Failure::invalid("batch.file", "it has no rows"));
    }
    // The largest row group must fit in the memory budget. A temporarily full budget is not an error.
    let budget = &context.memory.requests;
    let memory = file.memory_bytes(&(0..file.rows()));
    if let Err(failure @ Failure::TooLarge { .. }) =
        budget.reserve(LeaseOwner::unique(NAME), partition::READING, memory)
    {
        return Err(failure);
    }
    let types = input_types(context, pinned.version(), batch.raw)?;
    let input_columns = InputColumns::new(&types, batch, context.clock.now(), file.head())?;
    layout::Layout::new(file.schema(), pinned.outputs(), &pinned.output_columns()).check()?;
    // An empty query surfaces only the errors that would affect every row.
    let rows = (input_columns.empty_table()?, batch.raw);
    let empty_query = PredictQuery::from_rows(&batch.deployment, rows, Vec::new(), Freshness::Local);
    let checked = pinned.predict(context, caller, &empty_query, &|| true).await;
    checked.map(drop)
}

/// The columns that a row may have for the model: its inputs, or what its feature service needs.
fn input_types(context: &Context, version: &ModelVersion, raw: bool) -> Result<ColumnTypes, Failure> {
    if raw {
        return Ok(raw_input_types(context, version));
    }
    let Some(service) = version.spec.pinned_service() else {
        let reason = "the model has no feature service; give its inputs with `raw`";
        return Err(Failure::invalid("batch.raw", reason));
    };
    let plan = ServicePlan::from_catalog(&context.control.current(), service);
    let plan = plan.map_err(|failure| context.control.adjust_not_found(failure))?;
    let keys = plan.request_keys();
    let keys = keys.map(|key| (key.name.clone(), key.data_type));
    let request = plan.request.iter();
    Ok(keys
        .chain(request.map(|feature| (feature.name.clone(), feature.data_type)))
        .collect())
}

/// The types of a model's own inputs. A model reads a date feature of its service as days, and other times as microseconds.
pub fn raw_input_types(context: &Context, version: &ModelVersion) -> ColumnTypes {
    let service = version.spec.pinned_service();
    let plan =
        service.and_then(|service| ServicePlan::from_catalog(&context.control.current(), service).ok());
    let features = plan
        .iter()
        .flat_map(|plan| plan.names.iter().zip(&plan.data_types));
    let dates: Vec<&String> = features
        .filter(|(_, kind)| **kind == DataType::Date)
        .map(|(name, _)| name)
        .collect();
    let inputs = version.spec.signature.iter().map(|field| {
        let data_type = match field.kind {
            FeatureKind::Numeric if dates.contains(&&field.name) => DataType::Date,
            FeatureKind::Numeric | FeatureKind::Categorical => version.spec.input_type(field),
        };
        (field.name.clone(), data_type)
    });
    let vectors = component::vectors_of(&version.spec.signature).into_iter();
    let list = if covey_registry::inputs::reads_lists_exactly(&version.spec) {
        Element::new(DataType::Float64)
    } else {
        None
    };
    vectors
        .map(|(name, dimension)| (name, list.map_or(DataType::Vector(dimension), DataType::List)))
        .chain(inputs)
        .collect()
}

/// Uses a training set as the input, with each row's own timestamp.
fn with_dataset(batch: BatchPrediction, dataset: DatasetManifest) -> BatchPrediction {
    let time = match dataset.spec.spine {
        Spine::View { timestamp, .. } => timestamp,
        Spine::File { timestamp, .. } => Some(timestamp),
        Spine::Served { .. } | Spine::Grid(_) => None,
    };
    BatchPrediction {
        file: vec![dataset.artifact],
        as_of: batch.as_of.or(time.map(RowTime::Column)),
        ..batch
    }
}

/// Clears the fields that only training jobs use.
fn only_batch(spec: JobSpec) -> JobSpec {
    JobSpec {
        dataset: spec.dataset,
        dataset_version: spec.dataset_version,
        ..batch_job(spec.batch)
    }
}

/// A job with only this batch prediction.
fn batch_job(batch: Option<BatchPrediction>) -> JobSpec {
    JobSpec {
        dataset: String::new(),
        dataset_version: 0,
        algorithm: String::new(),
        parameters: [].into(),
        seed: 0,
        exclude: Vec::new(),
        model: String::new(),
        alias: None,
        batch,
        text_parameters: [].into(),
        search: None,
        run: None,
        build: None,
    }
}

/// The existing job, if it equals the requested one. Fields that the request leaves unset match any value.
fn check_same_job(existing: Job, requested: &JobSpec) -> Result<Job, Failure> {
    let mut normalized = only_batch(existing.spec.clone());
    if requested.dataset_version == 0 {
        normalized.dataset_version = 0;
    }
    if let (Some(normalized), Some(requested)) = (&mut normalized.batch, &requested.batch) {
        normalized.version = requested.version;
        normalized.rows = requested.rows;
        normalized.partition_rows = requested.partition_rows;
        normalized.service = None;
        normalized.pinned_deployment = None;
        normalized.sources.clone_from(&requested.sources);
        if requested.file.is_empty() {
            normalized.file.clear();
        }
        if requested.as_of.is_none() {
            normalized.as_of = None;
        }
    }
    if normalized == *requested {
        return Ok(existing);
    }
    Err(Failure::Rejected(Rejection::Exists {
        kind: "another job".to_owned(),
        name: existing.id,
    }))
}

/// Release 0.1 does not support batch predictions.
fn check_cluster(catalog: &ControlState) -> Result<(), Failure> {
    let version = catalog.version();
    if version.supports(ClusterFeature::BatchPrediction) {
        return Ok(());
    }
    Err(Failure::Rejected(Rejection::WrongState {
        kind: "cluster version".to_owned(),
        name: version.to_string(),
        state: "too old for batch predictions".to_owned(),
        hint: "finish the upgrade with `covey upgrade finalize`".to_owned(),
    }))
}
