//! Certificates that belong to another node, or that a node has changed.

use covey_state::Command;
use covey_state::id::NodeId;
use covey_state::topology::{NodeSpec, NodeState};

use crate::suite::samples;
use crate::suite::world::TestGroup;

#[test]
fn certificate_belongs_to_one_node_until_it_is_removed() {
    let with = |number, name: &str| NodeSpec {
        certificate: Some(name.to_owned()),
        ..samples::node(number)
    };
    let update = |node, spec| Command::UpdateNode(NodeId::new(node), spec);
    let mut world = TestGroup::after([samples::init(), Command::RegisterNode(with(2, "covey-2"))]);
    assert_eq!(
        world.rejection(Command::RegisterNode(with(3, "covey-2"))),
        "node with certificate `covey-2` exists already"
    );
    assert_eq!(
        world.rejection(update(2, with(2, "covey-3"))),
        "node `n2` is known by the certificate of `covey-2`, not by that of `covey-3`: make a new one for `covey-2`: \
         covey cert create-node covey-2"
    );
    world
        .execute(update(2, samples::node(2)))
        .expect("it may start without TLS");
    assert_eq!(
        world.rejection(update(1, with(1, "covey-2"))),
        "node with certificate `covey-2` exists already"
    );
    world
        .execute(update(1, with(1, "covey-1")))
        .expect("its first certificate");
    for state in [NodeState::Decommissioning, NodeState::Removed] {
        world
            .execute(Command::SetNodeState(NodeId::new(2), state))
            .expect("it holds nothing");
    }
    world
        .execute(Command::RegisterNode(with(2, "covey-2")))
        .expect("the certificate is free again");
}
