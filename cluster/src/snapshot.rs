//! The snapshots of one group on this node.
//!
//! The state is already durable, so a snapshot only records its last entry. Files are written only when a member needs them, and
//! deleted once unused. Invariant: a node can start without its snapshot files, unless the state has lost their contents; see
//! [`SnapshotStore::discard_outdated`].

mod files;
mod legacy;
mod recovery;

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use covey_state::{GroupId, NodeId};
use covey_storage::{Encryption, GroupLog, GroupState, SnapshotManifest};
use parking_lot::Mutex;

use crate::consensus::{LogId, SnapshotMeta};
use crate::error::Error;
use crate::service::PartialSnapshot;
use crate::stores::corruption::CorruptionTracker;
use files::Source;
use legacy::SavedSnapshot;

pub(crate) use files::{SnapshotData, SnapshotDir, SnapshotFiles};
pub(crate) use recovery::{LogState, Recoveries, progress_timeout};

/// A snapshot with its last log id and membership.
#[derive(Debug, Clone)]
pub(crate) struct GroupSnapshot {
    pub(crate) meta: SnapshotMeta,
    pub(crate) data: SnapshotData,
}

/// A snapshot that another member has begun to send.
#[derive(Debug, Clone)]
pub(crate) struct Offer {
    pub(crate) holder: NodeId,
    pub(crate) meta: SnapshotMeta,
}

/// The number of the next directory. No number is used twice in a process, not even by a store that is opened again, because an
/// earlier holder of a directory deletes it by its path.
static NEXT_DIRECTORY: AtomicU64 = AtomicU64::new(0);

/// The snapshots of one group.
#[derive(Debug)]
pub(crate) struct SnapshotStore {
    path: PathBuf,
    log: GroupLog,
    corruption: CorruptionTracker,
    /// The snapshot that is being sent to members, as long as it is in use.
    outgoing: Mutex<Option<(SnapshotMeta, Weak<Source>)>>,
    /// The members for which the log is retained.
    pub(crate) recoveries: Arc<Recoveries>,
    /// Snapshot files found at startup that are ahead of the state.
    saved: Mutex<Option<SavedSnapshot>>,
    /// The received part of a snapshot whose transfer broke. The lock is held while a snapshot is received.
    pub(crate) partial: tokio::sync::Mutex<Option<PartialSnapshot>>,
}

impl SnapshotStore {
    /// Where the snapshots of a group are, below the host's snapshot directory.
    pub(crate) fn directory(snapshot_dir: &Path, group: GroupId) -> PathBuf {
        snapshot_dir.join(group.to_string())
    }

    /// Finds the saved snapshot and deletes unneeded files. `log` is the group's log, and `corruption` tracks corruption in its
    /// store.
    pub(crate) fn open(
        snapshot_dir: &Path,
        log: GroupLog,
        corruption: CorruptionTracker,
        encryption: &Encryption,
    ) -> Result<Self, Error> {
        let path = Self::directory(snapshot_dir, log.id());
        Ok(Self {
            saved: Mutex::new(legacy::newest(&path, encryption)?),
            path,
            log,
            corruption,
            outgoing: Mutex::default(),
            recoveries: Arc::default(),
            partial: tokio::sync::Mutex::default(),
        })
    }

    /// Discards saved files once the state has reached their last entry. Earlier releases kept such files alongside every state.
    /// Files ahead of the state are kept, since they mean that the state was lost.
    pub(crate) fn discard_outdated(&self, applied: Option<LogId>) {
        let outdated = |saved: &mut SavedSnapshot| saved.snapshot.meta.last_log_id <= applied;
        if let Some(saved) = self.saved.lock().take_if(outdated) {
            saved.files.discard();
        }
    }

    /// The saved snapshot, if it is ahead of the state.
    pub(crate) fn saved(&self) -> Option<GroupSnapshot> {
        self.saved.lock().as_ref().map(|saved| saved.snapshot.clone())
    }

    /// A snapshot of `state`, which has reached `meta`, for a member that needs one. If a snapshot is already being sent to
    /// others, by this node or an earlier leader, and the log still has the entries after it, returns that one.
    pub(crate) fn for_transfer(
        &self,
        meta: SnapshotMeta,
        state: &GroupState,
    ) -> Result<GroupSnapshot, Error> {
        let bounds = self.log.bounds();
        let bounds = bounds.map_err(Error::storage("read the bounds of the log", self.log.id()))?;
        let mut outgoing = self.outgoing.lock();
        let is_continued =
            |meta: &SnapshotMeta| meta.last_log_id.map_or(0, |last| last.index + 1) >= bounds.first_index;
        if let Some(own) = upgrade(outgoing.as_ref()).filter(|it| is_continued(&it.meta)) {
            let Some(Offer { holder, meta }) = own.data.take_offer().filter(|it| is_continued(&it.meta))
            else {
                return Ok(own);
            };
            let data = SnapshotData::held_by(holder, &self.recoveries);
            *outgoing = Some((meta.clone(), data.downgrade()));
            return Ok(GroupSnapshot { meta, data });
        }
        let data = self.capture(state);
        *outgoing = Some((meta.clone(), data.downgrade()));
        Ok(GroupSnapshot { meta, data })
    }

    /// The snapshot that this node has begun to send, as long as it can continue that.
    pub(crate) fn unfinished(&self) -> Option<GroupSnapshot> {
        upgrade(self.outgoing.lock().as_ref()).filter(|it| it.data.can_be_relayed())
    }

    /// A snapshot of the current state.
    pub(crate) fn capture(&self, state: &GroupState) -> SnapshotData {
        SnapshotData::from_state(state, &self.path, &self.corruption, &self.recoveries)
    }

    /// The last entry in the snapshot that is being sent to a member, which will need the entries after it from the log.
    pub(crate) fn outgoing_index(&self) -> Option<u64> {
        let outgoing = self.outgoing.lock();
        let (meta, source) = outgoing.as_ref()?;
        (source.strong_count() > 0).then(|| meta.last_log_id.map_or(0, |last| last.index))
    }

    /// A new directory, which is deleted when the last holder drops it.
    pub(crate) fn scratch(&self) -> Result<SnapshotDir, Error> {
        scratch(&self.path)
    }
}

/// The outgoing snapshot, if it is in use and valid.
fn upgrade(outgoing: Option<&(SnapshotMeta, Weak<Source>)>) -> Option<GroupSnapshot> {
    let (meta, source) = outgoing?;
    let data = SnapshotData::from_source(source.upgrade()?);
    let meta = meta.clone();
    (!data.is_invalid()).then_some(GroupSnapshot { meta, data })
}

/// A new directory in `path`.
fn scratch(path: &Path) -> Result<SnapshotDir, Error> {
    covey_private::create_dir(path).map_err(Error::file("create directory", path))?;
    loop {
        let directory = path.join(NEXT_DIRECTORY.fetch_add(1, Ordering::Relaxed).to_string());
        match fs::create_dir(&directory) {
            Ok(()) => return Ok(SnapshotDir::new(directory)),
            Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => {}
            Err(error) => return Err(Error::file("create directory", &directory)(error)),
        }
    }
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
