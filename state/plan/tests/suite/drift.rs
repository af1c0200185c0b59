//! Drift records and their limits: reserved ids, window eviction and node restarts.

use covey_plan::invariants::violations;
use covey_plan::{RETAINED_WINDOWS_MAX, WINDOWS_MAX};
use covey_state::id::NodeId;
use covey_state::machine::output::CommandOutput;
use covey_state::monitoring::monitor::{
    Alert, DriftReference, DriftReport, DriftStatus, DriftWindow, FeatureCounts, FeatureScore, FlushSource,
    InputFault, LoggedPrediction, MeasuredNoise, Monitor, ReportDetails, ScoreEvidence, WindowCounts,
    WindowDetails,
};
use covey_state::registry::VersionId;
use covey_state::time_span::HOUR;
use covey_state::{ClusterVersion, Command, Key, Record, Timestamp};

use crate::suite::samples;
use crate::suite::world::{START, TestGroup};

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
        details: Vec::new(),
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
            corrected: None,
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
        details: Vec::new(),
    };
    let report = report_with(&["country=DE"]);
    let report_command = Command::ReportDrift {
        deployment: "fraud-live".to_owned(),
        version: samples::version_id(1),
        window: window_at(0),
        report,
        alert: None,
    };
    let mut world = TestGroup::at_version(ClusterVersion::V3, [flush(1, 0..1), report_command]);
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
        details: Vec::new(),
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

/// A report of one row, with these segments.
fn report_with(segments: &[&str]) -> DriftReport {
    let score = FeatureScore {
        feature: "amount".to_owned(),
        psi: 0.1,
        js: 0.1,
        ks: None,
        new_categories: 0.0,
        drifted: false,
        evidence: None,
    };
    let details = ReportDetails {
        window_micros: HOUR,
        status: DriftStatus::Compared,
        reference_rows: 9,
        period: None,
        features: Vec::new(),
        segments: segments
            .iter()
            .map(|name| ((*name).to_owned(), report_with(&[])))
            .collect(),
        noise: None,
        effective_rows: None,
        faults: Vec::new(),
    };
    DriftReport {
        rows: 1,
        scores: vec![score],
        drifted: false,
        scored_at: START,
        preliminary: None,
        details: Some(Box::new(details)),
    }
}

/// A flush of 100 rows with their own unseen categories, in a window of this length that begins at `START`.
fn flush_window(node: u32, window_micros: i64) -> Command {
    let unseen = || (0..100).map(move |row| 7 * row + node);
    let feature = FeatureCounts {
        bins: vec![100],
        named: unseen().map(|number| (format!("{number:04}"), 1)).collect(),
        ..FeatureCounts::default()
    };
    let counts = |features| WindowCounts { rows: 100, features };
    Command::FlushDrift {
        deployment: "fraud-live".to_owned(),
        source: FlushSource {
            node: NodeId::new(node.into()),
            incarnation: 1,
        },
        sequence: 1,
        windows: vec![(samples::version_id(1), START, counts(vec![feature]))],
        predictions: Vec::new(),
        served: None,
        details: vec![WindowDetails {
            window_micros,
            unseen: [(0, unseen().collect())].into(),
            segments: [(format!("country={}", node % 2), counts(Vec::new()))].into(),
            entities: Vec::new(),
        }],
    }
}

/// A flush that also counts the entities of `node` join keys.
pub(crate) fn flush_entities(node: u32) -> Command {
    let mut command = flush_window(node, HOUR);
    if let Command::FlushDrift { details, .. } = &mut command {
        details[0].entities = vec![vec![60, 40]; node as usize];
    }
    command
}

/// A report and an alert with all results of cluster version 4.
pub(crate) fn report_fault() -> Command {
    let mut report = report_with(&[]);
    let faults = vec!["amount".to_owned()];
    report.scores[0].evidence = Some(ScoreEvidence {
        p_value: 0.0,
        excess_psi: 1.0,
        reason: None,
        effect: None,
        fault: Some(InputFault::NullJump),
        is_usual: true,
    });
    if let Some(details) = &mut report.details {
        details.noise = Some(MeasuredNoise {
            windows: 7,
            is_learned: true,
        });
        details.effective_rows = Some(1);
        details.faults.clone_from(&faults);
    }
    let version = samples::version_id(1);
    let alert = Some(Alert {
        action: None,
        monitor: "fraud-drift".to_owned(),
        version: version.clone(),
        window: START,
        features: faults.clone(),
        at: START,
        segments: Vec::new(),
        faults,
    });
    Command::ReportDrift {
        deployment: "fraud-live".to_owned(),
        version,
        window: START,
        report,
        alert,
    }
}

fn stored_window(world: &TestGroup, start: Timestamp) -> DriftWindow {
    match world.get(&Key::DriftWindow(
        "fraud-live".to_owned(),
        start,
        samples::version_id(1),
    )) {
        Some(Record::DriftWindow(window)) => window,
        other => panic!("{other:?} is not a window"),
    }
}

#[test]
fn segments_and_unseen_categories_merge_in_any_order() {
    let merged = |nodes: [u32; 3]| {
        let flushes = nodes.map(|node| flush_window(node, HOUR));
        stored_window(&TestGroup::at_version(ClusterVersion::V3, flushes), START)
    };
    let window = merged([1, 2, 3]);
    assert_eq!(window, merged([3, 1, 2]));
    let details = window.details.unwrap();
    assert_eq!(
        (details.segments["country=1"].rows, details.unseen[&0].len()),
        (200, 64)
    );
    assert_eq!(window.counts.features[0].named.len(), 16);
}

#[test]
fn entity_counts_merge_in_any_order_and_count_once() {
    for nodes in [[1, 2, 1], [2, 2, 1]] {
        let world = TestGroup::at_version(ClusterVersion::V4, nodes.map(flush_entities));
        assert_eq!(
            stored_window(&world, START).details.unwrap().entities,
            [[120, 80], [60, 40]]
        );
    }
}

#[test]
fn windows_of_different_lengths_never_share_counters() {
    let flushes = [(1, HOUR), (2, 2 * HOUR), (3, HOUR)].map(|(node, length)| flush_window(node, length));
    let world = TestGroup::at_version(ClusterVersion::V3, flushes);
    let found = [START, START.plus_micros(1)].map(|start| stored_window(&world, start));
    let found = found.map(|window| (window.window_micros(), window.counts.rows));
    assert_eq!(found, [(Some(HOUR), 200), (Some(2 * HOUR), 100)]);
    assert_eq!(violations(&world.map), []);
}

#[test]
fn a_new_report_replaces_the_reports_of_all_segments() {
    let report = |segments: &[&str]| Command::ReportDrift {
        deployment: "fraud-live".to_owned(),
        version: samples::version_id(1),
        window: START,
        report: report_with(segments),
        alert: None,
    };
    let commands = [
        flush_window(1, HOUR),
        report(&["a=1", "a=2"]),
        report(&["a=2", "b=1"]),
    ];
    let world = TestGroup::at_version(ClusterVersion::V3, commands);
    let scores = |segment: &str| {
        let key = Key::DriftSegment(
            "fraud-live".to_owned(),
            segment.to_owned(),
            START,
            samples::version_id(1),
        );
        world
            .get(&key)
            .map(|record| DriftReport::try_from(record).unwrap().scores.len())
    };
    assert_eq!(["a=1", "a=2", "b=1"].map(scores), [None, Some(1), Some(1)]);
    assert_eq!(violations(&world.map), []);
}

#[test]
fn invalid_segments_and_references_are_rejected() {
    let by = |columns: &[&str]| Monitor {
        segments: columns.iter().map(|column| (*column).to_owned()).collect(),
        ..samples::monitor()
    };
    let with = |reference| Monitor {
        reference: Some(reference),
        ..samples::monitor()
    };
    let previous = |offset_micros| with(DriftReference::Previous { offset_micros });
    let from = Timestamp::from_micros(1);
    let until = Timestamp::from_micros(2 * HOUR - 1);
    let mut world = TestGroup::at_version(ClusterVersion::V3, []);
    for (monitor, expected) in [
        (by(&["a", "a"]), "`a` is listed twice"),
        (by(&["country=DE"]), "`country=DE` is not a column name"),
        (by(&["a", "b", "c", "d", "e"]), "segment columns"),
        (
            previous(HOUR / 2),
            "30m is not a positive multiple of the window, 1h",
        ),
        (previous(10_001 * HOUR), "only 10000 are retained"),
        (
            with(DriftReference::Period { from, until }),
            "does not contain a whole window of 1h",
        ),
    ] {
        let rejection = world.rejection(Command::PutMonitor(monitor));
        assert!(rejection.contains(expected), "{rejection}");
    }
}
