//! The placement of group replicas on nodes: a pure, stable, idempotent planner.
//!
//! Its goals, in priority order; `state/plan/tests/suite/placement` checks each on generated clusters:
//!
//! 1. *Replication.* A group has the largest odd number of voters that its policy and available nodes allow. A node is available
//!    if it is open (active and responsive) or already holds a replica of the group.
//! 2. *Leaving.* A decommissioning or dead node votes only if too few others are available, so a dead node's replicas are rebuilt
//!    elsewhere, but never at the cost of fewer voters. A draining or unresponsive node keeps its replicas.
//! 3. *Policy.* No single swap between open nodes would satisfy the policy better. To survive a zone outage, voters are in
//!    distinct zones of the home region. To survive a region outage, two voters are in the home region, at most two in any
//!    region, across as many regions as possible. Without a home region, they span as many regions, then zones, as possible.
//! 4. *Learners.* A group with a home region has one learner in every region without a voter; in the control group, every other
//!    participating node is a learner.
//! 5. *Balance.* Within the policy, no move of one replica between open nodes lowers the heavier node's cost by half the
//!    replica's cost, and no swap of two replicas lowers it by half their cost difference, if that is at least the base cost. A
//!    replica has a base cost, which evens out counts, plus terms for its size and load.
//! 6. *Leaders* are open voters, in the home region if possible, and no transfer or chain of transfers would balance leadership
//!    better by count and load.
//! 7. *Stability.* Replanning changes nothing; a revision increases only when its content changes; weight changes under 25% are
//!    ignored; a pinned replica or leader moves only if it must, never for balance. An unresponsive or draining pinned leader is
//!    preferred again once it returns.
//! 8. *Minimal movement.* A joining node takes its share and nothing else moves; a leaving node gives up its replicas.
//!
//! All goals apply within a group's regions. A voter outside them stays only in place of a node inside that is draining or
//! unresponsive, or while no node inside is available; none is ever added.
//!
//! The planner has no clock: its input lists the unresponsive and dead nodes.

mod balance;
mod cost;
mod fleet;
mod leaders;
mod learners;
mod moves;
mod spread;
mod voters;

use std::collections::{BTreeMap, BTreeSet};

use covey_state::id::{GroupId, NodeId};
use covey_state::topology::namespace::Policy;
use covey_state::topology::regions::Regions;
use covey_state::topology::{Node, Pins, Placement, Weight};

pub use self::cost::is_close;
pub use self::moves::{Move, MoveReason, moves};
pub use self::spread::{Score, feasible, score};

use self::fleet::Fleet;

/// The planner's input: groups and nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// All nodes; removed ones are ignored.
    pub nodes: Vec<Node>,
    /// Temporarily unresponsive nodes. They keep their replicas but lead no groups.
    pub unresponsive: BTreeSet<NodeId>,
    /// Nodes unresponsive for so long that their replicas are rebuilt elsewhere.
    pub dead: BTreeSet<NodeId>,
    /// All groups, including the control group.
    pub groups: BTreeMap<GroupId, Demand>,
    /// Voters per group when there are enough nodes and the policy requires no more.
    pub replication_factor: u32,
}

/// The planner's input for one group.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Demand {
    /// Its placement policy.
    pub policy: Policy,
    /// The regions of the nodes that may hold its replicas.
    pub regions: Regions,
    /// Its current weight.
    pub weight: Weight,
}

/// A group as the planner sees it.
struct Group<'a> {
    id: GroupId,
    policy: &'a Policy,
    regions: &'a Regions,
    /// The weight that the plan is based on: the previous one if it is close to the current one.
    weight: Weight,
    replica_cost: u64,
    /// The cost of leading it.
    leader_cost: u64,
    before: Placement,
}

impl Group<'_> {
    /// Whether a node is in the group's regions.
    fn admits(&self, fleet: &Fleet<'_>, node: NodeId) -> bool {
        self.regions.is_anywhere()
            || fleet
                .get(node)
                .is_some_and(|node| self.regions.admits(&node.region))
    }

    /// Whether the group exists, or has never been placed, so that no node has been appointed to create it.
    fn is_created(&self) -> bool {
        self.before.is_created() || self.before.voters.is_empty()
    }
}

/// Plans the members of every group, with as few differences from `previous` as the goals allow.
pub fn place(problem: &Problem, previous: &BTreeMap<GroupId, Placement>) -> BTreeMap<GroupId, Placement> {
    let mut current = previous.clone();
    loop {
        let planned = plan(problem, &current);
        let pins = |placements: &BTreeMap<GroupId, Placement>| -> Vec<Pins> {
            let pins_of = |group| {
                placements
                    .get(group)
                    .map_or(Pins::default(), |current| current.pins)
            };
            planned.keys().map(pins_of).collect()
        };
        // A dropped pin may have blocked moves, so replan until no pin is dropped.
        if pins(&current) == pins(&planned) {
            return with_revisions(planned, previous);
        }
        current = planned;
    }
}

/// One pass of the planner; it leaves the revisions as they are.
fn plan(problem: &Problem, previous: &BTreeMap<GroupId, Placement>) -> BTreeMap<GroupId, Placement> {
    let fleet = Fleet::new(problem);
    let groups = cost::groups(problem, previous);
    let voters = voters::assign(&fleet, &groups, problem.replication_factor as usize);
    let learners = learners::assign(&fleet, &groups, &voters);
    let leaders = leaders::assign(&fleet, &groups, &voters);
    let members = voters.into_iter().zip(learners).zip(leaders);
    groups
        .into_iter()
        .zip(members)
        .map(|(group, ((voters, learners), choice))| {
            let id = group.id;
            let weight = group.weight;
            let before = group.before;
            let creator = if before.voters.is_empty() { voters.first().copied() } else { before.maker };
            let pins = Pins {
                replicas: before.pins.replicas && voters == before.voters,
                leader: choice.is_pinned,
            };
            let desired = Placement {
                revision: before.revision,
                voters,
                learners,
                preferred_leader: choice.node,
                weight,
                pins,
                maker: creator,
                absent_leader: choice.absent,
            };
            (id, desired)
        })
        .collect()
}

/// The placements, with a higher revision where the content has changed.
fn with_revisions(
    mut planned: BTreeMap<GroupId, Placement>,
    previous: &BTreeMap<GroupId, Placement>,
) -> BTreeMap<GroupId, Placement> {
    for (group, placement) in &mut planned {
        let before = previous.get(group).cloned().unwrap_or_default();
        placement.revision = before.revision + u64::from(*placement != before);
    }
    planned
}

/// The largest odd number that is not above `limit`; zero for zero.
pub fn largest_odd(limit: usize) -> usize {
    limit - usize::from(limit > 0 && limit.is_multiple_of(2))
}
