//! Truncated write-ahead logs, as left by a crash mid-write.

use std::fs::{self, OpenOptions};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use covey_state::{Change, GroupId, Key, Record, StateReader};
use covey_storage::{Encryption, RaftDb, RaftDbConfig, StateDb, StateDbConfig};
use tempfile::TempDir;

use crate::storage::data_dir::{DataDir, key};
use crate::storage::sample::{apply, contents, durably, log_entries};

const ID: GroupId = GroupId::new(1);
const JOBS: u64 = 20;

/// The write-ahead logs in a directory, the oldest first.
fn write_ahead_logs(directory: &Path) -> Vec<PathBuf> {
    let mut files: Vec<_> = fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "log"))
        .collect();
    files.sort();
    files
}

/// The only write-ahead log in a directory.
fn write_ahead_log(directory: &Path) -> PathBuf {
    let mut files = write_ahead_logs(directory);
    assert_eq!(files.len(), 1, "{files:?}");
    files.remove(0)
}

/// Cuts bytes off the end of a file.
fn truncate_by(path: &Path, bytes: u64) {
    let file = OpenOptions::new().write(true).open(path).unwrap();
    let length = file.metadata().unwrap().len();
    file.set_len(length.saturating_sub(bytes)).unwrap();
}

#[test]
fn torn_final_record_is_dropped_entirely() {
    // A job is a little over 600 bytes: the cuts hit its end, its middle, and the job before it.
    for bytes in [1, 3, 100, 400, 700, 1000] {
        let directory = TempDir::new().unwrap();
        {
            let log = RaftDb::open(directory.path(), RaftDbConfig::default())
                .unwrap()
                .group(ID);
            for job in 0..JOBS {
                durably(|done| log.append(log_entries(ID, job * 5..job * 5 + 5), done)).unwrap();
            }
        }
        truncate_by(&write_ahead_log(directory.path()), bytes);
        let log = RaftDb::open(directory.path(), RaftDbConfig::default())
            .unwrap()
            .group(ID);
        let lost = bytes.div_ceil(650);
        assert_eq!(
            log.read(0..u64::MAX, usize::MAX).unwrap(),
            log_entries(ID, 0..(JOBS - lost) * 5),
            "{bytes}"
        );
        durably(|done| log.append(log_entries(ID, (JOBS - lost) * 5..JOBS * 5), done)).unwrap();
    }
}

/// The changes of one batch, which touch three tables.
fn changes(batch: u64) -> Vec<Change> {
    let mut changes = crate::storage::sample::puts(batch, 2);
    changes.push(Change::Put(Key::Job("counter".to_owned()), Record::Number(batch)));
    changes
}

fn commit(db: &StateDb, number: u64) {
    let mut batch = db.group(ID).batch();
    changes(number).into_iter().for_each(|change| batch.stage(change));
    batch
        .commit(Bytes::copy_from_slice(&number.to_be_bytes()))
        .unwrap();
}

/// Opens a state and checks that it holds exactly the batches up to its applied marker. Returns their number.
fn batches_in(directory: &Path, config: StateDbConfig) -> u64 {
    let group = StateDb::open(directory, config).unwrap().group(ID);
    let applied = group.applied().unwrap().map_or(0, |marker| {
        marker.as_ref().try_into().map(u64::from_be_bytes).unwrap()
    });
    let mut expected = covey_state::MemoryState::default();
    (1..=applied)
        .flat_map(changes)
        .for_each(|change| expected.apply(change));
    let actual = contents(&group.read()).unwrap();
    assert!(actual.iter().eq(expected.entries()), "with {applied} batches");
    let counter = group.read().get(&Key::Job("counter".to_owned())).unwrap();
    assert_eq!(counter, (applied > 0).then_some(Record::Number(applied)));
    applied
}

#[test]
fn state_matches_applied_marker_after_power_loss() {
    for bytes in (0..4000).step_by(173) {
        let directory = TempDir::new().unwrap();
        let db = StateDb::open(directory.path(), StateDbConfig::default()).unwrap();
        (1..=JOBS).for_each(|number| commit(&db, number));
        drop(db);
        truncate_by(&write_ahead_log(&directory.path().join("db")), bytes);
        let applied = batches_in(directory.path(), StateDbConfig::default());
        assert!(
            applied <= JOBS && (bytes > 0 || applied == JOBS),
            "{applied} batches after losing {bytes} bytes"
        );
    }
}

/// Copies a file into another directory.
fn copy(file: &Path, into: &Path) {
    fs::create_dir_all(into).unwrap();
    fs::copy(file, into.join(file.file_name().unwrap())).unwrap();
}

/// Plaintext and encrypted configurations with small memtables.
fn small_memtables() -> [StateDbConfig; 2] {
    let encrypted = DataDir::new().unlock(&[key(1)]).unwrap();
    [Encryption::default(), encrypted].map(|encryption| StateDbConfig {
        memtable_bytes: 256 << 10,
        encryption,
        ..StateDbConfig::default()
    })
}

/// Commits the batches after `done` until a full memtable begins a new log. Returns the last batch, which is in that log, and the log.
fn commit_until_next_log(db: &StateDb, files: &Path, done: u64) -> (u64, PathBuf) {
    let newest = || write_ahead_logs(files).pop().unwrap();
    let before = newest();
    let mut number = done;
    while newest() == before {
        number += 1;
        commit(db, number);
    }
    (number, newest())
}

#[test]
fn recovery_stops_at_wal_with_missing_records() {
    for config in small_memtables() {
        for persisted in [0, 5] {
            let running = TempDir::new().unwrap();
            let crashed = TempDir::new().unwrap();
            let files = running.path().join("db");
            let crashed_files = crashed.path().join("db");
            let db = StateDb::open(running.path(), config.clone()).unwrap();
            (1..=persisted).for_each(|number| commit(&db, number));
            for file in fs::read_dir(&files).unwrap() {
                copy(&file.unwrap().path(), &crashed_files);
            }
            // The next WAL reaches the disk, but the rest of the first does not.
            copy(&commit_until_next_log(&db, &files, persisted).1, &crashed_files);
            assert_eq!(batches_in(crashed.path(), config.clone()), persisted);
        }
    }
}

#[test]
fn intact_wals_are_replayed_across_snapshot_installs() {
    for config in small_memtables() {
        let directory = TempDir::new().unwrap();
        let mut done = 0;
        for _start in 0..3 {
            let db = StateDb::open(directory.path(), config.clone()).unwrap();
            for _log in 0..3 {
                let other = db.group(GroupId::new(2));
                let exported = TempDir::new().unwrap();
                apply(&other, changes(0), "other");
                let manifest = other.export(exported.path()).unwrap();
                other.install(&manifest, exported.path()).unwrap();
                (done, _) = commit_until_next_log(&db, &directory.path().join("db"), done);
            }
            drop(db);
            assert_eq!(batches_in(directory.path(), config.clone()), done);
        }
    }
}

#[test]
fn state_opens_after_crash_before_first_wal() {
    let directory = TempDir::new().unwrap();
    drop(StateDb::open(directory.path(), StateDbConfig::default()).unwrap());
    fs::remove_file(write_ahead_log(&directory.path().join("db"))).unwrap();
    assert_eq!(batches_in(directory.path(), StateDbConfig::default()), 0);
}
