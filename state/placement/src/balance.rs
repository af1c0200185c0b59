//! Balances replica cost across nodes by moving single replicas or, if that does not help, swapping pairs.

use super::cost::BASE;
use super::voters::Assignment;
use covey_state::id::NodeId;

/// How many of a node's heaviest or lightest groups are considered for a swap.
const SWAP_CANDIDATES_MAX: usize = 64;

/// Whether it is worth moving `weight` from a node to one that is lighter by `gap`: the heavier of the two then ends up lighter
/// by at least half of the weight. With equal weights the counts have to differ by two.
pub(super) const fn is_worth_moving(gap: u64, weight: u64) -> bool {
    2 * gap >= 3 * weight
}

/// Moves and swaps replicas until neither helps. Both reduce the sum of squared costs, so this terminates.
pub(super) fn rebalance(assignment: &mut Assignment<'_>) {
    while step(assignment) {}
}

fn step(assignment: &mut Assignment<'_>) -> bool {
    let mut nodes: Vec<NodeId> = assignment.fleet.open().to_vec();
    nodes.sort_by_key(|node| (assignment.cost(*node), *node));
    let pairs = || {
        nodes
            .iter()
            .rev()
            .flat_map(|source| nodes.iter().map(move |target| (*source, *target)))
    };
    for (source, target) in pairs() {
        let gap = assignment.cost(source).saturating_sub(assignment.cost(target));
        if is_worth_moving(gap, BASE) && move_one(assignment, source, target, gap) {
            return true;
        }
    }
    for (source, target) in pairs() {
        let gap = assignment.cost(source).saturating_sub(assignment.cost(target));
        if is_worth_moving(gap, BASE) && swap_pair(assignment, source, target, gap) {
            return true;
        }
    }
    false
}

/// Moves the group that closes the gap best.
fn move_one(assignment: &mut Assignment<'_>, source: NodeId, target: NodeId, gap: u64) -> bool {
    let candidates = (0..assignment.groups.len()).filter(|group| {
        is_worth_moving(gap, assignment.groups[*group].replica_cost)
            && assignment.may_move(*group, source, target)
    });
    let gain = |group: &usize| peak_reduction(gap, assignment.groups[*group].replica_cost);
    let Some(group) = candidates.max_by_key(|group| (gain(group), std::cmp::Reverse(*group))) else {
        return false;
    };
    assignment.remove(group, source);
    assignment.add(group, target);
    true
}

/// How much the higher of two node costs drops when `weight` moves to the node that is lighter by `gap`.
fn peak_reduction(gap: u64, weight: u64) -> u64 {
    weight.min(gap.saturating_sub(weight))
}

/// Swaps a heavier group for a lighter one, the pair that closes the gap best.
fn swap_pair(assignment: &mut Assignment<'_>, source: NodeId, target: NodeId, gap: u64) -> bool {
    let weight = |group: &usize| assignment.groups[*group].replica_cost;
    let movable = |from, to| {
        let mut groups: Vec<usize> = (0..assignment.groups.len()).collect();
        groups.retain(|group| assignment.may_move(*group, from, to));
        groups.sort_by_key(|group| (weight(group), *group));
        groups
    };
    let heavy = movable(source, target);
    let light = movable(target, source);
    let pairs = heavy.iter().rev().take(SWAP_CANDIDATES_MAX).flat_map(|give| {
        light
            .iter()
            .take(SWAP_CANDIDATES_MAX)
            .map(move |take| (*give, *take))
    });
    let candidates = pairs.filter_map(|(give, take)| {
        let difference = weight(&give).checked_sub(weight(&take))?;
        (difference >= BASE && is_worth_moving(gap, difference)).then_some((
            peak_reduction(gap, difference),
            give,
            take,
        ))
    });
    let best = candidates.max_by_key(|(closes, give, take)| (*closes, std::cmp::Reverse((*give, *take))));
    let Some((_, give, take)) = best else {
        return false;
    };
    for (group, from, to) in [(give, source, target), (take, target, source)] {
        assignment.remove(group, from);
        assignment.add(group, to);
    }
    true
}
