//! Concurrent group writes, which use RocksDB's parallel memtable insert path.

use std::sync::Barrier;

use covey_state::{Change, GroupId, Key, MemoryState, Record};
use covey_storage::{GroupState, StateDb, StateDbConfig};
use tempfile::TempDir;

use crate::storage::sample::{apply, contents, puts};

const GROUPS: u64 = 8;
const BATCHES: u64 = 300;

/// A typical expiry batch: a range delete, with puts before and after the range.
fn changes(batch: u64) -> Vec<Change> {
    let job = |number: u64| Key::Job(format!("job-{number:04}"));
    let mut changes = puts(batch, 2);
    changes.push(Change::Put(job(batch), Record::Number(batch)));
    changes.push(Change::DeleteRange(job(0), job(batch.saturating_sub(2))));
    changes
}

/// Writes all batches and returns the expected state.
fn write(group: &GroupState) -> MemoryState {
    let mut map = MemoryState::default();
    for changes in (0..BATCHES).map(changes) {
        changes.iter().cloned().for_each(|change| map.apply(change));
        apply(group, changes, "applied");
    }
    map
}

#[test]
fn range_delete_during_concurrent_writes_keeps_other_records() {
    let directory = TempDir::new().unwrap();
    let db = StateDb::open(directory.path(), StateDbConfig::default()).unwrap();
    let groups: Vec<GroupState> = (1..=GROUPS).map(|id| db.group(GroupId::new(id))).collect();
    let start = Barrier::new(groups.len());
    let maps: Vec<MemoryState> = std::thread::scope(|threads| {
        let writer = |group| {
            let start = &start;
            threads.spawn(move || {
                start.wait();
                write(group)
            })
        };
        let writers: Vec<_> = groups.iter().map(writer).collect();
        writers.into_iter().map(|writer| writer.join().unwrap()).collect()
    });
    for (group, map) in groups.iter().zip(maps) {
        let found = contents(&group.read()).unwrap();
        assert_eq!(found.len(), map.entries().count(), "records of {}", group.id());
        assert!(found.iter().eq(map.entries()), "records of {}", group.id());
    }
}
