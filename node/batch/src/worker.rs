//! A node's worker: an actor that starts partitions for coordinators on any node.
//!
//! Invariant: at most one prediction partition and one run of a build per CPU are in progress, whatever the number of jobs.
//! Predictions pause for online requests, so builds do not queue behind them.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use covey_runtime::artifacts::FinishedPartition;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::sync::{OnceCell, Semaphore, oneshot};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tracing::{Instrument, Span};

use super::task::{BUILD_SLOTS_MAX, LoadedTask};

/// The maximum number of jobs whose inputs stay loaded.
const LOADED_JOBS_MAX: usize = 3;
/// They are dropped when there was no work for this long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) struct Worker;

/// The messages to the actor.
pub(super) enum Message {
    /// Runs a partition.
    Work(Work),
    /// Drops inputs that are no longer needed.
    EvictIdle,
}

/// A request for a partition.
pub(super) struct Work {
    job: String,
    partition: u64,
    /// The partitions that were assigned together with it.
    run: Range<u64>,
    /// The span of the request, for its log lines.
    span: Span,
    reply: oneshot::Sender<Result<FinishedPartition, Failure>>,
}

/// A job's inputs, which its first partition on this node loads.
type Inputs = Arc<OnceCell<LoadedTask>>;

/// The state of the actor.
pub(super) struct WorkerState {
    context: Context,
    /// The loaded jobs by id, most recently used last.
    loaded: Vec<(String, Inputs)>,
    slots: Arc<Slots>,
    running: JoinSet<()>,
    worked_at: Instant,
}

/// The permits to run a partition.
struct Slots {
    builds: Arc<Semaphore>,
    predictions: Semaphore,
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
        let slots = Slots {
            builds: Arc::new(Semaphore::new(context.compute.slots().min(BUILD_SLOTS_MAX))),
            predictions: Semaphore::new(context.compute.slots()),
        };
        Ok(WorkerState {
            context,
            loaded: Vec::new(),
            slots: Arc::new(slots),
            running: JoinSet::new(),
            worked_at: Instant::now(),
        })
    }

    async fn handle(
        &self,
        _myself: ActorRef<Message>,
        message: Message,
        state: &mut WorkerState,
    ) -> Result<(), ActorProcessingErr> {
        while let Some(ended) = state.running.try_join_next() {
            if let Err(error) = ended {
                tracing::error!(%error, "a partition panicked");
            }
        }
        match message {
            Message::EvictIdle if state.running.is_empty() && state.worked_at.elapsed() >= IDLE_TIMEOUT => {
                state.loaded.clear();
            }
            Message::EvictIdle => {}
            Message::Work(work) => {
                state.worked_at = Instant::now();
                let inputs = state.inputs(&work.job);
                let span = work.span.clone();
                let running = work.run(state.context.clone(), inputs, Arc::clone(&state.slots));
                state.running.spawn(running.instrument(span));
            }
        }
        Ok(())
    }
}

impl WorkerState {
    fn inputs(&mut self, job: &str) -> Inputs {
        let cached = self.loaded.iter().position(|(id, _)| id == job);
        let inputs = cached
            .map(|position| self.loaded.remove(position).1)
            .unwrap_or_default();
        let surplus = (self.loaded.len() + 1).saturating_sub(LOADED_JOBS_MAX);
        self.loaded.drain(..surplus);
        self.loaded.push((job.to_owned(), Arc::clone(&inputs)));
        inputs
    }
}

impl Work {
    async fn run(mut self, context: Context, inputs: Inputs, slots: Arc<Slots>) {
        let done = context
            .jobs
            .unless_stopped(self.compute(&context, &inputs, &slots))
            .await;
        // An error means that the coordinator no longer waits.
        let _ = self.reply.send(done);
    }

    /// Computes and stores the partition, unless the coordinator stops waiting first.
    async fn compute(
        &mut self,
        context: &Context,
        inputs: &Inputs,
        slots: &Slots,
    ) -> Result<FinishedPartition, Failure> {
        let task = inputs
            .get_or_try_init(|| LoadedTask::open(context, &self.job))
            .await?;
        let number = self.partition;
        let run = self.run.clone();
        match task {
            LoadedTask::Build(build) => tokio::select! {
                biased;
                () = self.reply.closed() => Err(abandoned()),
                file = build.part(context, number, run, &slots.builds) => Ok(FinishedPartition { file: file?, rejected: 0 }),
            },
            LoadedTask::Prediction(job) => {
                let _permit = tokio::select! {
                    biased;
                    () = self.reply.closed() => return Err(abandoned()),
                    permit = slots.predictions.acquire() => permit.expect("the semaphore is never closed"),
                };
                // A prediction is not dropped, because it must give up the compute slot of a model call that hangs.
                job.predict(context, number, &|| !self.reply.is_closed()).await
            }
        }
    }
}

/// The error of a partition whose coordinator has stopped waiting.
pub(super) fn abandoned() -> Failure {
    Failure::unavailable("a coordinator waiting for this partition")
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
    run: Range<u64>,
) -> Result<FinishedPartition, Failure> {
    let gone = || Failure::unavailable(format!("the batch worker of {}", context.groups.node()));
    let worker: ActorRef<Message> = ActorRef::where_is(name(context)).ok_or_else(gone)?;
    let (reply, response) = oneshot::channel();
    let work = Work {
        job: job.to_owned(),
        partition,
        run,
        span: Span::current(),
        reply,
    };
    worker.send_message(Message::Work(work)).map_err(|_| gone())?;
    response.await.map_err(|_| gone())?
}
