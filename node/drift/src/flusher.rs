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
use tokio::sync::OwnedMutexGuard;
use tokio::task::JoinSet;

use super::Tallies;
use super::flush_queue::FlushQueue;

/// How often counters are flushed.
const FLUSH_INTERVAL: Duration = Duration::from_secs(2);
/// The name under which results are recorded.
const TASK: &str = "drift counter flushing";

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
    /// The deployments whose last background flush failed.
    failures: Mutex<BTreeMap<String, Failure>>,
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
                let failure = Failure::internal("a flush of drift counters", error);
                state.queues.context.tasks.record_panic(TASK, failure);
            }
        }
        match message {
            Message::FlushAll => {
                // A queue that is being flushed is skipped: tasks would pile up behind a group that does not respond.
                for queue in state.queues.select(None) {
                    let Ok(queue) = queue.try_lock_owned() else {
                        continue;
                    };
                    if queue.is_idle() {
                        state.queues.failures.lock().remove(queue.deployment());
                    } else {
                        state
                            .tasks
                            .spawn(Arc::clone(&state.queues).flush_in_background(queue));
                    }
                }
                state
                    .queues
                    .context
                    .tasks
                    .record(TASK, state.queues.first_failure());
                myself.send_after(FLUSH_INTERVAL, || Message::FlushAll);
            }
            // A tally sends this once, until its contents have been taken.
            Message::Flush(deployment) => {
                for queue in state.queues.select(Some(&deployment)) {
                    let queues = Arc::clone(&state.queues);
                    state.tasks.spawn(async move {
                        let queue = queue.lock_owned().await;
                        queues.flush_in_background(queue).await;
                    });
                }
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
            failures: Mutex::default(),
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

    /// Flushes a queue that no caller is waiting for, and keeps its failure until a later flush succeeds.
    async fn flush_in_background(self: Arc<Self>, mut queue: OwnedMutexGuard<FlushQueue>) {
        let result = queue.flush().await;
        let deployment = queue.deployment();
        match result {
            Ok(_) => {
                self.failures.lock().remove(deployment);
            }
            Err(failure) => {
                tracing::warn!(
                    deployment,
                    error = chain(&failure),
                    "drift counters not flushed; retrying"
                );
                self.failures.lock().insert(deployment.to_owned(), failure);
            }
        }
    }

    fn first_failure(&self) -> Result<(), Failure> {
        match self.failures.lock().first_key_value() {
            Some((deployment, failure)) => {
                Err(failure.restated(format!("flushing the counters of `{deployment}`")))
            }
            None => Ok(()),
        }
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
