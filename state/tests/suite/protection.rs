//! A protected alias needs two people to move.

use covey_state::access::{Action, Method, Object, ObjectKind};
use covey_state::audit::Origin;
use covey_state::registry::{ProtectionCommand, ProtectionStep};
use covey_state::{Command, Key, Record, Request};

use crate::suite::samples;
use crate::suite::world::World;

pub(crate) fn step(step: ProtectionStep) -> Command {
    let (model, alias) = ("fraud".to_owned(), "champion".to_owned());
    Command::Protect(ProtectionCommand { model, alias, step })
}

/// Whether a command from this user succeeds.
fn says(world: &mut World, who: &str, command: Command) -> bool {
    let origin = Origin {
        method: Method::Token,
        source: String::new(),
        action: Action::Alter,
        object: Object::named(ObjectKind::Model, "fraud"),
        kept_micros: covey_state::window::DAY,
    };
    let request = Request {
        by: who.to_owned(),
        origin: Some(origin),
        ..world.request(command)
    };
    world.carry_out(&request).outcome.is_ok()
}

fn protected() -> World {
    let versions = [samples::create_version(), samples::create_version()];
    let model = [samples::create_model()].into_iter().chain(versions);
    World::after(model.chain([step(ProtectionStep::Protect)]))
}

#[test]
fn an_approval_is_good_for_one_move_to_one_version_by_somebody_else() {
    let (mut world, to) = (protected(), |version| samples::set_alias(version, None));
    assert!(!says(&mut world, "bob", to(Some(1))));
    assert!(!says(&mut world, "eve", step(ProtectionStep::Approve(Some(3)))));
    assert!(says(&mut world, "eve", step(ProtectionStep::Approve(Some(1)))));
    assert!(!says(&mut world, "eve", to(Some(1))));
    assert!(!says(&mut world, "bob", to(Some(2))));
    assert!(says(&mut world, "bob", to(Some(1))));
    let Some(Record::AliasMove(moved)) = world.get(&Key::Alias("fraud".to_owned(), "champion".to_owned()))
    else {
        panic!("the alias is set");
    };
    assert!(
        moved.by == "bob" && moved.reason.starts_with("approved by eve"),
        "{moved:?}"
    );
    assert!(!says(&mut world, "bob", to(None)));
    assert!(says(&mut world, "eve", step(ProtectionStep::Approve(None))));
    assert!(says(&mut world, "bob", to(None)));
    assert!(!says(&mut world, "bob", to(Some(1))), "that approval is used up");
    assert!(says(&mut world, "bob", step(ProtectionStep::Unprotect)));
    assert!(says(&mut world, "bob", to(Some(1))));
}

#[test]
fn a_job_or_a_pipeline_is_no_second_person() {
    let mut world = protected();
    assert!(says(&mut world, "eve", step(ProtectionStep::Approve(Some(2)))));
    let refused = world.refusal(samples::set_alias(Some(2), None));
    assert!(
        refused.contains("`covey model alias approve fraud champion 2`"),
        "{refused}"
    );
}
