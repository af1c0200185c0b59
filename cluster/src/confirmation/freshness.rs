//! An upper bound on a replica's staleness.
//!
//! This is the group's closed timestamp. Every leader message carries the age of its last quorum confirmation. Once the leader
//! has committed an entry in its own term, every write acknowledged before that confirmation is at or below the message's commit
//! index. A follower that has applied that index is therefore closed up to that time.
//!
//! The bound depends on neither clock offsets nor network delay: each frame echoes a timestamp from the follower's own clock,
//! taken before the frame was sent (see `Frame` in `peer.proto`), and the age is subtracted from that. A suspended follower
//! therefore cannot mistake old messages in its socket for new ones.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::type_config::alias::WatchReceiverOf;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::confirmation::quorum_acks::QuorumAcks;
use crate::consensus::{LogId, RaftMetrics, TypeConfig, Vote};

pub(crate) type MetricsWatch = WatchReceiverOf<TypeConfig, RaftMetrics>;

/// Tracks one replica's staleness.
pub(crate) struct Freshness {
    acks: Arc<QuorumAcks>,
    metrics: OnceLock<MetricsWatch>,
    closed: Mutex<ClosedTimestamp>,
    /// On a follower: the sender and arrival time of the last leader message.
    last_contact: Mutex<Option<(u64, Instant)>>,
}

/// A follower's closed timestamp.
#[derive(Debug, Default)]
struct ClosedTimestamp {
    /// The state includes everything acknowledged before this time.
    current: Option<Instant>,
    /// The state will include everything acknowledged before this time once this index is applied.
    pending: Option<(Instant, u64)>,
}

impl Freshness {
    pub(crate) fn new(acks: Arc<QuorumAcks>) -> Self {
        Self {
            acks,
            metrics: OnceLock::new(),
            closed: Mutex::default(),
            last_contact: Mutex::default(),
        }
    }

    /// Attaches the replica's metrics once it is running.
    pub(crate) fn watch(&self, metrics: MetricsWatch) {
        // A second call would pass the metrics of the same replica.
        let _ = self.metrics.set(metrics);
    }

    /// On a leader: the age of its last confirmation by a quorum.
    pub(crate) fn quorum_age(&self) -> Option<Duration> {
        self.quorum_age_with(None)
    }

    /// On a leader: the age of its last confirmation by a quorum, for a message with this commit index.
    ///
    /// `None` if the leader has committed more entries since the message was made. The library waits between attempts, so a
    /// message may be sent long after that; its commit index may then lack entries that were acknowledged before the
    /// confirmation.
    pub(crate) fn quorum_age_with(&self, commit: Option<LogId>) -> Option<Duration> {
        let metrics = self.metrics.get()?.borrow_watched();
        if !metrics.state.is_leader() || commit.is_some_and(|commit| Some(commit) < metrics.local_committed) {
            return None;
        }
        let members = metrics.membership_config.membership();
        let confirmed = self.acks.quorum(metrics.vote.leader_id, members);
        confirmed.map(|at| at.elapsed())
    }

    /// On a follower: records that a message of `leader` has arrived.
    pub(crate) fn record_contact(&self, leader: u64) {
        *self.last_contact.lock() = Some((leader, Instant::now()));
    }

    /// Time since the last message of `leader` arrived.
    pub(crate) fn since_last_contact(&self, leader: u64) -> Option<Duration> {
        let last_contact = *self.last_contact.lock();
        last_contact.and_then(|(from, at)| (from == leader).then(|| at.elapsed()))
    }

    /// On a follower: records an accepted message of its leader, which a quorum had confirmed at or after `confirmed`.
    pub(crate) fn record_append(
        &self,
        vote: &Vote,
        commit: Option<LogId>,
        confirmed: Option<Instant>,
        applied: u64,
    ) {
        let (Some(commit), Some(at)) = (commit, confirmed) else {
            return;
        };
        if commit.leader_id != vote.leader_id {
            return;
        }
        let mut closed = self.closed.lock();
        closed.advance(applied);
        if applied >= commit.index {
            closed.current = closed.current.max(Some(at));
        } else {
            // Keep the oldest pending timestamp, since it is reached first.
            closed.pending.get_or_insert((at, commit.index));
        }
    }

    /// An upper bound on staleness, or `None` if unknown.
    pub(crate) fn staleness(&self, applied: u64) -> Option<Duration> {
        if let Some(age) = self.leader_staleness(applied) {
            return Some(age);
        }
        let mut closed = self.closed.lock();
        closed.advance(applied);
        closed.current.map(|at| at.elapsed())
    }

    fn leader_staleness(&self, applied: u64) -> Option<Duration> {
        let age = self.quorum_age()?;
        let metrics = self.metrics.get()?.borrow_watched();
        let committed = metrics.local_committed?;
        let own_term = committed.leader_id == metrics.vote.leader_id;
        (own_term && applied >= committed.index).then_some(age)
    }
}

impl ClosedTimestamp {
    fn advance(&mut self, applied: u64) {
        if let Some((at, _)) = self.pending.take_if(|(_, index)| *index <= applied) {
            self.current = self.current.max(Some(at));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consensus::LeaderId;

    const LEADER: LeaderId = LeaderId { term: 2, node_id: 1 };

    fn vote() -> Vote {
        Vote {
            leader_id: LEADER,
            committed: true,
        }
    }

    #[test]
    fn staleness_is_confirmation_age_once_commit_is_applied() {
        let freshness = Freshness::new(Arc::default());
        assert_eq!(freshness.staleness(0), None);
        let age = Duration::from_secs(1);
        let confirmed = Instant::now() - age;
        freshness.record_append(&vote(), Some(LogId::new(LEADER, 7)), Some(confirmed), 5);
        assert_eq!(freshness.staleness(6), None, "entry 7 is still missing");
        let staleness = freshness.staleness(7).unwrap();
        assert!(staleness >= age && staleness < 2 * age, "{staleness:?}");
    }

    #[test]
    fn a_commit_of_an_earlier_term_proves_nothing() {
        let freshness = Freshness::new(Arc::default());
        let earlier = LeaderId { term: 1, node_id: 3 };
        freshness.record_append(&vote(), Some(LogId::new(earlier, 7)), Some(Instant::now()), 7);
        assert_eq!(freshness.staleness(7), None);
    }
}
