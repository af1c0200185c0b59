//! The hot cache never changes what a view reads, regardless of writes before or after the view was taken.

use std::sync::atomic::{AtomicBool, Ordering};

use covey_state::entity::EntityKey;
use covey_state::row::Columns;
use covey_state::{Change, Fault, GroupId, Key, Row, StateReader, ViewId};
use covey_storage::{GroupState, GroupView, StateDb, StateDbConfig};
use proptest::prelude::*;
use tempfile::TempDir;

use crate::storage::sample::{apply, row};

const VIEW: ViewId = ViewId::new(2);
const GROUP: GroupId = GroupId::new(1);
const ENTITIES: i64 = 4;

fn open() -> (TempDir, StateDb) {
    let directory = tempfile::tempdir().unwrap();
    let state = StateDb::open(&directory.path().join("state"), StateDbConfig::default()).unwrap();
    (directory, state)
}

fn key(entity: i64) -> Key {
    Key::Latest(EntityKey::integer(entity), VIEW)
}

fn put(group: &GroupState, entity: i64, number: u64) {
    apply(
        group,
        vec![Change::Put(key(entity), row(number).into())],
        "applied",
    );
}

/// The newest rows of all entities, read in one batch.
fn newest(reader: &dyn StateReader) -> Result<Vec<Option<Row>>, Fault> {
    let entities: Vec<EntityKey> = (0..ENTITIES).map(EntityKey::integer).collect();
    let mut rows = Vec::new();
    reader.newest_rows(
        (&entities.iter().collect::<Vec<_>>(), VIEW),
        Columns::All,
        &mut |_, row| {
            rows.push(row.cloned());
            Ok(())
        },
    )?;
    Ok(rows)
}

/// Compares cached reads with the view's own reads, which bypass the cache.
fn assert_matches_database(view: &GroupView) {
    let stored = newest(view).unwrap();
    if let Ok(hot) = newest(&view.hot()) {
        assert_eq!(hot, stored);
    }
    assert_eq!(view.session().get(&key(0)).unwrap(), view.get(&key(0)).unwrap());
    assert_eq!(newest(&view.session()).unwrap(), stored);
}

#[test]
fn the_row_of_an_erased_entity_does_not_stay_in_memory() {
    let (_directory, state) = open();
    let erased = state.group(GROUP);
    let other = state.group(GroupId::new(2));
    let cached = newest(&other.read().session()).unwrap();
    let other_bytes = state.memory().hot;
    put(&erased, 0, 1);
    newest(&erased.read().session()).unwrap();
    apply(&erased, vec![Change::DeleteRange(key(0), key(1))], "applied");
    assert!(
        state.memory().hot > other_bytes,
        "invalidated but not yet evicted"
    );
    erased.compact(1).unwrap();
    assert_eq!(state.memory().hot, other_bytes);
    assert_eq!(newest(&other.read().hot()).unwrap(), cached);
}

#[test]
fn session_reads_are_cached_until_changed() {
    let (_directory, state) = open();
    let group = state.group(GROUP);
    put(&group, 0, 1);
    assert!(newest(&group.read().hot()).is_err());
    let rows = newest(&group.read().session()).unwrap();
    assert_eq!(newest(&group.read().hot()).unwrap(), rows);
    assert!(state.memory().hot > 0);
    put(&group, 1, 2);
    let view = group.read();
    assert_eq!(view.hot().get(&key(0)).unwrap(), Some(row(1).into()));
    assert!(
        view.hot().get(&key(1)).is_err(),
        "the negative cache entry is evicted"
    );
}

#[test]
fn snapshot_install_invalidates_hot_records() {
    let (directory, state) = open();
    let group = state.group(GROUP);
    let files = directory.path().join("snapshot");
    put(&group, 0, 1);
    let manifest = group.export(&files).unwrap();
    put(&group, 0, 2);
    assert_matches_database(&group.read());
    group.install(&manifest, &files).unwrap();
    assert_eq!(newest(&group.read().session()).unwrap()[0], Some(row(1)));
}

#[test]
fn concurrent_readers_see_consistent_rows() {
    let (_directory, state) = open();
    let group = state.group(GROUP);
    let is_written = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(|| {
                while !is_written.load(Ordering::Relaxed) {
                    assert_matches_database(&state.snapshot().group(GROUP));
                }
            });
        }
        (0..ENTITIES)
            .cycle()
            .zip(0..5_000)
            .for_each(|(entity, number)| put(&group, entity, number));
        is_written.store(true, Ordering::Relaxed);
    });
    assert_matches_database(&group.read());
}

#[derive(Debug, Clone)]
enum Step {
    Put(i64),
    Delete(i64),
    DeleteFrom(i64),
    Erase,
    TakeView,
    Read(prop::sample::Index),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => (0..ENTITIES).prop_map(Step::Put),
        2 => (0..ENTITIES).prop_map(Step::Delete),
        1 => (0..ENTITIES).prop_map(Step::DeleteFrom),
        1 => Just(Step::Erase),
        6 => Just(Step::TakeView),
        9 => any::<prop::sample::Index>().prop_map(Step::Read),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn interleaved_views_match_database(steps in prop::collection::vec(step(), 200)) {
        let (_directory, state) = open();
        let mut views = vec![state.group(GROUP).read()];
        for (number, step) in (0..).zip(steps) {
            let group = state.group(GROUP);
            match step {
                Step::Put(entity) => put(&group, entity, number),
                Step::Delete(entity) => apply(&group, vec![Change::Delete(key(entity))], "applied"),
                Step::DeleteFrom(entity) => apply(&group, vec![Change::DeleteRange(key(entity), key(ENTITIES))], "applied"),
                Step::Erase => group.clear().unwrap(),
                Step::TakeView => views.push(group.read()),
                Step::Read(which) => assert_matches_database(which.get(&views[views.len().saturating_sub(3)..])),
            }
        }
    }
}
