//! Service revisions, atomic applies and deletions.

use covey_plan::invariants::violations;
use covey_state::governance::lifecycle::{Declarations, Deletion, LifecycleCommand};
use covey_state::machine::output::CommandOutput::Number;
use covey_state::{Command, Key};

use super::samples::{self, payments, service};
use super::world::TestGroup;

fn pin() -> Command {
    Command::Lifecycle(LifecycleCommand::Pin("fraud".to_owned()))
}

fn delete(object: Deletion) -> Command {
    Command::Lifecycle(LifecycleCommand::Delete(object))
}

#[test]
fn only_a_change_to_a_selected_feature_creates_a_revision() {
    let mut group = TestGroup::after(samples::catalog());
    let mut unrelated = payments();
    let mut changed = payments();
    unrelated.aggregates.pop();
    changed.ttl_micros = None;
    for (view, revision) in [(payments(), 1), (unrelated, 1), (changed, 2), (payments(), 1)] {
        group.execute(Command::PutView(view)).unwrap();
        assert_eq!(group.execute(pin()), Ok(Number(revision)));
    }
}

#[test]
fn an_atomic_apply_changes_a_view_and_its_service_together_or_not_at_all() {
    let mut group = TestGroup::after(samples::catalog());
    let mut declared = Declarations {
        entities: Vec::new(),
        views: vec![payments()],
        services: vec![service()],
        expected_version: None,
    };
    declared.views[0].aggregates[1].title = Some("daily".to_owned());
    let apply = |declared: &Declarations| Command::Lifecycle(LifecycleCommand::Apply(declared.clone()));
    assert!(
        group
            .rejection(Command::PutView(declared.views[0].clone()))
            .contains("--atomic")
    );
    assert!(
        group
            .rejection(apply(&declared))
            .contains("`amount_mean_1d` does not exist")
    );
    declared.services[0].views[0].features[1] = "daily".to_owned();
    group.execute(apply(&declared)).unwrap();
    assert_eq!(
        group.get(&Key::Service("fraud".to_owned())),
        Some(declared.services[0].clone().into())
    );
    assert!(violations(&group.map).is_empty());
}

#[test]
fn a_rejected_deletion_names_the_dependents() {
    let mut group = TestGroup::after(samples::catalog());
    assert!(
        group
            .rejection(delete(Deletion::View("payments".to_owned())))
            .contains("used by service `fraud`")
    );
    assert!(
        group
            .rejection(delete(Deletion::Entity("card".to_owned())))
            .contains("used by view `payments`")
    );
}

#[test]
fn deleted_version_numbers_are_not_reused() {
    let dataset = samples::dataset().spec.name;
    let model = samples::version_id(1).model;
    let build = || Command::PutDataset(samples::dataset());
    let mut group = TestGroup::after([build(), build(), build()]);
    for (version, next) in [(Some(3), 4), (Some(1), 5), (None, 6)] {
        group
            .execute(delete(Deletion::Dataset(dataset.clone(), version)))
            .unwrap();
        assert_eq!(group.execute(build()), Ok(Number(next)));
    }
    for command in [
        samples::create_model(),
        samples::create_version(),
        delete(Deletion::Model(model, None)),
        samples::create_model(),
    ] {
        group.execute(command).unwrap();
    }
    assert_eq!(group.execute(samples::create_version()), Ok(Number(2)));
    assert!(violations(&group.map).is_empty());
}
