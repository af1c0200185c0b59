//! The prediction log: features, early labels and expiry.

use covey_plan::invariants::violations;
use covey_state::id::{GroupId, NodeId};
use covey_state::machine::output::CommandOutput;
use covey_state::monitoring::monitor::{
    Alert, DriftReport, FlushSource, LoggedPrediction, PredictionRecord, WindowCounts,
};
use covey_state::monitoring::prediction_log::{
    LogBatch, LogCommand, LogTable, ServedBatch, ServedColumn, ServedRows, slot_of_prediction,
};
use covey_state::serving::deployment::PREDICTION_LOG_RETENTION_MICROS;
use covey_state::serving::labels::{LabelBatch, SubmittedLabel};
use covey_state::time_span::{DAY, HOUR};
use covey_state::topology::split::{Cut, Shard, ShardState};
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
        part: None,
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
            faults: Vec::new(),
            action: None,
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

/// A flush number, which is larger than any log index.
const FLUSH: u64 = 1 << 50;

/// One group's part of a flush, with these numbers for ids.
pub(crate) fn append(flush: u64, ids: impl IntoIterator<Item = u8>) -> Command {
    let rows = rows(ids, START);
    let group = GroupId::new(1);
    let groups = vec![group; rows.len()];
    let rows = rows.scatter(&groups).remove(&group).expect("there is a row");
    Command::Log(LogCommand::Append(LogBatch {
        deployment: deployment(),
        kept_micros: DAY,
        flush,
        tables: vec![LogTable { ordinal: 7, rows }],
    }))
}

/// A label that has been routed by its id.
fn submit(id: u8) -> Command {
    Command::SubmitLabels(LabelBatch {
        deployment: deployment(),
        window_micros: HOUR,
        labels: vec![SubmittedLabel {
            id: format!("q{id}"),
            number: 1.0,
            class: None,
            outcome_window: None,
        }],
        correct: false,
    })
}

fn spread(world: &mut TestGroup) -> Result<CommandOutput, Rejection> {
    apply(world, Command::Log(LogCommand::Spread(deployment())))
}

fn outcomes(world: &TestGroup) -> usize {
    count(world, |key| matches!(key, Key::Outcome(..)))
}

#[test]
fn spreading_reports_whether_the_home_group_holds_earlier_ids() {
    let mut fresh = TestGroup::default();
    assert_eq!(spread(&mut fresh), Ok(CommandOutput::Number(0)));
    apply(&mut fresh, append(FLUSH, [1])).expect("the part is accepted");
    assert_eq!(spread(&mut fresh), Ok(CommandOutput::Number(0)));
    let mut logged = TestGroup::after([flush_predictions(1, [1])]);
    assert_eq!(spread(&mut logged), Ok(CommandOutput::Number(1)));
    let mut waiting = TestGroup::default();
    label(&mut waiting, &["q1"]);
    assert_eq!(spread(&mut waiting), Ok(CommandOutput::Number(1)));
}

#[test]
fn spread_log_keeps_its_earlier_ids_and_rejects_commands_that_were_not_routed() {
    let mut world = TestGroup::after([flush_predictions(1, [1])]);
    label(&mut world, &["q2"]);
    spread(&mut world).expect("the log is spread");
    let unrouted = Command::RecordLabels {
        deployment: deployment(),
        window_micros: HOUR,
        labels: vec![("q1".to_owned(), 1.0)],
    };
    for command in [flush_predictions(2, [3]), unrouted] {
        let outcome = apply(&mut world, command);
        assert!(matches!(outcome, Err(Rejection::WrongState { kind, .. }) if kind == "prediction log"));
    }
    apply(&mut world, append(FLUSH, [1, 2])).expect("the part is accepted");
    let key = Key::Served(deployment(), START.floor_to(DAY), FLUSH, 7);
    let Some(Record::Served(stored)) = world.get(&key) else {
        panic!("the part is stored under its flush number");
    };
    let part = stored.part.expect("it is a part");
    assert_eq!(stored.ids, ["q2"], "the first prediction keeps its id");
    assert_eq!((part.log_index, part.positions), (world.index, vec![1]));
    apply(&mut world, submit(1)).expect("the label is accepted");
    assert_eq!((outcomes(&world), violations(&world.map)), (2, Vec::new()));
}

#[test]
fn part_is_never_replaced_and_expires_with_its_ids() {
    let mut world = TestGroup::after([append(FLUSH, [1, 2]), append(FLUSH, [3])]);
    let stored = |world: &TestGroup| count(world, |key| matches!(key, Key::Prediction(..) | Key::Served(..)));
    assert_eq!(stored(&world), 3);
    wait_until(&mut world, START.plus_micros(3 * DAY));
    assert_eq!(stored(&world), 0);
}

#[test]
fn split_group_keeps_its_ids_and_rejects_new_ones_of_the_other_half() {
    let (kept, given) = Shard::ALL.halves().expect("there are many slots");
    let is_given = |id: &u8| given.contains(slot_of_prediction(&deployment(), &format!("q{id}")));
    let (moved, staying): (Vec<u8>, Vec<u8>) = (0..40).partition(is_given);
    let mut world = TestGroup::after([append(FLUSH, [moved[0]]), submit(moved[1])]);
    let cut = Cut {
        parent: world.next_position().group,
        child: GroupId::new(9),
        shard: given,
        index: world.index,
    };
    let state = ShardState {
        shard: kept,
        pending: None,
        children: vec![cut],
        lineage: Vec::new(),
    };
    let entries = world
        .map
        .entries()
        .map(|(key, record)| (key.clone(), record.clone()));
    world.map = entries.chain([(Key::Shard, state.into())]).collect();
    for command in [append(FLUSH + 1, [staying[0], moved[2]]), submit(moved[2])] {
        assert_eq!(apply(&mut world, command), Err(Rejection::Moved(cut.parent)));
    }
    for command in [submit(moved[0]), append(FLUSH + 1, [staying[0], moved[1]])] {
        apply(&mut world, command).expect("the group holds or owns the ids");
    }
    assert_eq!(outcomes(&world), 2);
}
