//! Quiescence: the host answers the heartbeats of an idle group, and the consensus library is not woken (`docs/internals/design/consensus.md`).
//!
//! An acknowledged *idle heartbeat* means what an acknowledged append means. The library does not see it, so this module
//! enforces its two invariants:
//!
//! - A member acknowledges a leader only if it accepted an append of that leader, and has neither voted nor campaigned since.
//! - For one lease afterwards it neither votes nor campaigns, except in a leadership transfer.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use crate::config::HostConfig;
use crate::confirmation::quorum_acks::QuorumAcks;
use crate::consensus::LeaderId;

/// The quiescence of one replica.
#[derive(Debug)]
pub(crate) struct Quiescence {
    acks: Arc<QuorumAcks>,
    quiesce_after: Option<Duration>,
    lease: Duration,
    /// How long the election timer stays off after the last idle heartbeat.
    timer_pause: Duration,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// When the last idle heartbeat was acknowledged here or, on the leader, replaced the regular ones.
    renewed_at: Option<Instant>,
    /// The leader of the last accepted append, unless a vote may have followed it.
    follows: Option<LeaderId>,
    /// Counts the ballots that have begun.
    ballots: u64,
    open_ballots: usize,
    /// On the leader: the time of the last request that needs regular heartbeats.
    active_at: Instant,
    /// On the leader: each member's last acknowledged idle heartbeat, with its send time.
    idle_acks: BTreeMap<u64, (LeaderId, Instant)>,
    /// On the leader: whether regular heartbeats were skipped, so that the library's own lease may have expired.
    needs_confirmation: bool,
    /// The last leader on this node that began a leadership transfer.
    resigned: Option<LeaderId>,
}

/// A vote request on its way into the library or to another member. No leader is acknowledged while it exists.
#[derive(Debug)]
pub(crate) struct Ballot<'a>(&'a Quiescence);

/// The number of ballots before an append entered the library; `None` if one was still open.
#[derive(Debug, Clone, Copy)]
pub(crate) struct BallotCount(Option<u64>);

/// The lease of an idle heartbeat forbids a vote.
#[derive(Debug, thiserror::Error)]
#[error("the lease of the group's leader has not expired")]
pub(crate) struct LeaseHeld;

impl Quiescence {
    pub(crate) fn new(config: &HostConfig, acks: Arc<QuorumAcks>) -> Self {
        // The host resumes the timer up to one heartbeat late, and the election must still start within `election_max`.
        let timeout = config.election_max.saturating_sub(config.heartbeat);
        Self {
            acks,
            quiesce_after: config.quiesce_after,
            lease: config.election_max,
            timer_pause: config.election_max + timeout.min(config.election_min),
            state: Mutex::new(State {
                renewed_at: None,
                follows: None,
                ballots: 0,
                open_ballots: 0,
                active_at: Instant::now(),
                idle_acks: BTreeMap::new(),
                needs_confirmation: false,
                resigned: None,
            }),
        }
    }

    /// Whether an idle heartbeat is recent enough that the library needs no election timer.
    pub(crate) fn is_quiescent(&self, now: Instant) -> bool {
        self.lock()
            .renewed_at
            .is_some_and(|at| now < at + self.timer_pause)
    }

    /// Fails while the lease of an idle heartbeat lasts.
    pub(crate) fn check_lease_expired(&self) -> Result<(), LeaseHeld> {
        self.lock().check_lease_expired(self.lease)
    }

    /// Registers a vote request. A transferring leader has given up its lease, so that request is always allowed.
    pub(crate) fn begin_ballot(&self, is_transfer: bool) -> Result<Ballot<'_>, LeaseHeld> {
        let mut state = self.lock();
        if !is_transfer {
            state.check_lease_expired(self.lease)?;
        }
        state.follows = None;
        state.ballots += 1;
        state.open_ballots += 1;
        Ok(Ballot(self))
    }

    /// Call this before an append enters the library, and pass the result to [`Self::follow`].
    pub(crate) fn ballot_count(&self) -> BallotCount {
        let state = self.lock();
        BallotCount((state.open_ballots == 0).then_some(state.ballots))
    }

    /// Records that the library accepted an append of `leader`, unless a vote may have been processed after it.
    pub(crate) fn follow(&self, leader: LeaderId, before: BallotCount) {
        let mut state = self.lock();
        if before.0 == Some(state.ballots) {
            state.follows = Some(leader);
        }
    }

    /// On a member: renews the lease of `leader`, if this replica follows it.
    pub(crate) fn renew(&self, leader: LeaderId) -> bool {
        let mut state = self.lock();
        let follows = state.follows == Some(leader);
        if follows {
            state.renewed_at = Some(Instant::now());
        }
        follows
    }

    /// On the leader: resumes regular heartbeats. Returns whether the library must confirm its lease before it accepts entries.
    pub(crate) fn wake(&self) -> bool {
        let mut state = self.lock();
        state.active_at = Instant::now();
        state.needs_confirmation
    }

    /// On the leader: records that the library has tried to confirm its lease.
    pub(crate) fn finish_waking(&self) {
        self.lock().needs_confirmation = false;
    }

    /// Records that `leader` began a transfer. If that fails, only its silence leads to an election, so it never quiesces.
    pub(crate) fn resign(&self, leader: LeaderId) {
        self.lock().resigned = Some(leader);
    }

    /// Whether `leader`, which a quorum last confirmed at `confirmed`, may send idle heartbeats. They can only extend a lease:
    /// they must not keep a leader in place whose consensus task is stuck.
    pub(crate) fn is_idle(&self, leader: LeaderId, confirmed: Instant, now: Instant) -> bool {
        let state = self.lock();
        let is_unused = self
            .quiesce_after
            .is_some_and(|after| now >= state.active_at + after);
        is_unused && now < confirmed + self.lease && state.resigned != Some(leader)
    }

    /// On an idle leader: skips the regular heartbeats if all other `members` acknowledge idle ones, and returns whether it did.
    pub(crate) fn quiesce(
        &self,
        leader: LeaderId,
        mut members: impl Iterator<Item = u64>,
        now: Instant,
    ) -> bool {
        let mut state = self.lock();
        let all = members.all(|member| {
            let ack = state.idle_acks.get(&member);
            ack.is_some_and(|(acked, sent)| *acked == leader && now < *sent + self.lease)
        });
        if all {
            state.renewed_at = Some(now);
            state.needs_confirmation = true;
        }
        all
    }

    /// Records that `member` acknowledged an idle heartbeat of `leader` that was sent at `sent` or later.
    pub(crate) fn record_ack(&self, member: u64, leader: LeaderId, sent: Instant) {
        self.acks.record(member, leader, sent);
        self.lock().idle_acks.insert(member, (leader, sent));
    }

    /// Records that `member` needs regular heartbeats.
    pub(crate) fn record_rejection(&self, member: u64) {
        self.lock().idle_acks.remove(&member);
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl State {
    fn check_lease_expired(&self, lease: Duration) -> Result<(), LeaseHeld> {
        if self.renewed_at.is_some_and(|at| at.elapsed() <= lease) {
            Err(LeaseHeld)
        } else {
            Ok(())
        }
    }
}

impl Drop for Ballot<'_> {
    fn drop(&mut self) {
        self.0.lock().open_ballots -= 1;
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const LEADER: LeaderId = LeaderId { term: 2, node_id: 1 };
    const LATER: LeaderId = LeaderId { term: 3, node_id: 1 };
    const TRANSFER: bool = true;
    const ELECTION: bool = false;

    fn following() -> Quiescence {
        let quiescence = Quiescence::new(&HostConfig::default(), Arc::default());
        quiescence.follow(LEADER, quiescence.ballot_count());
        quiescence
    }

    #[tokio::test(start_paused = true)]
    async fn idle_heartbeat_forbids_votes_for_a_lease_and_pauses_the_timer_for_an_election_timeout_more() {
        let quiescence = following();
        let config = HostConfig::default();
        assert!(!quiescence.renew(LATER));
        assert!(quiescence.renew(LEADER));
        advance(config.election_max).await;
        assert!(quiescence.begin_ballot(ELECTION).is_err());
        advance(config.election_min / 2).await;
        assert!(quiescence.begin_ballot(ELECTION).is_ok());
        assert!(quiescence.is_quiescent(Instant::now()));
        advance(config.election_min / 2).await;
        assert!(!quiescence.is_quiescent(Instant::now()));
    }

    #[tokio::test]
    async fn member_that_may_have_voted_acknowledges_no_idle_heartbeat() {
        let quiescence = following();
        assert!(quiescence.renew(LEADER));
        let before = quiescence.ballot_count();
        let ballot = quiescence.begin_ballot(TRANSFER).unwrap();
        let during = quiescence.ballot_count();
        drop(ballot);
        for concurrent in [before, during] {
            quiescence.follow(LEADER, concurrent);
            assert!(!quiescence.renew(LEADER));
        }
        quiescence.follow(LEADER, quiescence.ballot_count());
        assert!(quiescence.renew(LEADER));
    }

    #[tokio::test]
    async fn regular_heartbeats_continue_until_every_member_acknowledges_idle_ones() {
        let quiescence = following();
        let now = Instant::now();
        let quiesce = |leader, at| quiescence.quiesce(leader, [2, 3].into_iter(), at);
        quiescence.record_ack(2, LEADER, now);
        assert!(!quiesce(LEADER, now), "an older release never responds");
        assert!(!quiescence.wake());
        quiescence.record_ack(3, LEADER, now);
        assert!(quiesce(LEADER, now));
        assert!(quiescence.wake());
        assert!(!quiesce(LATER, now));
        assert!(!quiesce(LEADER, now + HostConfig::default().election_max));
        quiescence.record_rejection(2);
        assert!(!quiesce(LEADER, now));
    }

    #[tokio::test]
    async fn leader_is_not_idle_after_a_request_a_lost_lease_or_a_transfer() {
        let quiescence = following();
        let now = Instant::now();
        let later = now + Duration::from_secs(60);
        assert!(!quiescence.is_idle(LEADER, now, now));
        assert!(!quiescence.is_idle(LEADER, now, later));
        assert!(quiescence.is_idle(LEADER, later, later));
        quiescence.resign(LEADER);
        assert!(!quiescence.is_idle(LEADER, later, later));
        assert!(quiescence.is_idle(LATER, later, later));
    }
}
