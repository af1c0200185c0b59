//! A replica: an actor that scores the requests that are sent to it, each with the version for which it was sent.
//!
//! Requests are processed in FIFO order. Those already queued are batched if the version's cost model predicts that this is
//! faster. Only a model with a high fixed cost waits for more requests; see [`BatchWindow`]. Requests that finish faster than a
//! handoff run inline and never get here, but still hold a queue slot. A version with several Python workers runs as many calls at
//! a time, so that one that hangs does not hold up the others.
//!
//! Invariants: a request is never scored, alone or in a batch, after its caller has stopped waiting. A model fault affects only
//! the requests in its call; any other panic ends the actor, and its supervisor restarts it.

use std::collections::VecDeque;
use std::sync::Arc;

use covey_ml::frame::Frame;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort, cast};
use tokio::time::Instant;
use tracing::{Instrument, Span};

use crate::replicas::admission::Permit;
use crate::replicas::batch_window::{BatchWindow, Decision};
use crate::replicas::call::{self, ScoredRows};
use crate::replicas::cost_model::QueuedRequest;
use crate::replicas::loaded::LoadedVersion;
use crate::replicas::replica_slot::ReplicaSlot;
use crate::replicas::replica_table::ServedDeployment;
use crate::replicas::timeout::CallTimeout;
use crate::request::scoring::{ReplicaContext, ScoreRequest, ScoreResponse};

pub(crate) struct Replica;

/// The arguments of the actor.
pub(crate) struct ReplicaArgs {
    pub(crate) context: Context,
    pub(crate) deployment: String,
    pub(crate) local: Arc<ServedDeployment>,
    pub(crate) replica_slot: Arc<ReplicaSlot>,
}

/// The messages to the actor.
#[allow(
    clippy::large_enum_variant,
    reason = "nearly every message is a request, and a box would be one more allocation for it"
)]
pub(crate) enum Message {
    /// A request.
    Score(Work),
    /// Scores the next batch. The actor sends this to itself, so that all earlier requests are queued first.
    Next,
    /// Ends the wait for a larger batch.
    Timeout,
    /// A concurrent call has ended, and these requests must be scored individually.
    Finished(Vec<Work>),
}

/// A request to the replica.
pub(crate) struct Work {
    /// The rows and the version to score them with.
    pub(crate) request: ScoreRequest,
    /// The span of the request, for its log lines.
    pub(crate) span: Span,
    /// Its slot in the queue of the replica.
    pub(crate) permit: Permit,
    /// The caller, which holds the reserved memory of the inputs until they are dropped.
    pub(crate) caller: Caller,
    /// The channel for the response.
    pub(crate) reply: RpcReplyPort<Result<ScoreResponse, Failure>>,
}

/// The state of the actor.
pub(crate) struct ReplicaState {
    args: Arc<ReplicaArgs>,
    queue: VecDeque<Work>,
    /// The number of requests at the front of the queue to score individually, because their batch failed.
    unbatched: usize,
    /// The number of concurrent calls.
    running: usize,
    /// Whether [`Message::Next`] is pending.
    is_scheduled: bool,
    window: BatchWindow,
}

impl Actor for Replica {
    type Msg = Message;
    type State = ReplicaState;
    type Arguments = ReplicaArgs;

    async fn pre_start(
        &self,
        _myself: ActorRef<Message>,
        args: ReplicaArgs,
    ) -> Result<ReplicaState, ActorProcessingErr> {
        // Create the counter before its first event.
        let metrics = &args.context.metrics.serving;
        args.local.counters.cache_hits(metrics, &args.deployment);
        Ok(ReplicaState {
            args: Arc::new(args),
            running: 0,
            queue: VecDeque::new(),
            unbatched: 0,
            is_scheduled: false,
            window: BatchWindow::default(),
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<Message>,
        message: Message,
        state: &mut ReplicaState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            Message::Score(work) => {
                state.queue.push_back(work);
                // If other requests hold queue slots, they may already be in the mailbox.
                if state.is_scheduled || state.args.replica_slot.admission.waiting() > 1 {
                    return state.schedule(&myself);
                }
            }
            Message::Next => state.is_scheduled = false,
            // The timer of an earlier wait must not start a batch while requests are still in the mailbox.
            Message::Timeout => return state.schedule(&myself),
            Message::Finished(unscored) => {
                state.running -= 1;
                state.requeue(unscored);
            }
        }
        let concurrency = state.queue.front().map(|work| work.request.loaded.concurrency());
        if concurrency.is_none_or(|concurrency| state.running >= concurrency) {
            return Ok(());
        }
        let deadlines = state.queue.iter().map(|work| work.request.deadline);
        match state.window.decide(deadlines, Instant::now()) {
            Decision::Score => {}
            Decision::KeepWaiting => return Ok(()),
            Decision::StartWaiting(duration) => {
                myself.send_after(duration, || Message::Timeout);
                return Ok(());
            }
        }
        fail::fail_point!("serving::score");
        state.score_next_batch(&myself).await;
        if state.queue.is_empty() { Ok(()) } else { state.schedule(&myself) }
    }
}

impl ReplicaState {
    fn schedule(&mut self, myself: &ActorRef<Message>) -> Result<(), ActorProcessingErr> {
        if !self.is_scheduled {
            cast!(myself, Message::Next)?;
            self.is_scheduled = true;
        }
        Ok(())
    }

    /// Scores the next requests in one call, or starts that call if the version runs several at a time.
    async fn score_next_batch(&mut self, myself: &ActorRef<Message>) {
        let batch = self.take_batch();
        if batch
            .first()
            .is_some_and(|work| work.request.loaded.concurrency() > 1)
        {
            let args = Arc::clone(&self.args);
            let myself = myself.clone();
            self.running += 1;
            tokio::spawn(async move {
                let unscored = args.score(batch, |_| ()).await;
                // An error means that the replica has stopped, which its callers notice.
                drop(myself.cast(Message::Finished(unscored)));
            });
            return;
        }
        let args = &self.args;
        let window = &mut self.window;
        let is_drained = self.queue.is_empty();
        // The next batch waits for the current callers, unless this one leaves requests behind.
        let open_window = |loaded: &LoadedVersion| {
            if is_drained
                && loaded.is_batchable()
                && let Some(cost) = loaded.cost_model().high_fixed_cost()
            {
                window.open(
                    args.replica_slot.admission.waiting() as usize,
                    cost,
                    Instant::now(),
                );
            }
        };
        let unscored = args.score(batch, open_window).await;
        self.requeue(unscored);
    }

    /// Puts the requests of a failed batch first, to be scored individually.
    fn requeue(&mut self, batch: Vec<Work>) {
        self.unbatched += batch.len();
        batch
            .into_iter()
            .rev()
            .for_each(|work| self.queue.push_front(work));
    }

    /// Dequeues the next batch, and expires requests whose callers have stopped waiting.
    fn take_batch(&mut self) -> Vec<Work> {
        let now = Instant::now();
        while let Some(work) = self.queue.front() {
            if is_awaited(work, now) {
                break;
            }
            self.queue.pop_front().into_iter().for_each(expire);
            self.unbatched = self.unbatched.saturating_sub(1);
        }
        let Some(first) = self.queue.front() else {
            return Vec::new();
        };
        let loaded = Arc::clone(&first.request.loaded);
        if self.unbatched > 0 || !loaded.is_batchable() || self.queue.len() == 1 {
            self.unbatched = self.unbatched.saturating_sub(1);
            return self.queue.pop_front().into_iter().collect();
        }
        if !self.queue.iter().all(|work| is_awaited(work, now)) {
            let all = std::mem::take(&mut self.queue).into_iter();
            let (live, expired): (VecDeque<Work>, VecDeque<Work>) =
                all.partition(|work| is_awaited(work, now));
            self.queue = live;
            expired.into_iter().for_each(expire);
        }
        let same_version = self
            .queue
            .iter()
            .take_while(|work| Arc::ptr_eq(&work.request.loaded, &loaded));
        let same_version = same_version.map(|work| QueuedRequest {
            rows: work.request.input.inputs.rows(),
            time_left: work.request.deadline.saturating_duration_since(now),
        });
        let same_version: Vec<QueuedRequest> = same_version.collect();
        let count = loaded.cost_model().batch_size(&same_version);
        self.queue.drain(..count).collect()
    }
}

impl ReplicaArgs {
    /// Scores requests in one call and responds to them. Returns them instead if the call fails, because a single one may be the
    /// cause. `on_scored` precedes the responses, which release their queue slots.
    async fn score(&self, mut batch: Vec<Work>, on_scored: impl FnOnce(&LoadedVersion)) -> Vec<Work> {
        let started = Instant::now();
        let Some(deadline) = batch.iter().map(|work| work.request.deadline).max() else {
            return batch;
        };
        let missed = &self.replica_slot.missed;
        if batch.len() == 1
            && let Some(work) = batch.pop()
        {
            let has_caller = || !work.reply.is_closed();
            let call_timeout = CallTimeout::while_awaited(deadline, &has_caller)
                .with_miss_signal(missed)
                .strict(work.request.has_fallback);
            let scored = work
                .request
                .score(call_timeout)
                .instrument(work.span.clone())
                .await;
            on_scored(&work.request.loaded);
            self.respond(work, scored, started);
            return batch;
        }
        let loaded = Arc::clone(&batch[0].request.loaded);
        let inputs: Vec<&Arc<Frame>> = batch.iter().map(|work| &work.request.input.inputs).collect();
        let has_caller = || batch.iter().any(|work| !work.reply.is_closed());
        let call_timeout = CallTimeout::while_awaited(deadline, &has_caller)
            .with_miss_signal(missed)
            .strict(batch.iter().any(|work| work.request.has_fallback));
        match call::score(&loaded, &inputs, call_timeout).await {
            Ok(scored) => {
                on_scored(&loaded);
                for (work, scored) in batch.into_iter().zip(scored) {
                    self.respond(work, Ok(scored), started);
                }
            }
            // Any of them may be the cause, and a retry would block another replica.
            Err(Failure::DeadlineExceeded { what }) => {
                for work in batch {
                    let what = what.clone();
                    self.respond(work, Err(Failure::DeadlineExceeded { what }), started);
                }
            }
            Err(_) => return batch,
        }
        Vec::new()
    }

    fn respond(&self, work: Work, scored: Result<ScoredRows, Failure>, started: Instant) {
        let replica = ReplicaContext {
            context: &self.context,
            name: &self.deployment,
            local: &self.local,
            replica_slot: &self.replica_slot,
        };
        let has_caller = is_awaited(&work, Instant::now());
        let response = scored.and_then(|scored| replica.respond(&work.request, scored, started, has_caller));
        // Releases the slot in the queue and the memory before the response, so that they are free when the caller sends its next
        // request.
        drop((work.permit, work.request, work.caller));
        // An error means that the caller no longer waits.
        let _ = work.reply.send(response);
    }
}

/// Returns a deadline error to the caller, if it is still there.
fn expire(work: Work) {
    let what = format!("waiting for {}", work.request.loaded.name());
    drop((work.permit, work.request, work.caller));
    // An error means that the caller no longer waits.
    let _ = work.reply.send(Err(Failure::DeadlineExceeded { what }));
}

/// Whether the caller still waits.
fn is_awaited(work: &Work, now: Instant) -> bool {
    !work.reply.is_closed() && now < work.request.deadline
}
