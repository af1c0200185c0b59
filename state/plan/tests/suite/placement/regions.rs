//! Placement of groups that are restricted to regions.

use std::collections::BTreeSet;

use proptest::prelude::*;

use covey_placement::{Problem, place};
use covey_state::id::{GroupId, NodeId};
use covey_state::topology::NodeState;
use covey_state::topology::namespace::Policy;

use super::clusters::{Placements, history, node, plain};

const GROUP: GroupId = GroupId::new(1);

/// Restricts all data groups to the region `r0`.
fn restricted(mut problem: Problem) -> Problem {
    for demand in problem.groups.values_mut().skip(1) {
        demand.regions = ["r0".to_owned()].into_iter().collect();
    }
    problem
}

/// Nodes 1 to 3 in `r0`, and nodes 4 and 5 in other regions.
fn three_regions() -> Problem {
    let labels = [(0, 0), (0, 1), (0, 2), (1, 0), (2, 0)];
    let nodes = (1..).zip(labels);
    Problem {
        nodes: nodes
            .map(|(id, (region, zone))| node(id, NodeState::Active, region, zone))
            .collect(),
        ..plain(5, 1)
    }
}

fn members(placements: &Placements, group: GroupId) -> Vec<u64> {
    let members: BTreeSet<NodeId> = placements[&group].members().collect();
    members.into_iter().map(NodeId::get).collect()
}

#[test]
fn restriction_removes_voters_and_learners_outside_but_not_the_control_group() {
    for policy in [
        Policy::Anywhere,
        Policy::SurviveZone {
            home: "r0".to_owned(),
        },
    ] {
        let mut problem = three_regions();
        problem.groups.get_mut(&GROUP).unwrap().policy = policy;
        let before = place(&problem, &Placements::new());
        assert!(members(&before, GROUP).ends_with(&[4, 5]));
        let after = place(&restricted(problem), &before);
        assert_eq!(members(&after, GROUP), [1, 2, 3]);
        assert_eq!(members(&after, GroupId::CONTROL), [1, 2, 3, 4, 5]);
    }
}

#[test]
fn dead_node_is_not_replaced_by_one_outside() {
    let mut problem = restricted(three_regions());
    let before = place(&problem, &Placements::new());
    problem.unresponsive.insert(NodeId::new(3));
    problem.dead.insert(NodeId::new(3));
    assert_eq!(members(&place(&problem, &before), GROUP), [1, 2, 3]);
}

#[test]
fn voter_outside_stays_only_while_its_replacement_is_unresponsive() {
    let before = place(&three_regions(), &Placements::new());
    let absent = (1..=3).map(NodeId::new).find(|id| !before[&GROUP].contains(*id));
    let mut problem = restricted(three_regions());
    problem.unresponsive.extend(absent);
    let waiting = place(&problem, &before);
    assert_eq!(waiting[&GROUP].voters.len(), 3);
    assert_eq!(members(&waiting, GROUP).iter().filter(|id| **id > 3).count(), 1);
    problem.unresponsive.clear();
    assert_eq!(members(&place(&problem, &waiting), GROUP), [1, 2, 3]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    #[test]
    fn no_node_outside_is_ever_added(history in history()) {
        let mut before = Placements::new();
        for (step, problem) in history.into_iter().enumerate() {
            let problem = if step == 0 { problem } else { restricted(problem) };
            let after = place(&problem, &before);
            for (group, placement) in &after {
                for node in problem.nodes.iter().filter(|it| !problem.groups[group].regions.admits(&it.region)) {
                    prop_assert!(!placement.learners.contains(&node.id));
                    prop_assert!(!placement.voters.contains(&node.id) || before[group].voters.contains(&node.id));
                }
            }
            before = after;
        }
    }
}
