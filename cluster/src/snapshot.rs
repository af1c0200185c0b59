//! The snapshots of one group on this node.
//!
//! The state is already durable, so a snapshot only records its last entry. Files are written only when a member needs them, and
//! deleted once unused. Invariant: a node can start without its snapshot files, unless the state has lost their contents; see
//! [`SnapshotStore::settle`].

mod earlier;
mod files;

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError, Weak};

use bytes::Bytes;
use covey_state::GroupId;
use covey_storage::{Encryption, GroupLog, GroupState, SnapshotManifest};

use crate::consensus::{LogId, SnapshotMeta};
use crate::damage::Damage;
use crate::error::Error;
use crate::service::Partial;
use earlier::Saved;
use files::Source;

pub(crate) use files::{SnapshotData, SnapshotDir, SnapshotFiles};

/// A snapshot with its last log id and membership.
#[derive(Debug, Clone)]
pub(crate) struct Taken {
    pub(crate) meta: SnapshotMeta,
    pub(crate) data: SnapshotData,
}

/// The number of the next directory. No number is used twice in a process, not even by a store that is opened again, because an
/// earlier holder of a directory deletes it by its path.
static NEXT: AtomicU64 = AtomicU64::new(0);

/// The snapshots of one group.
#[derive(Debug)]
pub(crate) struct SnapshotStore {
    path: PathBuf,
    log: GroupLog,
    damage: Damage,
    /// The snapshot that is being sent to members, as long as it is in use.
    lent: Mutex<Option<(SnapshotMeta, Weak<Source>)>>,
    /// Snapshot files found at startup that are ahead of the state.
    saved: Mutex<Option<Saved>>,
    /// The received part of a snapshot whose transfer broke. The lock is held while a snapshot is received.
    pub(crate) partial: tokio::sync::Mutex<Option<Partial>>,
}

impl SnapshotStore {
    /// Where the snapshots of a group are, below the host's snapshot directory.
    pub(crate) fn directory(snapshot_dir: &Path, group: GroupId) -> PathBuf {
        snapshot_dir.join(group.to_string())
    }

    /// Finds the saved snapshot and deletes unneeded files. `log` is the group's log, and `damage` tracks corruption in its
    /// store.
    pub(crate) fn open(
        snapshot_dir: &Path,
        log: GroupLog,
        damage: Damage,
        encryption: &Encryption,
    ) -> Result<Self, Error> {
        let path = Self::directory(snapshot_dir, log.id());
        Ok(Self {
            saved: Mutex::new(earlier::newest(&path, encryption)?),
            path,
            log,
            damage,
            lent: Mutex::default(),
            partial: tokio::sync::Mutex::default(),
        })
    }

    /// Discards saved files once the state has reached their last entry. Earlier releases kept such files alongside every state.
    /// Files ahead of the state are kept, since they mean that the state was lost.
    pub(crate) fn settle(&self, applied: Option<LogId>) {
        let outdated = |saved: &mut Saved| saved.taken.meta.last_log_id <= applied;
        if let Some(saved) = lock(&self.saved).take_if(outdated) {
            saved.files.discard();
        }
    }

    /// The saved snapshot, if it is ahead of the state.
    pub(crate) fn saved(&self) -> Option<Taken> {
        lock(&self.saved).as_ref().map(|saved| saved.taken.clone())
    }

    /// A snapshot of `state`, which has reached `meta`, for a member that needs one. If a snapshot is already being sent to
    /// others, and the log still has the entries after it, returns that one.
    pub(crate) fn lend(&self, meta: SnapshotMeta, state: &GroupState) -> Result<Taken, Error> {
        let bounds = self.log.bounds();
        let bounds = bounds.map_err(Error::storage("read the bounds of the log", self.log.id()))?;
        let mut lent = lock(&self.lent);
        let useful = lent.as_ref().and_then(|(meta, source)| {
            let end = meta.last_log_id.map_or(0, |last| last.index + 1);
            let data = SnapshotData::of(source.upgrade()?);
            let taken = Taken {
                meta: meta.clone(),
                data,
            };
            (end >= bounds.first_index && !taken.data.is_spoiled()).then_some(taken)
        });
        if let Some(taken) = useful {
            return Ok(taken);
        }
        let data = self.now(state);
        *lent = Some((meta.clone(), data.downgrade()));
        Ok(Taken { meta, data })
    }

    /// A snapshot of the current state.
    pub(crate) fn now(&self, state: &GroupState) -> SnapshotData {
        SnapshotData::of_state(state, &self.path, &self.damage)
    }

    /// The last entry in the snapshot that is being sent to a member, which will need the entries after it from the log.
    pub(crate) fn lent(&self) -> Option<u64> {
        let lent = lock(&self.lent);
        let (meta, source) = lent.as_ref()?;
        (source.strong_count() > 0).then(|| meta.last_log_id.map_or(0, |last| last.index))
    }

    /// A new directory, which is deleted when the last holder drops it.
    pub(crate) fn scratch(&self) -> Result<SnapshotDir, Error> {
        scratch(&self.path)
    }
}

/// A new directory in `path`.
fn scratch(path: &Path) -> Result<SnapshotDir, Error> {
    fs::create_dir_all(path).map_err(Error::file("create directory", path))?;
    loop {
        let directory = path.join(NEXT.fetch_add(1, Ordering::Relaxed).to_string());
        match fs::create_dir(&directory) {
            Ok(()) => return Ok(SnapshotDir::new(directory)),
            Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => {}
            Err(error) => return Err(Error::file("create directory", &directory)(error)),
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The manifest as bytes, for a record on disk or on the wire.
pub(crate) fn encode_manifest(manifest: &SnapshotManifest) -> Bytes {
    postcard::to_stdvec(manifest)
        .expect("a manifest holds only types that postcard can write")
        .into()
}

/// The manifest of a record.
pub(crate) fn decode_manifest(bytes: &Bytes) -> Result<SnapshotManifest, Error> {
    postcard::from_bytes(bytes).map_err(|error| Error::decode("snapshot manifest", error))
}
