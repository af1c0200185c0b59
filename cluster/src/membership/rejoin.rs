//! Restores the replica of a member that missed the split which created its group (ADR 0062).
//!
//! Invariant: the node cannot know whether it has voted in the group before, so it returns only through a new admission.

use covey_state::GroupId;
use tokio::time::Instant;

use super::{Membership, MembershipError, PeerCalls, try_each_candidate};

impl<C: PeerCalls> Membership<C> {
    /// Asks the leader to remove this node from a group that has no replica here. If the placement includes the node, the leader
    /// then admits it again. Does nothing if the group has a replica here.
    ///
    /// # Errors
    /// When no leader accepts the request; the caller repeats it in its next pass.
    pub async fn rejoin(&self, group: GroupId) -> Result<(), MembershipError> {
        // Held to the end, so that no leader admits this node in between.
        let _guard = self.shared.replicas.lock().await;
        if self.host.has_replica(group).await {
            return Ok(());
        }
        let placement = self.calls.placement(group);
        try_each_candidate(group, self.candidates(group, placement.as_ref()), |leader| {
            let deadline = Instant::now() + self.host.inner.config.member_step_timeout / 2;
            self.calls.dismiss(leader, group, deadline)
        })
        .await
    }
}
