//! Server side of a peer's stream: dispatches each message to its group and returns the responses.
//!
//! Messages are queued in arrival order. Each response waits for the disk independently, so a slow group delays no other.
//! Heartbeat responses need no disk, and are briefly coalesced so that they leave in one frame, as they arrived. The other
//! responses to a frame share one task, and leave together if one sync completes them.

use std::future::Future;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use covey_proto::peer::v1::envelope::Body;
use covey_proto::peer::v1::{
    AppendRequest, Echo, Envelope, Frame, ProposeRequest, ReadIndexRequest, Refusal,
};
use covey_state::{GroupId, NodeId};
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, Stream, StreamExt as _};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};
use tracing::Instrument;

use super::outcome::{propose_reply, read_index_reply};
use super::{TIMEOUT_MAX, deadline_after, with_deadline};
use crate::codec;
use crate::error::{Error, chain};
use crate::forward::Outcome;
use crate::host::{Inner, respond_to_idle_heartbeat};
use crate::replica::Replica;

/// Maximum response batches per frame.
const FRAME_BATCHES_MAX: usize = 256;

/// How long heartbeat responses are coalesced. Kept short, because a reader may be waiting for one.
const COALESCE_WINDOW: Duration = Duration::from_millis(5);

/// Serves the stream in a task; the returned stream yields the responses.
pub(super) fn start(
    inner: Arc<Inner>,
    from: NodeId,
    incoming: Streaming<Frame>,
) -> impl Stream<Item = Result<Frame, Status>> + Send {
    // One slot per in-flight request, so a response never waits for capacity.
    let requests_max = inner.config.peer_requests_max;
    let (responses, outgoing) = mpsc::channel(requests_max);
    let requests = Arc::new(Semaphore::new(requests_max));
    let forwarded = Arc::new(Semaphore::new(inner.config.peer_forwarded_max));
    let opened = Instant::now();
    let frames_sent = inner
        .metrics
        .response_frames_sent
        .with_label_values(&[&from.to_string()]);
    tokio::spawn(serve(
        StreamHandler {
            inner,
            from,
            opened,
            responses,
            requests,
            forwarded,
        },
        incoming,
    ));
    ReceiverStream::new(outgoing)
        .ready_chunks(FRAME_BATCHES_MAX)
        .map(move |batches: Vec<Vec<Envelope>>| {
            frames_sent.inc();
            Ok(Frame {
                envelopes: batches.into_iter().flatten().collect(),
                stamp_ms: Some(u64::try_from(opened.elapsed().as_millis()).unwrap_or(u64::MAX)),
                echo: None,
            })
        })
}

/// Per-stream state.
struct StreamHandler {
    inner: Arc<Inner>,
    from: NodeId,
    /// When the stream was opened; its timestamps are relative to this.
    opened: Instant,
    responses: mpsc::Sender<Vec<Envelope>>,
    requests: Arc<Semaphore>,
    forwarded: Arc<Semaphore>,
}

/// A pending response and its request's permit.
type PendingResponse = BoxFuture<'static, (Envelope, OwnedSemaphorePermit)>;

/// The pending responses to one frame.
#[derive(Default)]
struct FrameResponses {
    heartbeats: FuturesUnordered<PendingResponse>,
    others: FuturesUnordered<PendingResponse>,
}

async fn serve(handler: StreamHandler, mut incoming: Streaming<Frame>) {
    let mut closing = handler.inner.closing();
    loop {
        let frame = tokio::select! {
            biased;
            _ = closing.wait_for(|closing| *closing) => return,
            () = handler.responses.closed() => return,
            frame = incoming.message() => frame,
        };
        match frame {
            // The stream may have been opened before the peer was fenced.
            Ok(Some(_)) if handler.inner.transport.fence.contains(handler.from) => return,
            Ok(Some(frame)) => {
                let mut pending = FrameResponses::default();
                let sent_after = frame.echo.map(|echo| handler.earliest_send_time(echo));
                for envelope in frame.envelopes {
                    if handler.requests.available_permits() == 0 {
                        // Pending responses hold permits that other requests need.
                        handler.flush(&mut pending);
                    }
                    handler.dispatch(envelope, sent_after, &mut pending).await;
                }
                handler.flush(&mut pending);
            }
            Ok(None) => return,
            Err(status) => {
                tracing::debug!(peer = %handler.from, reason = status.message(), "peer stream failed");
                return;
            }
        }
    }
}

impl StreamHandler {
    /// The earliest time at which the frame with this echo can have been sent.
    fn earliest_send_time(&self, echo: Echo) -> Instant {
        let since = Duration::from_millis(echo.stamp_ms.saturating_add(echo.held_ms));
        // A peer whose clock runs faster than ours must not make it seem that the frame comes from the future.
        Instant::now().min(self.opened + since.min(TIMEOUT_MAX * 365))
    }

    /// Responds to a proposal when it is committed, in a separate task. The group limits the number of waiting proposals, and the
    /// node their bytes. They take no permits from the consensus messages, because a proposal may be waiting for one of these.
    fn propose(&self, group: u64, correlation: u64, request: ProposeRequest) {
        let admitted = self.inner.admission.admit(request.entry.len());
        let replica = self.inner.replica(GroupId::new(group));
        let span = tracing::info_span!("proposal", id = %request.request, group, from = %self.from);
        let proposed = async move {
            let outcome = match (admitted, replica) {
                (Err(busy), _) => Outcome::Busy(busy),
                (Ok(_permit), Some(replica)) => {
                    with_deadline(deadline_after(request.timeout_ms), replica.propose(request.entry)).await
                }
                (Ok(_), None) => Outcome::NotHosted,
            };
            tracing::debug!("forwarded proposal completed");
            Body::ProposeReply(propose_reply(outcome))
        };
        self.spawn_response(group, correlation, proposed.instrument(span));
    }

    /// Responds to a read index request when the leader is confirmed, in a separate task. The group limits the number of
    /// waiting reads.
    fn read_index(&self, group: u64, correlation: u64, request: ReadIndexRequest) {
        let replica = self.inner.replica(GroupId::new(group));
        self.spawn_response(group, correlation, async move {
            let outcome = match replica {
                Some(replica) => {
                    with_deadline(deadline_after(request.timeout_ms), replica.confirm_to_follower()).await
                }
                None => Outcome::NotHosted,
            };
            Body::ReadIndexReply(read_index_reply(outcome))
        });
    }

    /// Responds to a forwarded request when `work` completes. If the peer has too many in flight, rejects it instead, provided
    /// that the peer is still reading responses.
    fn spawn_response(
        &self,
        group: u64,
        correlation: u64,
        work: impl Future<Output = Body> + Send + 'static,
    ) {
        let responses = self.responses.clone();
        let envelope = move |body| {
            vec![Envelope {
                group,
                correlation,
                body: Some(body),
            }]
        };
        let Ok(permit) = Arc::clone(&self.forwarded).try_acquire_owned() else {
            let from = self.from.to_string();
            self.inner
                .metrics
                .forwarded_rejected
                .with_label_values(&[&from])
                .inc();
            let reason = "too many in-flight forwarded requests from this peer".to_owned();
            // A full channel means that the peer is not reading responses.
            let _ = responses.try_send(envelope(Body::Refusal(Refusal { reason })));
            return;
        };
        tokio::spawn(async move {
            deliver(&responses, envelope(work.await)).await;
            drop(permit);
        });
    }

    /// Starts the tasks that send the responses collected so far.
    fn flush(&self, pending: &mut FrameResponses) {
        if !pending.heartbeats.is_empty() {
            tokio::spawn(coalesce(
                self.responses.clone(),
                std::mem::take(&mut pending.heartbeats),
            ));
        }
        if !pending.others.is_empty() {
            tokio::spawn(deliver_when_ready(
                self.responses.clone(),
                std::mem::take(&mut pending.others),
            ));
        }
    }

    /// Dispatches a request to its group. A response that has to wait is added to `pending`.
    async fn dispatch(&self, envelope: Envelope, sent_after: Option<Instant>, pending: &mut FrameResponses) {
        let Envelope {
            group,
            correlation,
            body: Some(body),
        } = envelope
        else {
            return;
        };
        let body = match body {
            Body::Propose(request) => return self.propose(group, correlation, request),
            Body::ReadIndex(request) => return self.read_index(group, correlation, request),
            Body::IdleHeartbeat(request) => {
                let body = Some(respond_to_idle_heartbeat(&self.inner, &request, sent_after));
                return deliver(
                    &self.responses,
                    vec![Envelope {
                        group,
                        correlation,
                        body,
                    }],
                )
                .await;
            }
            consensus => consensus,
        };
        let heartbeat = matches!(&body, Body::Append(request) if request.entries.is_empty());
        let permit = Arc::clone(&self.requests)
            .acquire_owned()
            .await
            .expect("the semaphore is never closed");
        let handling = handle(self.inner.replica(GroupId::new(group)), body, sent_after);
        let mut waiting: PendingResponse = async move {
            let body = Some(handling.await);
            let response = Envelope {
                group,
                correlation,
                body,
            };
            (response, permit)
        }
        .boxed();
        // The first poll puts the request into the queue of its group at once, which keeps the order of the stream.
        // Unconstrained, because otherwise an exhausted tokio budget would delay it.
        let first = tokio::task::unconstrained(std::future::poll_fn(|context| {
            Poll::Ready(waiting.poll_unpin(context))
        }));
        match first.await {
            Poll::Ready(response) if heartbeat => {
                pending.heartbeats.push(std::future::ready(response).boxed())
            }
            Poll::Ready((response, _permit)) => deliver(&self.responses, vec![response]).await,
            Poll::Pending if heartbeat => pending.heartbeats.push(waiting),
            Poll::Pending => pending.others.push(waiting),
        }
    }
}

/// Sends each response as soon as it is ready, together with all others that are.
async fn deliver_when_ready(
    responses: mpsc::Sender<Vec<Envelope>>,
    waiting: FuturesUnordered<PendingResponse>,
) {
    let mut batches = waiting.ready_chunks(FRAME_BATCHES_MAX);
    while let Some(ready) = batches.next().await {
        let (ready, _permits): (Vec<_>, Vec<_>) = ready.into_iter().unzip();
        deliver(&responses, ready).await;
    }
}

/// Sends the responses that are ready within [`COALESCE_WINDOW`] as one batch, then the next batch, until all are sent.
async fn coalesce(responses: mpsc::Sender<Vec<Envelope>>, mut waiting: FuturesUnordered<PendingResponse>) {
    while let Some((response, _permit)) = waiting.next().await {
        let mut ready = vec![response];
        let others = async {
            while let Some((response, _permit)) = waiting.next().await {
                ready.push(response);
            }
        };
        // Later responses go into the next batch.
        let _ = tokio::time::timeout(COALESCE_WINDOW, others).await;
        deliver(&responses, ready).await;
    }
}

async fn deliver(responses: &mpsc::Sender<Vec<Envelope>>, batch: Vec<Envelope>) {
    if !batch.is_empty() {
        // An error means that the peer has closed the stream and needs no response.
        let _ = responses.send(batch).await;
    }
}

/// Handles a request.
async fn handle(replica: Option<Arc<Replica>>, body: Body, sent_after: Option<Instant>) -> Body {
    let result = match replica {
        Some(replica) => handle_consensus(&replica, body, sent_after).await,
        None => Err("this node has no running replica of the group".to_owned()),
    };
    result.unwrap_or_else(|reason| Body::Refusal(Refusal { reason }))
}

async fn handle_consensus(
    replica: &Replica,
    body: Body,
    sent_after: Option<Instant>,
) -> Result<Body, String> {
    match body {
        Body::Append(request) => append(replica, request, sent_after).await,
        Body::Vote(request) => {
            // A transferring leader no longer relies on its lease, so there is no need to wait. But a replica on probation may
            // have a stale membership, and must not vote.
            if request.leadership_transfer {
                ensure_admitted(replica)?;
            } else {
                may_vote(replica)?;
            }
            let ballot = replica.quiescence.begin_ballot(request.leadership_transfer);
            let _ballot = ballot.map_err(|held| held.to_string())?;
            let request = codec::vote_request_from(request).map_err(malformed)?;
            let reply = replica.raft.vote(request).await.map_err(|error| chain(&error))?;
            Ok(Body::VoteReply(codec::vote_reply(&reply)))
        }
        Body::PreVote(request) => {
            may_vote(replica)?;
            let allowed = replica.quiescence.check_lease_expired();
            allowed.map_err(|held| held.to_string())?;
            let request = codec::vote_request_from(request).map_err(malformed)?;
            let reply = replica
                .raft
                .pre_vote(request)
                .await
                .map_err(|error| chain(&error))?;
            Ok(Body::VoteReply(codec::vote_reply(&reply)))
        }
        Body::Transfer(request) => {
            ensure_admitted(replica)?;
            let request = codec::transfer_from(request).map_err(malformed)?;
            let reply = replica
                .raft
                .handle_transfer_leader(request)
                .await
                .map_err(|error| chain(&error))?;
            Ok(Body::TransferReply(codec::transfer_reply(&reply)))
        }
        Body::Propose(_)
        | Body::ProposeReply(_)
        | Body::ReadIndex(_)
        | Body::ReadIndexReply(_)
        | Body::IdleHeartbeat(_)
        | Body::IdleHeartbeatReply(_)
        | Body::AppendReply(_)
        | Body::VoteReply(_)
        | Body::TransferReply(_)
        | Body::Refusal(_) => Err("not a consensus request".to_owned()),
    }
}

/// Withholds the vote for a while after a start, and during probation. If a leader hands over, voters need not wait.
fn may_vote(replica: &Replica) -> Result<(), String> {
    if replica.may_vote() {
        return Ok(());
    }
    Err(
        "this node has just started, or the replica has just been admitted, and withholds its votes"
            .to_owned(),
    )
}

fn ensure_admitted(replica: &Replica) -> Result<(), String> {
    if replica.on_probation() {
        Err("this replica has not received its admission yet".to_owned())
    } else {
        Ok(())
    }
}

async fn append(
    replica: &Replica,
    request: AppendRequest,
    sent_after: Option<Instant>,
) -> Result<Body, String> {
    let quorum_age = request.quorum_age_ms.map(Duration::from_millis);
    let confirmed = sent_after
        .zip(quorum_age)
        .and_then(|(sent, age)| sent.checked_sub(age));
    let request = codec::append_from(request).map_err(malformed)?;
    let vote = request.vote;
    let commit = request.leader_commit;
    replica.freshness.record_contact(vote.leader_id.node_id);
    let ballots = replica.quiescence.ballot_count();
    let reply = replica
        .raft
        .append_entries(request)
        .await
        .map_err(|error| chain(&error))?;
    if reply.is_success() {
        replica.quiescence.follow(vote.leader_id, ballots);
        replica
            .freshness
            .record_append(&vote, commit, confirmed, replica.applied_index());
    }
    Ok(Body::AppendReply(codec::append_reply(&reply)))
}

fn malformed(error: Error) -> String {
    chain(&error)
}
