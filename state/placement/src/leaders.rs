//! Preferred leaders. A group keeps its leader unless a transfer, or a chain of transfers, improves balance.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::Group;
use super::balance::is_worth_moving;
use super::cost::BASE;
use super::fleet::{Eligibility, Fleet};
use covey_state::id::NodeId;

/// The leader chosen for a group.
pub(super) struct LeaderChoice {
    /// The preferred leader; `None` if no voter is open.
    pub(super) node: Option<NodeId>,
    /// Whether an operator has pinned it.
    pub(super) is_pinned: bool,
    /// The pinned leader, if it is temporarily unable to lead.
    pub(super) absent: Option<NodeId>,
}

/// Which groups each node leads.
struct Leadership<'a> {
    groups: &'a [Group<'a>],
    /// Per group, the voters that may lead it.
    eligible: Vec<BTreeSet<NodeId>>,
    leaders: Vec<Option<NodeId>>,
    /// Per group, whether an operator has pinned its leader.
    pinned: Vec<bool>,
    costs: BTreeMap<NodeId, u64>,
}

/// The leader of every group.
pub(super) fn assign(
    fleet: &Fleet<'_>,
    groups: &[Group<'_>],
    voters: &[BTreeSet<NodeId>],
) -> Vec<LeaderChoice> {
    let eligible: Vec<BTreeSet<NodeId>> = groups
        .iter()
        .zip(voters)
        .map(|(group, voters)| eligible(fleet, group, voters))
        .collect();
    let may_lead =
        |leader: Option<NodeId>, group: usize| leader.filter(|node| eligible[group].contains(node));
    let chosen: Vec<Option<NodeId>> = groups.iter().map(pinned_leader).collect();
    let pinned: Vec<bool> = (0..groups.len())
        .map(|group| may_lead(chosen[group], group).is_some())
        .collect();
    let leaders = groups.iter().enumerate().map(|(index, group)| {
        may_lead(chosen[index], index).or_else(|| may_lead(group.before.preferred_leader, index))
    });
    let leaders: Vec<Option<NodeId>> = leaders.collect();
    let mut leadership = Leadership {
        groups,
        pinned,
        eligible,
        costs: BTreeMap::new(),
        leaders,
    };
    for (group, leader) in groups.iter().zip(&leadership.leaders) {
        if let Some(leader) = leader {
            *leadership.costs.entry(*leader).or_default() += group.leader_cost;
        }
    }
    leadership.fill();
    while leadership.transfer_one() || leadership.transfer_along_chain() {}
    let choices = leadership.leaders.into_iter().zip(leadership.pinned);
    choices
        .zip(chosen)
        .zip(voters)
        .map(|(((by, is_pinned), chosen), voters)| LeaderChoice {
            node: by,
            is_pinned,
            absent: chosen.filter(|node| !is_pinned && may_return(fleet, voters, *node)),
        })
        .collect()
}

/// A group's pinned leader, even if another node is standing in for it.
fn pinned_leader(group: &Group<'_>) -> Option<NodeId> {
    if group.before.pins.leader {
        group.before.preferred_leader
    } else {
        group.before.absent_leader
    }
}

/// Whether a non-leading node is still a voter and may lead later: it is unresponsive or draining.
fn may_return(fleet: &Fleet<'_>, voters: &BTreeSet<NodeId>, node: NodeId) -> bool {
    voters.contains(&node) && fleet.eligibility(node) == Some(Eligibility::Holding)
}

/// The open voters in the home region, or all open voters if it has none.
fn eligible(fleet: &Fleet<'_>, group: &Group<'_>, voters: &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
    let open = || voters.iter().copied().filter(|node| fleet.is_open(*node));
    let is_home = |node: &NodeId| {
        let region = fleet.get(*node).map(|node| node.region.as_str());
        group.policy.home().is_some() && region == group.policy.home()
    };
    let home_voters: BTreeSet<NodeId> = open().filter(is_home).collect();
    if home_voters.is_empty() { open().collect() } else { home_voters }
}

impl Leadership<'_> {
    fn cost(&self, node: NodeId) -> u64 {
        self.costs.get(&node).copied().unwrap_or(0)
    }

    fn transfer(&mut self, group: usize, to: NodeId) {
        let cost = self.groups[group].leader_cost;
        if let Some(from) = self.leaders[group].replace(to) {
            *self.costs.entry(from).or_default() -= cost;
        }
        *self.costs.entry(to).or_default() += cost;
    }

    /// Assigns each leaderless group to its least loaded eligible voter.
    fn fill(&mut self) {
        for group in 0..self.leaders.len() {
            let eligible = self.eligible[group].iter().copied();
            let least_loaded = eligible.min_by_key(|node| (self.cost(*node), *node));
            if let (None, Some(node)) = (self.leaders[group], least_loaded) {
                self.transfer(group, node);
            }
        }
    }

    /// Makes the first worthwhile transfer.
    fn transfer_one(&mut self) -> bool {
        for group in 0..self.leaders.len() {
            let Some(leader) = self.leaders[group] else {
                continue;
            };
            if self.pinned[group] {
                continue;
            }
            let eligible = self.eligible[group].iter().copied();
            let least_loaded = eligible.min_by_key(|node| (self.cost(*node), *node));
            let gap = least_loaded.map_or(0, |least_loaded| {
                self.cost(leader).saturating_sub(self.cost(least_loaded))
            });
            if let Some(least_loaded) = least_loaded
                && is_worth_moving(gap, self.groups[group].leader_cost)
            {
                self.transfer(group, least_loaded);
                return true;
            }
        }
        false
    }

    /// Transfers leadership along one chain whose endpoints differ enough in cost.
    fn transfer_along_chain(&mut self) -> bool {
        let mut busiest: Vec<NodeId> = self.costs.keys().copied().collect();
        busiest.sort_by_key(|node| (std::cmp::Reverse(self.cost(*node)), *node));
        for from in busiest {
            if let Some(chain) = self.chain_from(from) {
                for (group, to) in chain {
                    self.transfer(group, to);
                }
                return true;
            }
        }
        false
    }

    /// The shortest chain of transfers from `from` that balances the leaderships. The search visits pinned groups like all
    /// others and discards a chain that contains one. If it skipped them instead, it would find other chains, so that a pin would
    /// move the leaders of other groups.
    fn chain_from(&self, from: NodeId) -> Option<Vec<(usize, NodeId)>> {
        let mut groups: BTreeMap<NodeId, Vec<usize>> = BTreeMap::new();
        for (group, leader) in self.leaders.iter().enumerate() {
            if let Some(leader) = leader {
                groups.entry(*leader).or_default().push(group);
            }
        }
        // For each visited node: the group transferred to it, and its previous leader.
        let mut reached: BTreeMap<NodeId, (usize, NodeId)> = BTreeMap::new();
        let mut queue = VecDeque::from([from]);
        while let Some(node) = queue.pop_front() {
            for group in groups.get(&node).into_iter().flatten() {
                for next in &self.eligible[*group] {
                    if *next == from || reached.contains_key(next) {
                        continue;
                    }
                    reached.insert(*next, (*group, node));
                    let has_gap = self.cost(*next) + 2 * BASE <= self.cost(from);
                    let chain = has_gap.then(|| chain_to(*next, from, &reached));
                    let is_allowed = |chain: &[(usize, NodeId)]| {
                        chain.iter().all(|(group, _)| !self.pinned[*group]) && self.improves_balance(chain)
                    };
                    if let Some(chain) = chain.filter(|chain| is_allowed(chain)) {
                        return Some(chain);
                    }
                    queue.push_back(*next);
                }
            }
        }
        None
    }

    /// Whether a chain lowers the sum of the squared costs by at least the square of `BASE`.
    fn improves_balance(&self, chain: &[(usize, NodeId)]) -> bool {
        let mut moved: BTreeMap<NodeId, i128> = BTreeMap::new();
        for (group, to) in chain {
            let cost = i128::from(self.groups[*group].leader_cost);
            *moved.entry(*to).or_default() += cost;
            if let Some(from) = self.leaders[*group] {
                *moved.entry(from).or_default() -= cost;
            }
        }
        let change = |(node, moved): (&NodeId, &i128)| moved * (2 * i128::from(self.cost(*node)) + moved);
        moved.iter().map(change).sum::<i128>() <= -(i128::from(BASE) * i128::from(BASE))
    }
}

/// The transfers that lead from `from` to `end`.
fn chain_to(end: NodeId, from: NodeId, reached: &BTreeMap<NodeId, (usize, NodeId)>) -> Vec<(usize, NodeId)> {
    let mut chain = Vec::new();
    let mut node = end;
    while node != from {
        let Some((group, previous)) = reached.get(&node) else {
            break;
        };
        chain.push((*group, node));
        node = *previous;
    }
    chain
}
