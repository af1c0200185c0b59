//! Guarantees that mirrors rely on: commands list their files, and a fence rejects writes without recording them.

use std::collections::BTreeSet;

use covey_state::governance::restore::lift_fence;
use covey_state::{Change, Command};
use proptest::prelude::*;

use crate::suite::world::TestGroup;
use crate::suite::{generated, samples};

proptest! {
    #[test]
    fn every_file_in_a_record_was_listed_by_a_command(log in generated::log(80)) {
        let mut world = TestGroup::default();
        let mut named = BTreeSet::new();
        for request in &log {
            named.extend(request.command.stores().files().into_iter().map(|file| file.digest));
            for change in world.apply(request).changes {
                if let Change::Put(_, record) = change {
                    prop_assert!(record.files().iter().all(|file| named.contains(&file.digest)), "{record:?}");
                }
            }
        }
    }
}

#[test]
fn fenced_write_is_new_to_the_cluster_that_takes_over() {
    let mut world = TestGroup::after([samples::init(), Command::Fence(true)]);
    let write = world.request(samples::create_model());
    let rejected = world.apply(&write);
    assert!(rejected.outcome.unwrap_err().to_string().contains("is fenced"));
    assert_eq!(rejected.changes, []);
    assert!(world.execute(Command::RegisterNode(samples::node(2))).is_ok());
    let lifted = lift_fence(&world.map).expect("in-memory reads cannot fail");
    world.map.apply(lifted.expect("it is fenced"));
    assert!(world.apply(&write).outcome.is_ok());
}

#[test]
fn fence_preserves_cached_responses_and_can_be_lifted() {
    let mut world = TestGroup::default();
    let write = world.request(samples::create_model());
    let first = world.apply(&write).outcome;
    assert!(world.execute(Command::Fence(true)).is_ok());
    assert_eq!(world.apply(&write).outcome, first);
    assert!(world.execute(samples::create_version()).is_err());
    assert!(world.execute(Command::Fence(false)).is_ok());
    assert!(world.execute(samples::create_version()).is_ok());
}
