//! A node's batch worker: an actor that runs partitions sequentially for coordinators on any node.
//!
//! Invariant: batch predictions take at most one slot of the compute pool at a time, whatever their number.

use std::sync::Arc;
use std::time::Duration;

use covey_runtime::artifacts::FinishedPartition;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort, call};
use tokio::time::Instant;
use tracing::{Instrument, Span};

use super::partition::LoadedJob;

/// The maximum number of jobs whose file and model stay loaded.
const LOADED_JOBS_MAX: usize = 3;
/// They are dropped when there was no work for this long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// The actor type.
pub(super) struct Worker;

/// The messages to the actor.
pub(super) enum Message {
    /// Runs a partition.
    Work(Work),
    /// Drops files and models that are no longer needed.
    EvictIdle,
}

/// A request for a partition.
pub(super) struct Work {
    job: String,
    partition: u64,
    /// The span of the request, for its log lines.
    span: Span,
    reply: RpcReplyPort<Result<FinishedPartition, Failure>>,
}

/// The state of the actor.
pub(super) struct WorkerState {
    context: Context,
    /// The loaded jobs, most recently used last.
    loaded: Vec<Arc<LoadedJob>>,
    worked_at: Instant,
}

impl Actor for Worker {
    type Msg = Message;
    type State = WorkerState;
    type Arguments = Context;

    async fn pre_start(
        &self,
        myself: ActorRef<Message>,
        context: Context,
    ) -> Result<WorkerState, ActorProcessingErr> {
        myself.send_interval(IDLE_TIMEOUT, || Message::EvictIdle);
        Ok(WorkerState {
            context,
            loaded: Vec::new(),
            worked_at: Instant::now(),
        })
    }

    async fn handle(
        &self,
        _myself: ActorRef<Message>,
        message: Message,
        state: &mut WorkerState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            Message::EvictIdle if state.worked_at.elapsed() >= IDLE_TIMEOUT => state.loaded.clear(),
            Message::EvictIdle => {}
            Message::Work(work) if work.reply.is_closed() => {}
            Message::Work(work) => {
                let done = state.work(&work).instrument(work.span.clone()).await;
                state.worked_at = Instant::now();
                // An error means that the coordinator no longer waits.
                let _ = work.reply.send(done);
            }
        }
        Ok(())
    }
}

impl WorkerState {
    async fn work(&mut self, work: &Work) -> Result<FinishedPartition, Failure> {
        let loaded = self.open(&work.job).await?;
        let context = &self.context;
        let is_wanted = || !work.reply.is_closed();
        let predicted = loaded.predict(context, work.partition, &is_wanted);
        context.jobs.unless_stopped(predicted).await
    }

    async fn open(&mut self, job: &str) -> Result<Arc<LoadedJob>, Failure> {
        let cached = self.loaded.iter().position(|loaded| loaded.job == job);
        let loaded = match cached {
            Some(position) => self.loaded.remove(position),
            None => {
                let surplus = (self.loaded.len() + 1).saturating_sub(LOADED_JOBS_MAX);
                self.loaded.drain(..surplus);
                Arc::new(LoadedJob::open(&self.context, job).await?)
            }
        };
        self.loaded.push(Arc::clone(&loaded));
        Ok(loaded)
    }
}

/// The name of the worker in the actor registry of the process.
pub(super) fn name(context: &Context) -> String {
    format!("{}-batch-worker", context.groups.node())
}

/// Runs a partition on this node's worker. Dropping this future stops the work at the next slice.
pub(super) async fn run_partition(
    context: &Context,
    job: &str,
    partition: u64,
) -> Result<FinishedPartition, Failure> {
    let gone = || Failure::unavailable(format!("the batch worker of {}", context.groups.node()));
    let worker: ActorRef<Message> = ActorRef::where_is(name(context)).ok_or_else(gone)?;
    call!(worker, |reply| Message::Work(Work {
        job: job.to_owned(),
        partition,
        span: Span::current(),
        reply
    }))
    .map_err(|_| gone())?
}
