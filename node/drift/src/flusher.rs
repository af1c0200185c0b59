//! An actor that schedules the flushes of this node's counters and predictions.
//!
//! Invariant: each deployment is flushed by its own task, so a busy deployment or a slow group delays no other.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use covey_runtime::context::Context;
use covey_runtime::error::{Failure, chain};
use futures::future::join_all;
use parking_lot::{Mutex, MutexGuard};
use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort};
use tokio::task::JoinSet;

use super::Tallies;
use super::flush_queue::FlushQueue;

/// How often counters are flushed.
const FLUSH_INTERVAL: Duration = Duration::from_secs(2);

pub(super) struct Flusher;

/// The messages of the actor.
pub(super) enum Message {
    /// Flush all counters, and repeat that after a while.
    FlushAll,
    /// Flush the counters of one deployment.
    Flush(String),
    /// Flush the counters of one deployment, or of all without a name, and reply how many rows the log has accepted.
    FlushAndReply(Option<String>, RpcReplyPort<Result<u64, Failure>>),
}

/// A deployment's queue. The task that holds the lock flushes it, and waiting tasks get it in order.
type SharedQueue = Arc<tokio::sync::Mutex<FlushQueue>>;

/// The queues of the deployments that have served rows. They outlive the actor, because sequence numbers must not be reused.
pub(super) struct Queues {
    context: Context,
    tallies: Tallies,
    queues: Mutex<BTreeMap<String, SharedQueue>>,
}

/// The state of the actor. Its tasks end with it.
pub(super) struct FlusherState {
    queues: Arc<Queues>,
    tasks: JoinSet<()>,
}

impl Actor for Flusher {
    type Msg = Message;
    type State = FlusherState;
    type Arguments = Arc<Queues>;

    async fn pre_start(
        &self,
        myself: ActorRef<Message>,
        queues: Arc<Queues>,
    ) -> Result<Self::State, ActorProcessingErr> {
        myself.send_after(FLUSH_INTERVAL, || Message::FlushAll);
        let tasks = JoinSet::new();
        Ok(FlusherState { queues, tasks })
    }

    async fn handle(
        &self,
        myself: ActorRef<Message>,
        message: Message,
        state: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        while let Some(finished) = state.tasks.try_join_next() {
            if let Err(error) = finished {
                tracing::error!(%error, "a flush of drift counters failed");
            }
        }
        match message {
            Message::FlushAll => {
                // A queue that is being flushed is skipped: tasks would pile up behind a group that does not respond.
                for queue in state.queues.select(None) {
                    if let Ok(mut queue) = queue.try_lock_owned()
                        && !queue.is_idle()
                    {
                        state
                            .tasks
                            .spawn(async move { warn_if_failed(queue.flush().await) });
                    }
                }
                myself.send_after(FLUSH_INTERVAL, || Message::FlushAll);
            }
            // A tally sends this once, until its contents have been taken.
            Message::Flush(deployment) => {
                let queues = state.queues.select(Some(&deployment));
                state
                    .tasks
                    .spawn(async move { warn_if_failed(flush_all(queues).await) });
            }
            Message::FlushAndReply(deployment, reply) => {
                let queues = state.queues.select(deployment.as_deref());
                state.tasks.spawn(async move {
                    // An error means that the caller has stopped waiting.
                    let _ = reply.send(flush_all(queues).await);
                });
            }
        }
        Ok(())
    }
}

impl Queues {
    /// The queues of a node that has flushed nothing since its start.
    pub(super) fn shared(context: Context, tallies: Tallies) -> Arc<Self> {
        Arc::new(Self {
            context,
            tallies,
            queues: Mutex::default(),
        })
    }

    /// The queue of one deployment, or all without a name. Also reports the rows that tallies have dropped.
    fn select(&self, only: Option<&str>) -> Vec<SharedQueue> {
        let mut queues = self.lock();
        for (name, lost) in self.tallies.take_active() {
            if lost > 0 {
                tracing::error!(
                    deployment = name,
                    lost,
                    "served rows not counted: the counters were full"
                );
                let dropped = &self.context.metrics.serving.drift_dropped;
                dropped.with_label_values(&[&name]).inc_by(lost);
            }
            queues.entry(name).or_insert_with_key(|name| {
                let queue = FlushQueue::new(self.context.clone(), self.tallies.clone(), name.clone());
                Arc::new(tokio::sync::Mutex::new(queue))
            });
        }
        let selected = queues
            .iter()
            .filter(|(name, _)| only.is_none_or(|only| only == name.as_str()));
        selected.map(|(_, queue)| Arc::clone(queue)).collect()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, SharedQueue>> {
        self.queues.lock()
    }
}

/// Flushes queues concurrently. If some fail, returns the first failure after all have been tried.
async fn flush_all(queues: Vec<SharedQueue>) -> Result<u64, Failure> {
    let flushes: Vec<_> = queues.into_iter().map(flush_one).collect();
    join_all(flushes).await.into_iter().sum()
}

async fn flush_one(queue: SharedQueue) -> Result<u64, Failure> {
    queue.lock_owned().await.flush().await
}

fn warn_if_failed(result: Result<u64, Failure>) {
    if let Err(error) = result {
        tracing::warn!(error = chain(&error), "drift counters not flushed; retrying");
    }
}
