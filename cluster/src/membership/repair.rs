//! Rebuilds a corrupt replica from the others: the group removes it from its members, the node erases it, and the leader admits
//! the node again as a learner, as it does for every missing replica that the placement requires.
//!
//! Invariants: a node erases nothing before its group has committed a membership without it, because until then its vote and the
//! entries that it has acknowledged count; a group removes a replica only if a majority of the voters is intact and alive without
//! it; the node votes again only when it has received its own admission (see [`crate::Probation`]).

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;

use covey_state::{GroupId, NodeId};
use futures::future::join_all;
use tokio::time::Instant;

use super::{Membership, MembershipAction, MembershipError, PeerCalls, filter_intact_voters};
use crate::error::chain;
use crate::host::Wipe;
use crate::read::Consistency;
use crate::status::{GroupStatus, Role};

/// Removed voters do not stay as learners, because they have to start again with an empty replica.
const RETAIN: bool = false;

impl<C: PeerCalls> Membership<C> {
    /// Rebuilds this node's corrupt replicas, if their groups can currently spare them.
    ///
    /// # Errors
    /// The first group's failure. The other groups are still attempted.
    pub async fn repair(&self) -> Result<(), MembershipError> {
        let mut result = Ok(());
        let statuses = self.host.corrupt_groups();
        let corrupt: BTreeMap<GroupId, &GroupStatus> =
            statuses.iter().map(|status| (status.group, status)).collect();
        self.shared
            .unrepaired
            .lock()
            .retain(|group, _| corrupt.contains_key(group));
        for (group, status) in corrupt {
            let Err(error) = self.rebuild(status).await else {
                continue;
            };
            let reason = chain(&error);
            let previous = self.shared.unrepaired.lock().insert(group, reason.clone());
            if previous.as_ref() != Some(&reason) {
                let damage = status.corruption.as_deref();
                tracing::error!(%group, damage, reason, "a corrupt replica cannot be rebuilt yet");
            }
            result = result.and(Err(error));
        }
        result
    }

    async fn rebuild(&self, status: &GroupStatus) -> Result<(), MembershipError> {
        let group = status.group;
        // Held to the end, so that a leader can admit this node again only after the replica is erased.
        let _guard = self.shared.replicas.lock().await;
        if status.role == Role::Leader {
            self.hand_over_corrupt(status).await?;
        }
        let placement = self.calls.placement(group);
        try_each_candidate(group, self.candidates(group, placement.as_ref()), |leader| {
            let deadline = Instant::now() + self.host.inner.config.member_step_timeout / 2;
            self.calls.dismiss(leader, group, deadline)
        })
        .await?;
        crash_point!("repair::dismissed");
        let damage = status.corruption.as_deref();
        tracing::warn!(%group, damage, "erasing the corrupt replica to rebuild it from peers");
        self.host.close_group(group, Wipe::Erase).await?;
        self.calls.note(group, &MembershipAction::Erased);
        crash_point!("repair::erased");
        Ok(())
    }

    /// Hands leadership to an intact voter that is alive, because a leader cannot remove itself. Without a majority of such
    /// voters it stays the leader, because the others could not remove it either.
    async fn hand_over_corrupt(&self, status: &GroupStatus) -> Result<(), MembershipError> {
        let intact = self.intact_voters(status, self.node()).await;
        let progress = status.replication.iter();
        let successor = progress
            .filter(|(node, _)| intact.contains(node))
            .max_by_key(|(_, progress)| *progress);
        let (Some((successor, _)), true) = (successor, intact.len() * 2 > status.voters.len()) else {
            return Err(no_majority(status, &intact));
        };
        let deadline = Instant::now() + self.host.inner.config.member_step_timeout / 2;
        let leader_term = self.host.leader_term(status.group, status.term);
        Ok(leader_term.transfer_leader(*successor, deadline).await?)
    }

    /// Removes the corrupt replica of another node from the group, if this node leads the group and a majority is intact without
    /// it. `Ok` means that a membership without it is committed.
    ///
    /// # Errors
    /// [`MembershipError::Unavailable`] when this node does not lead the group or is changing or splitting it, [`MembershipError::NoMajority`] when the
    /// replica is needed, [`MembershipError::Host`] when the change was not committed.
    pub async fn dismiss(
        &self,
        group: GroupId,
        node: NodeId,
        deadline: Instant,
    ) -> Result<(), MembershipError> {
        let no_leader = || MembershipError::Unavailable(format!("the leader of group {group}"));
        if !self.leads(group) {
            return Err(no_leader());
        }
        // A deposed leader must not respond.
        self.host.read(group, Consistency::Linearizable, deadline).await?;
        let _change = self.begin_change(group).ok_or_else(no_leader)?;
        let status = self.host.group(group).ok_or_else(no_leader)?;
        // An uncommitted membership may be lost with its leader; then this node's response would be wrong.
        if status.joint || status.members_index > status.committed_index {
            return Err(no_leader());
        }
        if !status.has_member(node) {
            return Ok(());
        }
        self.check_children_placed(group).await?;
        // Under a later leader, other replicas may be corrupt, so the change is bound to this term.
        let leader_term = self.host.leader_term(group, status.term);
        if !status.voters.contains(&node) {
            return Ok(leader_term.remove_learner(node, deadline).await?);
        }
        let intact = self.intact_voters(&status, node).await;
        if intact.len() * 2 <= status.voters.len() {
            return Err(no_majority(&status, &intact));
        }
        tracing::warn!(%group, %node, "removing a corrupt replica so that it can be rebuilt from peers");
        let others = status.voters.iter().copied().filter(|voter| *voter != node);
        let others: BTreeSet<NodeId> = others.collect();
        crash_point!("repair::dismissing");
        self.calls
            .note(group, &MembershipAction::LetGo(node, others.clone()));
        Ok(leader_term.change_voters(others, RETAIN, deadline).await?)
    }

    /// The voters other than `except` that respond and whose replicas are intact.
    async fn intact_voters(&self, status: &GroupStatus, except: NodeId) -> BTreeSet<NodeId> {
        let requests = status.voters.iter().filter(|voter| **voter != except);
        let requests =
            requests.map(async |voter| Some((*voter, self.report_of(*voter, self.report_timeout()).await?)));
        let reports = join_all(requests).await.into_iter().flatten().collect();
        filter_intact_voters(status, &reports)
    }
}

/// Sends the same request to each node that may lead a group, until one accepts it. If none does, returns the last error, or an
/// earlier one that is more informative.
///
/// # Errors
/// When no node accepts the request.
pub async fn try_each_candidate<F>(
    group: GroupId,
    candidates: impl IntoIterator<Item = NodeId, IntoIter: Send>,
    call: impl Fn(NodeId) -> F + Send,
) -> Result<(), MembershipError>
where
    F: Future<Output = Result<(), MembershipError>> + Send,
{
    let mut error = MembershipError::Unavailable(format!("the leader of group {group}"));
    for candidate in candidates {
        match call(candidate).await {
            Ok(()) => return Ok(()),
            Err(latest) => error = latest.or(error),
        }
    }
    Err(error)
}

fn no_majority(status: &GroupStatus, intact: &BTreeSet<NodeId>) -> MembershipError {
    MembershipError::NoMajority {
        group: status.group,
        intact: intact.len(),
        voters: status.voters.len(),
    }
}
