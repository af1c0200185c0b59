//! The value index lists exactly the records that have a value, whenever it is built, and a purge removes the erased ones from it.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fs;
use std::ops::ControlFlow;

use covey_state::catalog::stream::Field;
use covey_state::entity::EntityKey;
use covey_state::governance::erasure::index::{IndexedField, Term};
use covey_state::machine::clock::GroupClock;
use covey_state::machine::output::CommandOutput;
use covey_state::record::CachedResponse;
use covey_state::row::RowVersion;
use covey_state::serving::receipt::Receipt;
use covey_state::{Change, ClusterVersion, GroupId, Key, RequestId, Row, Timestamp, Value, ViewId};
use covey_storage::{GroupState, IndexProgress, StateDb, StateDbConfig};
use proptest::prelude::*;
use tempfile::TempDir;

use crate::storage::sample::{apply, row};

const GROUP: GroupId = GroupId::new(1);
const STREAM: ViewId = ViewId::new(1);
const CARD: IndexedField = IndexedField::Event(STREAM, Field::Column(0));
const CARDS: [&str; 3] = ["a", "b", "c"];

fn open(directory: &TempDir) -> StateDb {
    StateDb::open(directory.path(), StateDbConfig::default()).unwrap()
}

fn current(id: i64) -> Key {
    Key::Latest(EntityKey::integer(id), STREAM)
}

fn replaced(id: i64, at: i64) -> Key {
    let version = RowVersion::newest_at(Timestamp::from_micros(at));
    Key::Replaced(EntityKey::integer(id), STREAM, Reverse(version))
}

fn put(key: Key, card: &str) -> Change {
    let values = vec![Value::String(card.to_owned())];
    Change::Put(key, Row { values, ..row(1) }.into())
}

fn clock(erased: u64) -> Change {
    let clock = GroupClock {
        version: ClusterVersion::V5,
        erased,
        ..GroupClock::START
    };
    Change::Put(Key::Clock, clock.into())
}

/// Completes the index of a field, and returns the number of records that this has read.
fn build(group: &GroupState, field: &IndexedField) -> u64 {
    let mut total = 0;
    while let IndexProgress::Advanced(records) = group.build_index(std::slice::from_ref(field)).unwrap() {
        total += records;
    }
    assert!(group.read().has_index(std::slice::from_ref(field)).unwrap());
    total
}

fn listed(group: &GroupState, field: IndexedField, terms: &[Term], from: &Key) -> Vec<Key> {
    let mut keys = Vec::new();
    let terms = [(field, terms.iter().copied().collect())];
    let visit = &mut |key, _| {
        keys.push(key);
        ControlFlow::Continue(())
    };
    group.read().scan_indexed(&terms, from, visit).unwrap();
    keys
}

fn events_of(group: &GroupState, cards: &[&str]) -> Vec<Key> {
    let terms: Vec<Term> = cards.iter().map(|it| Term::of_text(it)).collect();
    let starts = [current(0), replaced(0, i64::MAX)];
    starts
        .iter()
        .flat_map(|from| listed(group, CARD, &terms, from))
        .collect()
}

#[derive(Debug, Clone)]
enum Step {
    Put(Key, &'static str),
    Delete(Key),
    /// Deletes the replaced rows of an event with one range.
    Clear(i64),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let key = || {
        prop_oneof![
            (0..6_i64).prop_map(current),
            (0..6_i64, 0..3_i64).prop_map(|(id, at)| replaced(id, at)),
        ]
    };
    let step = prop_oneof![
        4 => (key(), prop::sample::select(&CARDS[..])).prop_map(|(key, card)| Step::Put(key, card)),
        1 => key().prop_map(Step::Delete),
        1 => (0..6_i64).prop_map(Step::Clear),
    ];
    prop::collection::vec(step, 0..8)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn the_index_equals_a_map_if_its_build_is_interleaved_with_writes(
        batches in prop::collection::vec((steps(), any::<bool>()), 1..10),
    ) {
        let directory = TempDir::new().unwrap();
        let db = open(&directory);
        let group = db.group(GROUP);
        let mut model = BTreeMap::new();
        for (steps, builds) in batches {
            let mut changes = vec![clock(0)];
            for step in steps {
                changes.push(match step {
                    Step::Put(key, card) => {
                        model.insert(key.clone(), card);
                        put(key, card)
                    }
                    Step::Delete(key) => {
                        model.remove(&key);
                        Change::Delete(key)
                    }
                    Step::Clear(id) => {
                        let range = replaced(id, i64::MAX)..replaced(id, -1);
                        model.retain(|key, _| !range.contains(key));
                        Change::DeleteRange(range.start, range.end)
                    }
                });
            }
            apply(&group, changes, "applied");
            if builds {
                group.build_index(&[CARD]).unwrap();
            }
        }
        build(&group, &CARD);
        for cards in [&CARDS[..1], &CARDS[1..], &["unknown"]] {
            let matching = model.iter().filter(|(_, card)| cards.contains(card));
            let expected: Vec<Key> = matching.map(|(key, _)| key.clone()).collect();
            prop_assert_eq!(events_of(&group, cards), expected);
        }
    }
}

#[test]
fn a_build_continues_after_a_restart_and_is_not_repeated() {
    let directory = TempDir::new().unwrap();
    let db = open(&directory);
    let rows = (0..5_000).map(|id| put(current(id), if id == 4_999 { "a" } else { "b" }));
    apply(&db.group(GROUP), rows.collect(), "1");
    let IndexProgress::Advanced(first) = db.group(GROUP).build_index(&[CARD]).unwrap() else {
        panic!("nothing was indexed");
    };
    assert!(!db.group(GROUP).read().has_index(&[CARD]).unwrap());
    drop(db);

    let db = open(&directory);
    let group = db.group(GROUP);
    assert_eq!(first + build(&group, &CARD), 5_000);
    assert_eq!(build(&group, &CARD), 0);
    assert_eq!(events_of(&group, &["a"]), [current(4_999)]);
}

#[test]
fn a_snapshot_has_no_index_and_its_installation_removes_the_old_one() {
    let directory = TempDir::new().unwrap();
    let db = open(&directory);
    let group = db.group(GROUP);
    apply(&group, vec![put(current(1), "a")], "1");
    build(&group, &CARD);
    let files = TempDir::new().unwrap();
    let manifest = group.export(files.path()).unwrap();
    assert_eq!(manifest.files.iter().map(|it| it.keys).sum::<u64>(), 1);
    apply(&group, vec![put(current(1), "b")], "2");

    group.install(&manifest, files.path()).unwrap();
    assert!(!group.read().has_index(&[CARD]).unwrap());
    build(&group, &CARD);
    assert_eq!(events_of(&group, &["a"]), [current(1)]);
    assert_eq!(events_of(&group, &["b"]), []);

    group.clear().unwrap();
    assert_eq!(
        db.group(GROUP).build_index(&[CARD]).unwrap(),
        IndexProgress::Unavailable
    );
    assert!(!db.group(GROUP).read().has_index(&[CARD]).unwrap());
}

#[test]
fn a_purge_removes_the_id_of_an_erased_event_from_the_index() {
    const ID: &str = "Zk3vQx9T";
    let directory = TempDir::new().unwrap();
    let config = StateDbConfig {
        table_file_bytes: 16 << 10,
        ..StateDbConfig::default()
    };
    let db = StateDb::open(directory.path(), config).unwrap();
    let group = db.group(GROUP);
    let erased = Key::Latest(EntityKey::text(ID), STREAM);
    let mut changes = vec![clock(1), put(erased.clone(), "2500")];
    changes.extend((0..5_000).map(|id| put(current(id), &id.to_string())));
    apply(&group, changes, "1");
    build(&group, &CARD);
    group.compact(1).unwrap();
    group.reclaim(None).unwrap();
    // RocksDB's manifest keeps the keys at which files begin and end.
    let is_in_table = || {
        let files = fs::read_dir(directory.path().join("db"))
            .unwrap()
            .map(|it| it.unwrap().path());
        let tables = files.filter(|it| it.extension().is_some_and(|it| it == "sst"));
        let mut contents = tables.filter_map(|it| fs::read(it).ok());
        contents.any(|bytes| bytes.windows(ID.len()).any(|it| it == ID.as_bytes()))
    };
    assert!(is_in_table());

    apply(&group, vec![clock(2), Change::Delete(erased)], "2");
    group.compact(2).unwrap();
    assert!(!is_in_table());
    assert_eq!(events_of(&group, &["2500"]), [current(2_500)]);
}

#[test]
fn receipts_are_found_in_every_bucket_until_it_expires() {
    let directory = TempDir::new().unwrap();
    let db = open(&directory);
    let group = db.group(GROUP);
    let key = |bucket, id| Key::Response(Timestamp::from_micros(bucket), RequestId::Unique(id, 0));
    let receipt = |key, digest| {
        let receipt = Receipt {
            key_digests: [digest].into(),
            ..Receipt::default()
        };
        let outcome = Ok(CommandOutput::Receipt(receipt));
        Change::Put(key, CachedResponse { outcome }.into())
    };
    apply(
        &group,
        vec![clock(0), receipt(key(10, 1), 7), receipt(key(10, 2), 8)],
        "1",
    );
    build(&group, &IndexedField::Receipts);
    apply(&group, vec![receipt(key(20, 3), 7)], "2");
    let found = || listed(&group, IndexedField::Receipts, &[Term::of_digest(7)], &key(0, 0));
    assert_eq!(found(), [key(10, 1), key(20, 3)]);

    apply(&group, vec![Change::DeleteRange(key(10, 0), key(11, 0))], "3");
    assert_eq!(found(), [key(20, 3)]);
    // A key that the index had kept would list this record again.
    apply(&group, vec![receipt(key(10, 1), 8)], "4");
    assert_eq!(found(), [key(20, 3)]);
}
