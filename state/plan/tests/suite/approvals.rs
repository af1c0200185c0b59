//! What a deployment serves through a protected alias needs two people to change.

use covey_state::catalog::Removable;
use covey_state::governance::audit::Origin;
use covey_state::serving::approval::{ApprovalCommand, DeploymentChange};
use covey_state::serving::deployment::{Deployment, Target};
use covey_state::serving::ensemble::{Ensemble, Fallback, Member};
use covey_state::serving::rollout::{Evidence, ManualAction, RolloutChange};
use covey_state::{ClusterVersion, Command, Request};

use crate::suite::generated::access::origin;
use crate::suite::world::TestGroup;
use crate::suite::{rollouts, samples};

const NAME: &str = "fraud-live";

fn publish(is_protected: bool) -> Command {
    Command::Approval(ApprovalCommand::Publish {
        model: "fraud".to_owned(),
        alias: "champion".to_owned(),
        is_protected,
    })
}

fn protected(spec: Deployment) -> TestGroup {
    TestGroup::after([samples::init(), publish(true), Command::PutDeployment(spec)])
}

/// Executes a command of a user, given with the creators of its token. Returns the rejection, or an empty string.
fn send(world: &mut TestGroup, chain: &[&str], command: Command) -> String {
    let creators = chain[1..].iter().map(|name| (*name).to_owned()).collect();
    let request = Request {
        by: chain[0].to_owned(),
        origin: Some(Origin {
            creators,
            ..origin(1)
        }),
        ..world.request(command)
    };
    let rejection = world.apply(&request).outcome.err();
    rejection.map(|it| it.to_string()).unwrap_or_default()
}

fn approve(change: DeploymentChange) -> Command {
    Command::Approval(ApprovalCommand::Approve(NAME.to_owned(), change))
}

fn approve_spec(spec: &Deployment) -> Command {
    approve(DeploymentChange::Apply(Box::new(spec.clone())))
}

fn with_fallback(fallback: Fallback) -> Deployment {
    Deployment {
        ensemble: Some(Ensemble {
            fallback: Some(fallback),
            ..Ensemble::default()
        }),
        ..samples::deployment(1)
    }
}

fn pinned(version: u64) -> Deployment {
    Deployment {
        target: Target::Version(version),
        ..samples::deployment(1)
    }
}

fn rollout(change: RolloutChange) -> Command {
    Command::Rollout(NAME.to_owned(), change)
}

fn steer(order: ManualAction) -> Command {
    rollout(RolloutChange::Steer {
        order,
        reason: String::new(),
        evidence: Evidence::default(),
    })
}

fn aim(version: u64) -> Command {
    let model = "fraud".to_owned();
    rollout(RolloutChange::Aim { model, version })
}

fn revert(from: u64, to: u64) -> Command {
    rollout(RolloutChange::Revert {
        model: "fraud".to_owned(),
        from,
        to,
        reason: String::new(),
    })
}

fn remove() -> Command {
    Command::Remove(Removable::Deployment, NAME.to_owned())
}

#[test]
fn one_person_changes_only_operational_settings() {
    let mut world = protected(samples::deployment(1));
    let edit = |edit: fn(&mut Deployment)| {
        let mut spec = samples::deployment(1);
        edit(&mut spec);
        Command::PutDeployment(spec)
    };
    for command in [
        Command::PutDeployment(pinned(2)),
        edit(|spec| spec.target = Target::Alias("challenger".to_owned())),
        edit(|spec| spec.model = "other".to_owned()),
        edit(|spec| spec.rollout = Some(rollouts::plan())),
        Command::PutDeployment(with_fallback(Fallback::Value(0.0))),
        revert(2, 1),
        remove(),
    ] {
        let error = send(&mut world, &["eve"], command);
        assert!(
            error.contains("protected through alias `fraud@champion`"),
            "{error}"
        );
    }
    let scaled = edit(|spec| (spec.replicas, spec.log_predictions) = (3, false));
    assert_eq!(send(&mut world, &["eve"], scaled), "");
    world.execute(publish(false)).expect("it is well formed");
    assert_eq!(send(&mut world, &["eve"], remove()), "");
}

#[test]
fn approval_allows_that_change_once_to_another_person() {
    let mut world = protected(samples::deployment(1));
    let [first, second] = [0.0, 1.0].map(|value| with_fallback(Fallback::Value(value)));
    let put = |spec: &Deployment| Command::PutDeployment(spec.clone());
    assert_eq!(
        send(&mut world, &["eve", "lead", "root"], approve_spec(&first)),
        ""
    );
    assert!(send(&mut world, &["bob", "root"], put(&second)).contains("approved a different change"));
    let same: [&[&str]; 4] = [&["eve"], &["lead", "root"], &["root"], &["ci", "eve"]];
    for chain in same {
        let error = send(&mut world, chain, put(&first));
        assert!(error.contains("count as one person"), "{chain:?}: {error}");
    }
    let job = Request {
        by: "bob".to_owned(),
        origin: Some(Origin {
            on_behalf_of: Some("bob".to_owned()),
            ..origin(1)
        }),
        ..world.request(put(&first))
    };
    assert!(world.apply(&job).outcome.is_err());

    // Scaling keeps the approval, and is not part of it.
    assert_eq!(send(&mut world, &["bob"], put(&samples::deployment(2))), "");
    let scaled = Deployment { replicas: 2, ..first };
    assert_eq!(send(&mut world, &["bob", "root"], put(&scaled)), "");
    assert!(send(&mut world, &["bob"], put(&samples::deployment(1))).contains("no approval is pending"));
}

#[test]
fn protected_fallback_protects_the_deployment() {
    let champion = Member {
        model: "fraud".to_owned(),
        target: Target::Alias("champion".to_owned()),
    };
    let mut world = protected(Deployment {
        model: "other".to_owned(),
        ..with_fallback(Fallback::Model(champion))
    });
    assert!(send(&mut world, &["eve"], remove()).contains("protected"));
    assert_eq!(send(&mut world, &["eve"], approve(DeploymentChange::Remove)), "");
    assert_eq!(send(&mut world, &["bob"], remove()), "");
}

#[test]
fn rollout_is_stopped_by_one_person_and_advanced_by_two() {
    let mut world = protected(Deployment {
        rollout: Some(rollouts::plan()),
        ..samples::deployment(1)
    });
    for version in [1, 2] {
        world.execute(aim(version)).expect("the driver needs no approval");
    }
    assert_eq!(send(&mut world, &["eve"], steer(ManualAction::Pause)), "");
    for order in [
        ManualAction::Resume,
        ManualAction::Promote,
        ManualAction::PromoteFully,
    ] {
        assert!(
            send(&mut world, &["eve"], steer(order)).contains("protected"),
            "{order:?}"
        );
    }
    let promotion = || approve(DeploymentChange::Steer(ManualAction::PromoteFully));
    assert_eq!(send(&mut world, &["eve"], promotion()), "");
    world.execute(aim(3)).expect("the alias has moved");
    let error = send(&mut world, &["bob"], steer(ManualAction::PromoteFully));
    assert!(
        error.contains("no approval is pending"),
        "it was for version 2: {error}"
    );

    assert_eq!(send(&mut world, &["eve"], steer(ManualAction::Abort)), "");
    assert_eq!(send(&mut world, &["eve"], revert(3, 1)), "");
    assert!(send(&mut world, &["eve"], revert(3, 2)).contains("protected"));
    assert!(send(&mut world, &["eve"], steer(ManualAction::Retry)).contains("protected"));
    assert_eq!(
        send(&mut world, &["eve"], approve(DeploymentChange::RollBack(2))),
        ""
    );
    assert_eq!(send(&mut world, &["bob"], revert(3, 2)), "");
}

#[test]
fn approval_is_void_once_the_service_that_it_would_pin_changes() {
    let setup = [publish(true), Command::PutDeployment(samples::deployment(1))];
    let mut world = TestGroup::after(samples::catalog().into_iter().chain(setup));
    let mut service = samples::service();
    let spec = Deployment {
        ensemble: Some(Ensemble {
            service: Some(service.name.clone()),
            ..Ensemble::default()
        }),
        ..samples::deployment(1)
    };
    assert_eq!(send(&mut world, &["eve"], approve_spec(&spec)), "");
    service.views[0].features = vec!["amount".to_owned()];
    world
        .execute(Command::PutService(service))
        .expect("the view has this column");
    let error = send(&mut world, &["bob"], Command::PutDeployment(spec));
    assert!(error.contains("feature service has changed"), "{error}");
}

#[test]
fn pointless_approvals_are_rejected() {
    let mut world = protected(samples::deployment(1));
    let error = world.rejection(approve_spec(&samples::deployment(2)));
    assert!(error.contains("needs no approval"), "{error}");
    let error = world.rejection(approve_spec(&Deployment {
        name: "other".to_owned(),
        ..pinned(2)
    }));
    assert!(error.starts_with("spec.name is invalid"), "{error}");
    world.execute(publish(false)).expect("it is well formed");
    assert!(
        world
            .rejection(approve_spec(&pinned(2)))
            .contains("not protected")
    );
}

#[test]
fn protection_of_deployments_needs_cluster_version_3() {
    let world = TestGroup::at_version(ClusterVersion::V2, [samples::init()]);
    assert!(world.request(publish(true)).check_version().is_err());
}
