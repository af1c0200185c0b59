//! The control group accepts every planned placement. A rejected one would be replanned and rejected forever.

use std::collections::BTreeSet;

use proptest::prelude::*;

use covey_placement::{Problem, place};
use covey_state::id::{GroupId, NodeId, Timestamp};
use covey_state::slot::Span;
use covey_state::topology::namespace::Namespace;
use covey_state::topology::{Cluster, NodeState, Pins, Placement};
use covey_state::{Change, ClusterVersion, Command, Key, Record};

use super::clusters::{Placements, history, node, plain};
use crate::suite::world::TestGroup;

const FIRST: NodeId = NodeId::new(1);

/// A control group that knows the nodes, policies and placements of a problem.
fn control(problem: &Problem, before: &Placements) -> TestGroup {
    let cluster = Cluster {
        id: 7,
        name: "test".to_owned(),
        groups: 1,
        replication_factor: problem.replication_factor,
        version: ClusterVersion::CURRENT,
        next_group: problem.groups.len() as u64,
        next_node: 100,
        next_view: 1,
        created_at: Timestamp::default(),
        backup_as_of: None,
        mirror_as_of: None,
        restored_from: None,
        backup_schedules: std::collections::BTreeMap::new(),
        recoveries: Box::default(),
    };
    let nodes = problem.nodes.iter();
    let nodes = nodes.map(|node| (Key::Node(node.id), Record::from(node.clone())));
    let namespaces = problem.groups.iter().map(|(group, demand)| {
        let namespace = Namespace {
            name: format!("of-{group}"),
            span: Span {
                first: group.get(),
                groups: 1,
            },
            policy: demand.policy.clone(),
            regions: demand.regions.clone(),
            created_at: Timestamp::default(),
        };
        (Key::Namespace(namespace.name.clone()), Record::from(namespace))
    });
    let placements = before.iter();
    let placements = placements.map(|(group, placed)| (Key::Placement(*group), Record::from(placed.clone())));
    let mut world = TestGroup::default();
    let records = nodes.chain(namespaces).chain(placements);
    for (key, record) in records.chain([(Key::Cluster, cluster.into())]) {
        world.map.apply(Change::Put(key, record));
    }
    world
}

/// Every group on the first node, as in a new cluster.
fn initial_placements(problem: &Problem) -> Placements {
    let alone = Placement {
        revision: 1,
        voters: BTreeSet::from([FIRST]),
        preferred_leader: Some(FIRST),
        maker: Some(FIRST),
        ..Placement::default()
    };
    problem
        .groups
        .keys()
        .map(|group| (*group, alone.clone()))
        .collect()
}

/// Plans, submits every change to the control group, and returns the rejections.
fn plan_and_submit(problem: &Problem, before: &Placements) -> (Placements, Vec<String>) {
    let after = place(problem, before);
    let mut world = control(problem, before);
    let changed = after.iter().filter(|(group, placed)| before[*group] != **placed);
    let outcomes = changed.map(|(group, placed)| {
        let command = Command::SetPlacement {
            group: *group,
            expected: before[group].revision,
            placement: placed.clone(),
        };
        world
            .execute(command)
            .err()
            .map(|rejection| format!("{group}: {rejection}"))
    });
    let rejections = outcomes.flatten().collect();
    (after, rejections)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    #[test]
    fn no_planned_placement_is_rejected(
        history in history(),
        pinned in prop::collection::vec(any::<(bool, bool)>(), 33),
    ) {
        let mut before = initial_placements(&history[0]);
        for problem in history {
            let (mut after, refusals) = plan_and_submit(&problem, &before);
            prop_assert!(refusals.is_empty(), "{refusals:?}");
            for (placement, (replicas, leader)) in after.values_mut().zip(&pinned) {
                let leader = *leader && placement.preferred_leader.is_some();
                placement.pins = Pins { replicas: *replicas, leader };
            }
            before = after;
        }
    }
}

#[test]
fn draining_a_node_before_it_follows_the_control_group_does_not_block_planning() {
    let mut problem = plain(3, 2);
    let mut placed = place(&problem, &initial_placements(&problem));
    let control = placed.get_mut(&GroupId::CONTROL).expect("it was placed");
    control.pins.replicas = true;
    problem.nodes.push(node(4, NodeState::Draining, 0, 0));
    let (after, rejections) = plan_and_submit(&problem, &placed);
    assert_eq!(rejections, Vec::<String>::new());
    assert!(after[&GroupId::CONTROL].learners.contains(&NodeId::new(4)));
}
