//! Forced compaction removes deleted data from disk and keeps everything else.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use bytes::Bytes;
use covey_state::entity::EntityKey;
use covey_state::{Change, GroupId, Key, Row, Value, ViewId};
use covey_storage::{LogEntry, RaftDb, RaftDbConfig, StateDb, StateDbConfig};
use tempfile::TempDir;

use crate::storage::sample::{apply, contents, durably, row};

const SECRET: &str = "Zk3vQx9TqLw8RbY1";
const OTHER: &str = "mP7dHs2JcUf5GnE4";

fn holds(directory: &Path, text: &str) -> bool {
    let entries = fs::read_dir(directory).unwrap().map_while(Result::ok);
    entries.map(|entry| entry.path()).any(|path| match path.is_dir() {
        true => holds(&path, text),
        // RocksDB deletes files in the background.
        false => fs::read(&path)
            .is_ok_and(|bytes| bytes.windows(text.len()).any(|window| window == text.as_bytes())),
    })
}

/// Waits until RocksDB has deleted the files that it has replaced.
fn lets_go(directory: &Path, text: &str) -> bool {
    let deadline = Instant::now() + Duration::from_secs(20);
    while holds(directory, text) {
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
fn a_scoured_state_has_no_file_with_a_deleted_value() {
    let directory = TempDir::new().unwrap();
    let db = StateDb::open(directory.path(), StateDbConfig::default()).unwrap();
    let group = db.group(GroupId::new(1));
    apply(&group, vec![latest(1, SECRET), latest(2, OTHER)], "1");
    // Move it to the bottom level, which automatic compaction would not revisit.
    group.scour(1).unwrap();
    assert!(holds(directory.path(), SECRET));
    let gone = Key::Latest(EntityKey::integer(1), ViewId::new(1));
    apply(&group, vec![Change::Delete(gone)], "2");
    let before = contents(&group.read()).unwrap();
    assert_eq!(group.scoured().unwrap(), 1);
    group.scour(2).unwrap();
    assert_eq!(group.scoured().unwrap(), 2);
    assert!(lets_go(directory.path(), SECRET));
    assert!(holds(directory.path(), OTHER));
    assert_eq!(contents(&group.read()).unwrap(), before);
    drop((group, db));
    let db = StateDb::open(directory.path(), StateDbConfig::default()).unwrap();
    assert_eq!(db.group(GroupId::new(1)).scoured().unwrap(), 2);
    assert_eq!(contents(&db.group(GroupId::new(1)).read()).unwrap(), before);
}

#[test]
fn a_group_that_has_left_the_node_stays_in_no_file() {
    let directory = TempDir::new().unwrap();
    let db = StateDb::open(directory.path(), StateDbConfig::default()).unwrap();
    let (left, stays) = (GroupId::new(1), GroupId::new(2));
    apply(&db.group(left), vec![latest(1, SECRET)], "1");
    apply(&db.group(stays), vec![latest(1, OTHER)], "1");
    // Move both to the bottom level, which automatic compaction would not revisit.
    db.group(left).scour(7).unwrap();
    db.group(left).clear().unwrap();
    drop(db);
    let db = StateDb::open(directory.path(), StateDbConfig::default()).unwrap();
    assert_eq!(db.remains().unwrap(), [left]);
    assert!(holds(directory.path(), SECRET));
    db.scour_remains(left).unwrap();
    assert!(lets_go(directory.path(), SECRET));
    assert_eq!(db.remains().unwrap(), []);
    assert!(holds(directory.path(), OTHER));
}

#[test]
fn a_group_that_comes_back_does_not_count_as_scoured_because_its_former_files_were() {
    let directory = TempDir::new().unwrap();
    let db = StateDb::open(directory.path(), StateDbConfig::default()).unwrap();
    let before = db.group(GroupId::new(1));
    apply(&before, vec![latest(1, SECRET)], "1");
    before.scour(7).unwrap();
    before.clear().unwrap();
    assert_eq!(db.group(GroupId::new(1)).scoured().unwrap(), 0);
    // A compaction started before the erasure does not count for the re-created group either.
    assert!(before.scour(7).is_err());
    assert_eq!(db.group(GroupId::new(1)).scoured().unwrap(), 0);
}

#[test]
fn a_view_from_before_a_deletion_is_known_because_it_keeps_the_value_in_the_files() {
    let directory = TempDir::new().unwrap();
    let db = StateDb::open(directory.path(), StateDbConfig::default()).unwrap();
    let group = db.group(GroupId::new(1));
    apply(&group, vec![latest(1, SECRET)], "1");
    let view = group.read();
    let gone = Key::Latest(EntityKey::integer(1), ViewId::new(1));
    apply(&group, vec![Change::Delete(gone)], "2");
    let moment = db.moment();
    let later = group.read();
    assert!(db.is_seen_from_before(moment));
    group.scour(2).unwrap();
    assert!(holds(directory.path(), SECRET), "the view still pins it");
    drop(view);
    assert!(!db.is_seen_from_before(moment), "a later view does not matter");
    drop(later);
    group.scour(2).unwrap();
    assert!(lets_go(directory.path(), SECRET));
}

#[test]
fn a_scoured_log_has_no_file_with_a_purged_entry() {
    let directory = TempDir::new().unwrap();
    let db = RaftDb::open(directory.path(), RaftDbConfig::default()).unwrap();
    let log = db.group(GroupId::new(1));
    let entry = |index, text: &'static str| LogEntry {
        index,
        bytes: Bytes::from_static(text.as_bytes()),
    };
    durably(|done| log.append(vec![entry(0, SECRET), entry(1, OTHER)], done)).unwrap();
    assert!(holds(directory.path(), SECRET));
    durably(|done| log.purge(0, Bytes::new(), done)).unwrap();
    log.scour().unwrap();
    assert!(lets_go(directory.path(), SECRET));
    assert!(holds(directory.path(), OTHER));
    assert_eq!(log.read(0..9, usize::MAX).unwrap(), [entry(1, OTHER)]);
}
