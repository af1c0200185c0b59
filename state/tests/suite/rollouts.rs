//! The rollout lifecycle, driven by evidence, manual actions and target changes.

use covey_state::deployment::{Deployment, DeploymentRecord, Target};
use covey_state::rollout::{
    Evidence, Limits, Order, Progress, Rollout, RolloutChange, STEPS_MAX, Stage, Step, WHOLE,
};
use covey_state::window::SECOND;
use covey_state::{Command, Key, Record};

use crate::suite::samples;
use crate::suite::world::World;

/// A shadow for two seconds, then a canary until manual promotion.
pub(crate) fn plan() -> Rollout {
    let step = |share, hold_micros| Step { share, hold_micros };
    Rollout {
        steps: vec![step(0, Some(2 * SECOND)), step(50_000, None)],
        limits: Limits {
            requests_min: 10,
            errors: 10_000,
            latency_micros: None,
            difference: None,
            auc_loss: None,
            labels_min: 200,
        },
        by: Vec::new(),
    }
}

fn rolled(change: impl FnOnce(&mut Deployment)) -> Command {
    let mut deployment = Deployment {
        rollout: Some(plan()),
        ..samples::deployment(1)
    };
    change(&mut deployment);
    Command::PutDeployment(deployment)
}

fn change(change: RolloutChange) -> Command {
    Command::Rollout("fraud-live".to_owned(), change)
}

fn aim(version: u64) -> Command {
    let model = "fraud".to_owned();
    change(RolloutChange::Aim { model, version })
}

fn judge(number: u64, step: Option<u32>, failed: u64) -> Command {
    let evidence = Evidence {
        is_loaded: true,
        asked: 10,
        failed,
        ..Evidence::default()
    };
    change(RolloutChange::Judge {
        number,
        step,
        evidence,
    })
}

fn steer(order: Order) -> Command {
    change(RolloutChange::Steer {
        order,
        reason: "as I say".to_owned(),
        evidence: Evidence::default(),
    })
}

fn record(world: &World) -> DeploymentRecord {
    match world.get(&Key::Deployment("fraud-live".to_owned())) {
        Some(Record::Deployment(record)) => *record,
        other => panic!("{other:?}"),
    }
}

fn progress(world: &World) -> Progress {
    record(world).progress.expect("a rollout is declared")
}

/// A deployment of version 1 whose alias has moved to version 2, which all nodes have loaded.
fn begun() -> World {
    World::after([samples::init(), rolled(|_| {}), aim(1), aim(2), judge(1, None, 0)])
}

/// Advances until the shadow step ends.
fn past_the_shadow(world: &mut World) {
    while progress(world)
        .current
        .as_ref()
        .is_some_and(|current| current.step == Some(0))
    {
        world.ask(judge(1, Some(0), 0)).expect("it is the current step");
    }
}

#[test]
fn a_good_version_goes_through_all_steps_and_then_answers_everything() {
    let mut world = begun();
    assert_eq!(record(&world).served().target, Target::Version(1));
    past_the_shadow(&mut world);
    world.ask(judge(1, Some(1), 0)).expect("it is the current step");
    let current = progress(&world).current.expect("the canary awaits manual promotion");
    assert_eq!((current.version, current.step), (2, Some(1)));
    world.ask(steer(Order::Promote)).expect("it is the last step");
    let progress = progress(&world);
    assert_eq!((progress.stable, &progress.current), (2, &None));
    let stages: Vec<Stage> = progress.history.iter().map(|moved| moved.to).collect();
    let all = [Stage::Loading, Stage::Step(0), Stage::Step(1), Stage::Promoted];
    assert_eq!(stages, all);
    assert_eq!(
        (
            progress.history[2].evidence.asked,
            progress.history[3].by.as_str()
        ),
        (10, "ada")
    );
    assert_eq!(record(&world).served().target, Target::Version(2));
}

#[test]
fn a_bad_version_goes_back_and_is_not_tried_again_unless_somebody_asks() {
    let mut world = begun();
    world.ask(judge(1, Some(0), 1)).expect("it is the current step");
    let after = progress(&world);
    assert_eq!((after.stable, &after.current, after.refused), (1, &None, Some(2)));
    assert!(after.history[2].reason.contains("failed 1 of 10"), "{after:?}");
    world.ask(aim(2)).expect("the alias is still there");
    assert_eq!(progress(&world), after, "no rollout starts");
    world.ask(steer(Order::Retry)).expect("it was rolled back");
    world.ask(aim(2)).expect("the alias is still there");
    assert_eq!(
        (
            progress(&world).number,
            progress(&world).current.map(|current| current.version)
        ),
        (2, Some(2))
    );
}

#[test]
fn evidence_of_another_step_or_rollout_changes_nothing() {
    let mut world = begun();
    let told = "rollout of deployment `fraud-live` has changed: expected rollout 1, loading, found rollout 1, step 1";
    assert_eq!(world.refusal(judge(1, None, 10)), told);
    assert!(
        world
            .refusal(judge(2, Some(0), 10))
            .contains("expected rollout 2, step 1")
    );
    assert!(progress(&world).current.is_some());
}

#[test]
fn a_version_that_is_no_longer_wanted_gives_way() {
    let mut world = begun();
    world.ask(aim(3)).expect("the alias may move at any time");
    let later = progress(&world);
    assert_eq!(
        (later.number, later.current.map(|current| current.version)),
        (2, Some(3))
    );
    world.ask(aim(1)).expect("the alias may move back");
    let back = progress(&world);
    assert_eq!((back.stable, back.current, back.refused), (1, None, None));
}

#[test]
fn people_pause_and_abort_what_is_going_on_and_nothing_else() {
    let mut world = begun();
    world.ask(steer(Order::Pause)).expect("the rollout is active");
    world.ask(judge(1, Some(0), 10)).expect("it is the current step");
    assert!(progress(&world).current.expect("it is paused").is_paused);
    world.ask(steer(Order::Abort)).expect("the rollout is active");
    let told = "deployment `fraud-live` is served by version 1 alone: there is no rollout to move";
    assert_eq!(world.refusal(steer(Order::Promote)), told);
}

#[test]
fn a_declaration_with_another_model_or_without_a_rollout_ends_it() {
    let mut world = begun();
    world
        .ask(rolled(|deployment| deployment.replicas = 3))
        .expect("it is valid");
    assert!(progress(&world).current.is_some(), "the rollout continues");
    world
        .ask(rolled(|deployment| deployment.model = "other".to_owned()))
        .expect("it is valid");
    assert_eq!(record(&world).progress, None);
    let told = "model of deployment `fraud-live` has changed: expected fraud, found other";
    assert_eq!(world.refusal(aim(2)), told);
    world
        .ask(Command::PutDeployment(samples::deployment(1)))
        .expect("it is valid");
    assert!(world.refusal(aim(2)).contains("without a rollout"));
}

#[test]
fn a_rollout_that_makes_no_sense_is_refused_by_its_field() {
    type Change = fn(&mut Rollout);
    let cases: [(Change, &str); 6] = [
        (
            |plan| plan.steps.clear(),
            "rollout.steps is invalid: give at least one step",
        ),
        (
            |plan| plan.steps[1].share = WHOLE + 1,
            "rollout.steps[1].share is invalid: it is above 1",
        ),
        (
            |plan| plan.steps.reverse(),
            "rollout.steps[1].share is invalid: it is below that of the step before",
        ),
        (
            |plan| plan.steps = vec![plan.steps[0]; STEPS_MAX + 1],
            "steps of a rollout would exceed its limit of 20",
        ),
        (
            |plan| plan.limits.requests_min = 0,
            "rollout.limits.requests_min is invalid: a step without evidence decides nothing",
        ),
        (
            |plan| plan.steps[0].hold_micros = Some(-1),
            "rollout.steps[0].hold_micros is invalid: -1",
        ),
    ];
    let mut world = World::after([samples::init()]);
    for (change, told) in cases {
        let mut plan = plan();
        change(&mut plan);
        let refused = world.refusal(rolled(|deployment| deployment.rollout = Some(plan)));
        assert!(refused.starts_with(told), "{refused}");
    }
    let unlogged = rolled(|deployment| {
        deployment.log_predictions = false;
        deployment.rollout = Some(plan()).map(|mut plan| {
            plan.limits.auc_loss = Some(1);
            plan
        });
    });
    assert!(world.refusal(unlogged).contains("set `log_predictions`"));
}
