//! The rollout lifecycle, driven by evidence, manual actions and target changes.

use std::collections::BTreeMap;

use covey_state::catalog::Removable;
use covey_state::serving::comparison::{Comparison, Outcome};
use covey_state::serving::deployment::{Deployment, DeploymentRecord, Target};
use covey_state::serving::rollout::{
    Evidence, Limits, ManualAction, PPM_SCALE, Progress, Rollout, RolloutChange, STEPS_MAX, Stage, Step,
};
use covey_state::time_span::SECOND;
use covey_state::{ClusterVersion, Command, Key, Record};

use crate::suite::samples;
use crate::suite::world::TestGroup;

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
            days_min: None,
            quality: BTreeMap::new(),
        },
        by: Vec::new(),
    }
}

fn put_with_rollout(change: impl FnOnce(&mut Deployment)) -> Command {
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

fn set_target(version: u64) -> Command {
    let model = "fraud".to_owned();
    change(RolloutChange::Aim { model, version })
}

fn report_evidence(number: u64, step: Option<u32>, failed: u64) -> Command {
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

fn manual_action(order: ManualAction) -> Command {
    change(RolloutChange::Steer {
        order,
        reason: "as I say".to_owned(),
        evidence: Evidence::default(),
    })
}

fn record(world: &TestGroup) -> DeploymentRecord {
    match world.get(&Key::Deployment("fraud-live".to_owned())) {
        Some(Record::Deployment(record)) => *record,
        other => panic!("{other:?}"),
    }
}

fn progress(world: &TestGroup) -> Progress {
    record(world).progress.expect("a rollout is declared")
}

/// A deployment of version 1 whose alias has moved to version 2, which all nodes have loaded.
fn started_rollout() -> TestGroup {
    TestGroup::after([
        samples::init(),
        put_with_rollout(|_| {}),
        set_target(1),
        set_target(2),
        report_evidence(1, None, 0),
    ])
}

/// Advances until the shadow step ends.
fn finish_shadow(world: &mut TestGroup) {
    while progress(world)
        .current
        .as_ref()
        .is_some_and(|current| current.step == Some(0))
    {
        world
            .execute(report_evidence(1, Some(0), 0))
            .expect("it is the current step");
    }
}

#[test]
fn healthy_version_passes_all_steps_and_is_promoted() {
    let mut world = started_rollout();
    assert_eq!(record(&world).effective_spec().target, Target::Version(1));
    finish_shadow(&mut world);
    world
        .execute(report_evidence(1, Some(1), 0))
        .expect("it is the current step");
    let current = progress(&world)
        .current
        .expect("the canary awaits manual promotion");
    assert_eq!((current.version, current.step), (2, Some(1)));
    world
        .execute(manual_action(ManualAction::Promote))
        .expect("it is the last step");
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
    assert_eq!(record(&world).effective_spec().target, Target::Version(2));
}

#[test]
fn bad_version_rolls_back_and_is_retried_only_on_request() {
    let mut world = started_rollout();
    world
        .execute(report_evidence(1, Some(0), 1))
        .expect("it is the current step");
    let after = progress(&world);
    assert_eq!(
        (after.stable, &after.current, after.rolled_back),
        (1, &None, Some(2))
    );
    assert!(after.history[2].reason.contains("failed 1 of 10"), "{after:?}");
    world.execute(set_target(2)).expect("the alias is still there");
    assert_eq!(progress(&world), after, "no rollout starts");
    world
        .execute(manual_action(ManualAction::Retry))
        .expect("it was rolled back");
    world.execute(set_target(2)).expect("the alias is still there");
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
    let mut world = started_rollout();
    let expected = "rollout of deployment `fraud-live` has changed: expected rollout 1, loading, found rollout 1, step 1";
    assert_eq!(world.rejection(report_evidence(1, None, 10)), expected);
    assert!(
        world
            .rejection(report_evidence(2, Some(0), 10))
            .contains("expected rollout 2, step 1")
    );
    assert!(progress(&world).current.is_some());
}

#[test]
fn changing_the_target_replaces_the_candidate() {
    let mut world = started_rollout();
    world
        .execute(set_target(3))
        .expect("the alias may move at any time");
    let later = progress(&world);
    assert_eq!(
        (later.number, later.current.map(|current| current.version)),
        (2, Some(3))
    );
    world.execute(set_target(1)).expect("the alias may move back");
    let back = progress(&world);
    assert_eq!((back.stable, back.current, back.rolled_back), (1, None, None));
}

#[test]
fn manual_actions_require_an_active_rollout() {
    let mut world = started_rollout();
    world
        .execute(manual_action(ManualAction::Pause))
        .expect("the rollout is active");
    world
        .execute(report_evidence(1, Some(0), 10))
        .expect("it is the current step");
    assert!(progress(&world).current.expect("it is paused").is_paused);
    world
        .execute(manual_action(ManualAction::Abort))
        .expect("the rollout is active");
    let expected = "deployment `fraud-live` is served by version 1 alone: there is no rollout to move";
    assert_eq!(world.rejection(manual_action(ManualAction::Promote)), expected);
}

#[test]
fn a_declaration_with_another_model_or_without_a_rollout_ends_it() {
    let mut world = started_rollout();
    world
        .execute(put_with_rollout(|deployment| deployment.replicas = 3))
        .expect("it is valid");
    assert!(progress(&world).current.is_some(), "the rollout continues");
    world
        .execute(put_with_rollout(|deployment| {
            deployment.model = "other".to_owned()
        }))
        .expect("it is valid");
    assert_eq!(record(&world).progress, None);
    let expected = "model of deployment `fraud-live` has changed: expected fraud, found other";
    assert_eq!(world.rejection(set_target(2)), expected);
    world
        .execute(Command::PutDeployment(samples::deployment(1)))
        .expect("it is valid");
    assert!(world.rejection(set_target(2)).contains("without a rollout"));
}

#[test]
fn invalid_rollout_error_names_the_field() {
    type Change = fn(&mut Rollout);
    let cases: [(Change, &str); 6] = [
        (
            |plan| plan.steps.clear(),
            "rollout.steps is invalid: give at least one step",
        ),
        (
            |plan| plan.steps[1].share = PPM_SCALE + 1,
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
    let mut world = TestGroup::after([samples::init()]);
    for (change, expected) in cases {
        let mut plan = plan();
        change(&mut plan);
        let error = world.rejection(put_with_rollout(|deployment| deployment.rollout = Some(plan)));
        assert!(error.starts_with(expected), "{error}");
    }
    let unlogged = put_with_rollout(|deployment| {
        deployment.log_predictions = false;
        deployment.rollout = Some(plan()).map(|mut plan| {
            plan.limits.auc_loss = Some(1);
            plan
        });
    });
    assert!(world.rejection(unlogged).contains("set `log_predictions`"));
}

/// A rollout at this cluster version, in a shadow step that limits AUC and has no minimum duration.
fn shadow_with_auc_limit(version: ClusterVersion) -> TestGroup {
    let mut plan = plan();
    (plan.steps[0].hold_micros, plan.limits.auc_loss) = (Some(0), Some(20_000));
    let declaration = put_with_rollout(|deployment| {
        deployment.rollout = Some(plan);
        deployment.log_predictions = true;
    });
    let commands = [
        samples::init(),
        declaration,
        set_target(1),
        set_target(2),
        report_evidence(1, None, 0),
    ];
    TestGroup::at_version(version, commands)
}

fn last_reason(world: &TestGroup) -> String {
    progress(world).history.pop().expect("it has begun").reason
}

#[test]
fn the_outcome_of_a_quality_limit_decides_the_step() {
    for (outcome, stage) in [
        (Outcome::Pass, Stage::Step(1)),
        (Outcome::Insufficient, Stage::Step(0)),
        (Outcome::Fail, Stage::RolledBack),
    ] {
        let mut world = shadow_with_auc_limit(ClusterVersion::V3);
        let evidence = Evidence {
            asked: 10,
            comparisons: vec![Comparison {
                outcome,
                ..Comparison::unavailable("auc", 200, "")
            }],
            ..Evidence::default()
        };
        let number = 1;
        let step = Some(0);
        world
            .execute(change(RolloutChange::Judge {
                number,
                step,
                evidence,
            }))
            .expect("it is the current step");
        assert_eq!(progress(&world).history.last().map(|last| last.to), Some(stage));
    }
}

#[test]
fn a_log_of_cluster_version_2_replays_with_its_decisions_and_wording() {
    let mut world = shadow_with_auc_limit(ClusterVersion::V2);
    world
        .execute(report_evidence(1, Some(0), 0))
        .expect("it is the current step");
    assert_eq!(last_reason(&world), "nothing speaks against it");
    let replayed = progress(&world);
    assert_eq!(replayed.history[0].reason, "it is wanted now");
    assert_eq!(replayed.current.map(|current| current.started_at), Some(None));
    world
        .execute(manual_action(ManualAction::Promote))
        .expect("it is the last step");
    assert_eq!(last_reason(&world), "as I say");
}

#[test]
fn a_manual_promotion_records_that_it_overrode_the_evidence() {
    let mut world = shadow_with_auc_limit(ClusterVersion::V3);
    world
        .execute(manual_action(ManualAction::Promote))
        .expect("the rollout is active");
    assert_eq!(
        last_reason(&world),
        "as I say; overrides the evidence on `auc` (insufficient)"
    );
}

#[test]
fn a_retry_starts_the_rollout_under_its_user() {
    let mut world = started_rollout();
    for action in [ManualAction::Abort, ManualAction::Retry] {
        world.execute(manual_action(action)).expect("it is allowed");
    }
    let last = progress(&world).history.pop().expect("it has begun");
    assert_eq!((last.number, last.version, last.to), (2, 2, Stage::Loading));
    assert_eq!((last.by.as_str(), last.reason.as_str()), ("ada", "as I say"));
}

#[test]
fn only_recreating_a_deployment_changes_its_incarnation() {
    let declare = |replicas| Command::PutDeployment(samples::deployment(replicas));
    for (version, first, second) in [
        (ClusterVersion::V3, None, None),
        (ClusterVersion::V4, Some(2), Some(5)),
    ] {
        let mut world = TestGroup::at_version(version, [samples::init(), declare(1), declare(2)]);
        assert_eq!(record(&world).incarnation, first);
        world
            .execute(Command::Remove(Removable::Deployment, "fraud-live".to_owned()))
            .unwrap();
        world.execute(declare(2)).unwrap();
        assert_eq!(record(&world).incarnation, second);
    }
}
