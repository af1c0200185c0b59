//! A protected alias needs two people to move.

use covey_state::access::{Action, Method, Object, ObjectKind};
use covey_state::governance::audit::Origin;
use covey_state::registry::{ProtectionCommand, ProtectionStep};
use covey_state::{Command, Key, Record, Request};

use crate::suite::generated::access::origin;
use crate::suite::samples;
use crate::suite::world::TestGroup;

pub(crate) fn step(step: ProtectionStep) -> Command {
    let model = "fraud".to_owned();
    let alias = "champion".to_owned();
    Command::Protect(ProtectionCommand { model, alias, step })
}

/// Whether a command from this user succeeds.
fn succeeds_as(world: &mut TestGroup, user: &str, command: Command) -> bool {
    let origin = Origin {
        method: Method::Token,
        source: String::new(),
        action: Action::Alter,
        object: Object::named(ObjectKind::Model, "fraud"),
        ..origin(1)
    };
    let request = Request {
        by: user.to_owned(),
        origin: Some(origin),
        ..world.request(command)
    };
    world.apply(&request).outcome.is_ok()
}

fn protected() -> TestGroup {
    let versions = [samples::create_version(), samples::create_version()];
    let model = [samples::create_model()].into_iter().chain(versions);
    TestGroup::after(model.chain([step(ProtectionStep::Protect)]))
}

#[test]
fn approval_allows_one_move_to_one_version_by_another_user() {
    let mut world = protected();
    let to = |version| samples::set_alias(version, None);
    assert!(!succeeds_as(&mut world, "bob", to(Some(1))));
    assert!(!succeeds_as(
        &mut world,
        "eve",
        step(ProtectionStep::Approve(Some(3)))
    ));
    assert!(succeeds_as(
        &mut world,
        "eve",
        step(ProtectionStep::Approve(Some(1)))
    ));
    assert!(!succeeds_as(&mut world, "eve", to(Some(1))));
    assert!(!succeeds_as(&mut world, "bob", to(Some(2))));
    assert!(succeeds_as(&mut world, "bob", to(Some(1))));
    let Some(Record::AliasMove(moved)) = world.get(&Key::Alias("fraud".to_owned(), "champion".to_owned()))
    else {
        panic!("the alias is set");
    };
    assert!(
        moved.by == "bob" && moved.reason.starts_with("approved by eve"),
        "{moved:?}"
    );
    assert!(!succeeds_as(&mut world, "bob", to(None)));
    assert!(succeeds_as(
        &mut world,
        "eve",
        step(ProtectionStep::Approve(None))
    ));
    assert!(succeeds_as(&mut world, "bob", to(None)));
    assert!(
        !succeeds_as(&mut world, "bob", to(Some(1))),
        "that approval is used up"
    );
    assert!(succeeds_as(&mut world, "bob", step(ProtectionStep::Unprotect)));
    assert!(succeeds_as(&mut world, "bob", to(Some(1))));
}

#[test]
fn job_or_pipeline_does_not_count_as_a_second_person() {
    let mut world = protected();
    assert!(succeeds_as(
        &mut world,
        "eve",
        step(ProtectionStep::Approve(Some(2)))
    ));
    let error = world.rejection(samples::set_alias(Some(2), None));
    assert!(
        error.contains("`covey model alias approve fraud champion 2`"),
        "{error}"
    );
}
