//! A purge rewrites only the files that can hold erased keys, and compactions remove the rows of dropped views.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use covey_state::catalog::load::RetiredState;
use covey_state::entity::EntityKey;
use covey_state::machine::clock::{Deleted, GroupClock};
use covey_state::{Change, ClusterVersion, Digest, GroupId, Key, Row, StateReader, Timestamp, Value, ViewId};
use covey_storage::{GroupState, Position, Split, StateDb, StateDbConfig};
use tempfile::TempDir;

use crate::storage::compaction::{any_file_contains, wait_until_removed};
use crate::storage::sample::{apply, row};

const SECRET: &str = "Zk3vQx9TqLw8RbY1";
const GROUP: GroupId = GroupId::new(1);
const VIEW: ViewId = ViewId::new(1);
const OTHER_VIEW: ViewId = ViewId::new(2);
const FILE_BYTES: u64 = 64 << 10;

fn open(directory: &TempDir) -> StateDb {
    let config = StateDbConfig {
        table_file_bytes: FILE_BYTES,
        ..StateDbConfig::default()
    };
    StateDb::open(directory.path(), config).unwrap()
}

fn key(entity: i64, view: ViewId) -> Key {
    Key::Latest(EntityKey::integer(entity), view)
}

fn put(key: Key, text: &str) -> Change {
    let values = vec![Value::String(text.to_owned())];
    Change::Put(key, Row { values, ..row(1) }.into())
}

fn clock(erased: u64, deleted: Option<Deleted>) -> Change {
    let clock = GroupClock {
        version: ClusterVersion::V5,
        erased,
        deleted,
        ..GroupClock::START
    };
    Change::Put(Key::Clock, clock.into())
}

/// Stores rows that do not compress, and the secret in one of them, in the bottom level.
fn fill(group: &GroupState, rows: i64) {
    let mut changes = vec![clock(1, None)];
    for entity in 0..rows {
        changes.push(put(
            key(entity, VIEW),
            &Digest::of(&entity.to_be_bytes()).to_string(),
        ));
    }
    changes.push(put(key(rows / 2, VIEW), SECRET));
    apply(group, changes, "1");
    group.compact(1).unwrap();
    group.reclaim(None).unwrap();
}

fn table_files(directory: &Path) -> BTreeMap<PathBuf, u64> {
    let entries = fs::read_dir(directory.join("db")).unwrap().map_while(Result::ok);
    let tables = entries.filter(|it| it.path().extension().is_some_and(|it| it == "sst"));
    tables
        .filter_map(|it| Some((it.path(), it.metadata().ok()?.len())))
        .collect()
}

/// The bytes of the files that purging one row of this many writes.
fn purged_bytes(rows: i64) -> u64 {
    let directory = TempDir::new().unwrap();
    let db = open(&directory);
    let group = db.group(GROUP);
    fill(&group, rows);
    assert!(any_file_contains(directory.path(), SECRET));
    let before = table_files(directory.path());
    apply(
        &group,
        vec![clock(2, None), Change::Delete(key(rows / 2, VIEW))],
        "2",
    );
    group.compact(2).unwrap();
    assert!(wait_until_removed(directory.path(), SECRET));
    let mut written = table_files(directory.path());
    written.retain(|path, _| !before.contains_key(path));
    written.values().sum()
}

#[test]
fn ten_times_the_rows_add_at_most_a_fifth_to_a_purge() {
    let small = purged_bytes(4_000);
    let large = purged_bytes(40_000);
    assert!(small < 2 * FILE_BYTES, "{small}");
    assert!(large <= small + small / 5, "{large} after {small}");
}

#[test]
fn a_purge_leaves_the_files_between_an_entitys_kinds_of_keys() {
    let purged_bytes = |rows: i64| {
        let directory = TempDir::new().unwrap();
        let db = open(&directory);
        let group = db.group(GROUP);
        let history = |entity, at| Key::history_from(EntityKey::integer(entity), VIEW, at);
        let mut changes = vec![clock(1, None)];
        for entity in 0..rows {
            let text = Digest::of(&entity.to_be_bytes()).to_string();
            changes.push(put(
                history(entity, Timestamp::default()),
                if entity == 7 { SECRET } else { &text },
            ));
        }
        apply(&group, changes, "1");
        group.compact(1).unwrap();
        group.reclaim(None).unwrap();
        let changes = vec![
            clock(2, None),
            Change::DeleteRange(history(7, Timestamp::MAX), history(7, Timestamp::MIN)),
            Change::Delete(Key::Replacement(EntityKey::integer(7), VIEW)),
        ];
        apply(&group, changes, "2");
        let bytes = group.compact(2).unwrap();
        assert!(wait_until_removed(directory.path(), SECRET));
        bytes
    };
    let small = purged_bytes(4_000);
    let large = purged_bytes(40_000);
    assert!(large <= 3 * FILE_BYTES, "{large} after {small}");
}

#[test]
fn an_erasure_from_before_a_restart_is_purged_too() {
    let directory = TempDir::new().unwrap();
    let db = open(&directory);
    fill(&db.group(GROUP), 4_000);
    apply(
        &db.group(GROUP),
        vec![clock(2, None), Change::Delete(key(2_000, VIEW))],
        "2",
    );
    drop(db);
    let db = open(&directory);
    let group = db.group(GROUP);
    apply(&group, vec![clock(3, None), Change::Delete(key(0, VIEW))], "3");
    group.compact(3).unwrap();
    assert!(wait_until_removed(directory.path(), SECRET));
}

#[test]
fn dropped_rows_leave_exports_at_once_and_files_once_no_view_has_them() {
    let directory = TempDir::new().unwrap();
    let db = open(&directory);
    let group = db.group(GROUP);
    let rows = vec![
        clock(0, None),
        put(key(1, VIEW), SECRET),
        put(key(1, OTHER_VIEW), "kept"),
    ];
    apply(&group, rows, "1");
    let earlier = group.read();
    let deleted = Some(Deleted {
        index: 2,
        bytes: 1,
        ..Deleted::default()
    });
    let dropped = Change::Put(Key::Retired(VIEW), RetiredState::Dropped.into());
    apply(&group, vec![clock(0, deleted), dropped], "2");
    let split = Split::Every {
        keys: 100,
        bytes: u64::MAX,
        ranges: 100,
    };
    let checksums = || group.read().checksums(&Position::default(), &split).unwrap();
    let with_rows = checksums();
    let exported = TempDir::new().unwrap();
    group.export(exported.path()).unwrap();
    assert!(!any_file_contains(exported.path(), SECRET));

    group.reclaim(deleted).unwrap();
    assert!(earlier.get(&key(1, VIEW)).unwrap().is_some());
    assert!(group.unreclaimed_bytes().unwrap() > SECRET.len() as u64);

    drop(earlier);
    group.reclaim(deleted).unwrap();
    assert!(wait_until_removed(directory.path(), SECRET));
    assert_eq!(group.unreclaimed_bytes().unwrap(), 0);
    assert!(group.read().get(&key(1, OTHER_VIEW)).unwrap().is_some());
    assert_eq!(checksums(), with_rows);
}
