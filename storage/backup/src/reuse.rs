//! Decides which stored blobs a new backup may reuse without reading them.
//!
//! On a disk, it reads every one. In a bucket, that would transfer the whole backup, and the store checks its own checksums. So it
//! trusts the blobs of the newest backup that have not changed since, unless a verification has failed.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use crate::store::{PendingFile, Store};
use crate::{Backup, BackupError, MANIFEST};

/// The file that a failed verification leaves in the directory of the backups.
const CORRUPTION_FOUND: &str = "corruption-found";

impl Backup {
    /// Makes the next backup read all that it reuses. A reader may not be allowed to write that.
    pub(crate) fn note_corruption(&self) {
        if let Store::Bucket(..) = self.store {
            let _ = self
                .store
                .create(&self.root.join(CORRUPTION_FOUND))
                .and_then(PendingFile::finish);
        }
    }

    /// The paths of its blobs that a new backup trusts.
    pub(crate) fn trusted_blobs(&self) -> Result<BTreeSet<PathBuf>, BackupError> {
        if matches!(self.store, Store::Disk) || is_corruption_noted(&self.store, &self.root)? {
            return Ok(BTreeSet::new());
        }
        let listed = self.store.files(&self.root)?.into_iter();
        let modified: BTreeMap<_, _> = listed.map(|(path, _, at)| (path, at)).collect();
        let published = modified.get(&self.root.join(&self.name).join(MANIFEST));
        let is_unchanged = |path: &PathBuf| modified.get(path).is_some_and(|at| Some(at) <= published);
        Ok(self.shared_paths().filter(is_unchanged).collect())
    }
}

/// Whether a verification has failed since the last backup.
pub(crate) fn is_corruption_noted(store: &Store, root: &Path) -> Result<bool, BackupError> {
    store.exists(&root.join(CORRUPTION_FOUND))
}

/// Records that the newest backup has checked all that it reuses.
pub(crate) fn clear_corruption_note(store: &Store, root: &Path) -> Result<(), BackupError> {
    store.remove(&root.join(CORRUPTION_FOUND))
}
