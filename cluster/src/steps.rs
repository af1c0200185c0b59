//! A pure function that plans the next steps from a group's current membership to the desired one.
//!
//! Goals, in priority order: the voter count never drops before new voters have caught up; a converged group gets no steps;
//! completed steps need not be remembered; a leader never removes its own vote, since it would keep leading and a node that
//! queries the voters would not find it; leadership transfers do not wait for joining or leaving learners, which may be down.

use std::collections::BTreeSet;

use covey_state::NodeId;
use covey_state::topology::Placement;

use crate::status::GroupStatus;

/// A follower that lags by at most this many entries has caught up.
const LAG_MAX: u64 = 500;

/// What a group's leader does next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Add a learner.
    Admit(NodeId),
    /// Replace the voters; those who leave stay as learners.
    Vote(BTreeSet<NodeId>),
    /// Remove a learner.
    Dismiss(NodeId),
    /// Hand leadership over.
    HandOver(NodeId),
}

/// The members of a group as its leader knows them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Members {
    pub leader: Option<NodeId>,
    /// The voters; during a change, those before and after it.
    pub voters: BTreeSet<NodeId>,
    /// Whether the group is in joint consensus, so that the old voters still count.
    pub joint: bool,
    pub learners: BTreeSet<NodeId>,
    /// The members that have nearly all of the leader's log.
    pub caught_up: BTreeSet<NodeId>,
}

impl Members {
    /// The members of a group that `leader` leads, according to its own status.
    pub fn from_status(leader: NodeId, status: &GroupStatus) -> Self {
        Self {
            leader: Some(leader),
            voters: status.voters.iter().copied().collect(),
            joint: status.joint,
            learners: status.learners.iter().copied().collect(),
            caught_up: caught_up(leader, status),
        }
    }
}

/// The members that have nearly all of the log and the newest membership, as far as their leader knows.
fn caught_up(leader: NodeId, status: &GroupStatus) -> BTreeSet<NodeId> {
    let last = status.last_log_index.unwrap_or(0);
    let is_caught_up = |matched: &Option<u64>| {
        matched
            .is_some_and(|index| last.saturating_sub(index) <= LAG_MAX && Some(index) >= status.members_index)
    };
    let followers = status
        .replication
        .iter()
        .filter(|(_, matched)| is_caught_up(matched))
        .map(|(node, _)| *node);
    followers.chain([leader]).collect()
}

/// The next steps of the leader, in order. None if the members are as desired, or if the leader must wait. After it has handed over,
/// the next leader takes the others.
pub fn next_steps(members: &Members, desired: &Placement) -> Vec<Step> {
    let current: BTreeSet<NodeId> = members.voters.union(&members.learners).copied().collect();
    let target: BTreeSet<NodeId> = desired.voters.union(&desired.learners).copied().collect();
    if desired.voters.is_empty() {
        return Vec::new();
    }
    let admissions = target.difference(&current).copied().map(Step::Admit);
    if members.voters != desired.voters || members.joint {
        let mut steps: Vec<Step> = admissions.collect();
        let newcomers = desired.voters.difference(&members.voters);
        if newcomers.clone().all(|node| members.caught_up.contains(node)) {
            steps.push(Step::Vote(next_voters(members, desired)));
        }
        return steps;
    }
    let dismissals = current.difference(&target).copied().map(Step::Dismiss);
    let hand_over = hand_over(members, desired).into_iter();
    hand_over.chain(admissions).chain(dismissals).collect()
}

/// The desired voters. If none of them votes yet, there is no node to which the leader could hand over before it loses its vote,
/// so it keeps its vote for one more step.
fn next_voters(members: &Members, desired: &Placement) -> BTreeSet<NodeId> {
    let has_successor = !members.voters.is_disjoint(&desired.voters);
    let mut voters = desired.voters.clone();
    if !has_successor {
        voters.extend(members.leader);
    }
    voters
}

fn hand_over(members: &Members, desired: &Placement) -> Option<Step> {
    let preferred = desired.preferred_leader?;
    let is_eligible = members.voters.contains(&preferred) && members.caught_up.contains(&preferred);
    (members.leader != Some(preferred) && is_eligible).then_some(Step::HandOver(preferred))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(ids: &[u64]) -> BTreeSet<NodeId> {
        ids.iter().copied().map(NodeId::new).collect()
    }

    fn members(voters: &[u64], learners: &[u64], caught_up: &[u64]) -> Members {
        Members {
            leader: Some(NodeId::new(1)),
            voters: nodes(voters),
            joint: false,
            learners: nodes(learners),
            caught_up: nodes(caught_up),
        }
    }

    fn desired(voters: &[u64], learners: &[u64], leader: u64) -> Placement {
        let preferred_leader = Some(NodeId::new(leader));
        Placement {
            revision: 1,
            voters: nodes(voters),
            learners: nodes(learners),
            preferred_leader,
            ..Placement::default()
        }
    }

    #[test]
    fn converged_group_gets_no_steps() {
        assert_eq!(
            next_steps(
                &members(&[1, 2, 3], &[4], &[1, 2, 3]),
                &desired(&[1, 2, 3], &[4], 1)
            ),
            []
        );
    }

    #[test]
    fn interrupted_joint_change_is_completed() {
        let half_done = Members {
            joint: true,
            ..members(&[1, 2, 3], &[], &[1, 2, 3])
        };
        let target = desired(&[1, 2, 3], &[], 2);
        assert_eq!(next_steps(&half_done, &target), [Step::Vote(nodes(&[1, 2, 3]))]);
    }

    #[test]
    fn new_voters_are_admitted_first_and_vote_when_they_have_caught_up() {
        let target = desired(&[1, 2, 3], &[], 1);
        let admit = [Step::Admit(NodeId::new(2)), Step::Admit(NodeId::new(3))];
        assert_eq!(next_steps(&members(&[1], &[], &[1]), &target), admit);
        assert_eq!(next_steps(&members(&[1], &[2, 3], &[1, 2]), &target), []);
        assert_eq!(
            next_steps(&members(&[1], &[2, 3], &[1, 2, 3]), &target),
            [Step::Vote(nodes(&[1, 2, 3]))]
        );
    }

    #[test]
    fn a_voter_is_dismissed_only_after_the_new_voters_vote() {
        let target = desired(&[1, 2, 4], &[], 1);
        assert_eq!(next_steps(&members(&[1, 2, 3], &[4], &[1, 2, 3]), &target), []);
        let caught_up = members(&[1, 2, 3], &[4], &[1, 2, 3, 4]);
        assert_eq!(next_steps(&caught_up, &target), [Step::Vote(nodes(&[1, 2, 4]))]);
        let voted = members(&[1, 2, 4], &[3], &[1, 2, 3, 4]);
        assert_eq!(next_steps(&voted, &target), [Step::Dismiss(NodeId::new(3))]);
    }

    #[test]
    fn single_voter_moves_via_two_voters() {
        let target = desired(&[2], &[], 2);
        let caught_up = members(&[1], &[2], &[1, 2]);
        assert_eq!(next_steps(&caught_up, &target), [Step::Vote(nodes(&[1, 2]))]);
        let both = members(&[1, 2], &[], &[1, 2]);
        assert_eq!(next_steps(&both, &target), [Step::Vote(nodes(&[2]))]);
        let mut handed_over = members(&[2], &[1], &[1, 2]);
        handed_over.leader = Some(NodeId::new(2));
        assert_eq!(next_steps(&handed_over, &target), [Step::Dismiss(NodeId::new(1))]);
    }

    #[test]
    fn full_move_keeps_leader_until_a_new_voter_can_lead() {
        let target = desired(&[4, 5, 6], &[], 4);
        let caught_up = members(&[1, 2, 3], &[4, 5, 6], &[1, 2, 3, 4, 5, 6]);
        assert_eq!(
            next_steps(&caught_up, &target),
            [Step::Vote(nodes(&[1, 4, 5, 6]))]
        );
    }

    #[test]
    fn interrupted_change_is_finished() {
        let joint = members(&[1, 2, 3, 4], &[], &[1, 2, 3, 4]);
        assert_eq!(
            next_steps(&joint, &desired(&[1, 2, 4], &[], 1)),
            [Step::Vote(nodes(&[1, 2, 4]))]
        );
    }

    #[test]
    fn leadership_does_not_wait_for_a_learner_that_cannot_be_admitted_or_dismissed() {
        let target = desired(&[1, 2, 3], &[5], 2);
        let steps = next_steps(&members(&[1, 2, 3], &[4], &[1, 2, 3]), &target);
        let others = [Step::Admit(NodeId::new(5)), Step::Dismiss(NodeId::new(4))];
        assert_eq!(steps[0], Step::HandOver(NodeId::new(2)));
        assert_eq!(steps[1..], others);
    }

    #[test]
    fn leadership_goes_to_a_preferred_leader_that_has_caught_up() {
        let target = desired(&[1, 2, 3], &[], 2);
        assert_eq!(next_steps(&members(&[1, 2, 3], &[], &[1, 3]), &target), []);
        let ready = members(&[1, 2, 3], &[], &[1, 2, 3]);
        assert_eq!(next_steps(&ready, &target), [Step::HandOver(NodeId::new(2))]);
    }
}
