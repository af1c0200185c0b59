//! Rewrites of the state and of the logs interrupted at every step: after the next start all data exists, and the rewrite is
//! finished.

use bytes::Bytes;
use covey_state::GroupId;
use covey_storage::{Error, LogEntry, RaftDb, RaftDbConfig, StateDb, StateDbConfig};
use fail::FailScenario;
use tempfile::TempDir;

use crate::faults::isolation::passed_in_subprocess;
use crate::storage::sample::{apply, contents, durably, puts};

const GROUPS: [GroupId; 2] = [GroupId::new(5), GroupId::new(6)];
const STEPS: [&str; 3] = ["rewrite::made", "rewrite::moved_aside", "rewrite::moved"];

fn open(directory: &TempDir) -> Result<StateDb, Error> {
    StateDb::open(directory.path(), StateDbConfig::default())
}

#[test]
fn interrupted_state_rewrite_loses_nothing_and_completes_on_restart() {
    if passed_in_subprocess() {
        return;
    }
    for point in STEPS {
        let directory = TempDir::new().unwrap();
        let expected = {
            let db = open(&directory).unwrap();
            for (seed, group) in (1..).zip(GROUPS) {
                apply(&db.group(group), puts(seed, 30), "applied");
            }
            db.rewrite_at_next_start().unwrap();
            GROUPS.map(|group| contents(&db.group(group).read()).unwrap())
        };
        let scenario = FailScenario::setup();
        fail::cfg(point, "1*return").unwrap();
        let failure = open(&directory).err();
        assert!(
            matches!(failure, Some(Error::Injected(at)) if at == point),
            "{point}: {failure:?}"
        );
        fail::remove(point);
        let db = open(&directory).unwrap();
        let actual = GROUPS.map(|group| contents(&db.group(group).read()).unwrap());
        assert!(actual == expected, "{point}");
        for leftover in ["db.rewrite", "db.rewriting", "db.new", "db.old"] {
            assert!(!directory.path().join(leftover).exists(), "{point}: {leftover}");
        }
        // Hold the scenario until here, because the other test uses the same fail points.
        scenario.teardown();
    }
}

#[test]
fn interrupted_log_rewrite_loses_nothing_and_completes_on_restart() {
    if passed_in_subprocess() {
        return;
    }
    for point in STEPS {
        let directory = TempDir::new().unwrap();
        let open = || RaftDb::open(&directory.path().join("raft"), RaftDbConfig::default());
        let entries: Vec<LogEntry> = (0..30)
            .map(|index| LogEntry {
                index,
                bytes: Bytes::from(format!("entry {index}")),
            })
            .collect();
        {
            let db = open().unwrap();
            for group in GROUPS {
                durably(|done| db.group(group).save_vote(Bytes::from_static(b"vote"), done)).unwrap();
                durably(|done| db.group(group).append(entries.clone(), done)).unwrap();
            }
            db.rewrite_at_next_start().unwrap();
        }
        let scenario = FailScenario::setup();
        fail::cfg(point, "1*return").unwrap();
        let failure = open().err();
        assert!(
            matches!(failure, Some(Error::Injected(at)) if at == point),
            "{point}: {failure:?}"
        );
        fail::remove(point);
        let db = open().unwrap();
        for group in GROUPS {
            let log = db.group(group);
            assert_eq!(log.read(0..u64::MAX, usize::MAX).unwrap(), entries, "{point}");
            assert_eq!(log.vote().unwrap().as_deref(), Some(&b"vote"[..]), "{point}");
        }
        for leftover in ["raft.rewrite", "raft.new", "raft.old"] {
            assert!(!directory.path().join(leftover).exists(), "{point}: {leftover}");
        }
        scenario.teardown();
    }
}
