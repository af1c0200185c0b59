//! Write and sync failures in the log, state and artifact stores.

use bytes::Bytes;
use covey_state::GroupId;
use covey_storage::{ArtifactStore, Error, RaftDb, RaftDbConfig, StateDb, StateDbConfig};
use fail::FailScenario;
use tempfile::TempDir;

use crate::faults::isolation::passed_in_subprocess;
use crate::storage::sample::{apply, contents, done, durably, log_entries, puts};

const POINTS: [&str; 4] = [
    "raftdb::before_write",
    "raftdb::after_write",
    "raftdb::before_sync",
    "raftdb::after_sync",
];

#[test]
fn failed_write_or_sync_stops_the_log() {
    if passed_in_subprocess() {
        return;
    }
    for point in POINTS {
        let scenario = FailScenario::setup();
        let directory = TempDir::new().unwrap();
        let db = RaftDb::open(directory.path(), RaftDbConfig::default()).unwrap();
        let one = db.group(GroupId::new(1));
        let two = db.group(GroupId::new(2));
        durably(|done| one.append(log_entries(one.id(), 0..3), done)).unwrap();
        fail::cfg(point, "1*return").unwrap();
        let failure = durably(|done| one.append(log_entries(one.id(), 3..6), done)).unwrap_err();
        assert!(
            matches!(failure, Error::Injected(at) if at == point),
            "{failure:?}"
        );
        // The fail point fires once, but that failure makes every group reject later writes.
        let (on_dropped, outcome) = done();
        db.drop_group(two.id(), on_dropped);
        for error in [
            durably(|done| one.append(log_entries(one.id(), 6..7), done)),
            durably(|done| two.save_vote(Bytes::new(), done)),
            outcome.recv().unwrap(),
        ] {
            let Err(Error::Stopped { cause }) = error else {
                panic!("{point}: {error:?}")
            };
            assert!(matches!(*cause, Error::Injected(at) if at == point), "{cause:?}");
        }
        drop((one, two, db));
        scenario.teardown();
        let log = RaftDb::open(directory.path(), RaftDbConfig::default())
            .unwrap()
            .group(GroupId::new(1));
        let recovered = log.read(0..9, usize::MAX).unwrap();
        assert_eq!(
            recovered[..3],
            log_entries(log.id(), 0..3),
            "{point}: acknowledged entries survive"
        );
        assert!(
            recovered.len() == 3 || recovered.len() == 6,
            "{point}: jobs are atomic"
        );
    }
}

#[test]
fn jobs_queued_behind_a_failure_also_fail() {
    if passed_in_subprocess() {
        return;
    }
    let scenario = FailScenario::setup();
    let directory = TempDir::new().unwrap();
    let db = RaftDb::open(directory.path(), RaftDbConfig::default()).unwrap();
    fail::cfg("raftdb::before_write", "1*pause").unwrap();
    let outcomes: Vec<_> = (0..20)
        .map(|number| {
            let (done, outcome) = done();
            db.group(GroupId::new(number))
                .save_vote(Bytes::new(), done)
                .unwrap();
            outcome
        })
        .collect();
    fail::cfg("raftdb::before_sync", "1*return").unwrap();
    fail::remove("raftdb::before_write");
    let failures: Vec<_> = outcomes
        .into_iter()
        .map(|outcome| outcome.recv().unwrap().unwrap_err())
        .collect();
    assert!(
        failures
            .iter()
            .any(|failure| matches!(failure, Error::Injected("raftdb::before_sync")))
    );
    for failure in failures {
        assert!(
            matches!(failure, Error::Injected(_) | Error::Stopped { .. }),
            "{failure:?}"
        );
    }
    scenario.teardown();
}

#[test]
fn slow_disk_grows_backlog_then_rejects_writes() {
    if passed_in_subprocess() {
        return;
    }
    let scenario = FailScenario::setup();
    let directory = TempDir::new().unwrap();
    let config = RaftDbConfig {
        queue_bytes_max: 2_000,
        ..RaftDbConfig::default()
    };
    let db = RaftDb::open(directory.path(), config).unwrap();
    let log = db.group(GroupId::new(1));
    fail::cfg("raftdb::before_write", "pause").unwrap();
    let mut outcomes = Vec::new();
    let mut next = 0;
    let mut was_long = false;
    let error = loop {
        let (done, outcome) = done();
        let entries = log_entries(log.id(), next..next + 1);
        match log.append(entries, done) {
            Ok(()) => outcomes.push(outcome),
            Err(error) => break error,
        }
        was_long |= log.backlog().is_long();
        next += 1;
        assert!(next < 100, "the queue is unbounded");
    };
    assert!(was_long, "the backlog is long before anything is rejected");
    assert!(
        matches!(
            error,
            Error::Busy {
                limit_bytes: 2_000,
                ..
            }
        ),
        "{error:?}"
    );
    fail::remove("raftdb::before_write");
    for outcome in outcomes {
        outcome.recv().unwrap().unwrap();
    }
    assert!(!log.backlog().is_long());
    scenario.teardown();
}

#[test]
fn a_state_batch_that_fails_before_its_write_leaves_nothing() {
    if passed_in_subprocess() {
        return;
    }
    let scenario = FailScenario::setup();
    let directory = TempDir::new().unwrap();
    let db = StateDb::open(directory.path(), StateDbConfig::default()).unwrap();
    let group = db.group(GroupId::new(1));
    apply(&group, puts(1, 3), "first");
    let before = contents(&group.read()).unwrap();
    fail::cfg("statedb::before_commit", "1*return").unwrap();
    let mut batch = group.batch();
    for change in puts(2, 3) {
        batch.stage(change);
    }
    assert!(matches!(
        batch.commit(Bytes::from_static(b"second")),
        Err(Error::Injected(_))
    ));
    assert_eq!(contents(&group.read()).unwrap(), before);
    assert_eq!(group.applied().unwrap().unwrap(), "first");
    scenario.teardown();
}

#[test]
fn unfinished_artifact_is_invisible_and_cleaned_up() {
    if passed_in_subprocess() {
        return;
    }
    let scenario = FailScenario::setup();
    let directory = TempDir::new().unwrap();
    let store = ArtifactStore::open(directory.path()).unwrap();
    fail::cfg("artifacts::before_rename", "1*return").unwrap();
    assert!(matches!(store.put(b"weights"), Err(Error::Injected(_))));
    let unfinished = || {
        std::fs::read_dir(directory.path().join("unfinished"))
            .unwrap()
            .count()
    };
    assert_eq!(unfinished(), 1);
    let digest = covey_state::Digest::of(b"weights");
    assert!(!store.contains(digest));
    let store = ArtifactStore::open(directory.path()).unwrap();
    assert_eq!(unfinished(), 0);
    store.put(b"weights").unwrap();
    assert_eq!(store.get(digest).unwrap(), "weights");
    scenario.teardown();
}

#[test]
fn put_syncs_directory_even_if_chunk_exists() {
    if passed_in_subprocess() {
        return;
    }
    let scenario = FailScenario::setup();
    let directory = TempDir::new().unwrap();
    let store = ArtifactStore::open(directory.path()).unwrap();
    fail::cfg("artifacts::before_name_sync", "2*return").unwrap();
    assert!(matches!(store.put(b"weights"), Err(Error::Injected(_))));
    let digest = covey_state::Digest::of(b"weights");
    assert!(store.contains(digest), "the file is already renamed");
    let second = store.put(b"weights");
    assert!(
        matches!(second, Err(Error::Injected(_))),
        "the directory is not synced yet: {second:?}"
    );
    assert_eq!(store.put(b"weights").unwrap(), digest);
    scenario.teardown();
}

#[test]
fn purge_during_read_returns_error_not_gap() {
    if passed_in_subprocess() {
        return;
    }
    let scenario = FailScenario::setup();
    let directory = TempDir::new().unwrap();
    // Nothing durable stays in memory.
    let config = RaftDbConfig {
        tail_bytes_max: 0,
        ..RaftDbConfig::default()
    };
    let db = RaftDb::open(directory.path(), config).unwrap();
    let log = db.group(GroupId::new(1));
    durably(|done| log.append(log_entries(log.id(), 0..10), done)).unwrap();
    let purged = log.clone();
    fail::cfg_callback("raftdb::reading", move || {
        if purged.bounds().unwrap().first_index == 0 {
            durably(|done| purged.purge(4, Bytes::new(), done)).unwrap();
        }
    })
    .unwrap();
    let result = log.read(2..10, usize::MAX);
    assert!(
        matches!(
            result,
            Err(Error::Purged {
                index: 2,
                first: 5,
                ..
            })
        ),
        "{result:?}"
    );
    let rest = log.read(5..10, usize::MAX).unwrap();
    assert_eq!(rest, log_entries(log.id(), 5..10));
    drop((log, rest, db));
    scenario.teardown();
}
