//! Erases replicas that are no longer needed, once the group's leader confirms it.

use covey_state::GroupId;
use tokio::time::Instant;

use super::{MemberStatus, Membership, MembershipAction, MembershipError, PeerCalls};
use crate::error::chain;
use crate::host::Wipe;

impl<C: PeerCalls> Membership<C> {
    /// Erases local replicas of groups in which this node is neither a current nor a planned member. The control group's replica
    /// is kept, because a node cannot run without it.
    ///
    /// # Errors
    /// The first group's failure. The other groups are still attempted.
    pub async fn release(&self) -> Result<(), MembershipError> {
        let mut result = Ok(());
        let groups = self.host.group_ids().into_iter();
        for group in groups.filter(|group| *group != GroupId::CONTROL) {
            if let Err(error) = self.release_one(group).await {
                tracing::warn!(%group, reason = chain(&error), "failed to erase an unneeded replica");
                result = result.and(Err(error));
            }
        }
        result
    }

    async fn release_one(&self, group: GroupId) -> Result<(), MembershipError> {
        if !self.is_placed_elsewhere(group) {
            return Ok(());
        }
        // Held from the query until the replica is erased, so that a leader can admit this node again only afterwards.
        let _guard = self.shared.replicas.lock().await;
        if self.local_member_status(group).await == MemberStatus::NonMember {
            tracing::info!(%group, "the group has moved away; erasing the replica");
            crash_point!("move::erasing");
            self.host.close_group(group, Wipe::Erase).await?;
            self.calls.note(group, &MembershipAction::Erased);
            crash_point!("move::erased");
        }
        Ok(())
    }

    /// Whether a group has a placement, and it does not include this node.
    pub fn is_placed_elsewhere(&self, group: GroupId) -> bool {
        let placement = self.calls.placement(group);
        placement.is_some_and(|placement| !placement.contains(self.node()))
    }

    /// This node's membership status according to the group's leader. Queries every possible leader.
    pub async fn local_member_status(&self, group: GroupId) -> MemberStatus {
        let placement = self.calls.placement(group);
        for candidate in self.candidates(group, placement.as_ref()) {
            let deadline = Instant::now() + self.report_timeout();
            match self.calls.part_here(candidate, group, deadline).await {
                MemberStatus::Unknown => {}
                status => return status,
            }
        }
        MemberStatus::Unknown
    }
}
