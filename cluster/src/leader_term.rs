//! Membership changes fenced to one leader's term.
//!
//! Invariant: a change planned in a term is made by that term's leader or not at all. The plan depends on the membership and on
//! which replicas are intact, and both may differ under a later leader. A leader about to lose its vote transfers leadership
//! instead, and the next leader makes its own plan. Forwarding the change could make leadership bounce between leaders with
//! different plans.

use std::collections::BTreeSet;

use covey_state::{GroupId, NodeId};
use futures::future::BoxFuture;
use tokio::time::{Instant, timeout_at};

use crate::error::Error;
use crate::forward::{LeaderCall as _, Outcome};
use crate::host::Host;
use crate::members::{self, Change, ChangeCall};

/// A group in one term of its leader, which is on this node. No change is made after the term has ended.
pub struct LeaderTerm {
    host: Host,
    group: GroupId,
    term: u64,
}

impl LeaderTerm {
    pub(crate) fn new(host: Host, group: GroupId, term: u64) -> Self {
        Self { host, group, term }
    }

    /// Replaces the voters. New ones must be learners; the leader waits until they have nearly caught up. If this node would lose
    /// its vote, it only transfers leadership to a remaining voter.
    ///
    /// # Errors
    /// [`Error::Rejected`] when the change is not possible or this node is no longer the leader in that term, including after its
    /// own transfer; the change may then be incomplete. [`Error::Deadline`] on timeout.
    pub async fn change_voters(
        &self,
        voters: BTreeSet<NodeId>,
        retain_as_learners: bool,
        deadline: impl Into<Instant> + Send,
    ) -> Result<(), Error> {
        let change = Change::ReplaceVoters {
            voters,
            retain_as_learners,
        };
        self.change(change, deadline.into()).await
    }

    /// Removes a node that does not vote.
    ///
    /// # Errors
    /// As [`LeaderTerm::change_voters`].
    pub async fn remove_learner(
        &self,
        node: NodeId,
        deadline: impl Into<Instant> + Send,
    ) -> Result<(), Error> {
        self.change(Change::RemoveLearner(node), deadline.into()).await
    }

    /// Hands leadership to a voter and returns when that voter leads. The request is not passed on to a later leader.
    ///
    /// # Errors
    /// As [`LeaderTerm::change_voters`]; the voter may still take over.
    pub async fn transfer_leader(
        &self,
        to: NodeId,
        deadline: impl Into<Instant> + Send,
    ) -> Result<(), Error> {
        self.change(Change::TransferLeader(to), deadline.into()).await
    }

    fn change(&self, change: Change, deadline: Instant) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let group = self.group;
            let replica = self.host.inner.hosted(group)?;
            let lag_max = self.host.inner.config.promote_lag_max;
            let applying = members::apply_change(&replica, change, lag_max, deadline, Some(self.term));
            let reject = |reason| Err(Error::Rejected { group, reason });
            match timeout_at(deadline, applying).await {
                Ok(Outcome::Done(())) => Ok(()),
                Ok(Outcome::Busy(busy)) => Err(busy.into()),
                Ok(Outcome::Ahead(_) | Outcome::NotLeader(_)) => {
                    reject(members::stale_term_message(self.term))
                }
                Ok(Outcome::NotHosted) => reject("the replica has stopped".to_owned()),
                Ok(Outcome::Unavailable(reason) | Outcome::Rejected(reason)) => reject(reason),
                Err(_) => Err(Error::Deadline {
                    group,
                    operation: ChangeCall::NAME,
                    last_error: "the change was not committed".to_owned(),
                }),
            }
        })
    }
}
