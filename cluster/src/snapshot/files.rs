//! The files of a snapshot: written on demand, one after the other and at a bounded rate, and deleted when their last holder
//! drops them.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Weak};

use covey_state::NodeId;
use covey_storage::{Export, GroupState, GroupView, SnapshotManifest};
use parking_lot::Mutex;

use super::{Offer, Recoveries};
use crate::blocking::{blocking_in_bulk, spawn_detached};
use crate::error::Error;
use crate::stores::corruption::CorruptionTracker;
use crate::throttle::ByteThrottle;

/// A snapshot is no longer offered after this many relays have failed, because its holder may be unable to reach the member.
const FAILED_RELAYS_MAX: u32 = 3;

/// The consensus library's snapshot data: a view of a state, or the files that were written from one. Clones share it.
#[derive(Debug, Clone)]
pub(crate) struct SnapshotData(Arc<Source>);

/// Where the files of a snapshot come from.
pub(crate) struct Source {
    progress: Mutex<ExportProgress>,
    invalid: AtomicBool,
    /// Tracks corruption in the source state.
    corruption: CorruptionTracker,
    /// The recovering members of the source group.
    recoveries: Arc<Recoveries>,
    /// The earlier leader that has the files, if this node has adopted its snapshot.
    holder: Option<NodeId>,
    /// Whether the other members have been asked for theirs, and the one that may replace this one.
    has_asked: AtomicBool,
    offer: Mutex<Option<Offer>>,
    /// Whether any of the files is written.
    has_files: AtomicBool,
    failed_relays: AtomicU32,
}

/// Progress in writing the files. A step that fails leaves it as it was.
enum ExportProgress {
    /// The files have not been requested yet.
    Pending {
        state: GroupState,
        view: GroupView,
        /// Where the snapshots of the group are.
        path: PathBuf,
    },
    /// Some files are written.
    Running(Box<Export>, SnapshotDir),
    /// All files are written.
    Complete(SnapshotFiles),
    /// A step has panicked, or another node has the files.
    Impossible,
}

/// The files of a snapshot, which stay as long as this value does. Clones share them.
#[derive(Debug, Clone)]
pub(crate) struct SnapshotFiles {
    pub(crate) manifest: Arc<SnapshotManifest>,
    dir: Arc<SnapshotDir>,
}

/// A directory that is deleted when this value is dropped.
#[derive(Debug)]
pub(crate) struct SnapshotDir {
    path: PathBuf,
    /// The directory existed when the node started, and may be needed at the next start, so it is not deleted.
    retain: AtomicBool,
}

impl std::fmt::Debug for Source {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Source").finish_non_exhaustive()
    }
}

impl SnapshotData {
    /// A snapshot of the current state, whose files will be written under `path`.
    pub(super) fn from_state(
        state: &GroupState,
        path: &Path,
        corruption: &CorruptionTracker,
        recoveries: &Arc<Recoveries>,
    ) -> Self {
        let progress = ExportProgress::Pending {
            view: state.read(),
            state: state.clone(),
            path: path.to_owned(),
        };
        Self::new(progress, corruption.clone(), Arc::clone(recoveries), None)
    }

    /// A snapshot that another member sends.
    pub(super) fn held_by(holder: NodeId, recoveries: &Arc<Recoveries>) -> Self {
        let corruption = CorruptionTracker::default();
        Self::new(
            ExportProgress::Impossible,
            corruption,
            Arc::clone(recoveries),
            Some(holder),
        )
    }

    /// A snapshot whose files exist.
    pub(crate) fn from_files(files: SnapshotFiles) -> Self {
        Self::new(
            ExportProgress::Complete(files),
            CorruptionTracker::default(),
            Arc::default(),
            None,
        )
    }

    pub(super) fn from_source(source: Arc<Source>) -> Self {
        Self(source)
    }

    fn new(
        progress: ExportProgress,
        corruption: CorruptionTracker,
        recoveries: Arc<Recoveries>,
        holder: Option<NodeId>,
    ) -> Self {
        Self(Arc::new(Source {
            progress: Mutex::new(progress),
            invalid: AtomicBool::new(false),
            corruption,
            recoveries,
            holder,
            has_asked: AtomicBool::new(false),
            offer: Mutex::default(),
            has_files: AtomicBool::new(false),
            failed_relays: AtomicU32::new(0),
        }))
    }

    /// The member that sends it; `None` for this node.
    pub(crate) fn holder(&self) -> Option<NodeId> {
        self.0.holder
    }

    /// Whether to ask the other members for a snapshot that they have begun. This is true once, before the export.
    pub(crate) fn should_find_offer(&self) -> bool {
        self.0.holder.is_none() && !self.0.has_asked.swap(true, Ordering::Relaxed)
    }

    /// Proposes a replacement for the next attempt.
    pub(crate) fn set_offer(&self, offer: Offer) {
        *self.0.offer.lock() = Some(offer);
    }

    pub(super) fn take_offer(&self) -> Option<Offer> {
        self.0.offer.lock().take()
    }

    pub(super) fn can_be_relayed(&self) -> bool {
        self.0.has_files.load(Ordering::Relaxed)
            && self.0.failed_relays.load(Ordering::Relaxed) < FAILED_RELAYS_MAX
    }

    pub(crate) fn record_failed_relay(&self) {
        self.0.failed_relays.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn downgrade(&self) -> Weak<Source> {
        Arc::downgrade(&self.0)
    }

    /// The recovering members of the group.
    pub(crate) fn recoveries(&self) -> &Recoveries {
        &self.0.recoveries
    }

    /// Returns the files; writes them first, at `bytes_per_second` or less, if they do not exist. If a caller gives up waiting,
    /// the next one continues from there. Reports the size of each written file.
    pub(crate) async fn files(
        &self,
        bytes_per_second: u64,
        bulk: Option<&crate::BulkThreads>,
        on_written: impl Fn(u64) + Send,
    ) -> Result<SnapshotFiles, Error> {
        let mut throttle = ByteThrottle::new(bytes_per_second);
        loop {
            let source = Arc::clone(&self.0);
            let step = blocking_in_bulk(bulk, move || source.step()).await;
            let step = step.map_err(|panic| Error::decode("snapshot", panic))?;
            match step.inspect_err(|error| self.0.corruption.record_cause(error))? {
                Step::Written(bytes) => {
                    self.0.has_files.fetch_or(bytes > 0, Ordering::Relaxed);
                    on_written(bytes);
                    throttle.consume(bytes).await;
                }
                Step::Complete(files) => return Ok(files),
            }
        }
    }

    /// Records that a file is corrupt or the log after the snapshot is gone, so that it is not sent again.
    pub(crate) fn invalidate(&self) {
        self.0.invalid.store(true, Ordering::Relaxed);
    }

    /// Whether it must not be sent again.
    pub(crate) fn is_invalid(&self) -> bool {
        self.0.invalid.load(Ordering::Relaxed)
    }
}

/// The result of a step.
enum Step {
    Written(u64),
    Complete(SnapshotFiles),
}

impl Source {
    /// Writes the next file, or finishes the export.
    fn step(&self) -> Result<Step, Error> {
        let mut progress = self.progress.lock();
        let (next, step) = match std::mem::replace(&mut *progress, ExportProgress::Impossible) {
            ExportProgress::Pending { state, view, path } => begin(state, view, path),
            ExportProgress::Running(export, dir) => write(export, dir),
            ExportProgress::Complete(files) => {
                (ExportProgress::Complete(files.clone()), Ok(Step::Complete(files)))
            }
            ExportProgress::Impossible => {
                self.invalid.store(true, Ordering::Relaxed);
                let panicked = Error::decode("snapshot", "its files could not be written");
                (ExportProgress::Impossible, Err(panicked))
            }
        };
        *progress = next;
        step
    }
}

fn begin(state: GroupState, view: GroupView, path: PathBuf) -> (ExportProgress, Result<Step, Error>) {
    let started = super::scratch(&path).and_then(|dir| {
        let export = state.begin_export(view.clone(), dir.path());
        let export = export.map_err(Error::storage("export the state", state.id()))?;
        Ok((export, dir))
    });
    match started {
        Ok((export, dir)) => (
            ExportProgress::Running(Box::new(export), dir),
            Ok(Step::Written(0)),
        ),
        Err(error) => (ExportProgress::Pending { state, view, path }, Err(error)),
    }
}

fn write(mut export: Box<Export>, dir: SnapshotDir) -> (ExportProgress, Result<Step, Error>) {
    let group = export.group();
    let failed = |error| Err(Error::storage("export the state", group)(error));
    match export.step() {
        Ok(Some(bytes)) => return (ExportProgress::Running(export, dir), Ok(Step::Written(bytes))),
        Err(error) => return (ExportProgress::Running(export, dir), failed(error)),
        Ok(None) => {}
    }
    match export.finish() {
        Ok(manifest) => {
            fail::fail_point!("snapshot::exported");
            let files = SnapshotFiles::new(manifest, dir);
            (ExportProgress::Complete(files.clone()), Ok(Step::Complete(files)))
        }
        Err(error) => (ExportProgress::Running(export, dir), failed(error)),
    }
}

impl SnapshotFiles {
    pub(crate) fn new(manifest: SnapshotManifest, dir: SnapshotDir) -> Self {
        Self {
            manifest: Arc::new(manifest),
            dir: Arc::new(dir),
        }
    }

    /// Where the files are.
    pub(crate) fn path(&self) -> &Path {
        self.dir.path()
    }

    /// Marks files found at startup for deletion when their last holder drops them.
    pub(super) fn discard(&self) {
        self.dir.retain.store(false, Ordering::Relaxed);
    }
}

impl SnapshotDir {
    pub(super) fn new(path: PathBuf) -> Self {
        Self {
            path,
            retain: AtomicBool::new(false),
        }
    }

    /// A directory that stays until it is discarded.
    pub(super) fn retained(path: PathBuf) -> Self {
        Self {
            path,
            retain: AtomicBool::new(true),
        }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }
}

impl Drop for SnapshotDir {
    fn drop(&mut self) {
        if self.retain.load(Ordering::Relaxed) {
            return;
        }
        let path = std::mem::take(&mut self.path);
        // The last holder may be a task that must not wait for the disk.
        spawn_detached(move || match fs::remove_dir_all(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(path = %path.display(), %error, "an old snapshot could not be removed");
            }
            _ => {}
        });
    }
}
