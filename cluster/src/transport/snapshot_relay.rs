//! Continues a snapshot transfer after a change of leader.
//!
//! A snapshot has only committed entries, so it is valid whichever member has written it. A new leader therefore asks the other members
//! for one that they have begun. It takes that as its own, and has its holder send the rest under the new leader's vote.
//!
//! Invariant: the leader's log has the entries after the snapshot that it adopts.

use std::time::Duration;

use covey_proto::peer::v1 as wire;
use covey_state::{GroupId, NodeId};
use futures::future::join_all;
use tonic::Status;

use super::Transport;
use super::snapshot_sender::{Attempt, SendError};
use crate::codec;
use crate::consensus::{SnapshotMeta, Vote};
use crate::snapshot::Offer;

/// How long a member may take to name its snapshot.
const OFFER_TIMEOUT: Duration = Duration::from_secs(1);

impl Transport {
    /// The newest snapshot that another voter has begun to send.
    pub(super) async fn find_offer(&self, group: GroupId, to: NodeId, own: &SnapshotMeta) -> Option<Offer> {
        let voters = own.last_membership.voter_ids().map(NodeId::new);
        let others = voters.filter(|it| ![to, self.identity.node].contains(it));
        let offers = join_all(others.map(|holder| self.offer_of(group, holder))).await;
        offers.into_iter().flatten().max_by_key(|it| it.meta.last_log_id)
    }

    /// Returns `None` also for a node that is down, or of an earlier release.
    async fn offer_of(&self, group: GroupId, holder: NodeId) -> Option<Offer> {
        let mut client = self.client(holder).ok()?;
        let request = wire::FindSnapshotRequest { group: group.get() };
        let reply = tokio::time::timeout(OFFER_TIMEOUT, client.find_snapshot(request));
        let meta = reply.await.ok()?.ok()?.into_inner().meta?;
        let meta = codec::snapshot_meta_from(meta).ok()?;
        Some(Offer { holder, meta })
    }

    /// Has `holder` send its snapshot, and waits until that is installed. Returns the receiver's vote.
    pub(super) async fn relay(
        &self,
        attempt: &Attempt<'_>,
        holder: NodeId,
        group: GroupId,
        vote: Vote,
        meta: &SnapshotMeta,
    ) -> Result<wire::Vote, SendError> {
        let failed = |status: Status| SendError::Relay {
            holder,
            reason: status.message().to_owned(),
        };
        let request = wire::RelaySnapshotRequest {
            group: group.get(),
            to: attempt.to.get(),
            vote: Some(codec::vote(&vote)),
            meta: Some(codec::snapshot_meta(meta)),
        };
        tracing::info!(%group, to = %attempt.to, %holder, last = ?meta.last_log_id, "resuming a snapshot of an earlier leader");
        let replies = self.client(holder)?.relay_snapshot(request).await;
        let mut replies = replies.map_err(failed)?.into_inner();
        while let Some(reply) = replies.message().await.map_err(failed)? {
            if let Some(vote) = reply.vote {
                return Ok(vote);
            }
            attempt.set_work(reply.work);
        }
        Err(failed(Status::aborted("the call has ended early")))
    }
}
