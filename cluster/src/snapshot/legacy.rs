//! Finds the snapshots that earlier releases saved. Releases up to 0.1.0 kept a second copy of every state as files; a copy is
//! valid only with its record, which was written last.

use std::fs;
use std::io;
use std::path::Path;

use bytes::Bytes;
use covey_storage::Encryption;

use super::{GroupSnapshot, SnapshotData, SnapshotDir, SnapshotFiles, decode_manifest};
use crate::codec;
use crate::error::Error;

/// The file that marks a directory as a valid snapshot.
const RECORD: &str = "record";

/// A snapshot found at startup.
#[derive(Debug)]
pub(super) struct SavedSnapshot {
    pub(super) snapshot: GroupSnapshot,
    pub(super) files: SnapshotFiles,
}

/// The newest snapshot in a directory, if there is one; everything else in it is deleted.
pub(super) fn newest(path: &Path, encryption: &Encryption) -> Result<Option<SavedSnapshot>, Error> {
    let entries = match fs::read_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        entries => entries.map_err(Error::file("list directory", path))?,
    };
    let mut newest: Option<SavedSnapshot> = None;
    for entry in entries {
        let directory = entry.map_err(Error::file("list directory", path))?.path();
        let saved = match load(&directory, encryption) {
            Ok(saved) => saved,
            Err(error) => {
                tracing::info!(path = %directory.display(), %error, "removing an unfinished snapshot");
                drop(SnapshotDir::new(directory));
                continue;
            }
        };
        let older = match &newest {
            Some(best) if best.snapshot.meta.last_log_id >= saved.snapshot.meta.last_log_id => Some(saved),
            _ => newest.replace(saved),
        };
        older.inspect(|older| older.files.discard());
    }
    if newest.is_none() {
        // The directory is created again when it is needed. If old files in it are still being deleted, the next start removes
        // it.
        let _ = fs::remove_dir(path);
    }
    Ok(newest)
}

fn load(directory: &Path, encryption: &Encryption) -> Result<SavedSnapshot, Error> {
    let path = directory.join(RECORD);
    let bytes = encryption.read(&path).map_err(Error::file("read", &path))?;
    let record = codec::load_snapshot_record(&Bytes::from(bytes))?;
    let (meta, manifest) = codec::snapshot_record_from(record)?;
    let dir = SnapshotDir::retained(directory.to_owned());
    let files = SnapshotFiles::new(decode_manifest(&manifest)?, dir);
    let data = SnapshotData::from_files(files.clone());
    Ok(SavedSnapshot {
        snapshot: GroupSnapshot { meta, data },
        files,
    })
}

#[cfg(test)]
mod tests {
    use covey_state::GroupId;
    use covey_storage::{RaftDb, RaftDbConfig, StateDb, StateDbConfig};

    use super::super::{SnapshotStore, encode_manifest};
    use super::*;
    use crate::consensus::{LeaderId, LogId, SnapshotMeta, StoredMembership};
    use crate::stores::corruption::CorruptionTracker;

    const GROUP: GroupId = GroupId::new(7);

    fn entry(index: u64) -> LogId {
        LogId::new(LeaderId { term: 1, node_id: 1 }, index)
    }

    /// Saves a snapshot up to entry `index`, as release 77fd508 did.
    fn save_legacy(state: &covey_storage::GroupState, directory: &Path, index: u64) {
        let manifest = state.export(directory).unwrap();
        let meta = SnapshotMeta {
            last_log_id: Some(entry(index)),
            last_membership: StoredMembership::default(),
        };
        let record = codec::snapshot_record(&meta, encode_manifest(&manifest));
        fs::write(directory.join(RECORD), codec::store_snapshot_record(&record)).unwrap();
    }

    #[test]
    fn legacy_snapshot_is_deleted_unless_ahead_of_state() {
        let dir = tempfile::tempdir().unwrap();
        let raftdb = RaftDb::open(&dir.path().join("raft"), RaftDbConfig::default()).unwrap();
        let statedb = StateDb::open(&dir.path().join("state"), StateDbConfig::default()).unwrap();
        let snapshots = dir.path().join("snapshots");
        let path = SnapshotStore::directory(&snapshots, GROUP);
        for (name, index) in [("0", 40), ("1", 90)] {
            save_legacy(&statedb.group(GROUP), &path.join(name), index);
        }
        fs::create_dir(path.join("2")).unwrap();
        let open = || {
            SnapshotStore::open(
                &snapshots,
                raftdb.group(GROUP),
                CorruptionTracker::default(),
                &Encryption::default(),
            )
            .unwrap()
        };
        let remaining = || {
            let entries = fs::read_dir(&path).unwrap();
            let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
            names.collect::<Vec<_>>()
        };
        // The state ends earlier, so the newest copy stays, also after a second start.
        for _ in 0..2 {
            let store = open();
            store.discard_outdated(Some(entry(89)));
            assert_eq!(store.saved().unwrap().meta.last_log_id, Some(entry(90)));
            drop(store);
            assert_eq!(remaining(), ["1"]);
        }
        let store = open();
        store.discard_outdated(Some(entry(90)));
        assert!(store.saved().is_none());
        assert!(remaining().is_empty());
    }
}
