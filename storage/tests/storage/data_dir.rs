//! A test data directory with data in every store.

use std::fs;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use covey_state::{Digest, GroupId};
use covey_storage::{
    ArtifactStore, Encryption, Error, OperatorKey, RaftDb, RaftDbConfig, StateDb, StateDbConfig, unlock,
};
use tempfile::TempDir;

use crate::storage::sample::{apply, contents, durably, log_entries, noise, puts};

const GROUP: GroupId = GroupId::new(4);
const STORES: [&str; 4] = ["raft", "state", "artifacts", "snapshots"];

pub(crate) fn key(byte: u8) -> OperatorKey {
    let mut keys = OperatorKey::parse_all(&hex::encode([byte; 32])).unwrap();
    keys.remove(0)
}

/// The directory.
pub(crate) struct DataDir(TempDir);

impl DataDir {
    pub(crate) fn new() -> Self {
        Self(TempDir::new().unwrap())
    }

    pub(crate) fn path(&self, part: &str) -> PathBuf {
        self.0.path().join(part)
    }

    pub(crate) fn unlock(&self, keys: &[OperatorKey]) -> Result<Encryption, Error> {
        unlock(self.0.path(), &STORES, keys)
    }

    pub(crate) fn raftdb(&self, encryption: &Encryption) -> Result<RaftDb, Error> {
        let config = RaftDbConfig {
            encryption: encryption.clone(),
            ..RaftDbConfig::default()
        };
        RaftDb::open(&self.path("raft"), config)
    }

    pub(crate) fn statedb(&self, encryption: &Encryption) -> Result<StateDb, Error> {
        let config = StateDbConfig {
            encryption: encryption.clone(),
            ..StateDbConfig::default()
        };
        StateDb::open(&self.path("state"), config)
    }

    pub(crate) fn artifacts(&self, encryption: &Encryption) -> ArtifactStore {
        ArtifactStore::open_with(&self.path("artifacts"), encryption.clone()).unwrap()
    }

    /// Writes sample data into every store.
    pub(crate) fn fill(&self, encryption: &Encryption) {
        let log = self.raftdb(encryption).unwrap().group(GROUP);
        durably(|done| log.save_vote(Bytes::from_static(b"vote"), done)).unwrap();
        durably(|done| log.append(log_entries(GROUP, 0..20), done)).unwrap();
        let state = self.statedb(encryption).unwrap();
        apply(&state.group(GROUP), puts(3, 30), "applied");
        state.flush().unwrap();
        state.group(GROUP).export(&self.path("snapshots/4/0")).unwrap();
        self.artifacts(encryption).put(&chunk()).unwrap();
    }

    /// Asserts that all data is present. Opening the databases also flushes their WALs to tables.
    pub(crate) fn assert_intact(&self, encryption: &Encryption) {
        let log = self.raftdb(encryption).unwrap().group(GROUP);
        assert_eq!(log.vote().unwrap().as_deref(), Some(&b"vote"[..]));
        assert_eq!(log.read(0..20, usize::MAX).unwrap(), log_entries(GROUP, 0..20));
        let state = self.statedb(encryption).unwrap().group(GROUP);
        assert_eq!(state.applied().unwrap().as_deref(), Some(&b"applied"[..]));
        assert_eq!(contents(&state.read()).unwrap().len(), puts(3, 30).len());
        assert_eq!(
            self.artifacts(encryption).get(Digest::of(&chunk())).unwrap(),
            chunk()
        );
    }

    /// The sample values that appear on disk in plaintext.
    pub(crate) fn plaintext_values(&self) -> Vec<&'static str> {
        let values = [
            ("log entry", noise(GROUP, 5, 100)),
            ("vote", Bytes::from_static(b"vote")),
            ("row", Bytes::from_static(b"text of row 3003")),
            ("name", Bytes::from_static(b"model-7-3")),
            ("artifact", chunk().slice(1_000..1_040)),
        ];
        let files = files_below(self.0.path());
        let files: Vec<Vec<u8>> = files.iter().map(|path| fs::read(path).unwrap()).collect();
        let found = values.iter().filter(|(_, value)| {
            let holds = |file: &Vec<u8>| file.windows(value.len()).any(|window| window == *value);
            files.iter().any(holds)
        });
        found.map(|(name, _)| *name).collect()
    }
}

fn chunk() -> Bytes {
    noise(GROUP, 99, 150_000)
}

/// Lists files recursively.
pub(crate) fn files_below(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).unwrap();
    let paths = entries.map(|entry| entry.unwrap().path());
    let mut files: Vec<PathBuf> = paths
        .flat_map(|path| if path.is_dir() { files_below(&path) } else { vec![path] })
        .collect();
    files.sort();
    files
}
