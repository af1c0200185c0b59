//! Rewriting a log database drops corrupt data and keeps everything else.

use std::fs;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use covey_state::GroupId;
use covey_storage::{LogEntry, RaftDb, RaftDbConfig};
use tempfile::TempDir;

use crate::storage::corruption::{files_with_suffix, flip_where};
use crate::storage::sample::{durably, noise};

const ID: GroupId = GroupId::new(2);
const NEIGHBOUR: GroupId = GroupId::new(3);
/// Larger than a table block, so that every value has a block to itself.
const LARGE: usize = 20_000;

/// Logs of two groups in tables, one of them corrupt. Small memtables, so that tables are soon compacted.
fn corrupt_log(directory: &TempDir) -> (PathBuf, RaftDbConfig) {
    let path = directory.path().join("raft");
    let config = RaftDbConfig {
        memtable_bytes: 64 << 10,
        ..RaftDbConfig::default()
    };
    {
        let db = RaftDb::open(&path, config.clone()).unwrap();
        for id in [ID, NEIGHBOUR] {
            durably(|done| db.group(id).save_vote(Bytes::from_static(b"vote"), done)).unwrap();
            let large = |index| LogEntry {
                index,
                bytes: noise(id, index, LARGE),
            };
            durably(|done| db.group(id).append((0..5).map(large).collect(), done)).unwrap();
        }
    }
    // Opening flushes the WAL to a table.
    drop(RaftDb::open(&path, config.clone()).unwrap());
    flip_where(&files_with_suffix(&path, ".sst"), &noise(ID, 2, LARGE)[100..140]);
    (path, config)
}

/// Whether any file still contains part of the corrupt entry.
fn has_corrupt_entry(path: &Path) -> bool {
    let needle = noise(ID, 2, LARGE)[200..240].to_vec();
    files_with_suffix(path, ".sst").iter().any(|table| {
        let bytes = fs::read(table).unwrap();
        bytes.windows(needle.len()).any(|window| *window == needle[..])
    })
}

#[test]
fn corrupt_block_in_compaction_stops_log_and_restart_rewrites_it() {
    let directory = TempDir::new().unwrap();
    let (path, config) = corrupt_log(&directory);
    let mut written = 5;
    {
        let db = RaftDb::open(&path, config.clone()).unwrap();
        durably(|done| {
            db.drop_group(ID, done);
            Ok(())
        })
        .unwrap();
        let append = |index| {
            let bytes = noise(NEIGHBOUR, index, LARGE);
            durably(|done| db.group(NEIGHBOUR).append(vec![LogEntry { index, bytes }], done))
        };
        let failure = (5..5_000).find_map(|index| {
            written = index;
            append(index).err()
        });
        assert!(failure.unwrap().is_corruption());
        assert!(db.failure().unwrap().is_corruption());
    }
    assert!(has_corrupt_entry(&path));
    let db = RaftDb::open(&path, config).unwrap();
    assert!(!has_corrupt_entry(&path), "no file contains the corrupt block");
    assert!(db.failure().is_none());
    assert_eq!(db.groups().unwrap(), [NEIGHBOUR]);
    let log = db.group(NEIGHBOUR);
    assert_eq!(log.vote().unwrap().as_deref(), Some(&b"vote"[..]));
    let entries = log.read(0..u64::MAX, usize::MAX).unwrap();
    assert!(entries.len() as u64 >= written, "{} of {written}", entries.len());
    for entry in entries {
        assert_eq!(entry.bytes, noise(NEIGHBOUR, entry.index, LARGE));
    }
    assert!(
        !directory.path().join("raft.rewrite").exists(),
        "it is not rewritten again"
    );
}

#[test]
fn rewritten_corrupt_log_is_not_mistaken_for_one_that_never_voted() {
    let directory = TempDir::new().unwrap();
    let (path, config) = corrupt_log(&directory);
    RaftDb::open(&path, config.clone())
        .unwrap()
        .rewrite_at_next_start()
        .unwrap();
    for _ in 0..2 {
        let db = RaftDb::open(&path, config.clone()).unwrap();
        assert!(!has_corrupt_entry(&path));
        assert_eq!(db.groups().unwrap(), [ID, NEIGHBOUR]);
        let error = db.group(ID).vote().unwrap_err();
        assert!(error.is_corruption(), "{error}");
        assert!(error.to_string().contains("log entry 2 of group g2"), "{error}");
        assert_eq!(db.group(NEIGHBOUR).read(0..9, usize::MAX).unwrap().len(), 5);
    }
    let db = RaftDb::open(&path, config).unwrap();
    durably(|done| {
        db.drop_group(ID, done);
        Ok(())
    })
    .unwrap();
    assert_eq!(db.group(ID).vote().unwrap(), None, "the group can be re-created");
}
