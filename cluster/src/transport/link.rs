//! One stream to a peer. It connects when there is something to send, and reconnects with jitter after a failure.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use covey_proto::metadata::FENCED;
use covey_proto::peer::v1::envelope::Body;
use covey_proto::peer::v1::{Echo, Envelope, Frame};
use covey_proto::retry::RetryPolicy;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use super::PeerClient;
use super::lane::Lane;
use super::outbox::{Call, CallError, Inbox, OutboundMessage};
use crate::config::HostConfig;
use crate::identity::Peer;
use crate::metrics::HostMetrics;
use crate::recovery::fence::Fence;
use crate::replication::round_scheduler::RoundScheduler;

/// Frames buffered between the link and the connection. Kept small, because priorities no longer apply there.
const FRAME_BUFFER: usize = 2;

/// The state of a link's task.
pub(super) struct LinkTask {
    pub(super) peer: Peer,
    pub(super) lane: Lane,
    pub(super) client: PeerClient,
    pub(super) inbox: Inbox,
    pub(super) rounds: Arc<RoundScheduler>,
    pub(super) config: Arc<HostConfig>,
    pub(super) metrics: HostMetrics,
    pub(super) fence: Arc<Fence>,
}

/// An open stream.
struct Session {
    frames: mpsc::Sender<Frame>,
    replies: Streaming<Frame>,
}

/// How a session ended.
enum SessionEnd {
    /// The host has dropped the link.
    LinkDropped,
    /// The stream failed. `had_response` is set if it delivered a response first.
    Broken { reason: String, had_response: bool },
}

impl LinkTask {
    /// Serves the link until its outbox is dropped.
    pub(super) async fn run(mut self) {
        let mut backoff = RetryPolicy::new(self.config.retry_min, self.config.retry_max).backoff();
        let mut is_down = false;
        while let Some(calls) = self.inbox.next().await {
            let reason = match self.connect().await {
                Ok(session) => {
                    self.log_reachable(&mut is_down);
                    match self.serve(session, calls).await {
                        SessionEnd::LinkDropped => return,
                        SessionEnd::Broken { reason, had_response } => {
                            if had_response {
                                backoff.reset();
                            }
                            reason
                        }
                    }
                }
                Err(reason) => {
                    calls.into_iter().for_each(|call| call.fail(&reason));
                    reason
                }
            };
            self.log_unreachable(&mut is_down, &reason);
            self.reject_until(Instant::now() + backoff.next_delay(), &reason)
                .await;
        }
    }

    /// Logs once that the peer cannot be reached. Only the lane of small messages warns, for both lanes.
    fn log_unreachable(&self, is_down: &mut bool, reason: &str) {
        if !std::mem::replace(is_down, true) && self.lane == Lane::Small {
            tracing::warn!(peer = %self.peer, reason, "a node cannot be reached; retrying");
        } else {
            tracing::debug!(peer = %self.peer, reason, "a stream to a peer is down");
        }
    }

    /// Logs that the peer can be reached again.
    fn log_reachable(&self, is_down: &mut bool) {
        if std::mem::take(is_down) && self.lane == Lane::Small {
            tracing::info!(peer = %self.peer, "a node can be reached again");
        }
    }

    async fn connect(&mut self) -> Result<Session, String> {
        let (frames, outgoing) = mpsc::channel(FRAME_BUFFER);
        let opening = self.client.exchange(ReceiverStream::new(outgoing));
        match tokio::time::timeout(self.config.connect_timeout, opening).await {
            Err(_) => Err(format!(
                "no connection to {} within {:?}",
                self.peer, self.config.connect_timeout
            )),
            Ok(Err(status)) => {
                if status.metadata().contains_key(FENCED) {
                    self.fence.revoke();
                }
                Err(format!("{} rejected the stream: {}", self.peer, status.message()))
            }
            Ok(Ok(response)) => {
                self.metrics
                    .connections
                    .with_label_values(&[&self.peer.node.to_string()])
                    .inc();
                Ok(Session {
                    frames,
                    replies: response.into_inner(),
                })
            }
        }
    }

    /// Sends the messages from the outbox and dispatches the responses, until the outbox is dropped or the stream breaks.
    async fn serve(&mut self, session: Session, first: Vec<Call>) -> SessionEnd {
        let Session { frames, mut replies } = session;
        let label = self.peer.node.to_string();
        let messages_sent = self.metrics.messages_sent.with_label_values(&[&label]);
        let frames_sent = self.metrics.frames_sent.with_label_values(&[&label]);
        let mut pending = Pending::default();
        let mut next = Some(first);
        let mut had_response = false;
        let reason = loop {
            if let Some(mut calls) = next.take() {
                if self.rounds.active() > 1 {
                    // The other groups of the batch are about to queue their messages.
                    tokio::task::yield_now().await;
                    self.inbox.fill(&mut calls);
                }
                messages_sent.inc_by(calls.len() as u64);
                frames_sent.inc();
                if frames.send(pending.frame(calls)).await.is_err() {
                    break "the connection closed".to_owned();
                }
                self.inbox.record_progress();
            }
            tokio::select! {
                biased;
                reply = replies.message() => match reply {
                    Ok(Some(frame)) => {
                        had_response = true;
                        self.inbox.record_progress();
                        pending.complete(frame);
                    }
                    Ok(None) => break "the peer ended the stream".to_owned(),
                    Err(status) => break status.message().to_owned(),
                },
                calls = next_sendable(&frames, &mut self.inbox) => match calls {
                    Some(calls) => next = Some(calls),
                    None => return SessionEnd::LinkDropped,
                },
            }
        };
        pending.fail(&reason);
        SessionEnd::Broken { reason, had_response }
    }

    /// Fails all calls with `reason` until it is time to reconnect.
    async fn reject_until(&mut self, until: Instant, reason: &str) {
        loop {
            tokio::select! {
                biased;
                // sleep: backoff between connection attempts.
                () = tokio::time::sleep_until(until) => return,
                calls = self.inbox.next() => match calls {
                    Some(calls) => calls.into_iter().for_each(|call| call.fail(reason)),
                    None => return,
                },
            }
        }
    }
}

/// Waits for connection capacity before dequeuing, so that priorities apply as late as possible.
async fn next_sendable(frames: &mpsc::Sender<Frame>, inbox: &mut Inbox) -> Option<Vec<Call>> {
    // If the connection is closed, the stream of replies reports it.
    let _permit = frames.reserve().await;
    inbox.next().await
}

/// In-flight requests.
#[derive(Default)]
struct Pending {
    correlation: u64,
    /// The peer's latest timestamp and its arrival time.
    stamp: Option<(u64, Instant)>,
    waiting: HashMap<u64, oneshot::Sender<Result<Body, CallError>>>,
}

/// Number of requests between sweeps for canceled ones.
const SWEEP_INTERVAL: u64 = 1_024;

impl Pending {
    /// Numbers the messages and remembers their callers.
    fn frame(&mut self, calls: Vec<Call>) -> Frame {
        let envelopes = calls
            .into_iter()
            .map(|call| {
                self.correlation += 1;
                if self.correlation.is_multiple_of(SWEEP_INTERVAL) {
                    self.waiting.retain(|_, reply| !reply.is_closed());
                }
                let OutboundMessage {
                    group,
                    mut body,
                    created_at: written_at,
                    ..
                } = call.message;
                let age = match &mut body {
                    Body::Append(request) => request.quorum_age_ms.as_mut(),
                    Body::IdleHeartbeat(request) => Some(&mut request.delay_ms),
                    _ => None,
                };
                if let Some(age) = age {
                    // The age was taken when the message was written, so the time since then is added.
                    *age = age.saturating_add(whole_ms(written_at.elapsed()) + 1);
                }
                self.waiting.insert(self.correlation, call.reply);
                Envelope {
                    group: group.get(),
                    correlation: self.correlation,
                    body: Some(body),
                }
            })
            .collect();
        Frame {
            envelopes,
            stamp_ms: None,
            echo: self.stamp.map(|(stamp_ms, at)| Echo {
                stamp_ms,
                held_ms: whole_ms(at.elapsed()),
            }),
        }
    }

    fn complete(&mut self, frame: Frame) {
        self.stamp = frame.stamp_ms.map(|stamp| (stamp, Instant::now())).or(self.stamp);
        for envelope in frame.envelopes {
            if let (Some(reply), Some(body)) = (self.waiting.remove(&envelope.correlation), envelope.body) {
                // An error means that the caller has timed out.
                let _ = reply.send(Ok(body));
            }
        }
    }

    fn fail(self, reason: &str) {
        for reply in self.waiting.into_values() {
            let _ = reply.send(Err(CallError::Unreachable {
                reason: reason.to_owned(),
            }));
        }
    }
}

fn whole_ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX / 2)
}
