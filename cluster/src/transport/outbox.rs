//! Bounded send queues for one peer and lane. Three priorities let votes and heartbeats overtake data. Heartbeats are coalesced
//! across groups without delaying other messages.

use std::sync::Arc;
use std::time::Duration;

use covey_proto::peer::v1::envelope::Body;
use covey_state::GroupId;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use tokio::time::{Instant, timeout_at};

use super::Lane;
use crate::config::HostConfig;

/// Maximum messages per frame, enough for the heartbeats of a thousand groups.
const FRAME_MESSAGES_MAX: usize = 1_024;

/// Which queue a message waits in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Priority {
    /// Votes, handovers of leadership, and messages that a reader waits for: small, and a late one costs an election or a read.
    Urgent,
    /// Periodic heartbeats: small, and delayed by a few milliseconds so that those of all groups share a frame.
    Beat,
    /// Entries.
    Data,
}

/// Why a message got no response.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum CallError {
    /// The queue is full.
    #[error("outbox is full: {messages} messages or {bytes} bytes queued")]
    Full {
        /// The message limit.
        messages: usize,
        /// Queued bytes.
        bytes: usize,
    },
    /// The peer cannot be reached, or the stream to it broke.
    #[error("peer is not reachable: {reason}")]
    Unreachable {
        /// The cause.
        reason: String,
    },
}

impl CallError {
    fn closed() -> Self {
        Self::Unreachable {
            reason: "its link is closed".to_owned(),
        }
    }
}

/// A message that is ready to be queued.
#[derive(Debug)]
pub(crate) struct Letter {
    pub(crate) group: GroupId,
    pub(crate) body: Body,
    /// Creation time. Ages in the message are relative to it.
    pub(crate) written_at: Instant,
    /// Its size on the wire.
    pub(crate) bytes: usize,
}

impl Letter {
    pub(crate) fn new(group: GroupId, body: Body) -> Self {
        Self {
            group,
            written_at: Instant::now(),
            bytes: body.encoded_len(),
            body,
        }
    }
}

/// A queued message and its reply channel.
pub(crate) struct Call {
    pub(crate) letter: Letter,
    pub(crate) answer: oneshot::Sender<Result<Body, CallError>>,
    /// Its share of the byte budget. Votes and heartbeats need none.
    _room: Option<OwnedSemaphorePermit>,
}

impl Call {
    /// Whether the caller is still waiting. If not, its data was resent or abandoned and is dropped.
    fn is_awaited(&self) -> bool {
        !self.answer.is_closed()
    }

    /// Returns an error to the caller.
    pub(crate) fn fail(self, reason: &str) {
        // An error means that the caller has timed out.
        let _ = self.answer.send(Err(CallError::Unreachable {
            reason: reason.to_owned(),
        }));
    }
}

/// The pending response to one message.
#[derive(Debug)]
pub(crate) struct Answer {
    answered: oneshot::Receiver<Result<Body, CallError>>,
    /// On the large lane: when it last made progress.
    moved: Option<watch::Receiver<Instant>>,
}

impl Answer {
    /// Waits for the response without a timeout.
    pub(crate) async fn wait(self) -> Result<Body, CallError> {
        self.answered.await.unwrap_or_else(|_| Err(CallError::closed()))
    }

    /// Waits up to `patience` for the response, or returns `None`. On the large lane, any progress resets the timeout, so a slow
    /// link is not mistaken for a dead peer.
    pub(crate) async fn within(mut self, patience: Duration) -> Option<Result<Body, CallError>> {
        let mut until = Instant::now() + patience;
        loop {
            if let Ok(answer) = timeout_at(until, &mut self.answered).await {
                return Some(answer.unwrap_or_else(|_| Err(CallError::closed())));
            }
            let moved = self.moved.as_ref().map(|moved| *moved.borrow() + patience);
            until = moved.filter(|later| *later > until)?;
        }
    }
}

/// The sending end. Clones share the queues.
#[derive(Debug, Clone)]
pub(crate) struct Outbox {
    urgent: mpsc::Sender<Call>,
    beats: mpsc::Sender<Call>,
    data: mpsc::Sender<Call>,
    /// One permit per byte of queued data.
    room: Arc<Semaphore>,
    moved: Option<watch::Receiver<Instant>>,
    messages_max: usize,
    bytes_max: u32,
}

/// The receiving end, from which the link takes the messages.
pub(crate) struct Inbox {
    urgent: mpsc::Receiver<Call>,
    beats: mpsc::Receiver<Call>,
    data: mpsc::Receiver<Call>,
    /// True while heartbeats are held back.
    held: watch::Receiver<bool>,
    /// A heartbeat that was dequeued just as coalescing began.
    early: Option<Call>,
    frame_bytes_max: usize,
    moved: watch::Sender<Instant>,
}

/// An empty outbox, whose heartbeats wait while `held` is true.
pub(crate) fn outbox(config: &HostConfig, lane: Lane, held: watch::Receiver<bool>) -> (Outbox, Inbox) {
    let (urgent, urgent_inbox) = mpsc::channel(config.outbox_messages_max);
    let (beats, beats_inbox) = mpsc::channel(config.outbox_messages_max);
    let (data, data_inbox) = mpsc::channel(config.outbox_messages_max);
    let bytes_max = u32::try_from(config.outbox_bytes_max).unwrap_or(u32::MAX);
    let moved = watch::Sender::new(Instant::now());
    let outbox = Outbox {
        urgent,
        beats,
        data,
        room: Arc::new(Semaphore::new(bytes_max as usize)),
        moved: (lane == Lane::Large).then(|| moved.subscribe()),
        messages_max: config.outbox_messages_max,
        bytes_max,
    };
    let inbox = Inbox {
        urgent: urgent_inbox,
        beats: beats_inbox,
        data: data_inbox,
        held,
        early: None,
        frame_bytes_max: lane.frame_bytes_max(),
        moved,
    };
    (outbox, inbox)
}

impl Outbox {
    /// Queues a message, or rejects it if the queue is full.
    pub(crate) fn push(&self, priority: Priority, letter: Letter) -> Result<Answer, CallError> {
        let (queue, room) = match priority {
            Priority::Urgent => (&self.urgent, None),
            Priority::Beat => (&self.beats, None),
            Priority::Data => {
                let room = Arc::clone(&self.room).try_acquire_many_owned(self.share(&letter));
                (&self.data, Some(room.map_err(|_| self.full())?))
            }
        };
        let (call, answer) = self.call(letter, room);
        queue.try_send(call).map_err(|refused| match refused {
            mpsc::error::TrySendError::Full(_) => self.full(),
            mpsc::error::TrySendError::Closed(_) => CallError::closed(),
        })?;
        Ok(answer)
    }

    /// Queues data, waiting for capacity if necessary.
    pub(crate) async fn push_data(&self, letter: Letter) -> Result<Answer, CallError> {
        let room = Arc::clone(&self.room).acquire_many_owned(self.share(&letter));
        let room = room.await.expect("the semaphore is never closed");
        let (call, answer) = self.call(letter, Some(room));
        let queued = self.data.send(call).await;
        queued.map(|()| answer).map_err(|_| CallError::closed())
    }

    fn call(&self, letter: Letter, room: Option<OwnedSemaphorePermit>) -> (Call, Answer) {
        let (answer, answered) = oneshot::channel();
        let call = Call {
            letter,
            answer,
            _room: room,
        };
        let moved = self.moved.clone();
        (call, Answer { answered, moved })
    }

    /// A message's cost against the byte budget. An oversized message takes the whole budget, so it can be sent once the queue is
    /// empty.
    fn share(&self, letter: &Letter) -> u32 {
        u32::try_from(letter.bytes)
            .unwrap_or(u32::MAX)
            .min(self.bytes_max)
    }

    fn full(&self) -> CallError {
        CallError::Full {
            messages: self.messages_max,
            bytes: self.bytes_max as usize - self.room.available_permits(),
        }
    }
}

impl Inbox {
    /// Waits for messages and takes as many as fit into one frame, urgent ones first; `None` once the outbox is dropped. No
    /// message is lost if the call is cancelled.
    pub(crate) async fn next(&mut self) -> Option<Vec<Call>> {
        let first = self.first().await?;
        let mut bytes = first.letter.bytes;
        let mut calls = vec![first];
        while calls.len() < FRAME_MESSAGES_MAX && bytes < self.frame_bytes_max {
            let Some(call) = self.another() else { break };
            bytes += call.letter.bytes;
            calls.push(call);
        }
        Some(calls)
    }

    /// Records that the connection accepted a frame or delivered a response.
    pub(crate) fn moved(&self) {
        self.moved.send_replace(Instant::now());
    }

    async fn first(&mut self) -> Option<Call> {
        loop {
            let held = *self.held.borrow_and_update();
            if !held && let Some(early) = self.early.take() {
                return Some(early);
            }
            tokio::select! {
                biased;
                Some(call) = self.urgent.recv() => return Some(call),
                Some(call) = self.beats.recv(), if !held => {
                    if !*self.held.borrow() {
                        return Some(call);
                    }
                    self.early = Some(call);
                }
                Some(call) = self.data.recv() => if call.is_awaited() {
                    return Some(call);
                },
                // An error means that the host, which owns the sender, is gone.
                changed = self.held.changed(), if held => if changed.is_err() {
                    return None;
                },
                else => return None,
            }
        }
    }

    /// The next message for the same frame.
    fn another(&mut self) -> Option<Call> {
        let urgent = self.urgent.try_recv().ok();
        let beat = || {
            if *self.held.borrow() {
                return None;
            }
            self.early.take().or_else(|| self.beats.try_recv().ok())
        };
        urgent.or_else(beat).or_else(|| {
            let mut queued = std::iter::from_fn(|| self.data.try_recv().ok());
            queued.find(Call::is_awaited)
        })
    }
}

#[cfg(test)]
mod tests;
