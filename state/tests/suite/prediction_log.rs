//! The prediction log: features, early labels and expiry.

use covey_state::id::NodeId;
use covey_state::invariants::violations;
use covey_state::monitor::{
    Alert, DriftReport, FlushSource, LoggedPrediction, PredictionRecord, WindowCounts,
};
use covey_state::output::CommandOutput;
use covey_state::prediction_log::{PREDICTION_LOG_RETENTION_MICROS, ServedBatch, ServedColumn, ServedRows};
use covey_state::window::{DAY, HOUR};
use covey_state::{Command, DataType, Key, Record, Rejection, Request, Timestamp, Value};

use crate::suite::samples;
use crate::suite::world::{START, TestGroup};

/// Predictions with these numbers for ids, all made at once.
pub(crate) fn rows(ids: impl IntoIterator<Item = u8>, at: Timestamp) -> ServedRows {
    let ids: Vec<String> = ids.into_iter().map(|id| format!("q{id}")).collect();
    let column = |name: &str, value: &dyn Fn(&String) -> Value, data_type| ServedColumn {
        name: name.to_owned(),
        data_type,
        values: ids.iter().map(value).collect(),
    };
    ServedRows {
        version: samples::version_id(1),
        at: vec![at; ids.len()],
        scores: vec![0.25; ids.len()],
        keys: vec![column(
            "card_id",
            &|id| Value::String(id.clone()),
            DataType::String,
        )],
        features: vec![column(
            "payments__amount",
            &|_| Value::Float64(0.1),
            DataType::Float64,
        )],
        ids,
    }
}

fn deployment() -> String {
    "fraud-live".to_owned()
}

/// A flush of predictions with these numbers for ids.
fn flush_predictions(sequence: u64, ids: impl IntoIterator<Item = u8>) -> Command {
    Command::FlushDrift {
        deployment: deployment(),
        source: FlushSource {
            node: NodeId::new(1),
            incarnation: 1,
        },
        sequence,
        windows: Vec::new(),
        predictions: Vec::new(),
        served: Some(ServedBatch {
            kept_micros: PREDICTION_LOG_RETENTION_MICROS,
            rows: vec![rows(ids, START)],
        }),
        details: Vec::new(),
    }
}

/// Applies a command at the group's time, or a little later.
fn apply(world: &mut TestGroup, command: Command) -> Result<CommandOutput, Rejection> {
    let request = world.request(command);
    let now = match world.get(&Key::Clock) {
        Some(Record::Clock(clock)) => clock.now,
        _ => START,
    };
    let at = request.at.max(now);
    world.apply(&Request { at, ..request }).outcome
}

/// Sends labels for predictions; returns the numbers joined, unmatched, waiting and repeated.
fn label(world: &mut TestGroup, ids: &[&str]) -> [u32; 4] {
    let labels = ids.iter().map(|id| ((*id).to_owned(), 1.0)).collect();
    let command = Command::RecordLabels {
        deployment: deployment(),
        window_micros: HOUR,
        labels,
    };
    match apply(world, command) {
        Ok(CommandOutput::Labels {
            joined,
            unmatched,
            waiting,
            repeated,
            ..
        }) => [
            joined,
            unmatched,
            waiting.unwrap_or_default(),
            repeated.unwrap_or_default(),
        ],
        other => panic!("{other:?}"),
    }
}

fn wait_until(world: &mut TestGroup, at: Timestamp) {
    for _ in 0..3 {
        let idle = world.request(Command::CancelJob {
            id: "nobody".to_owned(),
        });
        world.apply(&Request { at, ..idle });
    }
    assert_eq!(violations(&world.map), []);
}

fn count(world: &TestGroup, predicate: fn(&Key) -> bool) -> usize {
    world.map.entries().filter(|(key, _)| predicate(key)).count()
}

#[test]
fn label_joins_its_prediction_once_in_either_order() {
    let mut world = TestGroup::default();
    assert_eq!(label(&mut world, &["q1", "q2", "q1"]), [0, 2, 2, 1]);
    assert_eq!(label(&mut world, &["q2"]), [0, 0, 0, 1]);
    apply(&mut world, flush_predictions(1, [1, 3])).expect("the flush is accepted");
    assert_eq!(label(&mut world, &["q1", "q3"]), [1, 0, 0, 1]);
    assert_eq!(count(&world, |key| matches!(key, Key::Outcome(..))), 2);
    assert_eq!(count(&world, |key| matches!(key, Key::EarlyLabel(..))), 1);
    assert_eq!(violations(&world.map), []);
}

#[test]
fn unmatched_label_expires_after_a_day() {
    let mut world = TestGroup::default();
    label(&mut world, &["q1", "q2"]);
    wait_until(&mut world, START.plus_micros(DAY));
    apply(&mut world, flush_predictions(1, [1])).expect("the flush is accepted");
    assert_eq!(label(&mut world, &["q1"]), [0, 0, 0, 1]);
    wait_until(&mut world, START.plus_micros(2 * DAY));
    assert_eq!(count(&world, |key| matches!(key, Key::EarlyLabel(..))), 0);
    assert_eq!(label(&mut world, &["q2"]), [0, 1, 1, 0], "it has expired");
}

#[test]
fn prediction_log_expires_with_its_id_records() {
    let mut world = TestGroup::default();
    apply(&mut world, flush_predictions(1, 0..4)).expect("the flush is accepted");
    wait_until(&mut world, START.plus_micros(200 * DAY));
    assert_eq!(
        label(&mut world, &["q1"]),
        [1, 0, 0, 0],
        "chargebacks take months"
    );
    apply(&mut world, flush_predictions(2, 3..6)).expect("the flush is accepted");
    let stored = |world: &TestGroup| {
        let predictions = count(world, |key| matches!(key, Key::Prediction(..)));
        (predictions, count(world, |key| matches!(key, Key::Served(..))))
    };
    assert_eq!(stored(&world), (6, 2), "an id belongs to its first prediction");
    wait_until(
        &mut world,
        START.plus_micros(PREDICTION_LOG_RETENTION_MICROS + HOUR),
    );
    assert_eq!(stored(&world), (2, 1));
    wait_until(
        &mut world,
        START.plus_micros(PREDICTION_LOG_RETENTION_MICROS + 201 * DAY),
    );
    assert_eq!(stored(&world), (0, 0));
}

#[test]
fn predictions_of_an_earlier_release_are_still_labelled() {
    let mut world = TestGroup::default();
    let prediction = LoggedPrediction {
        id: "q1".to_owned(),
        version: samples::version_id(1),
        score: 0.5,
        at: START,
    };
    let Command::FlushDrift {
        deployment,
        source,
        windows,
        ..
    } = flush_predictions(1, [])
    else {
        panic!("it is a flush");
    };
    let legacy = Command::FlushDrift {
        deployment,
        source,
        sequence: 1,
        windows,
        predictions: vec![prediction],
        served: None,
        details: Vec::new(),
    };
    apply(&mut world, legacy).expect("the flush is accepted");
    apply(&mut world, flush_predictions(2, [1, 2])).expect("the flush is accepted");
    assert_eq!(label(&mut world, &["q1", "q2"]), [2, 0, 0, 0]);
    let key = Key::Prediction(self::deployment(), "q1".to_owned());
    assert_eq!(
        world.get(&key),
        Some(Record::Prediction(PredictionRecord::Labelled))
    );
}

#[test]
fn alert_remains_only_while_the_full_window_has_drifted() {
    let window = START.floor_to(DAY);
    let flush = |sequence| Command::FlushDrift {
        deployment: deployment(),
        source: FlushSource {
            node: NodeId::new(1),
            incarnation: 1,
        },
        sequence,
        windows: vec![(
            samples::version_id(1),
            window,
            WindowCounts {
                rows: 5,
                ..WindowCounts::default()
            },
        )],
        predictions: Vec::new(),
        served: None,
        details: Vec::new(),
    };
    let drift_report = |rows, preliminary: Option<bool>, alerts: bool| Command::ReportDrift {
        deployment: deployment(),
        version: samples::version_id(1),
        window,
        report: DriftReport {
            rows,
            scores: Vec::new(),
            drifted: true,
            scored_at: START,
            preliminary,
            details: None,
        },
        alert: alerts.then(|| Alert {
            monitor: "fraud-drift".to_owned(),
            version: samples::version_id(1),
            window,
            features: Vec::new(),
            at: START,
            segments: Vec::new(),
        }),
    };
    let mut world = TestGroup::after([flush(1), drift_report(5, Some(true), false)]);
    let exists = |world: &TestGroup, key: fn(String, Timestamp, covey_state::registry::VersionId) -> Key| {
        world
            .get(&key(deployment(), window, samples::version_id(1)))
            .is_some()
    };
    assert!(exists(&world, Key::DriftOpen) && exists(&world, Key::DriftReport));
    let error = world.rejection(drift_report(5, Some(true), true));
    assert_eq!(error, "alert is invalid: the window is not over yet");
    apply(&mut world, drift_report(5, None, true)).expect("the window has ended");
    assert!(!exists(&world, Key::DriftOpen) && exists(&world, Key::Alert));
    apply(&mut world, flush(2)).expect("the flush is accepted");
    apply(&mut world, drift_report(10, None, false)).expect("the window has ended");
    assert!(!exists(&world, Key::Alert) && exists(&world, Key::DriftReport));
}
