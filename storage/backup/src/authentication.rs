//! Authenticates the manifests of encrypted backups.
//!
//! The MAC covers every field of the manifest, and so the backup's original name, the hashes of all files and log pages and the
//! range of its restore points. Release 0.2 ignores it.
//!
//! Invariant: removing the MAC does not turn a backup into one of release 0.2, because its group chunks are marked
//! (`encryption.rs`) and cannot be read through a manifest without a MAC.

use std::io::{self, Read as _};

use covey_state::{ClusterFeature, ClusterVersion};

use crate::encryption::{Keys, MacRemoved};
use crate::{Backup, BackupError, Manifest, stored_file};

/// What is known about the origin of a manifest that is not evidently forged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Authenticity {
    /// A holder of the key wrote it.
    Authenticated,
    /// It has a MAC whose key was not given.
    Unchecked,
    /// It has no MAC, because the backup is not encrypted or is from release 0.2.
    Unauthenticated,
}

impl Backup {
    /// Checks the manifest with these keys. Fails if it was modified.
    pub fn authenticate(&self, keys: &Keys) -> Result<Authenticity, BackupError> {
        let forged = |reason: &str| {
            BackupError::rejected(
                format!(
                    "the manifest of backup `{}` failed authentication: {reason}",
                    self.name
                ),
                "restore its original `backup.json`, or use another backup",
            )
        };
        match (&self.manifest.key, &self.manifest.mac) {
            (None, None) if self.had_key(keys) => Err(forged("its key ID and MAC were removed")),
            (None, None) => Ok(Authenticity::Unauthenticated),
            (None, Some(_)) => Err(forged("its key ID was removed")),
            (Some(_), None) if self.had_mac(keys) => Err(forged("its MAC was removed")),
            (Some(_), None) => Ok(Authenticity::Unauthenticated),
            (Some(key), Some(_)) if !keys.contains(key) => Ok(Authenticity::Unchecked),
            (Some(key), Some(mac)) if keys.verifies(key, &self.authenticated_bytes(), mac) => {
                Ok(Authenticity::Authenticated)
            }
            (Some(_), Some(_)) => Err(forged("it was modified")),
        }
    }

    /// A note for the operator if the manifest has no MAC, although the backup is encrypted or a key was given.
    pub fn authentication_note(&self) -> Option<String> {
        let reason = match (&self.manifest.key, &self.manifest.mac) {
            (Some(_), None) => "it was written before release 0.3",
            (None, _) if self.keys.current_id().is_some() => {
                "the backup is not encrypted, although --backup-key-file was given"
            }
            _ => return None,
        };
        Some(format!(
            "the manifest of backup `{}` is not authenticated: {reason}",
            self.name
        ))
    }

    /// Adds the MAC, if the backup is encrypted. The manifest must not change afterwards.
    pub(crate) fn sign(&mut self) {
        self.manifest.mac = self.keys.sign(&self.authenticated_bytes());
    }

    fn authenticated_bytes(&self) -> Vec<u8> {
        let unsigned = Manifest {
            mac: None,
            ..self.manifest.clone()
        };
        serde_json::to_vec(&unsigned).expect("a manifest always serializes")
    }

    /// Whether a backup that claims to be plaintext has its first chunk only among the files of one of these keys.
    fn had_key(&self, keys: &Keys) -> bool {
        let files = self.manifest.groups.values().flat_map(|group| &group.files);
        let Some(chunk) = files.flat_map(|file| &file.chunks).next() else {
            return false;
        };
        let is_stored = |key: Option<&str>| {
            let file = self.store.open(&stored_file(&self.root, key, &chunk.sha256));
            file.and_then(|mut file| file.read_exact(&mut [0])).is_ok()
        };
        keys.ids().any(|id| is_stored(Some(id.as_str()))) && !is_stored(None)
    }

    /// Whether an encrypted backup was written with a MAC. This reads one chunk; [`Self::read`] checks each of the others.
    fn had_mac(&self, keys: &Keys) -> bool {
        if ClusterVersion::new(self.manifest.cluster_version).supports(ClusterFeature::BackupSchedules) {
            return true;
        }
        let files = self.manifest.groups.values().flat_map(|group| &group.files);
        let Some(chunk) = files.flat_map(|file| &file.chunks).next() else {
            return false;
        };
        let file = self.store.open(&self.stored_file(&chunk.sha256));
        let content = file.and_then(|file| keys.open_unmarked(file));
        // A verification or restore reports other errors.
        let read = content.and_then(|mut content| io::copy(&mut content, &mut io::sink()));
        read.is_err_and(|error| error.get_ref().is_some_and(|cause| cause.is::<MacRemoved>()))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::path::Path;

    use covey_state::Digest;

    use super::*;
    use crate::shelf::BackupBlobs;
    use crate::store::Store;
    use crate::{FORMAT, Group, GroupFile};

    const ROWS: &[u8] = b"rows";

    fn keys() -> Keys {
        Keys::parse(&"5a".repeat(32)).unwrap()
    }

    /// An encrypted backup of a cluster at version 2, as this release or 0.2 writes it.
    fn backup(root: &Path, authenticity: Authenticity) -> Backup {
        let store = Store::Disk;
        let keys = keys();
        let blobs = BackupBlobs::new(&store, root, &keys);
        let is_signed = authenticity == Authenticity::Authenticated;
        let stored = if is_signed { blobs.put_group_chunk(ROWS) } else { blobs.put(ROWS) };
        let file = GroupFile {
            name: "000000-records.sst".to_owned(),
            table: "records".to_owned(),
            keys: 1,
            bytes: ROWS.len() as u64,
            sha256: Digest::of(ROWS).to_string(),
            chunks: vec![stored.unwrap().0],
        };
        let group = Group {
            files: vec![file],
            ..Group::default()
        };
        let mut backup = Backup {
            manifest: Manifest {
                format: FORMAT,
                cluster_version: 2,
                groups: BTreeMap::from([(0, group)]),
                key: keys.current_id(),
                ..Manifest::default()
            },
            store,
            root: root.to_owned(),
            name: "one".to_owned(),
            keys,
        };
        if is_signed {
            backup.sign();
        }
        backup
    }

    #[test]
    fn modified_or_downgraded_manifest_is_rejected() {
        let root = tempfile::tempdir().unwrap();
        let original = backup(root.path(), Authenticity::Authenticated);
        assert_eq!(original.authenticate(&keys()), Ok(Authenticity::Authenticated));
        assert_eq!(
            original.authenticate(&Keys::default()),
            Ok(Authenticity::Unchecked)
        );
        assert_eq!(original.find_problems(&|_| {}), Vec::<String>::new());
        let changes: [fn(&mut Backup); 6] = [
            |backup| backup.manifest.begun_at = "2099-01-01T00:00:00Z".to_owned(),
            |backup| backup.manifest.cut_micros = Some(1),
            |backup| backup.manifest.groups.clear(),
            |backup| backup.manifest.key = None,
            |backup| backup.manifest.mac = None,
            |backup| (backup.manifest.key, backup.manifest.mac) = (None, None),
        ];
        for (number, change) in changes.into_iter().enumerate() {
            let mut changed = original.clone();
            change(&mut changed);
            assert!(changed.with_keys(keys()).is_err(), "{number}");
        }
    }

    #[test]
    fn marked_chunk_cannot_be_read_without_a_mac() {
        let root = tempfile::tempdir().unwrap();
        let mut downgraded = backup(root.path(), Authenticity::Authenticated);
        downgraded.manifest.mac = None;
        let problems = downgraded.find_problems(&|_| {});
        assert!(problems[0].contains("MAC was removed"), "{problems:?}");
    }

    #[test]
    fn older_release_can_write_the_same_content_to_the_same_directory() {
        let root = tempfile::tempdir().unwrap();
        assert_eq!(
            backup(root.path(), Authenticity::Authenticated).authentication_note(),
            None
        );
        let older = backup(root.path(), Authenticity::Unauthenticated);
        assert_eq!(older.authenticate(&keys()), Ok(Authenticity::Unauthenticated));
        assert_eq!(older.find_problems(&|_| {}), Vec::<String>::new());
        assert!(older.authentication_note().unwrap().contains("not authenticated"));
    }
}
