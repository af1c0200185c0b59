//! Decides from the replicas on the reachable nodes whether a group is lost, and which replica a recovery keeps. Pure.
//!
//! Invariant: the replica with the newest log has every entry that any of the others knows to be committed.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use covey_state::NodeId;

/// What a node has of a group.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ReplicaSurvey {
    /// The term and the index of its last entry; `None` if it is empty.
    pub last: Option<(u64, u64)>,
    pub term: u64,
    /// The index of the last entry in its state.
    pub applied: u64,
    /// Its state has every write that was acknowledged longer ago than this; `None` if that is unknown.
    pub staleness: Option<Duration>,
    /// The voters of its newest membership: two sets during a change.
    pub voters: Vec<BTreeSet<NodeId>>,
    /// Whether no corruption was found in it.
    pub is_intact: bool,
    /// Whether its node is recovering the group at the moment. The other fields mean nothing then.
    pub is_recovering: bool,
}

/// The running replicas of one group, by node.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct GroupSurvey(pub BTreeMap<NodeId, ReplicaSurvey>);

impl GroupSurvey {
    /// Whether none of the replicas can win an election with the votes of the others.
    pub fn is_lost(&self) -> bool {
        !self
            .0
            .iter()
            .any(|(node, replica)| self.is_electable(*node, replica))
    }

    /// The node with the newest intact replica, if there is any.
    pub fn best(&self) -> Option<(NodeId, &ReplicaSurvey)> {
        let usable = self.0.iter().filter(|(_, it)| it.is_intact && it.last.is_some());
        let best = usable.max_by_key(|(node, it)| (it.last, Reverse(**node)));
        best.map(|(node, replica)| (*node, replica))
    }

    /// A term that none of the replicas has reached.
    pub(crate) fn next_term(&self) -> u64 {
        self.0.values().map(|replica| replica.term).max().unwrap_or(0) + 1
    }

    fn is_electable(&self, node: NodeId, candidate: &ReplicaSurvey) -> bool {
        let grants = |voter: &&NodeId| self.0.get(voter).is_some_and(|it| it.last <= candidate.last);
        let has_majority =
            |voters: &BTreeSet<NodeId>| 2 * voters.iter().filter(grants).count() > voters.len();
        candidate.voters.iter().any(|voters| voters.contains(&node))
            && candidate.voters.iter().all(has_majority)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A node, its last entry, and its voter sets.
    type Found<'a> = (u64, (u64, u64), &'a [&'a [u64]]);

    fn survey(replicas: &[Found<'_>]) -> GroupSurvey {
        let replica = |(node, last, voters): &Found<'_>| {
            let survey = ReplicaSurvey {
                last: Some(*last),
                voters: voters
                    .iter()
                    .map(|ids| ids.iter().copied().map(NodeId::new).collect())
                    .collect(),
                is_intact: true,
                ..ReplicaSurvey::default()
            };
            (NodeId::new(*node), survey)
        };
        GroupSurvey(replicas.iter().map(replica).collect())
    }

    #[test]
    fn group_is_lost_only_if_no_replica_can_be_elected() {
        let three: &[&[u64]] = &[&[1, 2, 3]];
        let joint: &[&[u64]] = &[&[1, 2, 3], &[1, 4, 5]];
        assert!(survey(&[]).is_lost());
        assert!(survey(&[(1, (2, 9), three)]).is_lost());
        assert!(
            survey(&[(1, (2, 9), three), (6, (2, 9), three)]).is_lost(),
            "6 is a learner"
        );
        assert!(!survey(&[(1, (2, 9), three), (2, (2, 7), three)]).is_lost());
        assert!(survey(&[(1, (2, 9), joint), (2, (2, 7), three)]).is_lost());
        assert!(!survey(&[(1, (2, 9), joint), (2, (2, 7), three), (3, (2, 7), three)]).is_lost());
    }

    #[test]
    fn later_term_beats_longer_log_and_a_corrupt_replica_is_never_chosen() {
        let five: &[&[u64]] = &[&[1, 2, 3, 4, 5]];
        let mut found = survey(&[(1, (2, 90), five), (2, (3, 80), five), (6, (3, 80), five)]);
        assert_eq!(found.best().unwrap().0, NodeId::new(2));
        found.0.get_mut(&NodeId::new(2)).unwrap().is_intact = false;
        assert_eq!(found.best().unwrap().0, NodeId::new(6));
    }
}
