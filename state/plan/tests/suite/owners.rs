//! An object records its creator as its owner, and only a transfer changes that.

use covey_state::access::{Method, OwnerCommand, Principal, WorkKind, WorkOwner};
use covey_state::governance::audit::Origin;
use covey_state::{ClusterVersion, Command, Record, Request};

use crate::suite::generated::access::origin;
use crate::suite::samples;
use crate::suite::world::TestGroup;

pub(crate) fn user(name: &str) -> WorkOwner {
    let principal = Principal {
        name: name.to_owned(),
        method: Method::Jwt,
        groups: ["g".to_owned()].into(),
        role: None,
        project: None,
    };
    WorkOwner::of(&principal).unwrap()
}

/// Applies a deployment as this user, through the log's encoding.
fn deploy(world: &mut TestGroup, by: Option<&str>, replicas: u32) {
    let request = Request {
        origin: Some(Origin {
            owner: by.map(user),
            ..origin(1)
        }),
        ..world.request(Command::PutDeployment(samples::deployment(replicas)))
    };
    world
        .apply(&Request::decode(&request.encode()).unwrap())
        .outcome
        .unwrap();
}

fn transfer(from: Option<&str>, to: &str) -> Command {
    Command::Owner(OwnerCommand::Transfer {
        kind: WorkKind::Deployment,
        name: samples::deployment(1).name,
        from: from.map(user),
        to: user(to),
    })
}

fn owner(world: &TestGroup) -> String {
    match world.get(&WorkKind::Deployment.key(&samples::deployment(1).name)) {
        Some(Record::Deployment(record)) => WorkOwner::label(record.owner.as_ref()),
        other => panic!("found {other:?}"),
    }
}

#[test]
fn reapplying_keeps_the_owner_or_its_absence() {
    for (first, expected) in [(Some("a"), "user:a"), (None, "")] {
        let mut world = TestGroup::after([samples::init()]);
        deploy(&mut world, first, 1);
        deploy(&mut world, Some("b"), 2);
        assert_eq!(owner(&world), expected);
    }
}

#[test]
fn transfer_is_idempotent_and_a_competing_one_is_rejected() {
    let mut world = TestGroup::after([samples::init()]);
    deploy(&mut world, Some("a"), 1);
    for _ in 0..2 {
        world.execute(transfer(Some("a"), "b")).unwrap();
    }
    for from in [Some("a"), None] {
        assert!(world.rejection(transfer(from, "c")).contains("user:b"));
    }
    assert_eq!(owner(&world), "user:b");
}

#[test]
fn no_owner_is_recorded_below_version_4() {
    let mut world = TestGroup::at_version(ClusterVersion::V3, [samples::init()]);
    deploy(&mut world, Some("a"), 1);
    assert_eq!(owner(&world), "");
    assert!(world.request(transfer(None, "a")).check_version().is_err());
}

#[test]
fn stored_formats_are_stable() {
    // ["a", 3, ["g"]], as release 0.3 stores the user of a scheduled prediction.
    let stored = "83616103816167";
    assert_eq!(hex::encode(minicbor::to_vec(user("a")).unwrap()), stored);
    // [190, [[0, [4, "fraud-live", null, owner]]]]
    let bytes = hex::decode(format!(
        "8218be81820084046a{}f6{stored}",
        hex::encode("fraud-live")
    ))
    .unwrap();
    assert_eq!(minicbor::decode::<Command>(&bytes).unwrap(), transfer(None, "a"));
}
