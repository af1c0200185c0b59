//! A bit flip in the log is reported on open if it is at the end, and otherwise on read or check.

use bytes::Bytes;
use covey_state::GroupId;
use covey_storage::{Error, LogEntry, RaftDb, RaftDbConfig};
use rocksdb::{DB, Options};
use tempfile::TempDir;

use crate::storage::corruption::{files_with_suffix, flip_value, flip_where};
use crate::storage::sample::{durably, noise};

const ID: GroupId = GroupId::new(2);
const NEIGHBOUR: GroupId = GroupId::new(3);
/// Larger than a table block, so that every value has a block to itself.
const LARGE: usize = 20_000;

fn open_log(directory: &TempDir) -> Result<RaftDb, Error> {
    RaftDb::open(directory.path(), RaftDbConfig::default())
}

fn write_large_logs(directory: &TempDir) {
    let db = open_log(directory).unwrap();
    for id in [ID, NEIGHBOUR] {
        let entries = (0..5)
            .map(|index| LogEntry {
                index,
                bytes: noise(id, index, LARGE),
            })
            .collect();
        durably(|done| db.group(id).append(entries, done)).unwrap();
    }
}

/// Logs in tables, with a flipped bit in one entry of one of them.
fn with_flipped_entry(directory: &TempDir, index: u64) -> RaftDb {
    write_large_logs(directory);
    // Opening flushes the WAL to a table.
    drop(open_log(directory).unwrap());
    flip_where(
        &files_with_suffix(directory.path(), ".sst"),
        &noise(ID, index, LARGE)[100..140],
    );
    open_log(directory).unwrap()
}

#[test]
fn bit_flip_near_log_end_stops_only_that_group() {
    let directory = TempDir::new().unwrap();
    let db = with_flipped_entry(&directory, 3);
    for error in [
        db.group(ID).bounds().unwrap_err(),
        db.group(ID).read(0..9, usize::MAX).unwrap_err(),
        db.group(ID).vote().unwrap_err(),
        durably(|done| db.group(ID).save_vote(Bytes::new(), done)).unwrap_err(),
    ] {
        assert!(error.is_corruption(), "{error}");
        assert!(
            error.to_string().starts_with("log of group g2 is corrupt"),
            "{error}"
        );
    }
    assert_eq!(db.groups().unwrap(), [ID, NEIGHBOUR]);
    assert_eq!(db.group(NEIGHBOUR).read(0..9, usize::MAX).unwrap().len(), 5);
    durably(|done| {
        db.drop_group(ID, done);
        Ok(())
    })
    .unwrap();
    assert_eq!(
        db.group(ID).bounds().unwrap().last,
        None,
        "dropping the group clears the corruption"
    );
}

#[test]
fn bit_flip_mid_log_is_reported_by_read_and_check() {
    let directory = TempDir::new().unwrap();
    let db = with_flipped_entry(&directory, 2);
    let log = db.group(ID);
    assert_eq!(
        log.bounds().unwrap().last.unwrap().index,
        4,
        "voting needs only the last entry"
    );
    assert_eq!(log.read(0..2, usize::MAX).unwrap().len(), 2);
    for error in [
        log.read(0..9, usize::MAX).unwrap_err(),
        log.check(0, usize::MAX).unwrap_err(),
    ] {
        assert!(error.is_corruption(), "{error}");
        assert!(
            error
                .to_string()
                .starts_with("log entry 2 of group g2 is corrupt"),
            "{error}"
        );
    }
    // One entry at a time, to the end.
    let mut next = 0;
    let mut parts = 0;
    while let Some((after, bytes)) = db.group(NEIGHBOUR).check(next, 1).unwrap() {
        assert_eq!((after, bytes), (next + 1, LARGE));
        next = after;
        parts += 1;
    }
    assert_eq!(parts, 5);
}

#[test]
fn bit_flip_in_wal_fails_open_with_file_and_offset() {
    let directory = TempDir::new().unwrap();
    write_large_logs(&directory);
    flip_where(
        &files_with_suffix(directory.path(), ".log"),
        &noise(ID, 3, LARGE)[100..140],
    );
    let error = open_log(&directory).err().unwrap();
    assert!(error.is_corruption(), "{error}");
    let log = files_with_suffix(directory.path(), ".log").remove(0);
    let expected = format!("write-ahead log `{}` at ", log.display());
    assert!(error.to_string().contains(&expected), "{error}");
}

#[test]
fn entry_checksum_detects_corruption_before_write() {
    let directory = TempDir::new().unwrap();
    write_large_logs(&directory);
    let db = open_log(&directory).unwrap();
    let log = db.group(NEIGHBOUR);
    drop(db);
    drop(log);
    let raw = DB::open(&Options::default(), directory.path()).unwrap();
    let key = raw
        .iterator(rocksdb::IteratorMode::Start)
        .nth(1)
        .unwrap()
        .unwrap()
        .0;
    flip_value(|value| raw.put(&key, value), raw.get(&key).unwrap().unwrap());
    drop(raw);
    let result = open_log(&directory).unwrap().group(ID).check(0, usize::MAX);
    let error = result.unwrap_err();
    assert!(
        error
            .to_string()
            .starts_with("log entry 1 of group g2 is corrupt: stored checksum"),
        "{error}"
    );
}

#[test]
fn a_missing_log_entry_is_found_when_the_log_is_checked() {
    let directory = TempDir::new().unwrap();
    write_large_logs(&directory);
    let raw = DB::open(&Options::default(), directory.path()).unwrap();
    let key = raw
        .iterator(rocksdb::IteratorMode::Start)
        .nth(2)
        .unwrap()
        .unwrap()
        .0;
    raw.delete(&key).unwrap();
    drop(raw);
    let result = open_log(&directory).unwrap().group(ID).check(0, usize::MAX);
    let error = result.unwrap_err();
    assert!(
        error
            .to_string()
            .starts_with("log entry 2 of group g2 is corrupt"),
        "{error}"
    );
}
