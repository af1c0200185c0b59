//! The differences between two placements, with reasons: for operators and for dry runs.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::spread::{score, with_swap};
use super::{Fleet, Problem, fleet::Eligibility};
use covey_state::id::{GroupId, NodeId};
use covey_state::topology::Placement;
use covey_state::topology::namespace::Policy;
use covey_state::topology::regions::{ANYWHERE, Regions};

/// The reason for a move.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MoveReason {
    /// The group has too few members of this kind.
    Missing,
    /// The group has more members of this kind than it needs.
    Surplus,
    /// The node is shedding its replicas or is gone.
    Leaving,
    /// The node was unresponsive for so long that its replicas are rebuilt.
    Dead,
    /// The new placement satisfies the policy better.
    Policy,
    /// The nodes are loaded more evenly.
    Balance,
}

impl fmt::Display for MoveReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Missing => "a member is missing",
            Self::Surplus => "a member is not needed",
            Self::Leaving => "the node leaves",
            Self::Dead => "the node is dead",
            Self::Policy => "the policy is kept better",
            Self::Balance => "the nodes are more even",
        })
    }
}

/// One change to a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Move {
    pub group: GroupId,
    /// What moves: `voter`, `learner` or `leader`.
    pub role: &'static str,
    /// The node that has it before the change, if any.
    pub from: Option<NodeId>,
    /// The node that has it after the change, if any.
    pub to: Option<NodeId>,
    pub reason: MoveReason,
}

/// What changes from `before` to `after`, group by group: voters, learners, leaders.
pub fn moves(
    problem: &Problem,
    before: &BTreeMap<GroupId, Placement>,
    after: &BTreeMap<GroupId, Placement>,
) -> Vec<Move> {
    let fleet = Fleet::new(problem);
    let empty = Placement::default();
    let mut moves = Vec::new();
    for (group, planned) in after {
        let current = before.get(group).unwrap_or(&empty);
        let anywhere = Policy::Anywhere;
        let policy = problem
            .groups
            .get(group)
            .map_or(&anywhere, |demand| &demand.policy);
        let explainer = Explainer {
            problem,
            fleet: &fleet,
            policy,
            regions: problem
                .groups
                .get(group)
                .map_or(&ANYWHERE, |demand| &demand.regions),
            voters: &current.voters,
        };
        for (from, to) in pairs(&current.voters, &planned.voters) {
            moves.push(Move {
                group: *group,
                role: "voter",
                from,
                to,
                reason: explainer.voter(from, to),
            });
        }
        for (from, to) in pairs(&current.learners, &planned.learners) {
            moves.push(Move {
                group: *group,
                role: "learner",
                from,
                to,
                reason: explainer.other(from, to),
            });
        }
        let from = current.preferred_leader;
        let to = planned.preferred_leader;
        if from != to {
            let votes = from.is_some_and(|from| planned.voters.contains(&from));
            let reason = if votes { explainer.other(from, to) } else { MoveReason::Missing };
            moves.push(Move {
                group: *group,
                role: "leader",
                from,
                to,
                reason,
            });
        }
    }
    moves
}

/// Pairs each node that leaves with one that joins; the rest of the longer list is unpaired.
fn pairs(current: &BTreeSet<NodeId>, planned: &BTreeSet<NodeId>) -> Vec<(Option<NodeId>, Option<NodeId>)> {
    let mut out = current.difference(planned).copied();
    let mut into = planned.difference(current).copied();
    let count = current
        .difference(planned)
        .count()
        .max(planned.difference(current).count());
    (0..count).map(|_| (out.next(), into.next())).collect()
}

/// Determines why a group's placement changes.
struct Explainer<'a> {
    problem: &'a Problem,
    fleet: &'a Fleet<'a>,
    policy: &'a Policy,
    regions: &'a Regions,
    voters: &'a BTreeSet<NodeId>,
}

impl Explainer<'_> {
    fn voter(&self, from: Option<NodeId>, to: Option<NodeId>) -> MoveReason {
        match self.other(from, to) {
            MoveReason::Balance => {
                let score = |out, into| {
                    let nodes = with_swap(self.voters, out, into).filter_map(|node| self.fleet.get(node));
                    score(self.policy, nodes)
                };
                if score(from, to) > score(None, None) {
                    MoveReason::Policy
                } else {
                    MoveReason::Balance
                }
            }
            reason => reason,
        }
    }

    fn other(&self, from: Option<NodeId>, to: Option<NodeId>) -> MoveReason {
        match (from, to) {
            (None, _) => MoveReason::Missing,
            (Some(from), _) if self.problem.dead.contains(&from) => MoveReason::Dead,
            (Some(from), _)
                if self
                    .fleet
                    .eligibility(from)
                    .is_none_or(|eligibility| eligibility != Eligibility::Open) =>
            {
                MoveReason::Leaving
            }
            (Some(from), _)
                if self
                    .fleet
                    .get(from)
                    .is_some_and(|node| !self.regions.admits(&node.region)) =>
            {
                MoveReason::Policy
            }
            (Some(_), None) => MoveReason::Surplus,
            (Some(_), Some(_)) => MoveReason::Balance,
        }
    }
}
