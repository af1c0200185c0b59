//! Replication factor changes, as constrained by nodes and namespaces.

use covey_state::topology::namespace::Policy;
use covey_state::{Command, Key, Record};

use crate::suite::samples;
use crate::suite::world::TestGroup;

fn with_nodes(count: u64) -> TestGroup {
    let joins = (2..=count).map(|number| Command::RegisterNode(samples::node(number)));
    TestGroup::after([samples::init()].into_iter().chain(joins))
}

fn factor(world: &TestGroup) -> u32 {
    match world.get(&Key::Cluster) {
        Some(Record::Cluster(cluster)) => cluster.replication_factor,
        other => panic!("{other:?}"),
    }
}

#[test]
fn factor_must_be_odd_and_cannot_rise_above_the_node_count() {
    let mut world = with_nodes(5);
    for invalid in [0, 4, 9] {
        let expected = format!("replication_factor is invalid: {invalid} is not an odd number from 1 to 7");
        assert_eq!(world.rejection(Command::SetReplicationFactor(invalid)), expected);
    }
    assert_eq!(
        world.rejection(Command::SetReplicationFactor(7)),
        "cluster `birds` is too small for replication factor 7, with 5 active node(s): add 2 first with `covey node add`"
    );
    for target in [5, 5, 1, 3] {
        assert!(world.execute(Command::SetReplicationFactor(target)).is_ok());
        assert_eq!(factor(&world), target);
    }
}

#[test]
fn a_namespace_that_survives_a_zone_keeps_the_factor_above_one() {
    let mut world = with_nodes(3);
    let put = |policy| Command::PutNamespace {
        name: "default".to_owned(),
        policy,
        groups: None,
        regions: None,
    };
    let home = "eu".to_owned();
    assert!(world.execute(put(Policy::SurviveZone { home })).is_ok());
    let error = world.rejection(Command::SetReplicationFactor(1));
    assert!(error.contains("`covey namespace set default`"), "{error}");
    assert!(world.execute(put(Policy::Anywhere)).is_ok());
    assert!(world.execute(Command::SetReplicationFactor(1)).is_ok());
}
