//! Label corrections and the label policy.

use covey_plan::invariants::violations;
use covey_state::id::NodeId;
use covey_state::machine::output::CommandOutput;
use covey_state::monitoring::monitor::{FlushSource, LoggedPrediction, PredictionRecord};
use covey_state::monitoring::prediction_log::{CORRECTIONS_MAX, ServedBatch};
use covey_state::serving::checks::check_deployment;
use covey_state::serving::deployment::Deployment;
use covey_state::serving::labels::{DefaultLabel, LabelBatch, LabelPolicy, LabelSource, SubmittedLabel};
use covey_state::time_span::{DAY, HOUR};
use covey_state::{ClusterVersion, Command, Key, Record, Timestamp};

use crate::suite::world::{START, TestGroup};
use crate::suite::{prediction_log, samples};

const DEPLOYMENT: &str = "fraud-live";

/// A flush of the predictions `q0` and `q1`, into the prediction log or as at cluster version 1.
fn flush(is_logged: bool) -> Command {
    let unlogged = |id: &str| LoggedPrediction {
        id: id.to_owned(),
        version: samples::version_id(1),
        score: 0.25,
        at: START,
    };
    Command::FlushDrift {
        deployment: DEPLOYMENT.to_owned(),
        source: FlushSource {
            node: NodeId::new(1),
            incarnation: 1,
        },
        sequence: 1,
        windows: Vec::new(),
        predictions: if is_logged { Vec::new() } else { vec![unlogged("q0"), unlogged("q1")] },
        served: is_logged.then(|| ServedBatch {
            kept_micros: DAY,
            rows: vec![prediction_log::rows(0..2, START)],
        }),
        details: Vec::new(),
    }
}

fn first(id: &str, label: f64) -> Command {
    Command::RecordLabels {
        deployment: DEPLOYMENT.to_owned(),
        window_micros: HOUR,
        labels: vec![(id.to_owned(), label)],
    }
}

fn batch(labels: &[(&str, f64)]) -> LabelBatch {
    let submitted = |(id, number): &(&str, f64)| SubmittedLabel {
        id: (*id).to_owned(),
        number: *number,
        class: None,
        outcome_window: None,
    };
    LabelBatch {
        deployment: DEPLOYMENT.to_owned(),
        window_micros: HOUR,
        labels: labels.iter().map(submitted).collect(),
        correct: true,
    }
}

/// Submits labels; returns the numbers joined, unmatched, repeated and corrected.
fn submit(world: &mut TestGroup, batch: LabelBatch) -> [u32; 4] {
    let output = world.execute(Command::SubmitLabels(batch));
    assert_eq!(violations(&world.map), []);
    match output {
        Ok(CommandOutput::Labels {
            joined,
            unmatched,
            repeated,
            corrected,
            ..
        }) => [
            joined,
            unmatched,
            repeated.unwrap_or_default(),
            corrected.unwrap_or_default(),
        ],
        other => panic!("{other:?}"),
    }
}

/// The label of a logged prediction as of a log index.
fn label(world: &TestGroup, id: &str, through: u64) -> Option<(f64, LabelSource)> {
    match world.get(&Key::Prediction(DEPLOYMENT.to_owned(), id.to_owned())) {
        Some(Record::Prediction(PredictionRecord::Served(prediction))) => prediction
            .label_as_of(through)
            .map(|(label, source)| (label.label, source)),
        other => panic!("{other:?}"),
    }
}

/// The window start and label of every outcome.
fn outcomes(world: &TestGroup) -> Vec<(Timestamp, f64)> {
    let outcome = |entry: (&Key, &Record)| match entry {
        (Key::Outcome(_, start, _), Record::Outcome(outcome)) => Some((*start, outcome.label)),
        _ => None,
    };
    world.map.entries().filter_map(outcome).collect()
}

fn last_label_change(world: &TestGroup) -> u64 {
    match world.get(&Key::LogChanges(DEPLOYMENT.to_owned())) {
        Some(Record::LogChanges(changes)) => changes.between(START, START.plus_micros(1)).labels,
        other => panic!("{other:?}"),
    }
}

#[test]
fn correction_replaces_the_label_and_earlier_reads_keep_theirs() {
    let mut world = TestGroup::after([flush(true), first("q0", 0.0), first("q0", 1.0)]);
    let before = world.index;
    let change = last_label_change(&world);
    assert_eq!(submit(&mut world, batch(&[("q0", 1.0)])), [0, 0, 0, 1]);
    assert_eq!(label(&world, "q0", u64::MAX), Some((1.0, LabelSource::Corrected)));
    assert_eq!(label(&world, "q0", before), Some((0.0, LabelSource::Reported)));
    assert_eq!(label(&world, "q0", 1), None);
    assert_eq!(outcomes(&world), [(START.floor_to(HOUR), 1.0)]);
    assert_eq!(last_label_change(&world), change + 1);
    assert_eq!(
        submit(&mut world, batch(&[("q0", 1.0)])),
        [0, 0, 1, 0],
        "it changes nothing"
    );
    assert_eq!(last_label_change(&world), change + 1);
}

#[test]
fn retry_does_not_undo_a_later_correction() {
    let mut world = TestGroup::after([flush(true), first("q0", 0.0)]);
    let request = world.request(Command::SubmitLabels(batch(&[("q0", 1.0)])));
    let response = world.apply(&request).outcome;
    submit(&mut world, batch(&[("q0", 0.0)]));
    assert_eq!(world.apply(&request).outcome, response);
    assert_eq!(label(&world, "q0", u64::MAX), Some((0.0, LabelSource::Corrected)));
}

#[test]
fn last_correction_of_an_id_counts_even_without_an_earlier_label() {
    let mut world = TestGroup::after([flush(true), first("q1", 0.0)]);
    let labels = [("q0", 0.0), ("q1", 2.0), ("q0", 1.0), ("q1", 3.0)];
    assert_eq!(submit(&mut world, batch(&labels)), [1, 0, 2, 1]);
    assert_eq!(label(&world, "q0", u64::MAX), Some((1.0, LabelSource::Reported)));
    assert_eq!(label(&world, "q1", u64::MAX), Some((3.0, LabelSource::Corrected)));
}

#[test]
fn correction_replaces_a_label_that_waits_for_its_prediction() {
    let mut world = TestGroup::after([first("q0", 0.0)]);
    let mut corrections = batch(&[("q0", 1.0), ("q1", 1.0)]);
    corrections.labels[0].class = Some("fraud".to_owned());
    assert_eq!(submit(&mut world, corrections), [0, 1, 0, 1]);
    world.execute(flush(true)).expect("the flush is accepted");
    assert_eq!(outcomes(&world), [(START.floor_to(HOUR), 1.0); 2]);
    let stored = world.get(&Key::Prediction(DEPLOYMENT.to_owned(), "q0".to_owned()));
    let Some(Record::Prediction(PredictionRecord::Served(prediction))) = stored else {
        panic!("{stored:?}");
    };
    assert_eq!(
        prediction.label.and_then(|label| label.class).as_deref(),
        Some("fraud")
    );
}

#[test]
fn correction_updates_an_outcome_under_an_older_window_length() {
    for (version, is_logged) in [(ClusterVersion::V1, false), (ClusterVersion::V2, true)] {
        let mut world = TestGroup::at_version(version, [flush(is_logged), first("q0", 0.0)]);
        assert_eq!(world.get(&Key::LogChanges(DEPLOYMENT.to_owned())), None);
        world.version = None;
        let mut corrections = batch(&[("q0", 1.0)]);
        corrections.window_micros = DAY;
        corrections.labels[0].outcome_window = Some(START.floor_to(HOUR));
        assert_eq!(submit(&mut world, corrections), [0, 0, 0, 1]);
        assert_eq!(outcomes(&world), [(START.floor_to(HOUR), 1.0)]);
    }
}

#[test]
fn correction_of_a_version_1_label_without_its_outcome_is_unmatched() {
    let mut world = TestGroup::after([flush(false), first("q0", 0.0)]);
    assert_eq!(
        submit(&mut world, batch(&[("q0", 1.0), ("q1", 1.0)])),
        [1, 1, 0, 0]
    );
}

#[test]
fn correction_beyond_the_history_limit_rejects_the_whole_command() {
    let mut world = TestGroup::after([flush(true), first("q0", 0.0)]);
    for number in 1..=CORRECTIONS_MAX {
        assert_eq!(submit(&mut world, batch(&[("q0", number as f64)])), [0, 0, 0, 1]);
    }
    let error = world.rejection(Command::SubmitLabels(batch(&[("q1", 1.0), ("q0", 0.0)])));
    assert!(error.contains("corrections of prediction `q0`"), "{error}");
    assert_eq!(label(&world, "q0", 2), Some((0.0, LabelSource::Reported)));
}

#[test]
fn label_policy_needs_logged_predictions_and_a_maturity_within_their_retention() {
    let error = |maturity_micros, default, log_predictions| {
        let labels = Some(LabelPolicy {
            maturity_micros,
            default,
        });
        let spec = Deployment {
            log_predictions,
            labels,
            ..samples::deployment(1)
        };
        check_deployment(&spec)
            .err()
            .map(|rejection| rejection.to_string())
            .unwrap_or_default()
    };
    let number = |number| Some(DefaultLabel::Number(number));
    assert_eq!(error(30 * DAY, number(0.0), true), "");
    assert!(error(30 * DAY, None, false).contains("set `log_predictions`"));
    assert!(error(0, number(0.0), true).starts_with("labels.maturity is invalid"));
    assert!(error(400 * DAY, None, true).contains("raise `log_retention`"));
    assert!(error(DAY, number(f64::NAN), true).starts_with("labels.default is invalid"));
}
