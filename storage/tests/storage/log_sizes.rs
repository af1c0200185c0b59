//! Log size estimates and purge indexes.

use bytes::Bytes;
use covey_state::GroupId;
use covey_storage::{LogEntry, RaftDb, RaftDbConfig};
use tempfile::TempDir;

use crate::storage::sample::{durably, noise};

#[test]
fn purge_index_is_available_before_and_after_reopen() {
    const MEBIBYTE: u64 = 1 << 20;
    let directory = TempDir::new().unwrap();
    let id = GroupId::new(1);
    let entry = |index| LogEntry {
        index,
        // It does not compress, so it has the same size on disk as in memory.
        bytes: noise(id, index, 1 << 20),
    };
    let mut db = RaftDb::open(directory.path(), RaftDbConfig::default()).unwrap();
    durably(|done| db.group(id).append((0..24).map(entry).collect(), done)).unwrap();
    for reopened in [false, true] {
        if reopened {
            drop(db);
            db = RaftDb::open(directory.path(), RaftDbConfig::default()).unwrap();
        }
        let log = db.group(id);
        assert!(
            log.bytes().abs_diff(24 * MEBIBYTE) < 2 * MEBIBYTE,
            "{}",
            log.bytes()
        );
        assert_eq!(log.purge_index(u64::MAX), None);
        let through = log.purge_index(10 * MEBIBYTE).unwrap();
        // A recovered log has coarser segments.
        assert!((13..=17).contains(&through), "{through}");
        assert_eq!(db.sizes(), [(id, log.bytes())]);
    }
    durably(|done| db.group(id).purge(19, Bytes::new(), done)).unwrap();
    assert!(db.group(id).bytes() <= 8 * MEBIBYTE, "{}", db.group(id).bytes());
}
