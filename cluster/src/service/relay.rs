//! Sends the rest of a snapshot that this node began as leader, on behalf of the next leader.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use covey_proto::peer::v1 as wire;
use covey_state::{GroupId, NodeId};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::codec;
use crate::error::chain;
use crate::host::Inner;
use crate::snapshot::GroupSnapshot;

/// How often the leader is told the progress.
const REPORT_INTERVAL: Duration = Duration::from_millis(500);

type Reply = Result<wire::RelaySnapshotReply, Status>;

/// Names the snapshot of a group that this node has begun to send, if it has one.
pub(super) fn find(inner: &Inner, group: u64) -> wire::FindSnapshotReply {
    let meta = unfinished(inner, group).map(|snapshot| codec::snapshot_meta(&snapshot.meta));
    wire::FindSnapshotReply { meta }
}

fn unfinished(inner: &Inner, group: u64) -> Option<GroupSnapshot> {
    inner.replica(GroupId::new(group))?.snapshots.unfinished()
}

/// Sends that snapshot for as long as the caller listens.
pub(super) fn start(inner: Arc<Inner>, request: wire::RelaySnapshotRequest) -> ReceiverStream<Reply> {
    let (replies, outgoing) = mpsc::channel(1);
    tokio::spawn(async move {
        let mut closing = inner.closing();
        let end = tokio::select! {
            biased;
            () = replies.closed() => return,
            _ = closing.wait_for(|closing| *closing) => return,
            end = send(&inner, request, &replies) => end,
        };
        // An error means that the leader has given up.
        let _ = replies.send(end).await;
    });
    ReceiverStream::new(outgoing)
}

async fn send(inner: &Inner, request: wire::RelaySnapshotRequest, replies: &mpsc::Sender<Reply>) -> Reply {
    let is_requested = |it: &GroupSnapshot| Some(codec::snapshot_meta(&it.meta)) == request.meta;
    let snapshot = unfinished(inner, request.group).filter(is_requested);
    let snapshot = snapshot.ok_or_else(|| Status::not_found("it no longer has that snapshot"))?;
    let vote = request
        .vote
        .ok_or_else(|| Status::invalid_argument("the leader's vote is missing"))?;
    let to = NodeId::new(request.to);
    let group = GroupId::new(request.group);
    let work = AtomicU64::new(0);
    let sending = inner
        .transport
        .send(to, group, codec::vote_from(vote), &snapshot, &work);
    tokio::pin!(sending);
    let mut ticks = tokio::time::interval(REPORT_INTERVAL);
    loop {
        let mut reply = wire::RelaySnapshotReply {
            work: work.load(Ordering::Relaxed),
            vote: None,
        };
        tokio::select! {
            biased;
            sent = &mut sending => {
                let sent = sent.inspect_err(|_| snapshot.data.record_failed_relay());
                let vote = sent.map_err(|error| Status::aborted(chain(&error)))?;
                reply.vote = Some(codec::vote(&vote));
                return Ok(reply);
            }
            // If the leader has yet to read the last report, it gets the next one.
            _ = ticks.tick() => drop(replies.try_send(Ok(reply))),
        }
    }
}
