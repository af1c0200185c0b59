//! Serving-only nodes follow the catalog, and are excluded from all data placement.

use covey_state::topology::{NodeSpec, NodeState, Placement};
use covey_state::{Command, GroupId, NodeId};

use crate::suite::samples;
use crate::suite::world::World;

#[test]
fn a_node_that_only_serves_gets_no_replica_counts_for_no_factor_and_may_always_leave() {
    let serving = |number| NodeSpec {
        serves_only: true,
        ..samples::node(number)
    };
    let joins = (2..=5).map(|number| Command::RegisterNode(serving(number)));
    let mut world = World::after([samples::init()].into_iter().chain(joins));
    let (first, second) = (NodeId::new(1), NodeId::new(2));
    assert!(world.ask(Command::UpdateNode(second, samples::node(2))).is_ok());
    let followed = |group| Command::SetPlacement {
        group,
        expected: 1,
        placement: Placement {
            voters: [first].into(),
            learners: [second].into(),
            maker: Some(first),
            ..Placement::default()
        },
    };
    let refused = world.refusal(followed(GroupId::new(1)));
    assert!(refused.contains("only to serve"), "{refused}");
    assert!(world.ask(followed(GroupId::CONTROL)).is_ok());
    let refused = world.refusal(Command::SetReplicationFactor(5));
    assert!(refused.contains("with 1 active"), "{refused}");
    let leaves = |node| Command::SetNodeState(node, NodeState::Decommissioning);
    assert!(world.ask(leaves(first)).is_err());
    assert!(world.ask(leaves(second)).is_ok());
}
