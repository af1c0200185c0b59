//! The worker of a node: an actor that caches datasets, and the functions that compute tasks on them for coordinators on
//! any node.
//!
//! Invariant: a result depends only on the task and the dataset's bytes, so any worker can compute it at any time.

use std::borrow::Borrow as _;
use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use covey_ml::TrainingSpec;
use covey_ml::local::FitProgress;
use covey_ml::training::execute::PartitionCache;
use covey_ml::training::task::{Partial, PreparedTask, Task};
use covey_proto::node::v1 as node_v1;
use covey_registry::registry::reference::RowCache;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::memory::{Budget, Lease, LeaseOwner, Purpose};
use covey_state::Digest;
use covey_state::jobs::dataset::DatasetManifest;
use futures::future::{BoxFuture, try_join_all};
use parking_lot::Mutex;
use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort, call};
use tracing::{Instrument, Span};

use crate::training_data::columns;
use crate::training_data::dataset_rows::{PartitionCaches, TrainingRows};
use crate::training_data::stored_dataset::StoredDataset;
use crate::workers::fitting;
use crate::workers::order::WorkerTask;

/// The maximum number of cached datasets.
const CACHED_DATASETS_MAX: usize = 3;

/// The name under which memory for decoded datasets is reserved.
pub(crate) const NAME: &str = "training worker";
/// The purpose of the reserved memory, for error messages.
pub(crate) const DECODING: Purpose = Purpose {
    what: "decoding this training set",
    hint: "train on fewer rows or features",
};

pub(crate) struct Worker;

pub(crate) enum WorkerMessage {
    Rows(Box<RowsRequest>),
    /// Requests the cached rows of the dataset with this content and these vectors, and loads nothing.
    Cached(
        Digest,
        BTreeMap<String, u16>,
        RpcReplyPort<Option<Arc<TrainingRows>>>,
    ),
}

/// A request to the worker for the frames of a training set.
pub(crate) struct RowsRequest {
    dataset: DatasetManifest,
    /// The vectors to decode, with their dimensions.
    vectors: BTreeMap<String, u16>,
    /// Whether all partitions should be combined into one frame.
    whole: bool,
    /// Additional memory that the caller needs, and its purpose.
    extra_memory: (Purpose, u64),
    /// The span of the request, for its log lines.
    span: Span,
    reply: RpcReplyPort<Result<(Arc<TrainingRows>, Lease), Failure>>,
}

struct CachedDataset {
    content: Digest,
    /// The vectors that are decoded. Jobs that read other vectors have their own entry.
    vectors: BTreeMap<String, u16>,
    /// The request id under which all memory of this dataset is reserved, so that the limit for a request applies to the sum.
    request: u128,
    file: StoredDataset,
    /// The memory that its decoded rows need.
    decoded_bytes: u64,
    partitions: Option<Arc<TrainingRows>>,
    /// All partitions in one frame.
    whole: Option<Arc<TrainingRows>>,
}

pub(crate) struct WorkerState {
    context: Context,
    /// The cached datasets; the most recently used one is the last.
    datasets: Vec<CachedDataset>,
}

impl Actor for Worker {
    type Msg = WorkerMessage;
    type State = WorkerState;
    type Arguments = Context;

    async fn pre_start(
        &self,
        _myself: ActorRef<WorkerMessage>,
        context: Context,
    ) -> Result<WorkerState, ActorProcessingErr> {
        Ok(WorkerState {
            context,
            datasets: Vec::new(),
        })
    }

    async fn handle(
        &self,
        _myself: ActorRef<WorkerMessage>,
        message: WorkerMessage,
        state: &mut WorkerState,
    ) -> Result<(), ActorProcessingErr> {
        let work = match message {
            WorkerMessage::Rows(work) => *work,
            WorkerMessage::Cached(content, vectors, reply) => {
                let cached = state
                    .datasets
                    .iter()
                    .find(|it| it.content == content && it.vectors == vectors);
                // An error means that the caller no longer waits.
                let _ =
                    reply.send(cached.and_then(|it| it.whole.as_ref().or(it.partitions.as_ref()).cloned()));
                return Ok(());
            }
        };
        fail::fail_point!("training::work");
        if work.reply.is_closed() {
            return Ok(());
        }
        let frames = state.frames(&work.dataset, &work.vectors, work.whole, work.extra_memory);
        let result = frames.instrument(work.span).await;
        // An error means that the caller no longer waits.
        let _ = work.reply.send(result);
        Ok(())
    }
}

impl WorkerState {
    async fn frames(
        &mut self,
        dataset: &DatasetManifest,
        vectors: &BTreeMap<String, u16>,
        whole: bool,
        (purpose, bytes): (Purpose, u64),
    ) -> Result<(Arc<TrainingRows>, Lease), Failure> {
        let is_match =
            |cached: &CachedDataset| cached.content == dataset.content && cached.vectors == *vectors;
        let mut cached = match self.datasets.iter().position(is_match) {
            Some(position) => self.datasets.remove(position),
            None => self.open(dataset, vectors).await?,
        };
        let jobs = memory(&self.context);
        let owner = LeaseOwner::unique(NAME);
        let reserve = || jobs.reserve(owner, purpose, bytes);
        let mut rows = self.rows(&mut cached, dataset, whole)?;
        let mut extra_memory = self.reserve_evicting(reserve);
        if extra_memory.is_err() && !whole && rows.is_decoded() {
            // The rows can be reread from disk; the derived data needs the memory.
            cached.partitions = None;
            drop(rows);
            rows = self.on_disk(&mut cached, dataset)?;
            extra_memory = self.reserve_evicting(reserve);
        }
        self.datasets.push(cached);
        let excess = self.datasets.len().saturating_sub(CACHED_DATASETS_MAX);
        self.datasets.drain(..excess);
        Ok((rows, extra_memory?))
    }

    /// Opens a dataset's file.
    async fn open(
        &self,
        dataset: &DatasetManifest,
        vectors: &BTreeMap<String, u16>,
    ) -> Result<CachedDataset, Failure> {
        let file = StoredDataset::open(&self.context, dataset).await?;
        let file = file.with_vectors(vectors.clone());
        Ok(CachedDataset {
            content: dataset.content,
            vectors: vectors.clone(),
            request: LeaseOwner::unique(NAME).request,
            decoded_bytes: file.file().memory_bytes(),
            file,
            partitions: None,
            whole: None,
        })
    }

    /// A dataset's rows: decoded if they fit in memory, otherwise on disk.
    fn rows(
        &mut self,
        cached: &mut CachedDataset,
        dataset: &DatasetManifest,
        whole: bool,
    ) -> Result<Arc<TrainingRows>, Failure> {
        let (existing, sizes) = if whole {
            (&cached.whole, vec![dataset.rows])
        } else {
            (&cached.partitions, dataset.partitions.clone())
        };
        if let Some(existing) = existing.as_ref().filter(|existing| existing.is_decoded()) {
            return Ok(Arc::clone(existing));
        }
        let rows = match self.in_memory(cached, &sizes) {
            Err(Failure::TooLarge { .. } | Failure::Busy { .. }) if !whole => {
                return match &cached.partitions {
                    Some(existing) => Ok(Arc::clone(existing)),
                    None => self.on_disk(cached, dataset),
                };
            }
            decoded => Arc::new(decoded?),
        };
        let slot = if whole { &mut cached.whole } else { &mut cached.partitions };
        Ok(Arc::clone(slot.insert(rows)))
    }

    fn in_memory(&mut self, cached: &CachedDataset, sizes: &[u64]) -> Result<TrainingRows, Failure> {
        let jobs = memory(&self.context);
        let owner = LeaseOwner {
            caller: NAME,
            request: cached.request,
            is_read: false,
        };
        let memory = self.reserve_evicting(|| jobs.reserve(owner, DECODING, cached.decoded_bytes))?;
        Ok(TrainingRows::decoded(cached.file.clone(), sizes, memory))
    }

    fn on_disk(
        &mut self,
        cached: &mut CachedDataset,
        dataset: &DatasetManifest,
    ) -> Result<Arc<TrainingRows>, Failure> {
        let jobs = self.context.memory.jobs.clone();
        let open = || TrainingRows::on_disk(&jobs, cached.file.clone(), dataset, cached.decoded_bytes);
        let rows = self.reserve_evicting(open)?;
        tracing::info!(
            dataset = dataset.spec.name,
            rows = dataset.rows,
            "training from disk"
        );
        Ok(Arc::clone(cached.partitions.insert(Arc::new(rows))))
    }

    /// Reserves memory. If there is not enough, removes datasets from the cache, the least recently used one first.
    fn reserve_evicting<T>(&mut self, reserve: impl Fn() -> Result<T, Failure>) -> Result<T, Failure> {
        loop {
            match reserve() {
                Err(Failure::Busy { .. }) if !self.datasets.is_empty() => drop(self.datasets.remove(0)),
                result => return result,
            }
        }
    }
}

/// The budget for rows and derived data. Tests override its size with a fail point.
pub(crate) fn memory(context: &Context) -> Budget {
    fail::fail_point!("training::memory", |most| {
        let most = most.and_then(|most| most.parse().ok()).unwrap_or(0);
        Budget::new("jobs", most, most)
    });
    context.memory.jobs.clone()
}

/// The name of the worker in the actor registry of the process.
pub(crate) fn name(context: &Context) -> String {
    format!("{}-training-worker", context.groups.node())
}

/// Serves `NodePeer.Train` for a coordinator on any node. Dropping this future stops the computation, at once or soon
/// after.
pub fn train(
    context: &Context,
    request: node_v1::TrainRequest,
) -> BoxFuture<'_, Result<node_v1::TrainReply, Failure>> {
    Box::pin(async move {
        let order: WorkerTask = postcard::from_bytes(&request.task)
            .map_err(|error| Failure::invalid("task", format!("cannot be decoded: {error}")))?;
        if matches!(order.task, Task::Local { .. }) {
            let partial = context
                .jobs
                .unless_stopped(fit(context, &request.job, order))
                .await?;
            return Ok(node_v1::TrainReply {
                partials: vec![partial],
            });
        }
        let frames = frames(context, &order).await?;
        frames.fetch(&request.partitions).await?;
        let cache = frames.round_cache(context, &order.task);
        let task = context.compute.run(move || order.task.prepare()).await;
        let task = Arc::new(task.map_err(training_error)?);
        let partials = request.partitions.into_iter().map(|partition| {
            let frames = Arc::clone(&frames);
            let task = Arc::clone(&task);
            let cache = cache.clone();
            context
                .compute
                .run(move || compute_partial(&task, &frames, cache.as_ref(), partition))
        });
        // The results are in the order of the partitions.
        let partials = try_join_all(partials).await?;
        Ok(node_v1::TrainReply { partials })
    })
}

/// The rows for a task.
async fn frames(context: &Context, order: &WorkerTask) -> Result<Arc<TrainingRows>, Failure> {
    let (frames, _) = rows_with_memory(context, order, (DECODING, 0)).await?;
    Ok(frames)
}

/// The rows for a task, with additional memory for derived data.
pub(crate) async fn rows_with_memory(
    context: &Context,
    order: &WorkerTask,
    extra_memory: (Purpose, u64),
) -> Result<(Arc<TrainingRows>, Lease), Failure> {
    let worker: ActorRef<WorkerMessage> = ActorRef::where_is(name(context))
        .ok_or_else(|| Failure::unavailable(format!("the training worker of {}", context.groups.node())))?;
    call!(worker, |reply| WorkerMessage::Rows(Box::new(RowsRequest {
        dataset: order.dataset.clone(),
        vectors: columns::vectors(&order.task.spec().features),
        whole: order.whole,
        extra_memory,
        span: Span::current(),
        reply
    })))
    .map_err(|error| Failure::internal("calling the training worker", error.to_string()))?
}

/// The rows that this node has decoded for a job, if any.
pub(crate) async fn row_cache(
    context: &Context,
    dataset: &DatasetManifest,
    spec: &TrainingSpec,
) -> Option<RowCache> {
    let worker: ActorRef<WorkerMessage> = ActorRef::where_is(name(context))?;
    let vectors = columns::vectors(&spec.features);
    let rows: Arc<TrainingRows> = call!(worker, WorkerMessage::Cached, dataset.content, vectors)
        .ok()
        .flatten()?;
    // The worker can still evict the rows.
    let rows = Arc::downgrade(&rows);
    let cache: RowCache = Arc::new(move |range| rows.upgrade()?.copy_decoded(range));
    Some(cache)
}

/// Trains a model on the whole training set with a library, when no other job does so on this node.
async fn fit(context: &Context, job: &str, order: WorkerTask) -> Result<Bytes, Failure> {
    let guard = context.jobs.wait_for_slot(job, order.dataset.rows).await;
    let frames = frames(context, &order).await?;
    frames.fetch(&[0]).await?;
    // The memory of the rows is released as soon as they have been encoded.
    let encode = move || -> Result<_, Failure> {
        let whole = frames.partition(&frames.locate(0)?)?;
        order.task.local_fit_input(whole.borrow()).map_err(training_error)
    };
    let fitting = context.compute.run(encode).await?;
    let fitting = fitting.ok_or_else(|| Failure::invalid("task", "there is nothing to fit"))?;
    let stage = fitting.algorithm.info().progress;
    guard.set_stage(stage, 0, 0);
    let on_progress = |grown: FitProgress| guard.set_stage(stage, grown.done, grown.total);
    let fitted = fitting::run(&context.compute, fitting, on_progress).await?;
    encode_partial(&Partial::Local(fitted))
}

fn compute_partial(
    task: &PreparedTask,
    rows: &TrainingRows,
    cache: Option<&PartitionCaches>,
    partition: u32,
) -> Result<Bytes, Failure> {
    let range = rows.locate(partition)?;
    let temporary = Mutex::new(PartitionCache::default());
    let cache = cache.map_or(&temporary, |cache| &cache[range.number]);
    let mut cache = cache.lock();
    let rows = rows.partition(&range)?;
    encode_partial(
        &task
            .execute_in((rows.borrow(), &range), &mut cache)
            .map_err(training_error)?,
    )
}

fn encode_partial(partial: &Partial) -> Result<Bytes, Failure> {
    let bytes =
        postcard::to_stdvec(partial).map_err(|error| Failure::internal("encoding a partial sum", error))?;
    Ok(Bytes::from(bytes))
}

/// Converts a training error. Only a disk error may not recur on another node.
pub(crate) fn training_error(error: covey_ml::Error) -> Failure {
    match error {
        covey_ml::Error::Store { .. } => Failure::Unavailable {
            what: "the disk of a training worker".to_owned(),
            source: Some(Box::new(error)),
        },
        // The value is omitted, because it may be PII and other users can read a job's error.
        covey_ml::Error::Value { expected, .. } if expected.starts_with("a weight") => Failure::invalid(
            "parameters.weight_column",
            format!("the column has a missing or invalid value: {expected}"),
        ),
        error => Failure::invalid("task", error.to_string()),
    }
}
