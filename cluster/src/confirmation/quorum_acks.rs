//! Tracks when each member last acknowledged this leader.
//!
//! A member that acknowledges a leader's message has not yet accepted a later leader, so it accepted this one when the message
//! was sent. Linearizable reads, leases and staleness bounds rely on a quorum of these acks.
//!
//! The consensus library also tracks acks, but dates each by the newest message that ends with the same entry, even one sent
//! after the member responded. A leader deposed in between would consider itself confirmed, so the library's times are not used.
//!
//! Invariant: a recorded time is never later than the send time of the acknowledged message.

use std::collections::{BTreeMap, BTreeSet};

use tokio::sync::watch;
use tokio::time::Instant;

use crate::consensus::{LeaderId, Membership};

/// For each member, the last acknowledged leader and the send time of that message.
type AckTimes = BTreeMap<u64, (LeaderId, Instant)>;

/// The acks from one group's members.
#[derive(Debug, Default)]
pub(crate) struct QuorumAcks(watch::Sender<AckTimes>);

impl QuorumAcks {
    /// Records that a member acknowledged a message from `leader` that was sent at `sent`.
    pub(crate) fn record(&self, member: u64, leader: LeaderId, sent: Instant) {
        self.0.send_if_modified(|accepted| {
            let last = accepted.entry(member).or_insert((leader, sent));
            let newer = (leader.term, sent) > (last.0.term, last.1);
            if newer {
                *last = (leader, sent);
            }
            newer
        });
    }

    /// The latest time at which a quorum of `members` accepted `leader`, which is on this node: now, if it is the only voter.
    pub(crate) fn quorum(&self, leader: LeaderId, members: &Membership) -> Option<Instant> {
        quorum_of(&self.0.borrow(), leader, members)
    }

    /// Waits until a quorum is known to have accepted `leader` at `since` or later.
    pub(crate) async fn wait(&self, leader: LeaderId, members: &Membership, since: Instant) {
        let mut accepted = self.0.subscribe();
        let confirmed = |accepted: &AckTimes| quorum_of(accepted, leader, members) >= Some(since);
        // The sender is borrowed, so it cannot be gone.
        let _ = accepted.wait_for(confirmed).await;
    }
}

/// Under joint consensus, returns the earlier time of the two majorities.
fn quorum_of(accepted: &AckTimes, leader: LeaderId, members: &Membership) -> Option<Instant> {
    let configs = members.get_joint_config().iter();
    configs
        .map(|voters| majority_of(accepted, leader, voters))
        .min()
        .flatten()
}

fn majority_of(accepted: &AckTimes, leader: LeaderId, voters: &BTreeSet<u64>) -> Option<Instant> {
    let now = Instant::now();
    let ack_time = |voter: &u64| match accepted.get(voter) {
        _ if *voter == leader.node_id => Some(now),
        Some((accepted, sent)) if *accepted == leader => Some(*sent),
        _ => None,
    };
    let mut ack_times: Vec<_> = voters.iter().map(ack_time).collect();
    ack_times.sort_unstable_by(|a, b| b.cmp(a));
    ack_times.get(voters.len() / 2).copied().flatten()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::consensus::Address;

    const LEADER: LeaderId = LeaderId { term: 2, node_id: 1 };
    const EARLIER: LeaderId = LeaderId { term: 1, node_id: 1 };

    fn members(configs: &[&[u64]]) -> Membership {
        let configs: Vec<BTreeSet<u64>> = configs
            .iter()
            .map(|config| config.iter().copied().collect())
            .collect();
        let nodes: BTreeMap<u64, Address> = configs
            .iter()
            .flatten()
            .map(|node| (*node, Address::default()))
            .collect();
        Membership::new(configs, nodes).unwrap()
    }

    #[tokio::test]
    async fn quorum_time_is_that_of_the_latest_majority() {
        let acks = QuorumAcks::default();
        let start = Instant::now();
        // All of these times are in the past when the quorum is computed.
        let at = |nanos| start + Duration::from_nanos(nanos);
        let three = members(&[&[1, 2, 3]]);
        let five = members(&[&[1, 2, 3, 4, 5]]);
        assert_eq!(acks.quorum(LEADER, &three), None, "no acks yet");
        acks.record(2, LEADER, at(5));
        assert_eq!(acks.quorum(LEADER, &three), Some(at(5)));
        assert_eq!(acks.quorum(LEADER, &five), None, "two of five");
        acks.record(3, LEADER, at(3));
        assert_eq!(acks.quorum(LEADER, &three), Some(at(5)));
        assert_eq!(acks.quorum(LEADER, &five), Some(at(3)));
        acks.record(2, LEADER, at(1));
        acks.record(3, LEADER, at(4));
        assert_eq!(
            acks.quorum(LEADER, &three),
            Some(at(5)),
            "an older ack is ignored"
        );
        assert_eq!(acks.quorum(LEADER, &five), Some(at(4)));
    }

    #[tokio::test]
    async fn ack_from_earlier_term_is_ignored() {
        let acks = QuorumAcks::default();
        let two = members(&[&[1, 2]]);
        acks.record(2, EARLIER, Instant::now());
        assert_eq!(acks.quorum(LEADER, &two), None);
        acks.record(2, LEADER, Instant::now());
        acks.record(2, EARLIER, Instant::now() + Duration::from_secs(1));
        assert!(acks.quorum(LEADER, &two).is_some());
    }

    #[tokio::test]
    async fn joint_consensus_needs_both_majorities() {
        let acks = QuorumAcks::default();
        let changing = members(&[&[1, 2, 3], &[1, 4, 5]]);
        acks.record(2, LEADER, Instant::now());
        acks.record(3, LEADER, Instant::now());
        assert_eq!(acks.quorum(LEADER, &changing), None);
        acks.record(5, LEADER, Instant::now());
        assert!(acks.quorum(LEADER, &changing).is_some());
    }

    #[tokio::test]
    async fn single_voter_is_its_own_quorum() {
        let alone = members(&[&[1]]);
        assert!(QuorumAcks::default().quorum(LEADER, &alone).is_some());
    }
}
