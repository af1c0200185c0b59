//! Guarantees that mirrors rely on: commands list their files, and a fence rejects writes without recording them.

use std::collections::BTreeSet;

use covey_state::second_life::without_fence;
use covey_state::{Change, Command};
use proptest::prelude::*;

use crate::suite::world::World;
use crate::suite::{generated, samples};

proptest! {
    #[test]
    fn every_file_of_a_record_was_named_by_a_command(log in generated::log(80)) {
        let (mut world, mut named) = (World::default(), BTreeSet::new());
        for request in &log {
            named.extend(request.command.files().into_iter().map(|file| file.digest));
            for change in world.carry_out(request).changes {
                if let Change::Put(_, record) = change {
                    prop_assert!(record.files().iter().all(|file| named.contains(&file.digest)), "{record:?}");
                }
            }
        }
    }
}

#[test]
fn a_write_that_the_fence_refuses_is_new_to_the_cluster_that_takes_over() {
    let mut world = World::after([samples::init(), Command::Fence(true)]);
    let write = world.request(samples::create_model());
    let refused = world.carry_out(&write);
    assert!(refused.outcome.unwrap_err().to_string().contains("is fenced"));
    assert_eq!(refused.changes, []);
    assert!(world.ask(Command::RegisterNode(samples::node(2))).is_ok());
    let lifted = without_fence(&world.map).expect("in-memory reads cannot fail");
    world.map.apply(lifted.expect("it is fenced"));
    assert!(world.carry_out(&write).outcome.is_ok());
}

#[test]
fn a_write_from_before_the_fence_keeps_its_answer_and_a_fence_can_be_lifted() {
    let mut world = World::default();
    let write = world.request(samples::create_model());
    let first = world.carry_out(&write).outcome;
    assert!(world.ask(Command::Fence(true)).is_ok());
    assert_eq!(world.carry_out(&write).outcome, first);
    assert!(world.ask(samples::create_version()).is_err());
    assert!(world.ask(Command::Fence(false)).is_ok());
    assert!(world.ask(samples::create_version()).is_ok());
}
