//! Serving-only nodes follow the catalog, and are excluded from all data placement.

use covey_state::topology::{NodeSpec, NodeState, Placement};
use covey_state::{Command, GroupId, NodeId};

use crate::suite::samples;
use crate::suite::world::TestGroup;

#[test]
fn serving_only_node_holds_no_data_and_can_always_leave() {
    let serving = |number| NodeSpec {
        serves_only: true,
        ..samples::node(number)
    };
    let joins = (2..=5).map(|number| Command::RegisterNode(serving(number)));
    let mut world = TestGroup::after([samples::init()].into_iter().chain(joins));
    let first = NodeId::new(1);
    let second = NodeId::new(2);
    assert!(
        world
            .execute(Command::UpdateNode(second, samples::node(2)))
            .is_ok()
    );
    let add_learner = |group| Command::SetPlacement {
        group,
        expected: 1,
        placement: Placement {
            voters: [first].into(),
            learners: [second].into(),
            maker: Some(first),
            ..Placement::default()
        },
    };
    let error = world.rejection(add_learner(GroupId::new(1)));
    assert!(error.contains("only to serve"), "{error}");
    assert!(world.execute(add_learner(GroupId::CONTROL)).is_ok());
    let error = world.rejection(Command::SetReplicationFactor(5));
    assert!(error.contains("with 1 active"), "{error}");
    let decommission = |node| Command::SetNodeState(node, NodeState::Decommissioning);
    assert!(world.execute(decommission(first)).is_err());
    assert!(world.execute(decommission(second)).is_ok());
}
