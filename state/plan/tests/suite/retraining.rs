//! The cooldown of runs that miss a drift, and the order of retests.

use covey_state::jobs::pipeline::{Cause, FinishGate, GateResult, Holdout, Pipeline, Retest, Stage};
use covey_state::serving::comparison::Comparison;
use covey_state::time_span::DAY;
use covey_state::{ClusterVersion, Command, Timestamp};

use crate::suite::samples;
use crate::suite::world::{START, TestGroup};

const HOLDOUT: Holdout = Holdout {
    version: 1,
    from: day(0),
};
pub(super) const RETEST: Cause = Cause::Retest(Retest {
    of: 1,
    candidate: 2,
    look: 2,
    holdout: HOLDOUT,
    is_automatic: true,
});

const fn day(number: i64) -> Timestamp {
    Timestamp::from_micros(number * DAY)
}

pub(super) const fn drift(since: i64) -> Cause {
    Cause::Drift { since: day(since) }
}

/// Starts a pipeline with a holdout of 7 days and a cooldown of 14.
pub(super) fn start(as_of: i64, cause: impl Into<Option<Cause>>) -> Command {
    Command::StartPipeline {
        pipeline: Pipeline {
            holdout_micros: 7 * DAY,
            cooldown_micros: 14 * DAY,
            ..samples::pipeline()
        },
        trigger: "test".to_owned(),
        as_of: day(as_of),
        cause: cause.into(),
    }
}

/// Ends a run as undecided.
pub(super) fn finish(number: u64, holdout: Option<Holdout>) -> [Command; 2] {
    let name = "retrain".to_owned();
    let stage = Stage::Gate {
        dataset_version: 1,
        candidate: 2,
    };
    let result = GateResult {
        champion: 1,
        comparison: Comparison::unavailable("auc", 24, "it needs more labels"),
        holdout,
    };
    [
        Command::AdvancePipeline {
            name: name.clone(),
            number,
            from: 0,
            stage,
        },
        Command::FinishGate(FinishGate {
            name,
            number,
            stage: Stage::Kept {
                candidate: 2,
                evidence: (0.9, 0.8),
            },
            result,
        }),
    ]
}

/// A run as of day 7, which trains until day 0.
pub(super) fn first_run(cause: Cause) -> Vec<Command> {
    let mut commands = vec![start(7, cause)];
    commands.extend(finish(1, Some(HOLDOUT)));
    commands
}

#[test]
fn a_run_that_missed_the_drift_does_not_delay_one_that_can_learn_it() {
    for (first, as_of, second, starts) in [
        (drift(0), 14, drift(0), true),
        (drift(0), 14, Cause::Schedule, true),
        (drift(0), 7, Cause::User, true),
        (Cause::User, 16, drift(8), true),
        // The first run has trained on a day of the drift.
        (drift(-1), 14, drift(-1), false),
        (drift(-1), 14, Cause::User, false),
        // The second run would miss the drift too.
        (drift(6), 13, drift(6), false),
        (Cause::Schedule, 14, Cause::Schedule, false),
    ] {
        let mut world = TestGroup::after(first_run(first));
        let outcome = world.execute(start(as_of, second));
        assert_eq!(outcome.is_ok(), starts, "{first:?}, then {second:?}: {outcome:?}");
    }
}

#[test]
fn version_4_keeps_its_cooldown() {
    let commands = [start(7, None)].into_iter().chain(finish(1, None));
    let mut world = TestGroup::at_version(ClusterVersion::V4, commands);
    assert!(
        world
            .rejection(start(14, None))
            .contains("cooling down after run 1")
    );
}

#[test]
fn a_retest_is_taken_once_and_is_outside_the_cooldown() {
    let mut world = TestGroup::after(first_run(Cause::Schedule));
    world
        .execute(start(10, RETEST))
        .expect("the cooldown does not apply");
    for command in finish(2, Some(HOLDOUT)) {
        world.execute(command).expect("the retest is open");
    }
    assert!(world.rejection(start(14, RETEST)).contains("already retested"));
    assert!(
        world
            .rejection(start(20, Cause::User))
            .contains("cooling down after run 1")
    );
    world
        .execute(start(21, Cause::User))
        .expect("the retest has started no cooldown");
}

#[test]
fn one_run_can_wait_behind_a_retest() {
    let mut world = TestGroup::after(first_run(drift(0)));
    world
        .execute(start(10, RETEST))
        .expect("the candidate is undecided");
    world
        .execute(start(14, drift(0)))
        .expect("the alert does not lose its run");
    assert!(
        world
            .rejection(start(40, Cause::User))
            .contains("at stage dataset of run 3")
    );
}

#[test]
fn a_run_as_of_the_future_does_not_stop_the_schedule() {
    let today = START.micros() / DAY;
    let commands = [start(today + 100, Cause::User)]
        .into_iter()
        .chain(finish(1, None));
    let mut world = TestGroup::after(commands);
    assert!(
        world
            .rejection(start(today + 13, Cause::Schedule))
            .contains("cooling down")
    );
    world
        .execute(start(today + 15, Cause::Schedule))
        .expect("the cooldown counts from the run's start");
}
