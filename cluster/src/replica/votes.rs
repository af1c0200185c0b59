//! Whether a replica may vote and campaign.
//!
//! Invariant: a replica on probation does neither, however it was opened.

use std::sync::atomic::Ordering;

use covey_state::GroupId;
use covey_storage::GroupLog;
use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::{Replica, stopped};
use crate::confirmation::freshness::MetricsWatch;
use crate::consensus::Raft;
use crate::error::Error;
use crate::recovery::probation::Probation;

impl Replica {
    /// Whether it may vote. For one lease after a restart of its node it may not: the node may have confirmed a leader just
    /// before it stopped, and that leader relies on it until the lease is over.
    pub(crate) fn may_vote(&self) -> bool {
        Instant::now() >= self.votes_from && !self.on_probation()
    }

    /// Whether it has a probation, and no membership yet that is newer than its admission.
    pub(crate) fn on_probation(&self) -> bool {
        self.on_probation_at(newest_membership(&self.metrics))
    }

    /// Whether it has a probation, and the membership at this index is older than its admission.
    pub(super) fn on_probation_at(&self, membership: Option<u64>) -> bool {
        let probation = *self.probation.lock();
        probation.is_some_and(|probation| probation.is_active(membership))
    }

    /// Adopts the probation of a leader that admits this replica, unless one from a later term applies.
    pub(crate) async fn admit(&self, new: Probation) -> Result<(), Error> {
        let earlier = *self.probation.lock();
        let is_accepted = match earlier {
            Some(earlier) => self.on_probation() && new.replaces(earlier),
            // A replica without any membership may have been opened without a probation, before a leader wanted to admit it.
            None => newest_membership(&self.metrics).is_none(),
        };
        if !is_accepted {
            return Ok(());
        }
        // It may have been allowed to campaign, because it was opened without a probation.
        self.campaigns.store(false, Ordering::Relaxed);
        self.raft.runtime_config().elect(false);
        save_probation(&self.log, new).await?;
        *self.probation.lock() = Some(new);
        Ok(())
    }

    /// Whether it is prepared: it waits until its group is bootstrapped, or until a leader admits it.
    pub(crate) fn is_prepared(&self) -> bool {
        let probation = *self.probation.lock();
        probation == Some(Probation::UNTIL_BOOTSTRAP)
    }

    /// Ends the probation of a prepared replica, because its group has been bootstrapped.
    pub(crate) async fn end_probation(&self) -> Result<(), Error> {
        save_probation(&self.log, Probation::ENDED).await?;
        *self.probation.lock() = Some(Probation::ENDED);
        self.allow_campaign();
        Ok(())
    }

    /// Lets it campaign as soon as it may vote.
    pub(crate) fn allow_campaign(&self) {
        if !self.campaigns.load(Ordering::Relaxed) && self.may_vote() {
            self.campaigns.store(true, Ordering::Relaxed);
            self.raft.runtime_config().elect(true);
        }
    }
}

/// Whether no other node has a vote, so that no other leader can rely on the vote of this one.
pub(super) async fn is_sole_voter(raft: &Raft, group: GroupId) -> Result<bool, Error> {
    let voters = raft.with_raft_state(|state| {
        let effective = state.membership_state.effective();
        effective.membership().voter_ids().count()
    });
    let voters = voters.await.map_err(|fatal| stopped(group, &fatal))?;
    Ok(voters <= 1)
}

/// The index of the newest membership that a replica has.
pub(super) fn newest_membership(metrics: &MetricsWatch) -> Option<u64> {
    let metrics = metrics.borrow_watched();
    metrics.membership_config.log_id().as_ref().map(|id| id.index)
}

/// Saves the probation of a replica; returns when it is durable.
pub(crate) async fn save_probation(log: &GroupLog, probation: Probation) -> Result<(), Error> {
    let group = log.id();
    let (done, saved) = oneshot::channel();
    let callback = Box::new(move |outcome| drop(done.send(outcome)));
    log.save_probation(probation.store(), callback)
        .map_err(Error::storage("write the probation", group))?;
    match saved.await {
        Ok(outcome) => outcome.map_err(Error::storage("write the probation", group)),
        Err(_) => Err(Error::Stopped {
            group,
            reason: "the log committer has stopped".to_owned(),
        }),
    }
}
