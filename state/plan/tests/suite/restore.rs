//! Restoring a cluster from a backup.

use std::collections::BTreeSet;

use covey_plan::invariants::violations;
use covey_state::governance::restore::plan_restore;
use covey_state::topology::{Cluster, Node, NodeState, Placement};
use covey_state::{Command, GroupId, Key, MemoryState, NodeId};

use crate::suite::samples;
use crate::suite::world::TestGroup;

fn placement(map: &TestGroup, group: u64) -> Placement {
    let record = map.get(&Key::Placement(GroupId::new(group)));
    Placement::try_from(record.expect("the group is placed")).expect("a placement")
}

#[test]
fn restored_cluster_has_one_new_node_holding_every_group() {
    let two_more = [2, 3].map(|number| Command::RegisterNode(samples::node(number)));
    let mut world = TestGroup::after([samples::init()].into_iter().chain(two_more));
    let before = placement(&world, 1);
    let restored =
        plan_restore(&world.map, 99, &samples::node(9), None).expect("in-memory reads cannot fail");
    let restored = restored.expect("there is a cluster");
    assert_eq!((restored.node, restored.cluster.id), (NodeId::new(4), 99));
    assert_eq!(restored.groups, [0, 1, 2].map(GroupId::new));
    for change in restored.changes {
        world.map.apply(change);
    }

    assert!(violations(&world.map).is_empty());
    for group in 0..=2 {
        let placement = placement(&world, group);
        assert_eq!(placement.voters, BTreeSet::from([restored.node]));
        assert_eq!(placement.maker, Some(restored.node));
    }
    assert_eq!(placement(&world, 1).revision, before.revision + 1);
    for (number, state) in [
        (1, NodeState::Removed),
        (3, NodeState::Removed),
        (4, NodeState::Active),
    ] {
        let node = world.get(&Key::Node(NodeId::new(number))).map(Node::try_from);
        assert_eq!(node.expect("it is known").expect("a node").state, state);
    }
    // The next node to join gets an unused id.
    world
        .execute(Command::RegisterNode(samples::node(10)))
        .expect("it is free");
    let cluster = world.get(&Key::Cluster).map(Cluster::try_from);
    assert_eq!(cluster.expect("it exists").expect("a cluster").next_node, 6);
}

#[test]
fn group_without_a_cluster_cannot_be_restored() {
    let empty = MemoryState::default();
    assert_eq!(
        plan_restore(&empty, 1, &samples::node(1), None).expect("in-memory reads cannot fail"),
        None
    );
}
