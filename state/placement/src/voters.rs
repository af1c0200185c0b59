//! Voter placement. Keeps existing voters and adds missing ones, then applies single swaps that improve policy fit or balance.
//!
//! Each swap either raises a group's score, or lowers the sum of squared costs without lowering the score, so the loop
//! terminates. It stops only when no swap helps, so replanning is a no-op.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::fleet::{Eligibility, Fleet};
use super::spread::{self, Score, with_swap};
use super::{Group, balance, largest_odd};
use covey_state::id::NodeId;

/// An assignment that is being built.
pub(super) struct Assignment<'a> {
    pub(super) fleet: &'a Fleet<'a>,
    pub(super) groups: &'a [Group<'a>],
    /// The voters of each group.
    pub(super) voters: Vec<BTreeSet<NodeId>>,
    /// Total replica cost per node.
    costs: BTreeMap<NodeId, u64>,
}

/// The voters of every group.
pub(super) fn assign(fleet: &Fleet<'_>, groups: &[Group<'_>], factor: usize) -> Vec<BTreeSet<NodeId>> {
    let mut assignment = Assignment {
        fleet,
        groups,
        voters: vec![BTreeSet::new(); groups.len()],
        costs: BTreeMap::new(),
    };
    for (position, group) in groups.iter().enumerate() {
        for node in group
            .before
            .voters
            .iter()
            .filter(|node| fleet.get(**node).is_some())
        {
            assignment.add(position, *node);
        }
    }
    for (position, group) in groups.iter().enumerate() {
        // One node creates a group alone; the other voters are added when the group exists.
        let desired = if group.is_created() { group.policy.voters(factor) } else { 1 };
        assignment.resize(position, desired);
        if group.is_created() {
            while assignment.improve_spread(position) {}
        }
    }
    balance::rebalance(&mut assignment);
    assignment.voters
}

impl Assignment<'_> {
    pub(super) fn add(&mut self, group: usize, node: NodeId) {
        if self.voters[group].insert(node) {
            *self.costs.entry(node).or_default() += self.groups[group].replica_cost;
        }
    }

    pub(super) fn remove(&mut self, group: usize, node: NodeId) {
        if self.voters[group].remove(&node) {
            *self.costs.entry(node).or_default() -= self.groups[group].replica_cost;
        }
    }

    pub(super) fn cost(&self, node: NodeId) -> u64 {
        self.costs.get(&node).copied().unwrap_or(0)
    }

    /// Whether a node is in a group's regions.
    fn admits(&self, group: usize, node: NodeId) -> bool {
        self.groups[group].admits(self.fleet, node)
    }

    /// The nodes in a group's regions that have this eligibility and are not its voters.
    fn candidates(&self, group: usize, eligibility: Eligibility) -> impl Iterator<Item = NodeId> {
        self.fleet.iter().map(|node| node.id).filter(move |node| {
            self.fleet.eligibility(*node) == Some(eligibility)
                && self.admits(group, *node)
                && !self.voters[group].contains(node)
        })
    }

    /// Adjusts a group's voter count. Leaving nodes, and then nodes outside its regions, are removed first and re-added only as a
    /// last resort.
    fn resize(&mut self, group: usize, voters: usize) {
        let current = self.voters[group].iter().copied();
        let (inside, outside): (Vec<NodeId>, Vec<NodeId>) =
            current.partition(|node| self.admits(group, *node));
        let available = match inside.len() + self.candidates(group, Eligibility::Open).count() {
            0 => outside.len(),
            found => {
                found
                    + outside
                        .len()
                        .min(self.candidates(group, Eligibility::Holding).count())
            }
        };
        let desired = largest_odd(voters.min(available));
        let is_leaving = |node: &NodeId| self.fleet.eligibility(*node) == Some(Eligibility::Leaving);
        let leaving: Vec<NodeId> = inside.into_iter().filter(is_leaving).chain(outside).collect();
        for node in &leaving {
            self.remove(group, *node);
        }
        while self.voters[group].len() > desired {
            let Some(node) = self.best_to_remove(group) else {
                break;
            };
            self.remove(group, node);
        }
        while self.voters[group].len() < desired {
            let Some(node) = self.best_to_add(group) else {
                break;
            };
            self.add(group, node);
        }
        for node in leaving {
            if self.voters[group].len() < desired {
                self.add(group, node);
            }
        }
    }

    /// The voter whose loss hurts the policy least; among equals one that cannot lead, then the one with the highest cost.
    fn best_to_remove(&self, group: usize) -> Option<NodeId> {
        let voters = self.voters[group].iter().copied();
        voters.max_by_key(|node| {
            let score = self.score_with(group, Some(*node), None);
            (score, !self.fleet.is_open(*node), self.cost(*node), *node)
        })
    }

    /// The open node that satisfies the policy best; among equals a learner of the group, then the one with the lowest cost.
    fn best_to_add(&self, group: usize) -> Option<NodeId> {
        let others = self.fleet.open().iter().copied();
        let is_learner = |node: &NodeId| self.groups[group].before.learners.contains(node);
        others
            .filter(|node| !self.voters[group].contains(node) && self.admits(group, *node))
            .max_by_key(|node| {
                let score = self.score_with(group, None, Some(*node));
                (score, is_learner(node), Reverse(self.cost(*node)), Reverse(*node))
            })
    }

    /// Makes the swap between open nodes that improves a group's policy score most, and returns whether there was one.
    fn improve_spread(&mut self, group: usize) -> bool {
        let current_score = self.score_with(group, None, None);
        let voters = &self.voters[group];
        let open = self.fleet.open();
        let outsiders = open
            .iter()
            .copied()
            .filter(|node| !voters.contains(node) && self.admits(group, *node));
        let leavers = || open.iter().copied().filter(|node| voters.contains(node));
        let exchanges = outsiders.flat_map(|into| leavers().map(move |out| (out, into)));
        let best = exchanges
            .map(|(out, into)| (self.score_with(group, Some(out), Some(into)), out, into))
            .filter(|(score, ..)| *score > current_score)
            .max_by_key(|(score, out, into)| {
                let costs = (self.cost(*out), Reverse(self.cost(*into)));
                (*score, costs, Reverse((*out, *into)))
            });
        if let Some((_, out, into)) = best {
            self.remove(group, out);
            self.add(group, into);
        }
        best.is_some()
    }

    /// The score of a group's voters without `out` and with `into`.
    pub(super) fn score_with(&self, group: usize, out: Option<NodeId>, into: Option<NodeId>) -> Score {
        let nodes = with_swap(&self.voters[group], out, into).filter_map(|node| self.fleet.get(node));
        spread::score(self.groups[group].policy, nodes)
    }

    /// Whether `into` may replace `out` as a voter only for balance: the policy score does not fall, and no operator has pinned
    /// the replicas.
    pub(super) fn may_move(&self, group: usize, out: NodeId, into: NodeId) -> bool {
        let before = &self.groups[group].before;
        self.groups[group].is_created()
            && !(before.pins.replicas && self.voters[group] == before.voters)
            && self.voters[group].contains(&out)
            && !self.voters[group].contains(&into)
            && self.admits(group, into)
            && self.score_with(group, Some(out), Some(into)) >= self.score_with(group, None, None)
    }
}
