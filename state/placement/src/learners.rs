//! Learner (non-voting replica) placement. A group with a home region gets one per region without a voter; in the control group,
//! every non-voter is a learner.

use std::collections::{BTreeMap, BTreeSet};

use super::Group;
use super::balance::is_worth_moving;
use super::fleet::{Eligibility, Fleet};
use covey_state::id::{GroupId, NodeId};
use covey_state::topology::NodeState;

/// The learners of every group.
pub(super) fn assign(
    fleet: &Fleet<'_>,
    groups: &[Group<'_>],
    voters: &[BTreeSet<NodeId>],
) -> Vec<BTreeSet<NodeId>> {
    let mut costs: BTreeMap<NodeId, u64> = BTreeMap::new();
    for (group, voters) in groups.iter().zip(voters) {
        for node in voters {
            *costs.entry(*node).or_default() += group.replica_cost;
        }
    }
    let mut learners: Vec<BTreeSet<NodeId>> = Vec::with_capacity(groups.len());
    for (group, voters) in groups.iter().zip(voters) {
        let chosen = choose(fleet, group, voters, &costs);
        for node in &chosen {
            *costs.entry(*node).or_default() += group.replica_cost;
        }
        learners.push(chosen);
    }
    while rebalance_one(fleet, groups, &mut learners, &mut costs) {}
    let control = groups.iter().position(|group| group.id == GroupId::CONTROL);
    if let Some(control) = control {
        let holders = voters.iter().chain(&learners).flatten().copied();
        let holders: BTreeSet<NodeId> = holders.collect();
        learners[control] = control_learners(fleet, &voters[control], &holders);
    }
    learners
}

/// One node per region without a voter: an existing learner, else the node with the lowest cost.
fn choose(
    fleet: &Fleet<'_>,
    group: &Group<'_>,
    voters: &BTreeSet<NodeId>,
    costs: &BTreeMap<NodeId, u64>,
) -> BTreeSet<NodeId> {
    if group.policy.home().is_none() || !group.is_created() || group.id == GroupId::CONTROL {
        return BTreeSet::new();
    }
    let region = |node: &NodeId| fleet.get(*node).map(|node| node.region.as_str());
    let mut covered: BTreeSet<&str> = voters.iter().filter_map(region).collect();
    // The other regions need no learner.
    let all = fleet.iter().map(|node| node.region.as_str());
    covered.extend(all.filter(|region| !group.regions.admits(region)));
    let mut chosen = BTreeSet::new();
    let stays = |node: &&NodeId| {
        fleet
            .eligibility(**node)
            .is_some_and(|eligibility| eligibility != Eligibility::Leaving)
    };
    for node in group.before.learners.iter().filter(stays) {
        if region(node).is_some_and(|region| covered.insert(region)) {
            chosen.insert(*node);
        }
    }
    let mut open: Vec<NodeId> = fleet.open().to_vec();
    open.sort_by_key(|node| (costs.get(node).copied().unwrap_or(0), *node));
    for node in open {
        if region(&node).is_some_and(|region| covered.insert(region)) {
            chosen.insert(node);
        }
    }
    chosen
}

/// Moves one learner within its region from an open node to a lighter one, if worthwhile.
fn rebalance_one(
    fleet: &Fleet<'_>,
    groups: &[Group<'_>],
    learners: &mut [BTreeSet<NodeId>],
    costs: &mut BTreeMap<NodeId, u64>,
) -> bool {
    let region = |node: NodeId| fleet.get(node).map(|node| node.region.as_str());
    for (group, learners) in groups.iter().zip(learners) {
        if group.before.pins.replicas {
            continue;
        }
        for source in learners.iter().copied().filter(|node| fleet.is_open(*node)) {
            let same_region = fleet
                .open()
                .iter()
                .copied()
                .filter(|node| region(*node) == region(source));
            let cost = |node: NodeId| costs.get(&node).copied().unwrap_or(0);
            let Some(target) = same_region.min_by_key(|node| (cost(*node), *node)) else {
                continue;
            };
            if is_worth_moving(cost(source).saturating_sub(cost(target)), group.replica_cost)
                && !learners.contains(&target)
            {
                learners.remove(&source);
                learners.insert(target);
                *costs.entry(source).or_default() -= group.replica_cost;
                *costs.entry(target).or_default() += group.replica_cost;
                return true;
            }
        }
    }
    false
}

/// The learners of the control group: every other participating node. A decommissioning node remains one while it holds
/// replicas, so that it receives the decisions about them.
fn control_learners(
    fleet: &Fleet<'_>,
    voters: &BTreeSet<NodeId>,
    holders: &BTreeSet<NodeId>,
) -> BTreeSet<NodeId> {
    let participates = |state: NodeState, id: &NodeId| match state {
        NodeState::Active | NodeState::Draining => true,
        NodeState::Decommissioning => holders.contains(id),
        NodeState::Removed => false,
    };
    let others = fleet
        .iter()
        .filter(|node| participates(node.state, &node.id) && !voters.contains(&node.id));
    others.map(|node| node.id).collect()
}
