//! The worker of a node: an actor that caches datasets, and the functions that compute tasks on them for coordinators on
//! any node.
//!
//! Invariant: a result depends only on the task and the dataset's bytes, so any worker can compute it at any time.

use std::borrow::Borrow as _;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use covey_features::frames::DatasetFile;
use covey_ml::local::Grown;
use covey_ml::training::answer::Kept as KeptRows;
use covey_ml::training::task::{Partial, Ready, Task};
use covey_proto::node::v1 as node_v1;
use covey_runtime::artifacts::Stored;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::memory::{Budget, Holder, Lease, Purpose};
use covey_state::Digest;
use covey_state::dataset::DatasetManifest;
use futures::future::try_join_all;
use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort, call};
use tracing::{Instrument, Span};

use super::fitting;
use super::held::Held;
use super::order::Order;

/// The maximum number of cached datasets.
const DATASETS_KEPT_MAX: usize = 3;

/// The name under which memory for decoded datasets is reserved.
pub(super) const NAME: &str = "training worker";
/// The purpose of the reserved memory, for error messages.
pub(super) const DECODING: Purpose = Purpose {
    what: "decoding this training set",
    hint: "train on fewer rows or features",
};

/// The actor type.
pub(crate) struct Worker;

/// A request to the worker for the frames of a training set.
pub(crate) struct Work {
    dataset: DatasetManifest,
    /// Whether all partitions should be combined into one frame.
    whole: bool,
    /// Additional memory that the caller needs, and its purpose.
    room: (Purpose, u64),
    /// The span of the request, for its log lines.
    span: Span,
    reply: RpcReplyPort<Result<(Arc<Held>, Lease), Failure>>,
}

/// A dataset in the cache.
struct Cached {
    content: Digest,
    /// The request id under which all memory of this dataset is reserved, so that the limit for a request applies to the sum.
    request: u128,
    file: Stored,
    /// The memory that its decoded rows need.
    weight: u64,
    partitions: Option<Arc<Held>>,
    /// All partitions in one frame.
    whole: Option<Arc<Held>>,
}

/// The state of the worker.
pub(crate) struct Kept {
    context: Context,
    /// The cached datasets; the most recently used one is the last.
    datasets: Vec<Cached>,
}

impl Actor for Worker {
    type Msg = Work;
    type State = Kept;
    type Arguments = Context;

    async fn pre_start(&self, _myself: ActorRef<Work>, context: Context) -> Result<Kept, ActorProcessingErr> {
        Ok(Kept {
            context,
            datasets: Vec::new(),
        })
    }

    async fn handle(
        &self,
        _myself: ActorRef<Work>,
        work: Work,
        kept: &mut Kept,
    ) -> Result<(), ActorProcessingErr> {
        fail::fail_point!("training::work");
        if work.reply.is_closed() {
            return Ok(());
        }
        let frames = kept.frames(&work.dataset, work.whole, work.room);
        let answer = frames.instrument(work.span).await;
        // An error means that the caller no longer waits.
        let _ = work.reply.send(answer);
        Ok(())
    }
}

impl Kept {
    async fn frames(
        &mut self,
        dataset: &DatasetManifest,
        whole: bool,
        (purpose, bytes): (Purpose, u64),
    ) -> Result<(Arc<Held>, Lease), Failure> {
        let known = |cached: &Cached| cached.content == dataset.content;
        let mut cached = match self.datasets.iter().position(known) {
            Some(position) => self.datasets.remove(position),
            None => self.open(dataset).await?,
        };
        let (jobs, holder) = (memory(&self.context), Holder::unnamed(NAME));
        let take = || jobs.take(holder, purpose, bytes);
        let mut rows = self.rows(&mut cached, dataset, whole).await?;
        let mut room = self.make_room(take);
        if room.is_err() && !whole && rows.is_decoded() {
            // The rows can be reread from disk; the derived data needs the memory.
            cached.partitions = None;
            drop(rows);
            rows = self.on_disk(&mut cached, dataset)?;
            room = self.make_room(take);
        }
        self.datasets.push(cached);
        let surplus = self.datasets.len().saturating_sub(DATASETS_KEPT_MAX);
        self.datasets.drain(..surplus);
        Ok((rows, room?))
    }

    /// Fetches a dataset's file to this node.
    async fn open(&self, dataset: &DatasetManifest) -> Result<Cached, Failure> {
        let file = self.context.artifacts.stored(&dataset.artifact).await?;
        let opened = file.clone();
        let weight = move || DatasetFile::open(opened).map(|file| file.weight());
        Ok(Cached {
            content: dataset.content,
            request: Holder::unnamed(NAME).request,
            weight: self.context.compute.run(weight).await?,
            file,
            partitions: None,
            whole: None,
        })
    }

    /// A dataset's rows: decoded if they fit in memory, otherwise on disk.
    async fn rows(
        &mut self,
        cached: &mut Cached,
        dataset: &DatasetManifest,
        whole: bool,
    ) -> Result<Arc<Held>, Failure> {
        let (known, sizes) = if whole {
            (&cached.whole, vec![dataset.rows])
        } else {
            (&cached.partitions, dataset.partitions.clone())
        };
        if let Some(known) = known.as_ref().filter(|known| known.is_decoded()) {
            return Ok(Arc::clone(known));
        }
        let rows = match self.decode(cached, sizes).await {
            Err(Failure::TooLarge { .. } | Failure::Busy { .. }) if !whole => {
                return match &cached.partitions {
                    Some(known) => Ok(Arc::clone(known)),
                    None => self.on_disk(cached, dataset),
                };
            }
            decoded => Arc::new(decoded?),
        };
        let place = if whole {
            &mut cached.whole
        } else {
            &mut cached.partitions
        };
        Ok(Arc::clone(place.insert(rows)))
    }

    async fn decode(&mut self, cached: &Cached, sizes: Vec<u64>) -> Result<Held, Failure> {
        let jobs = memory(&self.context);
        let holder = Holder {
            caller: NAME,
            request: cached.request,
        };
        let memory = self.make_room(|| jobs.take(holder, DECODING, cached.weight))?;
        let file = cached.file.clone();
        let frames = move || DatasetFile::open(file)?.partitions(&sizes);
        Ok(Held::decoded(self.context.compute.run(frames).await?, memory))
    }

    fn on_disk(&mut self, cached: &mut Cached, dataset: &DatasetManifest) -> Result<Arc<Held>, Failure> {
        let jobs = self.context.memory.jobs.clone();
        let open = || Held::on_disk(&jobs, cached.file.clone(), (dataset, cached.weight));
        let rows = self.make_room(open)?;
        tracing::info!(
            dataset = dataset.spec.name,
            rows = dataset.rows,
            "training from disk"
        );
        Ok(Arc::clone(cached.partitions.insert(Arc::new(rows))))
    }

    /// Reserves memory. If there is not enough, removes datasets from the cache, the least recently used one first.
    fn make_room<T>(&mut self, take: impl Fn() -> Result<T, Failure>) -> Result<T, Failure> {
        loop {
            match take() {
                Err(Failure::Busy { .. }) if !self.datasets.is_empty() => drop(self.datasets.remove(0)),
                answer => return answer,
            }
        }
    }
}

/// The budget for rows and derived data. Tests override its size with a fail point.
pub(super) fn memory(context: &Context) -> Budget {
    fail::fail_point!("training::memory", |most| {
        let most = most.and_then(|most| most.parse().ok()).unwrap_or(0);
        Budget::new("jobs", most, most)
    });
    context.memory.jobs.clone()
}

/// The name of the worker in the actor registry of the process.
pub(super) fn name(context: &Context) -> String {
    format!("{}-training-worker", context.groups.node())
}

/// Serves `NodePeer.Train` for a coordinator on any node. Dropping this future stops the computation, at once or soon
/// after.
pub async fn train(
    context: &Context,
    request: node_v1::TrainRequest,
) -> Result<node_v1::TrainReply, Failure> {
    let order: Order = postcard::from_bytes(&request.task)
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
    let kept = frames.kept(context, &order.task);
    let task = context.compute.run(move || order.task.ready()).await;
    let task = Arc::new(task.map_err(unfit)?);
    let partials = request.partitions.into_iter().map(|partition| {
        let (frames, task, kept) = (Arc::clone(&frames), Arc::clone(&task), Arc::clone(&kept));
        context
            .compute
            .run(move || partial(&task, (&frames, &kept), partition))
    });
    // The results are in the order of the partitions.
    let partials = try_join_all(partials).await?;
    Ok(node_v1::TrainReply { partials })
}

/// The rows for a task.
async fn frames(context: &Context, order: &Order) -> Result<Arc<Held>, Failure> {
    let (frames, _) = with_room(context, order, (DECODING, 0)).await?;
    Ok(frames)
}

/// The rows for a task, with additional memory for derived data.
pub(super) async fn with_room(
    context: &Context,
    order: &Order,
    room: (Purpose, u64),
) -> Result<(Arc<Held>, Lease), Failure> {
    let worker: ActorRef<Work> = ActorRef::where_is(name(context))
        .ok_or_else(|| Failure::unavailable(format!("the training worker of {}", context.groups.node())))?;
    call!(worker, |reply| Work {
        dataset: order.dataset.clone(),
        whole: order.whole,
        room,
        span: Span::current(),
        reply
    })
    .map_err(|error| Failure::internal("calling the training worker", error.to_string()))?
}

/// Trains a model on the whole training set with a library, when no other job does so on this node.
async fn fit(context: &Context, job: &str, order: Order) -> Result<Bytes, Failure> {
    let doing = context.jobs.turn(job, order.dataset.rows).await;
    let frames = frames(context, &order).await?;
    // The memory of the rows is released as soon as they have been encoded.
    let encode = move || match frames.frames().first() {
        Some(whole) => order.task.fitting(whole),
        None => Ok(None),
    };
    let fitting = context.compute.run(encode).await.map_err(unfit)?;
    let fitting = fitting.ok_or_else(|| Failure::invalid("task", "there is nothing to fit"))?;
    let stage = fitting.algorithm.known().progress;
    doing.tell(stage, (0, 0));
    let tell = |grown: Grown| doing.tell(stage, (grown.done, grown.total));
    let fitted = fitting::run(&context.compute, fitting, tell).await?;
    encoded(&Partial::Local(fitted))
}

fn partial(
    task: &Ready,
    (rows, kept): (&Held, &[Mutex<KeptRows>]),
    partition: u32,
) -> Result<Bytes, Failure> {
    let place = rows.place(partition)?;
    let mut kept = kept[place.number].lock().unwrap_or_else(PoisonError::into_inner);
    let rows = rows.partition(&place)?;
    encoded(
        &task
            .answer_in((rows.borrow(), &place), &mut kept)
            .map_err(unfit)?,
    )
}

fn encoded(partial: &Partial) -> Result<Bytes, Failure> {
    let bytes =
        postcard::to_stdvec(partial).map_err(|error| Failure::internal("encoding a partial sum", error))?;
    Ok(Bytes::from(bytes))
}

/// Converts a training error. Only a disk error may not recur on another node.
pub(super) fn unfit(error: covey_ml::Error) -> Failure {
    match error {
        covey_ml::Error::Store { .. } => Failure::Unavailable {
            what: "the disk of a training worker".to_owned(),
            source: Some(Box::new(error)),
        },
        error => Failure::invalid("task", error.to_string()),
    }
}
