//! Replication factor changes, as constrained by nodes and namespaces.

use covey_state::namespace::Policy;
use covey_state::{Command, Key, Record};

use crate::suite::samples;
use crate::suite::world::World;

fn with_nodes(count: u64) -> World {
    let joins = (2..=count).map(|number| Command::RegisterNode(samples::node(number)));
    World::after([samples::init()].into_iter().chain(joins))
}

fn factor(world: &World) -> u32 {
    match world.get(&Key::Cluster) {
        Some(Record::Cluster(cluster)) => cluster.replication_factor,
        other => panic!("{other:?}"),
    }
}

#[test]
fn the_factor_is_odd_and_rises_only_as_far_as_there_are_nodes() {
    let mut world = with_nodes(5);
    for wrong in [0, 4, 9] {
        let told = format!("replication_factor is invalid: {wrong} is not an odd number from 1 to 7");
        assert_eq!(world.refusal(Command::SetReplicationFactor(wrong)), told);
    }
    assert_eq!(
        world.refusal(Command::SetReplicationFactor(7)),
        "cluster `birds` is too small for replication factor 7, with 5 active node(s): add 2 first with `covey node add`"
    );
    for wanted in [5, 5, 1, 3] {
        assert!(world.ask(Command::SetReplicationFactor(wanted)).is_ok());
        assert_eq!(factor(&world), wanted);
    }
}

#[test]
fn a_namespace_that_survives_a_zone_keeps_the_factor_above_one() {
    let mut world = with_nodes(3);
    let put = |policy| Command::PutNamespace {
        name: "default".to_owned(),
        policy,
        groups: None,
    };
    let home = "eu".to_owned();
    assert!(world.ask(put(Policy::SurviveZone { home })).is_ok());
    let refused = world.refusal(Command::SetReplicationFactor(1));
    assert!(refused.contains("`covey namespace set default`"), "{refused}");
    assert!(world.ask(put(Policy::Anywhere)).is_ok());
    assert!(world.ask(Command::SetReplicationFactor(1)).is_ok());
}
