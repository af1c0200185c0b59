//! A replica: an actor that scores the requests that are sent to it, each with the version for which it was sent.
//!
//! Requests are processed in FIFO order. Those already queued are batched if the version's cost model predicts that this is
//! faster; a batch never waits for more requests. Requests that finish faster than a handoff run inline and never get here, but
//! still hold a queue slot.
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
use super::call::{self, Scored};
use super::pace::Waiting;
use super::patience::Patience;
use super::question::{Answered, Asked, Place};
use super::replica_slot::ReplicaSlot;
use super::replica_table::ServedDeployment;

/// The actor type.
pub(super) struct Replica;

/// The arguments of the actor.
pub(super) struct Start {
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
}

/// A request to the replica.
pub(super) struct Work {
    /// The rows and the version to score them with.
    pub(super) asked: Asked,
    /// The span of the request, for its log lines.
    pub(super) span: Span,
    /// Its slot in the queue of the replica.
    pub(super) permit: Permit,
    /// The caller, which holds the reserved memory of the inputs until they are dropped.
    pub(super) caller: Caller,
    /// The channel for the response.
    pub(super) reply: RpcReplyPort<Result<Answered, Failure>>,
}

/// The state of the actor.
pub(super) struct Kept {
    start: Start,
    waiting: VecDeque<Work>,
    /// The number of requests at the front of the queue to score individually, because their batch failed.
    suspects: usize,
    /// Whether [`Message::Next`] is pending.
    is_called: bool,
}

impl Actor for Replica {
    type Msg = Message;
    type State = Kept;
    type Arguments = Start;

    async fn pre_start(&self, _myself: ActorRef<Message>, start: Start) -> Result<Kept, ActorProcessingErr> {
        // Create the counter before its first event.
        let measured = &start.context.metrics.serving;
        start.local.counters.cache_hits(measured, &start.deployment);
        Ok(Kept {
            start,
            waiting: VecDeque::new(),
            suspects: 0,
            is_called: false,
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<Message>,
        message: Message,
        kept: &mut Kept,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            Message::Score(work) => {
                kept.waiting.push_back(work);
                // If other requests hold queue slots, they may already be in the mailbox.
                if kept.is_called || kept.start.replica_slot.admission.waiting() > 1 {
                    return kept.call(&myself);
                }
            }
            Message::Next => kept.is_called = false,
        }
        fail::fail_point!("serving::score");
        kept.next().await;
        match kept.waiting.is_empty() {
            true => Ok(()),
            false => kept.call(&myself),
        }
    }
}

impl Kept {
    fn call(&mut self, myself: &ActorRef<Message>) -> Result<(), ActorProcessingErr> {
        if !self.is_called {
            cast!(myself, Message::Next)?;
            self.is_called = true;
        }
        Ok(())
    }

    /// Scores the next requests in one call.
    async fn next(&mut self) {
        let mut group = self.take_group();
        let begun = Instant::now();
        let Some(until) = group.iter().map(|work| work.asked.deadline).max() else {
            return;
        };
        let slot = Arc::clone(&self.start.replica_slot);
        if group.len() == 1
            && let Some(work) = group.pop()
        {
            let is_wanted = || !work.reply.is_closed();
            let patience = Patience::while_wanted(until, &is_wanted)
                .with_others(&slot.missed)
                .strict(work.asked.has_fallback);
            let scored = work.asked.score(patience).instrument(work.span.clone()).await;
            return self.answer(work, scored, begun);
        }
        let loaded = Arc::clone(&group[0].asked.loaded);
        let inputs: Vec<&Arc<Frame>> = group.iter().map(|work| &work.asked.question.inputs).collect();
        let is_wanted = || group.iter().any(|work| !work.reply.is_closed());
        let patience = Patience::while_wanted(until, &is_wanted)
            .with_others(&slot.missed)
            .strict(group.iter().any(|work| work.asked.has_fallback));
        match call::score(&loaded, &inputs, patience).await {
            Ok(scored) => {
                for (work, scored) in group.into_iter().zip(scored) {
                    self.answer(work, Ok(scored), begun);
                }
            }
            // Any of them may be the cause, and a retry would block another replica.
            Err(Failure::DeadlineExceeded { what }) => {
                for work in group {
                    let what = what.clone();
                    self.answer(work, Err(Failure::DeadlineExceeded { what }), begun);
                }
            }
            Err(_) => {
                // A single request may be the cause.
                self.suspects += group.len();
                group
                    .into_iter()
                    .rev()
                    .for_each(|work| self.waiting.push_front(work));
            }
        }
    }

    /// Dequeues the next batch, and expires requests whose callers have stopped waiting.
    fn take_group(&mut self) -> Vec<Work> {
        let now = Instant::now();
        while let Some(work) = self.waiting.front() {
            if is_wanted(work, now) {
                break;
            }
            self.waiting.pop_front().into_iter().for_each(give_up);
            self.suspects = self.suspects.saturating_sub(1);
        }
        let Some(first) = self.waiting.front() else {
            return Vec::new();
        };
        let loaded = Arc::clone(&first.asked.loaded);
        if self.suspects > 0 || !loaded.is_row_by_row() || self.waiting.len() == 1 {
            self.suspects = self.suspects.saturating_sub(1);
            return self.waiting.pop_front().into_iter().collect();
        }
        if !self.waiting.iter().all(|work| is_wanted(work, now)) {
            let all = std::mem::take(&mut self.waiting).into_iter();
            let (wanted, late): (VecDeque<Work>, VecDeque<Work>) = all.partition(|work| is_wanted(work, now));
            self.waiting = wanted;
            late.into_iter().for_each(give_up);
        }
        let alike = self
            .waiting
            .iter()
            .take_while(|work| Arc::ptr_eq(&work.asked.loaded, &loaded));
        let alike = alike.map(|work| Waiting {
            rows: work.asked.question.inputs.rows(),
            left: work.asked.deadline.saturating_duration_since(now),
        });
        let alike: Vec<Waiting> = alike.collect();
        let count = loaded.pace().together(&alike);
        self.waiting.drain(..count).collect()
    }

    fn answer(&self, work: Work, scored: Result<Scored, Failure>, begun: Instant) {
        let place = Place {
            context: &self.start.context,
            name: &self.start.deployment,
            local: &self.start.local,
            replica_slot: &self.start.replica_slot,
        };
        let is_wanted = is_wanted(&work, Instant::now());
        let answered = scored.and_then(|scored| place.answer(&work.asked, scored, (begun, is_wanted)));
        // Releases the slot in the queue and the memory before the response, so that they are free when the caller sends its next
        // request.
        drop((work.permit, work.asked, work.caller));
        // An error means that the caller no longer waits.
        let _ = work.reply.send(answered);
    }
}

/// Returns a deadline error to the caller, if it is still there.
fn give_up(work: Work) {
    let what = format!("waiting for {}", work.asked.loaded.name());
    drop((work.permit, work.asked, work.caller));
    // An error means that the caller no longer waits.
    let _ = work.reply.send(Err(Failure::DeadlineExceeded { what }));
}

/// Whether the caller still waits.
fn is_wanted(work: &Work, now: Instant) -> bool {
    !work.reply.is_closed() && now < work.asked.deadline
}
