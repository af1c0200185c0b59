//! Holds local partitions and grows trees on them, on low-priority threads.
//!
//! Invariant: dropping a [`Grower`] stops its threads after their current work, and releases the memory.

use std::sync::{Arc, mpsc};

use bytes::Bytes;
use covey_ml::boosting::binned::Keep;
use covey_ml::boosting::message::{Answer, Order as TreeOrder};
use covey_ml::boosting::plan::RowBytes;
use covey_ml::boosting::shard::Shard;
use covey_ml::training::growing::{Place, take_in};
use covey_ml::training::task::Task;
use covey_proto::node::v1 as node_v1;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::memory::{Lease, Purpose};
use futures::future::try_join_all;
use futures::stream::{BoxStream, StreamExt, try_unfold};
use tokio::sync::oneshot;
use tonic::{Status, Streaming};

use super::order::Order;
use super::spilled;
use super::worker::{unfit, with_room};

/// The purpose of the reserved memory, for error messages.
const GROWING: Purpose = Purpose {
    what: "growing trees on this training set",
    hint: "train on fewer rows or features",
};

type Reply = oneshot::Sender<covey_ml::Result<Answer>>;
type Orders = Arc<Vec<TreeOrder>>;

/// Rows on which trees grow.
pub(super) struct Grower {
    threads: Vec<mpsc::Sender<(Orders, Reply)>>,
    _memory: Lease,
}

impl Grower {
    /// Loads the rows of some partitions.
    pub(super) async fn open(context: &Context, order: &Order, partitions: &[u32]) -> Result<Self, Failure> {
        let Task::Grow { spec, plan } = &order.task else {
            return Err(Failure::invalid("task", "it is not a tree-growing task"));
        };
        let rows = partitions
            .iter()
            .filter_map(|partition| order.dataset.partitions.get(*partition as usize));
        let (rows, RowBytes { bins, others }) = (rows.sum::<u64>(), plan.row_bytes());
        let room = |bytes: u64| (GROWING, rows.saturating_mul(bytes));
        let mut held = with_room(context, order, room(bins + others)).await;
        let is_tight = matches!(held, Err(Failure::TooLarge { .. } | Failure::Busy { .. }));
        if is_tight {
            held = with_room(context, order, room(others)).await;
        }
        let (held, memory) = held?;
        let count = std::thread::available_parallelism().map_or(1, usize::from);
        let threads = (0..count.min(partitions.len())).map(|thread| {
            let own = partitions.iter().skip(thread).step_by(count);
            let places = own
                .map(|number| held.place(*number))
                .collect::<Result<Vec<_>, _>>()?;
            let keep = if is_tight {
                spilled::keep(context, rows.saturating_mul(bins))?
            } else {
                Keep::InMemory
            };
            let (spec, plan, held) = (spec.clone(), plan.clone(), Arc::clone(&held));
            let (orders, asked) = mpsc::channel();
            // The source rows are released as soon as the shard is built.
            let shard = move || {
                let read = |place: &Place| held.partition(place).map_err(unread);
                take_in(&spec, &plan, (&places, keep), read)
            };
            context.background.keep("trees", move || serve(shard(), &asked))?;
            Ok(orders)
        });
        Ok(Self {
            threads: threads.collect::<Result<_, Failure>>()?,
            _memory: memory,
        })
    }

    /// Runs the commands and returns the result of the last one.
    pub(super) async fn answer(&self, orders: Orders) -> Result<Answer, Failure> {
        let asked = self.threads.iter().map(|thread| {
            let (reply, answer) = oneshot::channel();
            // If the thread has exited, the receiver reports it.
            let _ = thread.send((Arc::clone(&orders), reply));
            async move {
                let answer = answer.await;
                answer
                    .map_err(|_| Failure::internal("growing trees", "a thread has exited"))?
                    .map_err(unfit)
            }
        });
        let answers = try_join_all(asked).await?;
        sum(answers)?.ok_or_else(|| Failure::invalid("partitions", "there are none"))
    }
}

fn unread(failure: Failure) -> covey_ml::Error {
    covey_ml::Error::Store {
        reason: failure.to_string(),
    }
}

/// Sums results for the same command, in any grouping.
pub(super) fn sum(answers: impl IntoIterator<Item = Answer>) -> Result<Option<Answer>, Failure> {
    let mut answers = answers.into_iter();
    let Some(mut sum) = answers.next() else {
        return Ok(None);
    };
    for answer in answers {
        sum.add(&answer).map_err(unfit)?;
    }
    Ok(Some(sum))
}

/// Serves commands until all senders are dropped.
fn serve(mut shard: covey_ml::Result<Shard>, asked: &mpsc::Receiver<(Orders, Reply)>) {
    while let Ok((orders, reply)) = asked.recv() {
        let answer = match &mut shard {
            Ok(shard) => last_answer(shard, &orders),
            Err(error) => Err(error.clone()),
        };
        // An error means that the caller is no longer waiting.
        let _ = reply.send(answer);
    }
}

fn last_answer(shard: &mut Shard, orders: &[TreeOrder]) -> covey_ml::Result<Answer> {
    let (last, before) = orders.split_last().ok_or(covey_ml::Error::TooFew {
        what: "orders",
        actual: 0,
        needed: 1,
    })?;
    for order in before {
        shard.answer(order)?;
    }
    shard.answer(last)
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
        let order: Order = postcard::from_bytes(&begin.task).map_err(undecodable)?;
        *grower = Some(Grower::open(context, &order, &begin.partitions).await?);
    }
    let grower = grower
        .as_ref()
        .ok_or_else(|| Failure::invalid("begin", "the first request must list the partitions"))?;
    let orders = request.orders.iter().map(|order| postcard::from_bytes(order));
    let orders = orders.collect::<Result<Vec<_>, _>>().map_err(undecodable)?;
    let answer = grower.answer(Arc::new(orders)).await?;
    let bytes = postcard::to_stdvec(&answer).map_err(|error| Failure::internal("encoding sums", error))?;
    Ok(Bytes::from(bytes))
}
