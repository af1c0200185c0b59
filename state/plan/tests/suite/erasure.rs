//! Erasure removes all of an entity's data, and nothing else.

use std::collections::BTreeSet;

use covey_plan::invariants::violations;
use covey_state::entity::EntityKey;
use covey_state::governance::erasure::{Erasure, PredictionLogPosition, files};
use covey_state::id::NodeId;
use covey_state::jobs::dataset::{DatasetManifest, Rewrite};
use covey_state::machine::output::CommandOutput;
use covey_state::monitoring::monitor::FlushSource;
use covey_state::monitoring::prediction_log::ServedBatch;
use covey_state::serving::deployment::PREDICTION_LOG_RETENTION_MICROS;
use covey_state::time_span::{DAY, HOUR};
use covey_state::{ClusterVersion, Command, Key, Record, Timestamp, Value};

use crate::suite::world::{START, TestGroup, is_envelope};
use crate::suite::{prediction_log, samples};

fn deployment() -> String {
    "fraud-live".to_owned()
}

/// The stored keys, excluding request bookkeeping.
fn stored_keys(world: &TestGroup) -> BTreeSet<Key> {
    let keys = world.map.entries().map(|(key, _)| key.clone());
    keys.filter(|key| !is_envelope(key)).collect()
}

fn erase(world: &mut TestGroup, erasure: Erasure) -> u64 {
    match world.execute(Command::Erase(erasure)) {
        Ok(CommandOutput::Number(erased)) => {
            assert_eq!(violations(&world.map), []);
            let Some(Record::Clock(clock)) = world.get(&Key::Clock) else {
                panic!("the group has no clock");
            };
            assert_eq!(
                clock.erased, world.index,
                "the clock tells replicas to purge their files"
            );
            erased
        }
        other => panic!("{other:?}"),
    }
}

fn rows_erasure(card: &str) -> Erasure {
    Erasure::Rows {
        view: samples::VIEW,
        entity: EntityKey::text(card),
    }
}

#[test]
fn only_an_erasure_before_cluster_version_4_counts_for_every_project() {
    let mut world = TestGroup::at_version(ClusterVersion::V3, samples::catalog());
    erase(&mut world, rows_erasure("c1"));
    let index = world.index;
    world.version = Some(ClusterVersion::V4);
    for card in ["c2", "c3"] {
        erase(&mut world, rows_erasure(card));
        assert_eq!(world.get(&Key::last_erasure("")), Some(Record::Number(index)));
    }
}

#[test]
fn erasure_removes_one_entity_and_preserves_the_others() {
    let payments = |card: &str| {
        (0..4_000)
            .map(|second| samples::payment(card, -second / 40, 5.0))
            .collect()
    };
    let mut expected = TestGroup::after(samples::catalog());
    let mut world = expected.clone();
    for world in [&mut expected, &mut world] {
        // Its neighbors in key order.
        world
            .execute(samples::push(payments("c1")))
            .expect("the push succeeds");
        world
            .execute(samples::push(payments("c3")))
            .expect("the push succeeds");
    }
    world
        .execute(samples::push(payments("c2")))
        .expect("the push succeeds");
    assert!(
        stored_keys(&world).len() > stored_keys(&expected).len() + 80,
        "history and tiles"
    );
    assert_eq!(erase(&mut world, rows_erasure("c2")), 1);
    assert_eq!(stored_keys(&world), stored_keys(&expected));
    assert_eq!(erase(&mut world, rows_erasure("c2")), 0, "erasure is idempotent");
    world
        .execute(samples::push(payments("c2")))
        .expect("an erased entity can be pushed again");
    assert_eq!(violations(&world.map), []);
}

#[test]
fn only_the_listed_dead_letters_are_erased() {
    let mut world = TestGroup::after(samples::catalog());
    let mut bad = samples::payment("c1", 0, 1.0);
    bad.values[0] = Value::Null;
    world
        .execute(samples::push(vec![bad.clone(), bad]))
        .expect("the push succeeds");
    let index = world.index;
    let letters = Erasure::DeadLetters {
        view: samples::VIEW,
        letters: [(index, 1), (index, 7)].into(),
    };
    assert_eq!(erase(&mut world, letters), 1);
    let remaining: Vec<_> = stored_keys(&world)
        .into_iter()
        .filter(|key| matches!(key, Key::DeadLetter(..)))
        .collect();
    assert_eq!(remaining, [Key::DeadLetter(samples::VIEW, index, 0)]);
}

#[test]
fn erasing_predictions_and_labels_preserves_the_rest_of_the_flush() {
    let flush = Command::FlushDrift {
        deployment: deployment(),
        source: FlushSource {
            node: NodeId::new(1),
            incarnation: 1,
        },
        sequence: 1,
        windows: Vec::new(),
        predictions: Vec::new(),
        served: Some(ServedBatch {
            kept_micros: PREDICTION_LOG_RETENTION_MICROS,
            rows: vec![prediction_log::rows(0..3, START)],
        }),
        details: Vec::new(),
    };
    let label = |id: &str| Command::RecordLabels {
        deployment: deployment(),
        window_micros: HOUR,
        labels: vec![(id.to_owned(), 1.0)],
    };
    let mut world = TestGroup::after([flush]);
    let place = PredictionLogPosition {
        deployment: deployment(),
        day: START.floor_to(DAY),
        index: world.index,
        ordinal: 0,
    };
    world.execute(label("q0")).expect("it is joined");
    world.execute(label("q1")).expect("it is joined");
    let window = START.floor_to(HOUR);
    let outcomes = Erasure::Outcomes {
        deployment: deployment(),
        outcomes: [(window, "q1".to_owned()), (window, "q2".to_owned())].into(),
    };
    assert_eq!(erase(&mut world, outcomes), 1);
    let mut predictions = |ids: &[&str]| {
        let ids = ids.iter().map(|id| (*id).to_owned()).collect();
        let place = place.clone();
        erase(&mut world, Erasure::Predictions { place, ids })
    };
    assert_eq!(predictions(&["q1", "q9"]), 1);
    assert_eq!(predictions(&["q1"]), 0);
    assert_eq!(predictions(&["q0", "q2"]), 2);
    let remaining: Vec<_> = stored_keys(&world)
        .into_iter()
        .filter(|key| !matches!(key, Key::DriftFlush(..)))
        .collect();
    let outcome = Key::Outcome(deployment(), window, "q0".to_owned());
    assert_eq!(
        remaining,
        [
            outcome,
            Key::DriftSummary(deployment()),
            Key::LogChanges(deployment())
        ]
    );
}

#[test]
fn erased_training_set_keeps_its_version_and_records_the_time() {
    let mut world = TestGroup::after([Command::PutDataset(samples::dataset())]);
    let erasure = Erasure::Dataset {
        name: "fraud-set".to_owned(),
        version: 1,
    };
    assert_eq!(erase(&mut world, erasure.clone()), 1);
    let erased_at = |world: &TestGroup| match world.get(&Key::Dataset("fraud-set".to_owned(), 1)) {
        Some(Record::Dataset(manifest)) => manifest.erased_at,
        other => panic!("{other:?}"),
    };
    let first = erased_at(&world);
    assert!(first > Some(START));
    assert_eq!(erase(&mut world, erasure), 0);
    assert_eq!(erased_at(&world), first);
    assert_eq!(
        world.execute(Command::PutDataset(samples::dataset())),
        Ok(CommandOutput::Number(2))
    );
}

#[test]
fn only_finished_batch_predictions_can_have_their_files_erased() {
    let submit = Command::SubmitJob {
        id: "scores".to_owned(),
        spec: samples::batch_job(),
    };
    let registry = [samples::create_model(), samples::create_version(), submit];
    let mut world = TestGroup::after(samples::catalog().into_iter().chain(registry));
    world.execute(samples::submit_job()).expect("a training");
    let erasure = |id: &str| Erasure::Job { id: id.to_owned() };
    let error = world.rejection(Command::Erase(erasure("scores")));
    assert!(error.contains("at work"), "{error}");
    let error = world.rejection(Command::Erase(erasure("job-1")));
    assert!(error.contains("is a training"), "{error}");
    let id = "scores".to_owned();
    world
        .execute(Command::CancelJob { id })
        .expect("it can be cancelled");
    let referenced = |world: &TestGroup| {
        let record = world.get(&Key::Job("scores".to_owned())).expect("it stays");
        files::referenced_by(&record).len()
    };
    assert_eq!(referenced(&world), 1);
    assert_eq!(erase(&mut world, erasure("scores")), 1);
    assert_eq!(referenced(&world), 0);
    assert_eq!(erase(&mut world, erasure("scores")), 0, "erasure is idempotent");
}

#[test]
fn missing_targets_and_oversized_erasures_are_rejected() {
    let mut world = TestGroup::default();
    let error = world.rejection(Command::Erase(rows_erasure("c1")));
    assert_eq!(error, format!("view `{}` does not exist", samples::VIEW));
    let error = world.rejection(Command::Erase(Erasure::Dataset {
        name: "fraud-set".to_owned(),
        version: 4,
    }));
    assert_eq!(error, "dataset `fraud-set version 4` does not exist");
    let outcomes = (0..=10_000).map(|at| (Timestamp::from_micros(at), "q".to_owned()));
    let error = world.rejection(Command::Erase(Erasure::Outcomes {
        deployment: deployment(),
        outcomes: outcomes.collect(),
    }));
    assert_eq!(
        error,
        "outcomes that are erased at once would exceed its limit of 10000"
    );
}

#[test]
fn file_scan_finds_every_record_that_references_a_file() {
    let submit = Command::SubmitJob {
        id: "scores".to_owned(),
        spec: samples::batch_job(),
    };
    let registry = [samples::create_model(), samples::create_version(), submit];
    let mut world = TestGroup::after(samples::catalog().into_iter().chain(registry));
    world.execute(Command::PutDataset(samples::dataset())).unwrap();
    let referenced = |world: &TestGroup| {
        let mut referenced = BTreeSet::new();
        for (key, record) in world.map.entries() {
            let found = files::referenced_by(record);
            let is_found = files::scan_start_keys()
                .iter()
                .any(|place| std::mem::discriminant(place) == std::mem::discriminant(key));
            assert!(found.is_empty() || is_found, "{key:?} is not scanned");
            referenced.extend(found.into_iter().map(|file| file.name.clone()));
        }
        referenced
    };
    let all = ["model.json", "part.parquet", "payments.parquet"].map(str::to_owned);
    assert_eq!(referenced(&world), all.into());
    let erasure = Erasure::Dataset {
        name: "fraud-set".to_owned(),
        version: 1,
    };
    erase(&mut world, erasure);
    assert!(
        !referenced(&world).contains("part.parquet"),
        "an erased manifest does not keep its file alive"
    );
}

/// A group with this many versions of a training set.
fn with_versions(count: usize) -> TestGroup {
    let mut world = TestGroup::after(samples::catalog());
    for _ in 0..count {
        world.execute(Command::PutDataset(samples::dataset())).unwrap();
    }
    world
}

fn rewrite(originals: &[u64]) -> Erasure {
    let successor = |from: &u64| DatasetManifest {
        rows: 4,
        partitions: vec![2, 2],
        rewritten: Some(Rewrite {
            from: *from,
            removed_rows: 1,
        }),
        ..samples::dataset()
    };
    Erasure::Rewrite {
        name: "fraud-set".to_owned(),
        versions: originals.iter().map(successor).collect(),
    }
}

/// For each version: the one that it was rewritten from or 0, its rows, and whether it is erased.
fn versions(world: &TestGroup) -> Vec<(u64, u64, bool)> {
    let summary = |version: u64| match world.get(&Key::Dataset("fraud-set".to_owned(), version)) {
        Some(Record::Dataset(it)) => {
            let from = it.rewritten.map_or(0, |rewrite| rewrite.from);
            Some((from, it.rows, it.erased_at.is_some()))
        }
        _ => None,
    };
    (1..).map_while(summary).collect()
}

#[test]
fn rewrite_replaces_versions_in_order_and_only_once() {
    let mut world = with_versions(2);
    for expected in [2, 0] {
        assert_eq!(erase(&mut world, rewrite(&[1, 2])), expected);
        assert_eq!(
            versions(&world),
            [(0, 5, true), (0, 5, true), (1, 4, false), (2, 4, false)]
        );
    }
}

#[test]
fn rewriting_an_older_version_does_not_make_it_the_newest() {
    let mut world = with_versions(2);
    erase(&mut world, rewrite(&[1]));
    assert_eq!(
        versions(&world),
        [(0, 5, true), (0, 5, false), (1, 4, false), (2, 5, false)]
    );
    let name = "fraud-set".to_owned();
    erase(&mut world, Erasure::Dataset { name, version: 4 });
    erase(&mut world, rewrite(&[3]));
    assert_eq!(versions(&world)[4..], [(3, 4, false), (4, 5, true)]);
}

#[test]
fn rewrites_out_of_order_are_rejected_and_change_nothing() {
    let mut world = with_versions(2);
    assert!(world.execute(Command::Erase(rewrite(&[2, 1]))).is_err());
    assert_eq!(versions(&world), [(0, 5, false); 2]);
}
