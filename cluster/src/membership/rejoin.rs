//! Restores the replica of a member that missed the split which created its group (`docs/internals/design/placement.md`).
//!
//! Invariants: the node cannot know whether it has voted in the group before, so it returns only through a new admission; that
//! needs a majority of the child, so a parent keeps its members until the child has one.

use std::collections::BTreeSet;

use covey_state::GroupId;
use covey_state::topology::split::SlotTable;
use tokio::time::Instant;

use super::{Membership, MembershipError, PeerCalls, try_each_candidate};
use crate::blocking::blocking;
use crate::error::chain;

impl<C: PeerCalls> Membership<C> {
    /// Calls [`Self::rejoin`] for each split-off group that is placed on this node, has no replica here, and will not get one from
    /// a local ancestor.
    ///
    /// # Errors
    /// The first group's failure. The other groups are still attempted.
    pub async fn rejoin_children(&self, table: &SlotTable) -> Result<(), MembershipError> {
        let mut result = Ok(());
        let mut awaited: BTreeSet<GroupId> = BTreeSet::new();
        // Parents come before their children.
        let cuts: Vec<_> = table.cuts.values().flatten().copied().collect();
        for cut in cuts {
            if self.host.applied(cut.child).is_some() {
                continue;
            }
            let host = self.host.clone();
            if awaited.contains(&cut.parent)
                || (host.applied(cut.parent).is_some()
                    && blocking(move || host.awaits_cut(&cut)).await.unwrap_or(true))
            {
                awaited.insert(cut.child);
                continue;
            }
            let placement = self.calls.placement(cut.child);
            if placement.is_some_and(|placement| placement.contains(self.node()))
                && let Err(error) = self.rejoin(cut.child).await
            {
                tracing::debug!(group = %cut.child, reason = chain(&error), "cannot rejoin this group yet");
                result = result.and(Err(error));
            }
        }
        result
    }

    /// Checks that a group may remove a member, which could then no longer start the group's children. A child is placed only
    /// after a majority has started it. Call this after a linearizable read.
    pub(super) async fn check_children_placed(&self, group: GroupId) -> Result<(), MembershipError> {
        let cuts = self.host.cuts(group).await?;
        match cuts.iter().find(|cut| self.calls.placement(cut.child).is_none()) {
            Some(cut) => Err(MembershipError::Unavailable(format!(
                "group {}, which is being split from {group},",
                cut.child
            ))),
            None => Ok(()),
        }
    }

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
