//! The replacement of a node that has lost its data directory.

use std::collections::BTreeSet;

use covey_state::machine::output::CommandOutput;
use covey_state::topology::{Cluster, Node, NodeSpec, NodeState, Pins, Placement};
use covey_state::{ClusterVersion, Command, GroupId, Key, NodeId, Record};

use crate::suite::samples;
use crate::suite::world::TestGroup;

const GROUP: GroupId = GroupId::new(1);

fn ids<const N: usize>(numbers: [u64; N]) -> BTreeSet<NodeId> {
    numbers.into_iter().map(NodeId::new).collect()
}

fn with_certificate(number: u64) -> NodeSpec {
    NodeSpec {
        certificate: Some(format!("covey-{number}")),
        ..samples::node(number)
    }
}

/// Three nodes. All vote in group 1, which is pinned to the leader `n2`. Only `n1` has the other groups.
fn three_nodes() -> TestGroup {
    let placement = Placement {
        voters: ids([1, 2, 3]),
        preferred_leader: Some(NodeId::new(2)),
        pins: Pins {
            replicas: true,
            leader: true,
        },
        ..Placement::default()
    };
    let commands = [
        samples::init(),
        Command::RegisterNode(with_certificate(2)),
        Command::RegisterNode(with_certificate(3)),
        Command::SetPlacement {
            group: GROUP,
            expected: 1,
            placement,
        },
    ];
    TestGroup::at_version(ClusterVersion::V5, commands)
}

fn replace(former: u64, spec: NodeSpec) -> Command {
    Command::ReplaceNode(NodeId::new(former), spec)
}

fn stored<T: TryFrom<Record, Error: std::fmt::Debug>>(world: &TestGroup, key: &Key) -> T {
    T::try_from(world.get(key).expect("it is stored")).expect("the key determines the kind")
}

#[test]
fn new_node_gets_a_new_id_and_the_roles_of_the_fenced_one() {
    let mut world = three_nodes();
    let before: Placement = stored(&world, &Key::Placement(GROUP));
    let request = world.request(replace(2, with_certificate(2)));
    for _ in 0..2 {
        let outcome = world.apply(&request).outcome;
        assert_eq!(outcome, Ok(CommandOutput::Node(NodeId::new(4))));
    }

    let expected = Placement {
        revision: before.revision + 1,
        voters: ids([1, 3, 4]),
        preferred_leader: Some(NodeId::new(4)),
        ..before
    };
    assert_eq!(stored::<Placement>(&world, &Key::Placement(GROUP)), expected);
    let cluster: Cluster = stored(&world, &Key::Cluster);
    assert_eq!(cluster.recoveries.fenced, ids([2]));
    assert_eq!(cluster.history(), cluster.id, "no write was lost");
    let state = |id| stored::<Node>(&world, &Key::Node(NodeId::new(id))).state;
    assert_eq!([state(2), state(4)], [NodeState::Removed, NodeState::Active]);

    let announcement = Command::UpdateNode(NodeId::new(2), samples::node(9));
    assert!(world.rejection(announcement).contains("removed"));
    assert!(world.rejection(replace(2, samples::node(2))).contains("removed"));
}

#[test]
fn rejected_replacement_changes_nothing() {
    let mut world = three_nodes();
    let keys = [Key::Cluster, Key::Placement(GROUP), Key::Node(NodeId::new(2))];
    let before = keys.clone().map(|key| world.get(&key));
    let elsewhere = NodeSpec {
        region: "us".to_owned(),
        ..samples::node(2)
    };
    let serving = NodeSpec {
        serves_only: true,
        ..samples::node(2)
    };
    let borrowed = NodeSpec {
        certificate: Some("covey-3".to_owned()),
        ..samples::node(2)
    };
    for (command, expected) in [
        (replace(2, samples::node(9)), "peer address 10.0.0.2:7401"),
        (replace(2, elsewhere), "--region eu"),
        (replace(2, serving), "without --serve-only"),
        (replace(2, borrowed), "`covey-3` exists already"),
        (replace(1, samples::node(1)), "`covey recover groups`"),
    ] {
        let error = world.rejection(command);
        assert!(error.contains(expected), "{error}");
    }
    assert_eq!(keys.map(|key| world.get(&key)), before);
}
