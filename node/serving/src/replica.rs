//! A replica: an actor that scores the requests that are sent to it, each with the version for which it was sent.
//!
//! Requests are processed in FIFO order. Those already queued are batched if the version's cost model predicts that this is
//! faster. Only a model with a high fixed cost waits for more requests; see [`BatchWindow`]. Requests that finish faster than a
//! handoff run inline and never get here, but still hold a queue slot.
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

use super::admission::Permit;
use super::batch_window::{BatchWindow, Decision};
use super::call::{self, ScoredRows};
use super::cost_model::QueuedRequest;
use super::loaded::LoadedVersion;
use super::replica_slot::ReplicaSlot;
use super::replica_table::ServedDeployment;
use super::scoring::{ReplicaContext, ScoreRequest, ScoreResponse};
use super::timeout::CallTimeout;

/// The actor type.
pub(super) struct Replica;

/// The arguments of the actor.
pub(super) struct ReplicaArgs {
    pub(super) context: Context,
    pub(super) deployment: String,
    pub(super) local: Arc<ServedDeployment>,
    pub(super) replica_slot: Arc<ReplicaSlot>,
}

/// The messages to the actor.
#[allow(
    clippy::large_enum_variant,
    reason = "nearly every message is a request, and a box would be one more allocation for it"
)]
pub(super) enum Message {
    /// A request.
    Score(Work),
    /// Scores the next batch. The actor sends this to itself, so that all earlier requests are queued first.
    Next,
    /// Ends the wait for a larger batch.
    Timeout,
}

/// A request to the replica.
pub(super) struct Work {
    /// The rows and the version to score them with.
    pub(super) request: ScoreRequest,
    /// The span of the request, for its log lines.
    pub(super) span: Span,
    /// Its slot in the queue of the replica.
    pub(super) permit: Permit,
    /// The caller, which holds the reserved memory of the inputs until they are dropped.
    pub(super) caller: Caller,
    /// The channel for the response.
    pub(super) reply: RpcReplyPort<Result<ScoreResponse, Failure>>,
}

/// The state of the actor.
pub(super) struct ReplicaState {
    args: ReplicaArgs,
    queue: VecDeque<Work>,
    /// The number of requests at the front of the queue to score individually, because their batch failed.
    unbatched: usize,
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
            args,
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
        }
        if state.queue.is_empty() {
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
        state.score_next_batch().await;
        match state.queue.is_empty() {
            true => Ok(()),
            false => state.schedule(&myself),
        }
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

    /// Scores the next requests in one call.
    async fn score_next_batch(&mut self) {
        let mut batch = self.take_batch();
        let started = Instant::now();
        let Some(deadline) = batch.iter().map(|work| work.request.deadline).max() else {
            return;
        };
        let slot = Arc::clone(&self.args.replica_slot);
        if batch.len() == 1
            && let Some(work) = batch.pop()
        {
            let has_caller = || !work.reply.is_closed();
            let call_timeout = CallTimeout::while_awaited(deadline, &has_caller)
                .with_miss_signal(&slot.missed)
                .strict(work.request.has_fallback);
            let scored = work
                .request
                .score(call_timeout)
                .instrument(work.span.clone())
                .await;
            self.open_window(&work.request.loaded);
            return self.respond(work, scored, started);
        }
        let loaded = Arc::clone(&batch[0].request.loaded);
        let inputs: Vec<&Arc<Frame>> = batch.iter().map(|work| &work.request.input.inputs).collect();
        let has_caller = || batch.iter().any(|work| !work.reply.is_closed());
        let call_timeout = CallTimeout::while_awaited(deadline, &has_caller)
            .with_miss_signal(&slot.missed)
            .strict(batch.iter().any(|work| work.request.has_fallback));
        match call::score(&loaded, &inputs, call_timeout).await {
            Ok(scored) => {
                self.open_window(&loaded);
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
            Err(_) => {
                // A single request may be the cause.
                self.unbatched += batch.len();
                batch
                    .into_iter()
                    .rev()
                    .for_each(|work| self.queue.push_front(work));
            }
        }
    }

    /// Lets the next batch wait for the current callers, unless the last one left requests behind. Must precede the responses, which
    /// release their queue slots.
    fn open_window(&mut self, loaded: &LoadedVersion) {
        if self.queue.is_empty()
            && loaded.is_batchable()
            && let Some(cost) = loaded.cost_model().high_fixed_cost()
        {
            let callers = self.args.replica_slot.admission.waiting() as usize;
            self.window.open(callers, cost, Instant::now());
        }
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

    fn respond(&self, work: Work, scored: Result<ScoredRows, Failure>, started: Instant) {
        let replica = ReplicaContext {
            context: &self.args.context,
            name: &self.args.deployment,
            local: &self.args.local,
            replica_slot: &self.args.replica_slot,
        };
        let has_caller = is_awaited(&work, Instant::now());
        let response =
            scored.and_then(|scored| replica.respond(&work.request, scored, (started, has_caller)));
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
