//! The score pairs of rollouts: idempotence, replacement, erasure and expiry.

use covey_plan::invariants::violations;
use covey_state::governance::erasure::{Erasure, PredictionLogPosition};
use covey_state::machine::output::CommandOutput;
use covey_state::monitoring::monitor::FlushSource;
use covey_state::monitoring::prediction_log::ServedBatch;
use covey_state::serving::comparison::{PAIRS_PER_COMMAND_MAX, PairChange, PairCommand, ScorePair};
use covey_state::time_span::{DAY, HOUR};
use covey_state::{ClusterVersion, Command, Key, NodeId, Request, Timestamp};

use crate::suite::prediction_log;
use crate::suite::world::{START, TestGroup};

const DEPLOYMENT: &str = "fraud-live";

fn command(deployment: &str, rollout: i64, change: PairChange) -> Command {
    Command::ScorePairs(PairCommand {
        deployment: deployment.to_owned(),
        rollout: Timestamp::from_micros(rollout),
        change,
    })
}

fn pairs(ids: &[&str], candidate: f64) -> PairChange {
    let pair = ScorePair {
        at: START,
        stable: 0.5,
        candidate,
        request: 1,
        entities: None,
    };
    PairChange::Add {
        pairs: ids.iter().map(|id| ((*id).to_owned(), pair)).collect(),
        retention_micros: HOUR,
        days_min: None,
    }
}

fn add(rollout: i64, ids: &[&str]) -> Command {
    command(DEPLOYMENT, rollout, pairs(ids, 0.25))
}

/// The ids of all stored pairs, after checking the invariants.
fn stored(world: &TestGroup) -> Vec<String> {
    assert!(violations(&world.map).is_empty(), "{:?}", violations(&world.map));
    let mut ids = Vec::new();
    for (key, _) in world.map.entries() {
        if let Key::ScorePair(_, id) = key {
            ids.push(id.clone());
        }
    }
    ids
}

/// A group that has logged the predictions `q0` and `q1`, each with the score 0.25.
fn with_predictions() -> TestGroup {
    TestGroup::after([Command::FlushDrift {
        deployment: DEPLOYMENT.to_owned(),
        source: FlushSource {
            node: NodeId::new(1),
            incarnation: 1,
        },
        sequence: 1,
        windows: Vec::new(),
        predictions: Vec::new(),
        served: Some(ServedBatch {
            kept_micros: DAY,
            rows: vec![prediction_log::rows(0..2, START)],
        }),
        details: Vec::new(),
    }])
}

#[test]
fn an_id_has_one_pair_however_often_it_is_sent() {
    let mut world = TestGroup::after([add(1, &["a", "b", "a"])]);
    assert_eq!(world.execute(add(1, &["b", "c"])), Ok(CommandOutput::Number(3)));
    assert_eq!(stored(&world), ["a", "b", "c"]);
}

#[test]
fn only_the_newest_rollout_of_a_deployment_keeps_its_pairs() {
    let other = command("fraud-live-2", 1, pairs(&["z"], 0.25));
    let mut world = TestGroup::after([other, add(1, &["a", "b"]), add(2, &["b"]), add(1, &["c"])]);
    world
        .execute(command(DEPLOYMENT, 1, PairChange::Discard))
        .expect("it is ignored");
    assert_eq!(stored(&world), ["b", "z"]);
    world
        .execute(command(DEPLOYMENT, 2, PairChange::Discard))
        .expect("the rollout has ended");
    assert_eq!(stored(&world), ["z"]);
}

#[test]
fn a_reused_id_gets_no_pair() {
    let mut world = with_predictions();
    world.execute(add(1, &["q0"])).expect("it has the logged score");
    world
        .execute(command(DEPLOYMENT, 1, pairs(&["q1"], 0.75)))
        .expect("it is skipped");
    assert_eq!(stored(&world), ["q0"]);
}

#[test]
fn erasing_a_prediction_erases_its_pair() {
    let mut world = with_predictions();
    let place = PredictionLogPosition {
        deployment: DEPLOYMENT.to_owned(),
        day: START.floor_to(DAY),
        index: world.index,
        ordinal: 0,
    };
    world.execute(add(1, &["q0", "q1"])).expect("they are valid");
    let ids = ["q0".to_owned()].into();
    world
        .execute(Command::Erase(Erasure::Predictions { place, ids }))
        .expect("it is logged");
    assert_eq!(stored(&world), ["q1"]);
}

#[test]
fn pairs_expire_with_the_prediction_log() {
    let mut world = TestGroup::after([add(1, &["a"])]);
    let later = Request {
        at: START.plus_micros(2 * HOUR),
        ..world.request(command("other", 1, PairChange::Discard))
    };
    world.apply(&later);
    assert!(stored(&world).is_empty());
    assert_eq!(world.get(&Key::PairSet(DEPLOYMENT.to_owned())), None);
}

#[test]
fn pairs_last_as_long_as_the_newest_prediction() {
    let mut world = TestGroup::after([add(1, &["a"])]);
    let other = || command("other", 1, PairChange::Discard);
    for (minutes, command, expected) in [(50, add(1, &["b"]), 2), (100, other(), 2), (120, other(), 0)] {
        let later = Request {
            at: START.plus_micros(minutes * HOUR / 60),
            ..world.request(command)
        };
        world.apply(&later);
        assert_eq!(stored(&world).len(), expected, "after {minutes} minutes");
    }
}

#[test]
fn invalid_pairs_are_rejected() {
    let mut world = TestGroup::after([add(1, &["a"])]);
    let not_finite = world.rejection(command(DEPLOYMENT, 2, pairs(&["b"], f64::NAN)));
    assert!(not_finite.contains("pairs.candidate"), "{not_finite}");
    let too_many = world.rejection(add(1, &["b"; PAIRS_PER_COMMAND_MAX + 1]));
    assert!(too_many.contains("limit of 1000"), "{too_many}");
    let old = TestGroup::at_version(ClusterVersion::V2, []);
    assert!(old.request(add(1, &["b"])).check_version().is_err());
}

/// 1,000 pairs in requests of ten rows, for a rollout that admits 2,777 a day.
fn paced(batch: u64, at: Timestamp) -> Command {
    let pair = |row: u64| ScorePair {
        at,
        stable: 0.5,
        candidate: 0.25,
        request: row / 10,
        entities: None,
    };
    let rows = batch * 1_000..(batch + 1) * 1_000;
    let change = PairChange::Add {
        pairs: rows.map(|row| (row.to_string(), pair(row))).collect(),
        retention_micros: HOUR,
        days_min: Some(90),
    };
    command(DEPLOYMENT, 1, change)
}

#[test]
fn days_min_admits_whole_requests_at_a_pace_that_leaves_capacity_for_later_days() {
    let mut world = TestGroup::at_version(ClusterVersion::V4, [0, 1, 2, 3].map(|batch| paced(batch, START)));
    assert_eq!(stored(&world).len(), 2_780);
    world.execute(paced(4, START.plus_micros(6 * HOUR))).unwrap();
    assert_eq!(stored(&world).len(), 3_480);
    world.execute(paced(5, START.plus_micros(-DAY))).unwrap();
    assert_eq!(stored(&world).len(), 4_480);
}
