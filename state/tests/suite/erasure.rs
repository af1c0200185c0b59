//! Erasure removes all of an entity's data, and nothing else.

use std::collections::BTreeSet;

use covey_state::answer::Answer;
use covey_state::entity::EntityKey;
use covey_state::erasure::{Erasure, ServedPlace, files};
use covey_state::id::NodeId;
use covey_state::invariants::violations;
use covey_state::monitor::FlushSource;
use covey_state::served::{RECORD_KEPT_MICROS, ServedBatch};
use covey_state::window::{DAY, HOUR};
use covey_state::{Command, Key, Record, Timestamp, Value};

use crate::suite::world::{START, World, is_envelope};
use crate::suite::{samples, served};

fn deployment() -> String {
    "fraud-live".to_owned()
}

/// The stored keys, excluding request bookkeeping.
fn held(world: &World) -> BTreeSet<Key> {
    let keys = world.map.entries().map(|(key, _)| key.clone());
    keys.filter(|key| !is_envelope(key)).collect()
}

fn erase(world: &mut World, erasure: Erasure) -> u64 {
    match world.ask(Command::Erase(erasure)) {
        Ok(Answer::Number(erased)) => {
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

fn of(card: &str) -> Erasure {
    Erasure::Rows {
        view: samples::VIEW,
        entity: EntityKey::text(card),
    }
}

#[test]
fn a_view_holds_nothing_of_an_erased_entity_and_all_of_the_others() {
    let payments = |card: &str| {
        (0..40)
            .map(|hour| samples::payment(card, -3_600 * hour, 5.0))
            .collect()
    };
    let mut expected = World::after(samples::catalog());
    let mut world = expected.clone();
    for world in [&mut expected, &mut world] {
        // Its neighbors in key order.
        world.ask(samples::push(payments("c1"))).expect("the push succeeds");
        world.ask(samples::push(payments("c3"))).expect("the push succeeds");
    }
    world.ask(samples::push(payments("c2"))).expect("the push succeeds");
    assert!(
        held(&world).len() > held(&expected).len() + 80,
        "history and tiles"
    );
    assert_eq!(erase(&mut world, of("c2")), 1);
    assert_eq!(held(&world), held(&expected));
    assert_eq!(erase(&mut world, of("c2")), 0, "erasure is idempotent");
    world
        .ask(samples::push(payments("c2")))
        .expect("an erased entity can be pushed again");
    assert_eq!(violations(&world.map), []);
}

#[test]
fn only_the_refused_rows_that_are_named_go() {
    let mut world = World::after(samples::catalog());
    let mut bad = samples::payment("c1", 0, 1.0);
    bad.values[0] = Value::Null;
    world
        .ask(samples::push(vec![bad.clone(), bad]))
        .expect("the push succeeds");
    let index = world.index;
    let letters = Erasure::DeadLetters {
        view: samples::VIEW,
        letters: [(index, 1), (index, 7)].into(),
    };
    assert_eq!(erase(&mut world, letters), 1);
    let left: Vec<_> = held(&world)
        .into_iter()
        .filter(|key| matches!(key, Key::DeadLetter(..)))
        .collect();
    assert_eq!(left, [Key::DeadLetter(samples::VIEW, index, 0)]);
}

#[test]
fn predictions_go_with_their_labels_and_the_others_of_their_flush_stay() {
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
            kept_micros: RECORD_KEPT_MICROS,
            rows: vec![served::rows(0..3, START)],
        }),
    };
    let label = |id: &str| Command::RecordLabels {
        deployment: deployment(),
        window_micros: HOUR,
        labels: vec![(id.to_owned(), 1.0)],
    };
    let mut world = World::after([flush]);
    let place = ServedPlace {
        deployment: deployment(),
        day: START.floor_to(DAY),
        index: world.index,
        ordinal: 0,
    };
    world.ask(label("q0")).expect("it is joined");
    world.ask(label("q1")).expect("it is joined");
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
    let left: Vec<_> = held(&world)
        .into_iter()
        .filter(|key| !matches!(key, Key::DriftFlush(..)))
        .collect();
    let outcome = Key::Outcome(deployment(), window, "q0".to_owned());
    assert_eq!(left, [outcome, Key::DriftBook(deployment())]);
}

#[test]
fn an_erased_training_set_keeps_its_number_and_says_when_it_went() {
    let mut world = World::after([Command::PutDataset(samples::dataset())]);
    let erasure = Erasure::Dataset {
        name: "fraud-set".to_owned(),
        version: 1,
    };
    assert_eq!(erase(&mut world, erasure.clone()), 1);
    let erased_at = |world: &World| match world.get(&Key::Dataset("fraud-set".to_owned(), 1)) {
        Some(Record::Dataset(manifest)) => manifest.erased_at,
        other => panic!("{other:?}"),
    };
    let first = erased_at(&world);
    assert!(first > Some(START));
    assert_eq!(erase(&mut world, erasure), 0);
    assert_eq!(erased_at(&world), first);
    assert_eq!(
        world.ask(Command::PutDataset(samples::dataset())),
        Ok(Answer::Number(2))
    );
}

#[test]
fn a_batch_prediction_lets_go_of_its_files_when_it_has_ended_and_a_training_has_none() {
    let submit = Command::SubmitJob {
        id: "scores".to_owned(),
        spec: samples::batch_job(),
    };
    let registry = [samples::create_model(), samples::create_version(), submit];
    let mut world = World::after(samples::catalog().into_iter().chain(registry));
    world.ask(samples::submit_job()).expect("a training");
    let erasure = |id: &str| Erasure::Job { id: id.to_owned() };
    let refusal = world.refusal(Command::Erase(erasure("scores")));
    assert!(refusal.contains("at work"), "{refusal}");
    let refusal = world.refusal(Command::Erase(erasure("job-1")));
    assert!(refusal.contains("is a training"), "{refusal}");
    let id = "scores".to_owned();
    world.ask(Command::CancelJob { id }).expect("it can be cancelled");
    let named = |world: &World| {
        let record = world.get(&Key::Job("scores".to_owned())).expect("it stays");
        files::named_by(&record).len()
    };
    assert_eq!(named(&world), 1);
    assert_eq!(erase(&mut world, erasure("scores")), 1);
    assert_eq!(named(&world), 0);
    assert_eq!(erase(&mut world, erasure("scores")), 0, "erasure is idempotent");
}

#[test]
fn what_does_not_exist_and_too_many_traces_are_refused() {
    let mut world = World::default();
    let refusal = world.refusal(Command::Erase(of("c1")));
    assert_eq!(refusal, format!("view `{}` does not exist", samples::VIEW));
    let refusal = world.refusal(Command::Erase(Erasure::Dataset {
        name: "fraud-set".to_owned(),
        version: 4,
    }));
    assert_eq!(refusal, "dataset `fraud-set version 4` does not exist");
    let outcomes = (0..=10_000).map(|at| (Timestamp::from_micros(at), "q".to_owned()));
    let refusal = world.refusal(Command::Erase(Erasure::Outcomes {
        deployment: deployment(),
        outcomes: outcomes.collect(),
    }));
    assert_eq!(
        refusal,
        "outcomes that are erased at once would exceed its limit of 10000"
    );
}

#[test]
fn every_record_that_names_a_file_is_found_by_a_scan_for_such_records() {
    let submit = Command::SubmitJob {
        id: "scores".to_owned(),
        spec: samples::batch_job(),
    };
    let registry = [samples::create_model(), samples::create_version(), submit];
    let mut world = World::after(samples::catalog().into_iter().chain(registry));
    world.ask(Command::PutDataset(samples::dataset())).unwrap();
    let named = |world: &World| {
        let mut named = BTreeSet::new();
        for (key, record) in world.map.entries() {
            let found = files::named_by(record);
            let is_found = files::places()
                .iter()
                .any(|place| std::mem::discriminant(place) == std::mem::discriminant(key));
            assert!(found.is_empty() || is_found, "{key:?} is not scanned");
            named.extend(found.into_iter().map(|file| file.name.clone()));
        }
        named
    };
    let all = ["model.json", "part.parquet", "payments.parquet"].map(str::to_owned);
    assert_eq!(named(&world), all.into());
    let erasure = Erasure::Dataset {
        name: "fraud-set".to_owned(),
        version: 1,
    };
    erase(&mut world, erasure);
    assert!(
        !named(&world).contains("part.parquet"),
        "an erased manifest does not keep its file alive"
    );
}
