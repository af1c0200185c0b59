//! Holds local partitions and grows trees on them, on low-priority threads.
//!
//! Invariant: dropping a [`Grower`] stops its threads after their current work, and releases the memory.

use std::sync::{Arc, mpsc};

use bytes::Bytes;
use covey_ml::boosting::binned::BinStorage;
use covey_ml::boosting::message::{WorkerCommand as TreeOrder, WorkerResponse};
use covey_ml::boosting::plan::RowBytes;
use covey_ml::boosting::shard::Shard;
use covey_ml::training::growing::{PartitionSpan, load_shard};
use covey_ml::training::task::Task;
use covey_proto::node::v1 as node_v1;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::memory::{Lease, Purpose};
use futures::future::try_join_all;
use futures::stream::{BoxStream, StreamExt, try_unfold};
use tokio::sync::oneshot;
use tonic::{Status, Streaming};

use crate::workers::order::WorkerTask;
use crate::workers::spill;
use crate::workers::worker::{rows_with_memory, training_error};

/// The purpose of the reserved memory, for error messages.
const GROWING: Purpose = Purpose {
    what: "growing trees on this training set",
    hint: "train on fewer rows or features",
};

type Reply = oneshot::Sender<covey_ml::Result<WorkerResponse>>;
type TreeCommands = Arc<Vec<TreeOrder>>;

/// Rows on which trees grow.
pub(crate) struct Grower {
    threads: Vec<mpsc::Sender<(TreeCommands, Reply)>>,
    _memory: Lease,
}

impl Grower {
    /// Loads the rows of some partitions.
    pub(crate) async fn open(
        context: &Context,
        order: &WorkerTask,
        partitions: &[u32],
    ) -> Result<Self, Failure> {
        let Task::Grow { spec, plan } = &order.task else {
            return Err(Failure::invalid("task", "it is not a tree-growing task"));
        };
        let rows = partitions
            .iter()
            .filter_map(|partition| order.dataset.partitions.get(*partition as usize));
        let rows = rows.sum::<u64>();
        let RowBytes { bins, others } = plan.row_bytes();
        let reservation = |bytes: u64| (GROWING, rows.saturating_mul(bytes));
        let mut dataset = rows_with_memory(context, order, reservation(bins + others)).await;
        let must_spill = matches!(dataset, Err(Failure::TooLarge { .. } | Failure::Busy { .. }));
        if must_spill {
            dataset = rows_with_memory(context, order, reservation(others)).await;
        }
        let (dataset, memory) = dataset?;
        dataset.fetch(partitions).await?;
        let count = std::thread::available_parallelism().map_or(1, usize::from);
        let threads = (0..count.min(partitions.len())).map(|thread| {
            let assigned = partitions.iter().skip(thread).step_by(count);
            let ranges = assigned
                .map(|number| dataset.locate(*number))
                .collect::<Result<Vec<_>, _>>()?;
            let storage = if must_spill {
                spill::create(context, rows.saturating_mul(bins))?
            } else {
                BinStorage::InMemory
            };
            let spec = spec.clone();
            let plan = plan.clone();
            let dataset = Arc::clone(&dataset);
            let (commands, requests) = mpsc::channel();
            // The source rows are released as soon as the shard is built.
            let shard = move || {
                let read = |range: &PartitionSpan| dataset.partition(range).map_err(store_error);
                load_shard(&spec, &plan, &ranges, storage, read)
            };
            context
                .background
                .spawn_worker("trees", move || serve(shard(), &requests))?;
            Ok(commands)
        });
        Ok(Self {
            threads: threads.collect::<Result<_, Failure>>()?,
            _memory: memory,
        })
    }

    /// Runs the commands and returns the result of the last one.
    pub(crate) async fn execute(&self, commands: TreeCommands) -> Result<WorkerResponse, Failure> {
        let requests = self.threads.iter().map(|thread| {
            let (reply, result) = oneshot::channel();
            // If the thread has exited, the receiver reports it.
            let _ = thread.send((Arc::clone(&commands), reply));
            async move {
                let result = result.await;
                result
                    .map_err(|_| Failure::internal("growing trees", "a thread has exited"))?
                    .map_err(training_error)
            }
        });
        let results = try_join_all(requests).await?;
        sum(results)?.ok_or_else(|| Failure::invalid("partitions", "there are none"))
    }
}

fn store_error(failure: Failure) -> covey_ml::Error {
    covey_ml::Error::Store {
        reason: failure.to_string(),
    }
}

/// Sums results for the same command, in any grouping.
pub(crate) fn sum(
    results: impl IntoIterator<Item = WorkerResponse>,
) -> Result<Option<WorkerResponse>, Failure> {
    let mut results = results.into_iter();
    let Some(mut sum) = results.next() else {
        return Ok(None);
    };
    for result in results {
        sum.add(&result).map_err(training_error)?;
    }
    Ok(Some(sum))
}

/// Serves commands until all senders are dropped.
fn serve(mut shard: covey_ml::Result<Shard>, requests: &mpsc::Receiver<(TreeCommands, Reply)>) {
    while let Ok((commands, reply)) = requests.recv() {
        let result = match &mut shard {
            Ok(shard) => execute_all(shard, &commands),
            Err(error) => Err(error.clone()),
        };
        // An error means that the caller is no longer waiting.
        let _ = reply.send(result);
    }
}

fn execute_all(shard: &mut Shard, commands: &[TreeOrder]) -> covey_ml::Result<WorkerResponse> {
    let (last, before) = commands.split_last().ok_or(covey_ml::Error::TooFew {
        what: "orders",
        actual: 0,
        needed: 1,
    })?;
    for order in before {
        shard.execute(order)?;
    }
    shard.execute(last)
}

/// Serves `NodePeer.Grow` for a coordinator on another node.
pub fn grow(
    context: Context,
    requests: Streaming<node_v1::GrowRequest>,
) -> BoxStream<'static, Result<node_v1::GrowReply, Status>> {
    let state = (context, requests, None);
    let replies = try_unfold(state, |(context, mut requests, mut grower)| async move {
        let Some(request) = requests.message().await? else {
            return Ok(None);
        };
        let answer = reply(&context, &mut grower, request);
        let answer = context.jobs.unless_stopped(answer).await?;
        let state = (context, requests, grower);
        Ok::<_, Status>(Some((node_v1::GrowReply { answer }, state)))
    });
    replies.boxed()
}

async fn reply(
    context: &Context,
    grower: &mut Option<Grower>,
    request: node_v1::GrowRequest,
) -> Result<Bytes, Failure> {
    let undecodable = |error| Failure::invalid("orders", format!("cannot be decoded: {error}"));
    if let Some(begin) = request.begin {
        let order: WorkerTask = postcard::from_bytes(&begin.task).map_err(undecodable)?;
        *grower = Some(Grower::open(context, &order, &begin.partitions).await?);
    }
    let grower = grower
        .as_ref()
        .ok_or_else(|| Failure::invalid("begin", "the first request must list the partitions"))?;
    let commands = request.orders.iter().map(|order| postcard::from_bytes(order));
    let commands = commands.collect::<Result<Vec<_>, _>>().map_err(undecodable)?;
    let result = grower.execute(Arc::new(commands)).await?;
    let bytes = postcard::to_stdvec(&result).map_err(|error| Failure::internal("encoding sums", error))?;
    Ok(Bytes::from(bytes))
}
