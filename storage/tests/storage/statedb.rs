//! The state database behaves like the in-memory map used by the property tests.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use bytes::Bytes;
use covey_state::catalog::{FeatureService, ViewSelection};
use covey_state::entity::EntityKey;
use covey_state::{Change, GroupId, Key, MemoryState, Record, StateReader, Timestamp, ViewId};
use covey_storage::{Error, GroupView, StateDb, StateDbConfig, StateSnapshot};
use proptest::prelude::*;
use tempfile::TempDir;

use crate::storage::sample::{apply, contents, puts, row};

fn open(directory: &TempDir) -> StateDb {
    StateDb::open(directory.path(), StateDbConfig::default()).unwrap()
}

fn model(number: u64) -> Key {
    Key::Model(format!("model-{number}"))
}

#[test]
fn changes_and_the_applied_marker_survive_closing_together() {
    let directory = TempDir::new().unwrap();
    let id = GroupId::new(1);
    let before = {
        let db = open(&directory);
        let group = db.group(id);
        assert_eq!(group.applied().unwrap(), None);
        apply(&group, puts(1, 5), "first");
        apply(&group, vec![Change::Delete(Key::Clock)], "second");
        db.flush().unwrap();
        contents(&group.read()).unwrap()
    };
    let db = open(&directory);
    assert_eq!(db.groups().unwrap(), [id]);
    assert_eq!(db.group(id).applied().unwrap().unwrap(), "second");
    assert_eq!(contents(&db.group(id).read()).unwrap(), before);
    assert_eq!(before.len(), 15);
}

#[test]
fn scan_for_mentions_sees_stored_and_staged_records_of_one_kind() {
    let key = |name: &str| Key::Service(name.to_owned());
    let service = |name: &str, view: &str| {
        Record::Service(FeatureService {
            name: name.to_owned(),
            views: vec![ViewSelection {
                view: view.to_owned(),
                ..ViewSelection::default()
            }],
            ..FeatureService::default()
        })
    };
    let put = |name: &str, view: &str| Change::Put(key(name), service(name, view));
    let directory = TempDir::new().unwrap();
    let db = open(&directory);
    let group = db.group(GroupId::new(1));
    let other_kind = Change::Put(model(1), service("f", "trips"));
    apply(
        &group,
        vec![
            put("a", "trips"),
            put("b", "trips"),
            put("c", "trips"),
            put("e", "users"),
            other_kind,
        ],
        "1",
    );
    let mut batch = group.batch();
    batch.stage(Change::Delete(key("b")));
    batch.stage(put("c", "users"));
    batch.stage(put("d", "cards"));
    let mut found = Vec::new();
    batch
        .scan_mentions(&key(""), &["cards", "trips"], &mut |record| found.push(record))
        .unwrap();
    assert_eq!(found, [service("a", "trips"), service("d", "cards")]);
}

#[test]
fn staged_changes_are_visible_only_to_their_batch() {
    let directory = TempDir::new().unwrap();
    let db = open(&directory);
    let group = db.group(GroupId::new(1));
    apply(
        &group,
        vec![
            Change::Put(model(1), Record::Number(1)),
            Change::Put(model(2), Record::Number(2)),
        ],
        "1",
    );
    let mut batch = group.batch();
    assert!(batch.is_empty());
    batch.stage(Change::Delete(model(1)));
    batch.stage(Change::Put(model(2), Record::Number(20)));
    batch.stage(Change::Put(model(3), Record::Number(3)));
    let keys = [model(3), model(1), model(2), model(4)];
    let staged = vec![Some(Record::Number(3)), None, Some(Record::Number(20)), None];
    assert_eq!(batch.get_many(&keys).unwrap(), staged);
    assert_eq!(batch.len(), 3);
    assert!(batch.bytes() > 0);
    let unchanged = vec![None, Some(Record::Number(1)), Some(Record::Number(2)), None];
    assert_eq!(group.read().get_many(&keys).unwrap(), unchanged);
    batch.commit(Bytes::from_static(b"2")).unwrap();
    assert_eq!(group.read().get_many(&keys).unwrap(), staged);
}

#[test]
fn a_dropped_batch_leaves_nothing() {
    let directory = TempDir::new().unwrap();
    let db = open(&directory);
    let group = db.group(GroupId::new(1));
    let mut batch = group.batch();
    batch.stage(Change::Put(model(1), Record::Number(1)));
    drop(batch);
    assert!(contents(&group.read()).unwrap().is_empty());
}

#[test]
fn snapshot_is_consistent_across_groups() {
    fn shareable<T: Send + Sync + Clone + 'static>() {}
    shareable::<GroupView>();
    shareable::<StateSnapshot>();

    let directory = TempDir::new().unwrap();
    let db = open(&directory);
    let one = db.group(GroupId::new(1));
    let two = db.group(GroupId::new(2));
    apply(&one, puts(1, 2), "one");
    let snapshot = db.snapshot();
    apply(&one, puts(2, 3), "more");
    apply(&two, puts(3, 1), "two");
    two.clear().unwrap();
    // The snapshot keeps the database open.
    drop(db);
    let entries = std::thread::spawn(move || {
        let applied = (
            snapshot.applied(GroupId::new(1)).unwrap(),
            snapshot.applied(GroupId::new(2)).unwrap(),
        );
        (applied, contents(&snapshot.group(GroupId::new(1))).unwrap())
    });
    let (applied, entries) = entries.join().unwrap();
    assert_eq!(applied, (Some(Bytes::from_static(b"one")), None));
    let expected: BTreeMap<_, _> = puts(1, 2)
        .into_iter()
        .filter_map(|change| match change {
            Change::Put(key, record) => Some((key, record)),
            Change::Delete(_) | Change::DeleteRange(..) => None,
        })
        .collect();
    assert_eq!(entries, expected);
}

#[test]
fn batch_started_before_erasure_is_rejected() {
    let directory = TempDir::new().unwrap();
    let group = open(&directory).group(GroupId::new(1));
    apply(&group, puts(1, 2), "first");
    let mut stale = group.batch();
    stale.stage(Change::Put(model(7), Record::Marker));
    group.clear().unwrap();
    let result = stale.commit(Bytes::from_static(b"late"));
    assert!(matches!(result, Err(Error::Erased { .. })), "{result:?}");
    assert_eq!(group.applied().unwrap(), None);
    assert!(contents(&group.read()).unwrap().is_empty());
}

#[test]
fn stale_handle_cannot_write_to_recreated_group() {
    let directory = TempDir::new().unwrap();
    let db = open(&directory);
    let worker = db.group(GroupId::new(1));
    apply(&worker, puts(1, 2), "first");
    db.group(GroupId::new(1)).clear().unwrap();
    // The worker continues with the next entries of the log, which is about to be erased too.
    let mut stale = worker.batch();
    stale.stage(Change::Put(model(7), Record::Marker));
    let result = stale.commit(Bytes::from_static(b"late"));
    assert!(matches!(result, Err(Error::Erased { .. })), "{result:?}");
    let recreated = db.group(GroupId::new(1));
    assert_eq!(recreated.applied().unwrap(), None);
    assert!(contents(&recreated.read()).unwrap().is_empty());
    apply(&recreated, puts(2, 2), "anew");
    assert_eq!(recreated.applied().unwrap().unwrap(), "anew");
}

#[test]
fn groups_are_isolated_and_cleared_independently() {
    let directory = TempDir::new().unwrap();
    let db = open(&directory);
    let ids = [0, 1, 255, 256, u64::MAX].map(GroupId::new);
    for (seed, id) in ids.iter().enumerate() {
        apply(&db.group(*id), puts(seed as u64, 3), "applied");
    }
    let before: Vec<_> = ids
        .iter()
        .map(|id| contents(&db.group(*id).read()).unwrap())
        .collect();
    db.group(ids[2]).clear().unwrap();
    drop(db);
    let db = open(&directory);
    assert_eq!(db.groups().unwrap(), [ids[0], ids[1], ids[3], ids[4]]);
    for (position, id) in ids.iter().enumerate() {
        let now = contents(&db.group(*id).read()).unwrap();
        if position == 2 {
            assert!(now.is_empty());
        } else {
            assert_eq!(now, before[position]);
        }
    }
}

/// Keys over all tables that collide often.
fn key() -> impl Strategy<Value = Key> {
    prop_oneof![
        Just(Key::Clock),
        (0..6u64).prop_map(model),
        (0..4i64, 0..3u32)
            .prop_map(|(entity, view)| Key::Latest(EntityKey::integer(entity), ViewId::new(view))),
        (0..3i64, 0..8u64).prop_map(|(entity, number)| {
            let version = std::cmp::Reverse(row(number).version());
            Key::History(EntityKey::integer(entity), ViewId::new(1), version)
        }),
    ]
}

fn change() -> impl Strategy<Value = Change> {
    prop_oneof![
        3 => (key(), any::<u64>()).prop_map(|(key, number)| {
            let record = match key.table() {
                covey_state::key::Table::Records => Record::Number(number),
                _ => Record::Row(row(number % 1_000_000)),
            };
            Change::Put(key, record)
        }),
        1 => key().prop_map(Change::Delete),
        1 => (key(), key()).prop_filter_map("a range must be within one table", |(one, two)| {
            let (from, to) = if one <= two { (one, two) } else { (two, one) };
            (from.table() == to.table()).then_some(Change::DeleteRange(from, to))
        }),
    ]
}

/// Scans at most `limit` entries starting at `from`.
fn scan(view: &dyn StateReader, from: &Key, limit: usize) -> Vec<(Key, Record)> {
    let mut entries = Vec::new();
    view.scan(from, &mut |key, record| {
        entries.push((key, record));
        if entries.len() < limit {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    })
    .unwrap();
    entries
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn batches_and_views_match_in_memory_map(
        batches in prop::collection::vec(prop::collection::vec(change(), 0..12), 1..6),
        probes in prop::collection::vec(key(), 1..8),
        limit in 1..20usize,
    ) {
        let directory = TempDir::new().unwrap();
        let db = open(&directory);
        let group = db.group(GroupId::new(7));
        apply(&db.group(GroupId::new(6)), puts(6, 2), "neighbour");
        apply(&db.group(GroupId::new(8)), puts(8, 2), "neighbour");
        let mut map = MemoryState::default();
        for changes in batches {
            let mut batch = group.batch();
            for change in changes {
                map.apply(change.clone());
                batch.stage(change);
            }
            for probe in &probes {
                prop_assert_eq!(batch.get(probe).unwrap(), map.get(probe).unwrap());
                prop_assert_eq!(scan(&batch, probe, limit), scan(&map, probe, limit));
            }
            prop_assert_eq!(batch.get_many(&probes).unwrap(), map.get_many(&probes).unwrap());
            batch.commit(Bytes::new()).unwrap();
            let view = group.read();
            prop_assert_eq!(view.get_many(&probes).unwrap(), map.get_many(&probes).unwrap());
            for probe in &probes {
                prop_assert_eq!(scan(&view, probe, limit), scan(&map, probe, limit));
            }
        }
    }
}

#[test]
fn time_record_round_trips() {
    let directory = TempDir::new().unwrap();
    let group = open(&directory).group(GroupId::CONTROL);
    let record = Record::Time(Timestamp::from_micros(-5));
    apply(&group, vec![Change::Put(Key::Clock, record.clone())], "1");
    assert_eq!(group.read().get(&Key::Clock).unwrap(), Some(record));
}
