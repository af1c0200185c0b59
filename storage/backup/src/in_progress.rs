//! Marks the backups that are being written, so that a removal keeps the blobs that they may reuse.
//!
//! A writer shows that it is alive by a file lock on a disk, and by rewriting its marker in a bucket.
//!
//! Invariant: a backup whose mark was removed never completes, so mistaking a writer for dead only fails its backup.

use std::fs::{self, File, TryLockError};
use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::{Duration, SystemTime};

use crate::store::{PendingFile, Store, pending_path};
use crate::{BackupError, UNFINISHED};

/// The file in the directory of a backup in progress. Object stores have no empty directories.
pub(crate) const IN_PROGRESS_MARKER: &str = "begun";
/// How often a writer rewrites its marker in a bucket.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(20);
/// The age at which a marker in a bucket belongs to a dead writer.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(5 * 60);
/// The same for the mark of release 0.3 or earlier, which neither locks nor rewrites it.
const UNTENDED_TIMEOUT: Duration = Duration::from_secs(24 * 3_600);

/// Shows that a backup's writer is alive, until it is dropped.
pub struct InProgress {
    _lock: Option<File>,
    heartbeat: Option<(Sender<()>, JoinHandle<()>)>,
}

impl Drop for InProgress {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.heartbeat.take() {
            drop(stop);
            // The thread has nothing to report.
            let _ = thread.join();
        }
    }
}

impl Store {
    /// Marks a backup as in progress.
    pub fn begin(&self, backup: &Path) -> Result<InProgress, BackupError> {
        let directory = pending_path(backup);
        let marker = directory.join(IN_PROGRESS_MARKER);
        let begin = || -> std::io::Result<InProgress> {
            if let Self::Bucket(..) = self {
                self.beat(&marker)?;
                let heartbeat = Some(self.start_heartbeat(&marker));
                return Ok(InProgress {
                    _lock: None,
                    heartbeat,
                });
            }
            covey_private::create_dir(&directory)?;
            let unlocked = marker.with_extension("new");
            let file = File::create(&unlocked)?;
            // Without locks, the age of the directory counts.
            if file.lock().is_ok() {
                fs::rename(unlocked, &marker)?;
            }
            Ok(InProgress {
                _lock: Some(file),
                heartbeat: None,
            })
        };
        begin().map_err(|error| self.io_error(&directory, &error))
    }

    /// Writes a marker. It is not empty, unlike that of earlier releases.
    fn beat(&self, marker: &Path) -> std::io::Result<()> {
        let mut file: PendingFile = self.create(marker)?;
        std::io::Write::write_all(&mut file, b"in progress\n")?;
        file.finish()
    }

    fn start_heartbeat(&self, marker: &Path) -> (Sender<()>, JoinHandle<()>) {
        let store = self.clone();
        let marker = marker.to_owned();
        let (stop, stopped) = mpsc::channel();
        let thread = std::thread::spawn(move || {
            while stopped.recv_timeout(HEARTBEAT_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                if store.exists(&marker) == Ok(true) {
                    // The next one may succeed.
                    let _ = store.beat(&marker);
                }
            }
        });
        (stop, thread)
    }

    /// Removes the mark of [`Self::begin`], so that the backup can no longer be completed.
    pub(crate) fn abandon(&self, backup: &Path) -> Result<(), BackupError> {
        let directory = pending_path(backup);
        if self.is_unfinished(&directory)? {
            match self {
                Self::Disk => {
                    fs::remove_dir_all(&directory).map_err(|error| self.io_error(&directory, &error))?
                }
                Self::Bucket(..) => self.remove(&directory.join(IN_PROGRESS_MARKER))?,
            }
        }
        self.remove_empty_directory(&directory);
        Ok(())
    }

    /// Whether this directory belongs to an incomplete backup. Some object stores keep listing empty prefixes.
    pub(crate) fn is_unfinished(&self, directory: &Path) -> Result<bool, BackupError> {
        match self {
            _ if !directory.to_string_lossy().ends_with(UNFINISHED) => Ok(false),
            Self::Disk => self.exists(directory),
            Self::Bucket(..) => self.exists(&directory.join(IN_PROGRESS_MARKER)),
        }
    }

    /// Abandons the backups in `root` whose writers have died, and returns the name of one that is still being written.
    pub(crate) fn abandon_dead(&self, root: &Path) -> Result<Option<String>, BackupError> {
        let mut alive = None;
        for directory in self.directories(root)? {
            let Some(name) = directory.strip_suffix(UNFINISHED) else {
                continue;
            };
            if self.has_writer(&root.join(&directory))? {
                alive = Some(name.to_owned());
            } else {
                self.abandon(&root.join(name))?
            }
        }
        Ok(alive)
    }

    fn has_writer(&self, directory: &Path) -> Result<bool, BackupError> {
        let is_within = |modified: SystemTime, limit| modified.elapsed().unwrap_or_default() < limit;
        if let Self::Bucket(..) = self {
            let limit = |bytes| {
                if bytes == 0 { UNTENDED_TIMEOUT } else { HEARTBEAT_TIMEOUT }
            };
            return Ok(self
                .files(directory)?
                .iter()
                .any(|(_, bytes, at)| is_within(*at, limit(*bytes))));
        }
        let marker = File::options()
            .write(true)
            .open(directory.join(IN_PROGRESS_MARKER));
        Ok(match marker.map(|file| file.try_lock()) {
            Ok(Ok(())) => false,
            Ok(Err(TryLockError::WouldBlock)) => true,
            Ok(Err(TryLockError::Error(_))) | Err(_) => {
                let modified = fs::metadata(directory).and_then(|it| it.modified());
                modified.is_ok_and(|at| is_within(at, UNTENDED_TIMEOUT))
            }
        })
    }
}
