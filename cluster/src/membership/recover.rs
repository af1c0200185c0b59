//! Recovers a group that has lost its quorum, by making this node its only member (`docs/internals/design/recovery.md`). Its leader then moves it to its
//! placement as usual.
//!
//! Invariant: two nodes never both recover a group. Each marks the group before it asks the others, so at least one of them sees
//! the other's mark or its result.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use covey_state::{GroupId, NodeId};
use futures::future::join_all;

use super::{Membership, MembershipError, PeerCalls, Shared};
use crate::host::RecoverySource;
use crate::recovery::restore::Restart;
use crate::recovery::survey::{GroupSurvey, ReplicaSurvey};

/// An order to recover a group on this node.
#[derive(Debug, Clone)]
pub struct Recovery {
    pub group: GroupId,
    /// The nodes that are fenced first.
    pub lost: BTreeSet<NodeId>,
    /// All other nodes of the cluster. Each must respond.
    pub survivors: BTreeSet<NodeId>,
    /// An index that the lost log has not reached. The new one continues there, so that no position means two entries.
    pub index: u64,
    /// The state.
    pub source: RecoverySource,
}

/// Marks a group as being recovered here until it is dropped.
struct RecoveryMark {
    shared: Arc<Shared>,
    group: GroupId,
}

impl Drop for RecoveryMark {
    fn drop(&mut self) {
        self.shared.recovering.lock().remove(&self.group);
    }
}

impl<C: PeerCalls> Membership<C> {
    /// Describes the replicas on this node.
    pub fn survey(&self) -> BTreeMap<GroupId, ReplicaSurvey> {
        // Held, so that a replica is not found closed without its mark.
        let recovering = self.shared.recovering.lock();
        let groups = self.host.group_ids().into_iter();
        let mut found: BTreeMap<_, _> = groups
            .filter_map(|it| Some((it, self.host.survey(it)?)))
            .collect();
        for group in &*recovering {
            found.entry(*group).or_default().is_recovering = true;
        }
        found
    }

    /// Recovers a group on this node. The caller must not drop the future before it has ended.
    ///
    /// # Errors
    /// [`MembershipError::Unavailable`] when a survivor does not respond or is recovering the group, [`MembershipError::Rejected`]
    /// when the group has a quorum or a better replica, [`MembershipError::Host`] when the stores fail.
    pub async fn recover(&self, recovery: Recovery) -> Result<(), MembershipError> {
        let group = recovery.group;
        let node = self.node();
        let me = self.calls.peer(node);
        let me = me.ok_or_else(|| MembershipError::Unavailable(format!("the address of node {node}")))?;
        if !self.shared.recovering.lock().insert(group) {
            return Err(being_recovered(group, node));
        }
        let _mark = RecoveryMark {
            shared: Arc::clone(&self.shared),
            group,
        };
        let _guard = self.shared.replicas.lock().await;
        let survey = self.survey_group(group, &recovery.survivors).await?;
        if !survey.is_lost() {
            return Err(MembershipError::Rejected(format!("group {group} has a quorum")));
        }
        let own = survey
            .0
            .get(&node)
            .filter(|it| it.is_intact)
            .and_then(|it| it.last);
        let is_best = own.is_some() && survey.best().is_some_and(|(_, best)| best.last == own);
        if matches!(recovery.source, RecoverySource::Replica { .. }) && !is_best {
            return Err(MembershipError::Rejected(format!(
                "node {node} does not have the newest intact replica of group {group}"
            )));
        }
        self.host.fence(&recovery.lost);
        let restart = Restart {
            term: survey.next_term(),
            index: recovery.index,
        };
        self.host.restart(group, me, restart, recovery.source).await?;
        tracing::warn!(%group, "recovered a group that had lost its quorum");
        Ok(())
    }

    async fn survey_group(
        &self,
        group: GroupId,
        nodes: &BTreeSet<NodeId>,
    ) -> Result<GroupSurvey, MembershipError> {
        let mut survey = GroupSurvey::default();
        let others = nodes.iter().copied().filter(|node| *node != self.node());
        let requests =
            others.map(|node| async move { (node, self.calls.survey(node, self.report_timeout()).await) });
        for (node, found) in join_all(requests).await {
            let mut found = found.ok_or_else(|| MembershipError::Unavailable(format!("node {node}")))?;
            match found.remove(&group) {
                Some(replica) if replica.is_recovering => return Err(being_recovered(group, node)),
                replica => survey.0.extend(replica.map(|replica| (node, replica))),
            }
        }
        survey
            .0
            .extend(self.host.survey(group).map(|replica| (self.node(), replica)));
        Ok(survey)
    }
}

fn being_recovered(group: GroupId, node: NodeId) -> MembershipError {
    MembershipError::Unavailable(format!("group {group}, which node {node} is recovering,"))
}
