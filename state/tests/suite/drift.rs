//! Drift records and their limits: reserved ids, window eviction and node restarts.

use covey_state::id::NodeId;
use covey_state::invariants::violations;
use covey_state::monitor::{DriftReport, FlushSource, LoggedPrediction, WindowCounts};
use covey_state::output::CommandOutput;
use covey_state::plan::{RETAINED_WINDOWS_MAX, WINDOWS_MAX};
use covey_state::registry::VersionId;
use covey_state::window::HOUR;
use covey_state::{Command, Key, Record, Timestamp};

use crate::suite::samples;
use crate::suite::world::{START, TestGroup};

/// A flush of one prediction.
fn flush_prediction(sequence: u64, prediction: LoggedPrediction) -> Command {
    Command::FlushDrift {
        deployment: "fraud-live".to_owned(),
        source: FlushSource {
            node: NodeId::new(1),
            incarnation: 1,
        },
        sequence,
        windows: Vec::new(),
        predictions: vec![prediction],
        served: None,
    }
}

#[test]
fn resent_prediction_is_not_labeled_twice() {
    let prediction = |at| LoggedPrediction {
        id: "q1".to_owned(),
        version: samples::version_id(1),
        score: 0.5,
        at,
    };
    let labels = || Command::RecordLabels {
        deployment: "fraud-live".to_owned(),
        window_micros: HOUR,
        labels: vec![("q1".to_owned(), 1.0)],
    };
    let mut world = TestGroup::after([flush_prediction(1, prediction(START)), labels()]);
    let later = START.plus_micros(2 * HOUR);
    world
        .execute(flush_prediction(2, prediction(later)))
        .expect("the flush is accepted");
    assert_eq!(
        world.execute(labels()),
        Ok(CommandOutput::Labels {
            joined: 0,
            unmatched: 0,
            waiting: None,
            repeated: Some(1),
        })
    );
    let outcome = Key::Outcome("fraud-live".to_owned(), later.floor_to(HOUR), "q1".to_owned());
    assert_eq!(world.get(&outcome), None);
}

#[test]
fn oldest_windows_are_evicted_with_their_reports() {
    let window_at = |hour: u64| START.floor_to(HOUR).plus_micros(hour.cast_signed() * HOUR);
    let counts = || WindowCounts {
        rows: 1,
        ..WindowCounts::default()
    };
    let flush = |sequence: u64, hours: std::ops::Range<u64>| Command::FlushDrift {
        deployment: "fraud-live".to_owned(),
        source: FlushSource {
            node: NodeId::new(1),
            incarnation: 1,
        },
        sequence,
        windows: hours
            .map(|hour| (samples::version_id(1), window_at(hour), counts()))
            .collect(),
        predictions: Vec::new(),
        served: None,
    };
    let report = DriftReport {
        rows: 1,
        scores: Vec::new(),
        drifted: false,
        scored_at: START,
        preliminary: None,
    };
    let report_command = Command::ReportDrift {
        deployment: "fraud-live".to_owned(),
        version: samples::version_id(1),
        window: window_at(0),
        report,
        alert: None,
    };
    let mut world = TestGroup::after([flush(1, 0..1), report_command]);
    let step = WINDOWS_MAX as u64;
    for number in 0..=RETAINED_WINDOWS_MAX / step {
        world
            .execute(flush(number + 2, number * step + 1..(number + 1) * step + 1))
            .expect("the flush is accepted");
    }
    let exists = |key: fn(String, Timestamp, VersionId) -> Key, hour| {
        world
            .get(&key(
                "fraud-live".to_owned(),
                window_at(hour),
                samples::version_id(1),
            ))
            .is_some()
    };
    assert!(!exists(Key::DriftWindow, 0) && !exists(Key::DriftReport, 0) && !exists(Key::DriftWindow, 1_000));
    let newest = RETAINED_WINDOWS_MAX + step;
    assert!(
        exists(Key::DriftWindow, 1_001) && exists(Key::DriftWindow, newest) && exists(Key::DriftOpen, newest)
    );
    assert_eq!(violations(&world.map), []);
}

#[test]
fn late_flush_from_an_earlier_incarnation_is_ignored() {
    let flush = |incarnation, sequence| Command::FlushDrift {
        deployment: "fraud-live".to_owned(),
        source: FlushSource {
            node: NodeId::new(1),
            incarnation,
        },
        sequence,
        windows: vec![(
            samples::version_id(1),
            START,
            WindowCounts {
                rows: 1,
                ..WindowCounts::default()
            },
        )],
        predictions: Vec::new(),
        served: None,
    };
    let world = TestGroup::after([flush(1, 1), flush(2, 1), flush(1, 2), flush(2, 2)]);
    let window = Key::DriftWindow("fraud-live".to_owned(), START, samples::version_id(1));
    let Some(Record::DriftWindow(window)) = world.get(&window) else {
        panic!("the window is missing");
    };
    assert_eq!(window.counts.rows, 3);
}

#[test]
fn invalid_threshold_error_names_its_field() {
    let mut world = TestGroup::default();
    for threshold in [0.0, f64::INFINITY] {
        let mut monitors = [
            "psi_threshold",
            "js_threshold",
            "ks_threshold",
            "new_category_share",
        ]
        .map(|field| (field, samples::monitor()));
        monitors[0].1.psi_threshold = threshold;
        monitors[1].1.js_threshold = threshold;
        monitors[2].1.ks_threshold = Some(threshold);
        monitors[3].1.new_category_share = Some(threshold);
        for (field, monitor) in monitors {
            assert_eq!(
                world.rejection(Command::PutMonitor(monitor)),
                format!("{field} is invalid: {threshold} is not above zero")
            );
        }
    }
}
