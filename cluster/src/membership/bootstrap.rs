//! Bootstraps new groups. The control group assigns each to one node, which prepares a replica, registers as the group's creator,
//! and only then starts the group as its sole voter.
//!
//! Invariant: a group has one creator, and only that node's prepared replica is ever started. The control group may reassign the
//! group until a creator is registered. The previous assignee learns this when it tries to register, and erases its prepared
//! replica, which no other node has seen.

use std::collections::BTreeSet;

use covey_state::GroupId;
use covey_state::topology::Placement;

use super::{Membership, MembershipAction, MembershipError, PeerCalls};
use crate::error::chain;
use crate::host::Wipe;
use crate::recovery::probation::Probation;

impl<C: PeerCalls> Membership<C> {
    /// Creates the new groups assigned to this node.
    ///
    /// # Errors
    /// The first group's failure. The other groups are still attempted.
    pub async fn bootstrap_groups(&self) -> Result<(), MembershipError> {
        let mut result = Ok(());
        let local = BTreeSet::from([self.node()]);
        let is_assigned = |placement: &Placement| !placement.is_created() && placement.voters == local;
        // The control group was created with the cluster. A prepared replica of it waits until its leader admits it.
        let groups = self.calls.placed_groups().into_iter();
        for group in groups.filter(|group| *group != GroupId::CONTROL) {
            let Some(placement) = self.calls.placement(group) else {
                continue;
            };
            let is_pending =
                is_assigned(&placement) || (placement.is_created() && self.host.is_prepared(group));
            if is_pending && let Err(error) = self.create_group(group).await {
                tracing::warn!(%group, reason = chain(&error), "the group could not be created yet");
                result = result.and(Err(error));
            }
        }
        result
    }

    async fn create_group(&self, group: GroupId) -> Result<(), MembershipError> {
        let local = self.node();
        let peer = self.calls.peer(local);
        let peer =
            peer.ok_or_else(|| MembershipError::Unavailable(format!("the address of node {local}")))?;
        crash_point!("found::making");
        self.host.admit_group(group, Probation::UNTIL_BOOTSTRAP).await?;
        crash_point!("found::prepared");
        if self.calls.claim(group).await? {
            crash_point!("found::noted");
            self.calls.note(group, &MembershipAction::Begin([local].into()));
            self.host.bootstrap_prepared_group(group, vec![peer]).await?;
            tracing::info!(%group, "created a new group");
            return Ok(());
        }
        let _guard = self.shared.replicas.lock().await;
        // If the other node has admitted this one in the meantime, the replica is needed.
        if self.host.is_prepared(group) {
            tracing::info!(%group, "another node is creating the group; erasing the prepared replica");
            self.host.close_group(group, Wipe::Erase).await?;
            self.calls.note(group, &MembershipAction::Erased);
        }
        Ok(())
    }
}
