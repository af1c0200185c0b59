//! Forced compaction removes deleted data from disk and keeps everything else.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use bytes::Bytes;
use covey_state::entity::EntityKey;
use covey_state::topology::split::{Cut, Shard, ShardState};
use covey_state::{Change, GroupId, Key, Row, Value, ViewId};
use covey_storage::{LogEntry, RaftDb, RaftDbConfig, StateDb, StateDbConfig};
use tempfile::TempDir;

use crate::storage::sample::{apply, contents, durably, row};

const SECRET: &str = "Zk3vQx9TqLw8RbY1";
const OTHER: &str = "mP7dHs2JcUf5GnE4";

pub(crate) fn any_file_contains(directory: &Path, text: &str) -> bool {
    let entries = fs::read_dir(directory).unwrap().map_while(Result::ok);
    entries.map(|entry| entry.path()).any(|path| {
        if path.is_dir() {
            any_file_contains(&path, text)
        } else {
            // RocksDB deletes files in the background.
            fs::read(&path)
                .is_ok_and(|bytes| bytes.windows(text.len()).any(|window| window == text.as_bytes()))
        }
    })
}

/// Waits until RocksDB has deleted the files that it has replaced.
pub(crate) fn wait_until_removed(directory: &Path, text: &str) -> bool {
    let deadline = Instant::now() + Duration::from_secs(20);
    while any_file_contains(directory, text) {
        if Instant::now() > deadline {
            return false;
        }
        std::thread::yield_now();
    }
    true
}

fn latest(number: i64, text: &str) -> Change {
    let values = vec![Value::String(text.to_owned())];
    let key = Key::Latest(EntityKey::integer(number), ViewId::new(1));
    Change::Put(key, Row { values, ..row(1) }.into())
}

#[test]
fn compaction_removes_deleted_values_from_disk() {
    let directory = TempDir::new().unwrap();
    let db = StateDb::open(directory.path(), StateDbConfig::default()).unwrap();
    let group = db.group(GroupId::new(1));
    apply(&group, vec![latest(1, SECRET), latest(2, OTHER)], "1");
    // Move it to the bottom level, which automatic compaction would not revisit.
    group.compact(1).unwrap();
    assert!(any_file_contains(directory.path(), SECRET));
    let deleted = Key::Latest(EntityKey::integer(1), ViewId::new(1));
    apply(&group, vec![Change::Delete(deleted)], "2");
    let before = contents(&group.read()).unwrap();
    assert_eq!(group.compacted_through().unwrap(), 1);
    group.compact(2).unwrap();
    assert_eq!(group.compacted_through().unwrap(), 2);
    assert!(wait_until_removed(directory.path(), SECRET));
    assert!(any_file_contains(directory.path(), OTHER));
    assert_eq!(contents(&group.read()).unwrap(), before);
    drop((group, db));
    let db = StateDb::open(directory.path(), StateDbConfig::default()).unwrap();
    assert_eq!(db.group(GroupId::new(1)).compacted_through().unwrap(), 2);
    assert_eq!(contents(&db.group(GroupId::new(1)).read()).unwrap(), before);
}

#[test]
fn compaction_removes_erased_group_from_disk() {
    let directory = TempDir::new().unwrap();
    let db = StateDb::open(directory.path(), StateDbConfig::default()).unwrap();
    let erased = GroupId::new(1);
    let retained = GroupId::new(2);
    apply(&db.group(erased), vec![latest(1, SECRET)], "1");
    apply(&db.group(retained), vec![latest(1, OTHER)], "1");
    // Move both to the bottom level, which automatic compaction would not revisit.
    db.group(erased).compact(7).unwrap();
    db.group(erased).clear().unwrap();
    drop(db);
    let db = StateDb::open(directory.path(), StateDbConfig::default()).unwrap();
    assert_eq!(db.erased_groups().unwrap(), [erased]);
    assert!(any_file_contains(directory.path(), SECRET));
    db.compact_erased(erased).unwrap();
    assert!(wait_until_removed(directory.path(), SECRET));
    assert_eq!(db.erased_groups().unwrap(), []);
    assert!(any_file_contains(directory.path(), OTHER));
}

#[test]
fn erasure_resets_compacted_index() {
    let directory = TempDir::new().unwrap();
    let db = StateDb::open(directory.path(), StateDbConfig::default()).unwrap();
    let before = db.group(GroupId::new(1));
    apply(&before, vec![latest(1, SECRET)], "1");
    before.compact(7).unwrap();
    before.clear().unwrap();
    assert_eq!(db.group(GroupId::new(1)).compacted_through().unwrap(), 0);
    // A compaction started before the erasure does not count for the re-created group either.
    assert!(before.compact(7).is_err());
    assert_eq!(db.group(GroupId::new(1)).compacted_through().unwrap(), 0);
}

#[test]
fn view_that_pins_deleted_value_is_detected() {
    let directory = TempDir::new().unwrap();
    let db = StateDb::open(directory.path(), StateDbConfig::default()).unwrap();
    let group = db.group(GroupId::new(1));
    apply(&group, vec![latest(1, SECRET)], "1");
    let view = group.read();
    let deleted = Key::Latest(EntityKey::integer(1), ViewId::new(1));
    apply(&group, vec![Change::Delete(deleted)], "2");
    let sequence = db.sequence();
    let later = group.read();
    assert!(db.has_view_before(sequence));
    group.compact(2).unwrap();
    assert!(
        any_file_contains(directory.path(), SECRET),
        "the view still pins it"
    );
    drop(view);
    assert!(!db.has_view_before(sequence), "a later view does not matter");
    drop(later);
    group.compact(2).unwrap();
    assert!(wait_until_removed(directory.path(), SECRET));
}

#[test]
fn log_compaction_removes_purged_entries_from_disk() {
    let directory = TempDir::new().unwrap();
    let db = RaftDb::open(directory.path(), RaftDbConfig::default()).unwrap();
    let log = db.group(GroupId::new(1));
    let entry = |index, text: &'static str| LogEntry {
        index,
        bytes: Bytes::from_static(text.as_bytes()),
    };
    durably(|done| log.append(vec![entry(0, SECRET), entry(1, OTHER)], done)).unwrap();
    assert!(any_file_contains(directory.path(), SECRET));
    durably(|done| log.purge(0, Bytes::new(), done)).unwrap();
    log.compact().unwrap();
    assert!(wait_until_removed(directory.path(), SECRET));
    assert!(any_file_contains(directory.path(), OTHER));
    assert_eq!(log.read(0..9, usize::MAX).unwrap(), [entry(1, OTHER)]);
}

#[test]
fn compaction_removes_erased_values_from_a_pending_copy_and_from_leftovers() {
    let parent = GroupId::new(1);
    let child = GroupId::new(2);
    let (kept, given) = Shard::ALL.halves().unwrap();
    let moved = (0..64)
        .find(|number| given.owns(&EntityKey::integer(*number)))
        .unwrap();
    let erase = || {
        vec![Change::Delete(Key::Latest(
            EntityKey::integer(moved),
            ViewId::new(1),
        ))]
    };
    let begun = ShardState {
        shard: Shard::ALL,
        pending: Some(child),
        children: Vec::new(),
        lineage: Vec::new(),
    };
    for is_cut in [false, true] {
        let directory = TempDir::new().unwrap();
        let db = StateDb::open(directory.path(), StateDbConfig::default()).unwrap();
        let group = db.group(parent);
        apply(
            &group,
            vec![
                latest(moved, SECRET),
                Change::Put(Key::Shard, begun.clone().into()),
            ],
            "1",
        );
        while group.split_step().unwrap().is_some() {}
        // Move both copies to the bottom level.
        group.compact(1).unwrap();
        assert!(any_file_contains(directory.path(), SECRET));
        if is_cut {
            let children = vec![Cut {
                parent,
                child,
                shard: given,
                index: 2,
            }];
            let cut = ShardState {
                shard: kept,
                pending: None,
                children,
                lineage: Vec::new(),
            };
            apply(&group, vec![Change::Put(Key::Shard, cut.into())], "2");
            apply(&db.group(child), erase(), "3");
            db.group(child).compact(3).unwrap();
            group.finish_purge().unwrap();
        } else {
            apply(&group, erase(), "3");
        }
        group.compact(3).unwrap();
        assert!(wait_until_removed(directory.path(), SECRET), "cut: {is_cut}");
    }
}
