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
    Heartbeat,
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
pub(crate) struct OutboundMessage {
    pub(crate) group: GroupId,
    pub(crate) body: Body,
    /// Creation time. Ages in the message are relative to it.
    pub(crate) created_at: Instant,
    /// Its size on the wire.
    pub(crate) bytes: usize,
}

impl OutboundMessage {
    pub(crate) fn new(group: GroupId, body: Body) -> Self {
        Self {
            group,
            created_at: Instant::now(),
            bytes: body.encoded_len(),
            body,
        }
    }
}

/// A queued message and its reply channel.
pub(crate) struct Call {
    pub(crate) message: OutboundMessage,
    pub(crate) reply: oneshot::Sender<Result<Body, CallError>>,
    /// Its share of the byte budget. Votes and heartbeats need none.
    _permit: Option<OwnedSemaphorePermit>,
}

impl Call {
    /// Whether the caller is still waiting. If not, its data was resent or abandoned and is dropped.
    fn is_awaited(&self) -> bool {
        !self.reply.is_closed()
    }

    /// Returns an error to the caller.
    pub(crate) fn fail(self, reason: &str) {
        // An error means that the caller has timed out.
        let _ = self.reply.send(Err(CallError::Unreachable {
            reason: reason.to_owned(),
        }));
    }
}

/// The pending response to one message.
#[derive(Debug)]
pub(crate) struct ResponseHandle {
    receiver: oneshot::Receiver<Result<Body, CallError>>,
    /// On the large lane: when it last made progress.
    last_progress: Option<watch::Receiver<Instant>>,
}

impl ResponseHandle {
    /// Waits for the response without a timeout.
    pub(crate) async fn wait(self) -> Result<Body, CallError> {
        self.receiver.await.unwrap_or_else(|_| Err(CallError::closed()))
    }

    /// Waits up to `timeout` for the response, or returns `None`. On the large lane, any progress resets the timeout, so a slow
    /// link is not mistaken for a dead peer.
    pub(crate) async fn wait_timeout(mut self, timeout: Duration) -> Option<Result<Body, CallError>> {
        let mut until = Instant::now() + timeout;
        loop {
            if let Ok(response) = timeout_at(until, &mut self.receiver).await {
                return Some(response.unwrap_or_else(|_| Err(CallError::closed())));
            }
            let last_progress = self
                .last_progress
                .as_ref()
                .map(|last_progress| *last_progress.borrow() + timeout);
            until = last_progress.filter(|later| *later > until)?;
        }
    }
}

/// The sending end. Clones share the queues.
#[derive(Debug, Clone)]
pub(crate) struct Outbox {
    urgent: mpsc::Sender<Call>,
    heartbeats: mpsc::Sender<Call>,
    data: mpsc::Sender<Call>,
    /// One permit per byte of queued data.
    budget: Arc<Semaphore>,
    last_progress: Option<watch::Receiver<Instant>>,
    messages_max: usize,
    bytes_max: u32,
}

/// The receiving end, from which the link takes the messages.
pub(crate) struct Inbox {
    urgent: mpsc::Receiver<Call>,
    heartbeats: mpsc::Receiver<Call>,
    data: mpsc::Receiver<Call>,
    /// True while heartbeats are held back.
    held: watch::Receiver<bool>,
    /// A heartbeat that was dequeued just as coalescing began.
    early: Option<Call>,
    frame_bytes_max: usize,
    last_progress: watch::Sender<Instant>,
}

/// An empty outbox, whose heartbeats wait while `held` is true.
pub(crate) fn outbox(config: &HostConfig, lane: Lane, held: watch::Receiver<bool>) -> (Outbox, Inbox) {
    let (urgent, urgent_inbox) = mpsc::channel(config.outbox_messages_max);
    let (heartbeats, heartbeats_inbox) = mpsc::channel(config.outbox_messages_max);
    let (data, data_inbox) = mpsc::channel(config.outbox_messages_max);
    let bytes_max = u32::try_from(config.outbox_bytes_max).unwrap_or(u32::MAX);
    let last_progress = watch::Sender::new(Instant::now());
    let outbox = Outbox {
        urgent,
        heartbeats,
        data,
        budget: Arc::new(Semaphore::new(bytes_max as usize)),
        last_progress: (lane == Lane::Large).then(|| last_progress.subscribe()),
        messages_max: config.outbox_messages_max,
        bytes_max,
    };
    let inbox = Inbox {
        urgent: urgent_inbox,
        heartbeats: heartbeats_inbox,
        data: data_inbox,
        held,
        early: None,
        frame_bytes_max: lane.frame_bytes_max(),
        last_progress,
    };
    (outbox, inbox)
}

impl Outbox {
    /// Queues a message, or rejects it if the queue is full.
    pub(crate) fn push(
        &self,
        priority: Priority,
        message: OutboundMessage,
    ) -> Result<ResponseHandle, CallError> {
        let (queue, permit) = match priority {
            Priority::Urgent => (&self.urgent, None),
            Priority::Heartbeat => (&self.heartbeats, None),
            Priority::Data => {
                let permit = Arc::clone(&self.budget).try_acquire_many_owned(self.cost(&message));
                (&self.data, Some(permit.map_err(|_| self.full())?))
            }
        };
        let (call, response) = self.call(message, permit);
        queue.try_send(call).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => self.full(),
            mpsc::error::TrySendError::Closed(_) => CallError::closed(),
        })?;
        Ok(response)
    }

    /// Queues data, waiting for capacity if necessary.
    pub(crate) async fn push_data(&self, message: OutboundMessage) -> Result<ResponseHandle, CallError> {
        let permit = Arc::clone(&self.budget).acquire_many_owned(self.cost(&message));
        let permit = permit.await.expect("the semaphore is never closed");
        let (call, response) = self.call(message, Some(permit));
        let queued = self.data.send(call).await;
        queued.map(|()| response).map_err(|_| CallError::closed())
    }

    fn call(&self, message: OutboundMessage, permit: Option<OwnedSemaphorePermit>) -> (Call, ResponseHandle) {
        let (reply, receiver) = oneshot::channel();
        let call = Call {
            message,
            reply,
            _permit: permit,
        };
        let last_progress = self.last_progress.clone();
        (
            call,
            ResponseHandle {
                receiver,
                last_progress,
            },
        )
    }

    /// A message's cost against the byte budget. An oversized message takes the whole budget, so it can be sent once the queue is
    /// empty.
    fn cost(&self, message: &OutboundMessage) -> u32 {
        u32::try_from(message.bytes)
            .unwrap_or(u32::MAX)
            .min(self.bytes_max)
    }

    fn full(&self) -> CallError {
        CallError::Full {
            messages: self.messages_max,
            bytes: self.bytes_max as usize - self.budget.available_permits(),
        }
    }
}

impl Inbox {
    /// Waits for messages and takes as many as fit into one frame, urgent ones first; `None` once the outbox is dropped. No
    /// message is lost if the call is cancelled.
    pub(crate) async fn next(&mut self) -> Option<Vec<Call>> {
        let mut calls = vec![self.first().await?];
        self.fill(&mut calls);
        Some(calls)
    }

    /// Adds the queued messages that fit into the same frame.
    pub(crate) fn fill(&mut self, calls: &mut Vec<Call>) {
        let mut bytes: usize = calls.iter().map(|call| call.message.bytes).sum();
        while calls.len() < FRAME_MESSAGES_MAX && bytes < self.frame_bytes_max {
            let Some(call) = self.try_next() else { break };
            bytes += call.message.bytes;
            calls.push(call);
        }
    }

    /// Records that the connection accepted a frame or delivered a response.
    pub(crate) fn record_progress(&self) {
        self.last_progress.send_replace(Instant::now());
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
                Some(call) = self.heartbeats.recv(), if !held => {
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
    fn try_next(&mut self) -> Option<Call> {
        let urgent = self.urgent.try_recv().ok();
        let heartbeat = || {
            if *self.held.borrow() {
                return None;
            }
            self.early.take().or_else(|| self.heartbeats.try_recv().ok())
        };
        urgent.or_else(heartbeat).or_else(|| {
            let mut queued = std::iter::from_fn(|| self.data.try_recv().ok());
            queued.find(Call::is_awaited)
        })
    }
}

#[cfg(test)]
mod tests;
