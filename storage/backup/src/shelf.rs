//! Content-addressed blobs, keyed by SHA-256 and shared by all backups in a directory.
//!
//! Invariant: a blob gets its final name only once it is complete and durable. A new backup replaces a corrupt blob that it needs.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io::{self, Read, Write as _};
use std::path::{Path, PathBuf};

use covey_state::Digest;
use sha2::{Digest as _, Sha256};

use super::encryption::{BackupFileWriter, Keys};
use super::store::Store;
use super::{Backup, BackupChunk, FILES, UNFINISHED, stored_file};
use crate::BackupError;

/// The number of blobs deleted between two checks for a new backup.
const REMOVAL_BATCH: usize = 64;

/// The blobs in a backup directory that share an encryption key, or are unencrypted.
pub struct BackupBlobs<'a> {
    store: &'a Store,
    root: &'a Path,
    keys: &'a Keys,
    key: Option<String>,
    /// The blobs that are known to be intact.
    intact: RefCell<BTreeSet<PathBuf>>,
}

impl<'a> BackupBlobs<'a> {
    /// The blob store for new backups in `root`, using the current key.
    pub fn new(store: &'a Store, root: &'a Path, keys: &'a Keys) -> Self {
        let key = keys.current_id();
        Self {
            store,
            root,
            keys,
            key,
            intact: RefCell::default(),
        }
    }

    /// Reuses these blobs without reading them.
    pub(crate) fn trust(&self, paths: BTreeSet<PathBuf>) {
        self.intact.borrow_mut().extend(paths);
    }

    /// Whether the blob with this name is stored and intact.
    pub(crate) fn has(&self, name: &str) -> bool {
        let path = self.path(name);
        if self.intact.borrow().contains(&path) {
            return true;
        }
        let read = || -> io::Result<String> {
            let mut file = self.store.open(&path)?;
            let mut hasher = Sha256::new();
            match self.key {
                Some(_) => io::copy(&mut self.keys.open(file)?, &mut hasher)?,
                None => io::copy(&mut file, &mut hasher)?,
            };
            Ok(Digest::new(hasher.finalize().into()).to_string())
        };
        let is_intact =
            read().is_ok_and(|it| it == name || self.keys.marked_name(&it).is_some_and(|it| it == name));
        if is_intact {
            self.intact.borrow_mut().insert(path);
        }
        is_intact
    }

    /// Stores a blob unless an intact one exists. Returns its reference and the number of bytes added.
    pub fn put(&self, content: &[u8]) -> Result<(BackupChunk, u64), BackupError> {
        let chunk = BackupChunk {
            sha256: Digest::of(content).to_string(),
            bytes: content.len() as u64,
        };
        let Some(mut target) = self.begin(&chunk.sha256)? else {
            return Ok((chunk, 0));
        };
        let written = target.write_all(content).and_then(|()| target.finish());
        written.map_err(|error| self.write_error(&chunk.sha256, &error))?;
        let new = chunk.bytes;
        Ok((chunk, new))
    }

    /// Like [`Self::put`], for a chunk of a group's file. With a key, the blob is marked as part of an authenticated backup.
    pub(crate) fn put_group_chunk(&self, content: &[u8]) -> Result<(BackupChunk, u64), BackupError> {
        let sha256 = Digest::of(content).to_string();
        let bytes = content.len() as u64;
        let chunk = BackupChunk {
            sha256: self.keys.marked_name(&sha256).unwrap_or(sha256),
            bytes,
        };
        let path = self.path(&chunk.sha256);
        if self.has(&chunk.sha256) {
            return Ok((chunk, 0));
        }
        let written = self
            .store
            .create(&path)
            .and_then(|file| self.keys.write_marked(file, content));
        written.map_err(|error| self.store.io_error(&path, &error))?;
        Ok((chunk, bytes))
    }

    /// Starts writing the blob with this SHA-256. Returns `None` if an intact one exists.
    pub fn begin(&self, sha256: &str) -> Result<Option<BackupFileWriter>, BackupError> {
        let path = self.path(sha256);
        if self.has(sha256) {
            return Ok(None);
        }
        let target = self.store.create(&path).and_then(|file| self.keys.seal(file));
        target.map(Some).map_err(|error| self.write_error(sha256, &error))
    }

    /// Builds the error for a failed blob write.
    pub fn write_error(&self, sha256: &str, error: &io::Error) -> BackupError {
        self.store.io_error(&self.path(sha256), error)
    }

    fn path(&self, sha256: &str) -> PathBuf {
        stored_file(self.root, self.key.as_deref(), sha256)
    }
}

/// Reads a sequence of chunks as one stream.
pub(super) struct ChunkReader<'a> {
    backup: &'a Backup,
    remaining: std::slice::Iter<'a, BackupChunk>,
    current: Option<Box<dyn Read>>,
}

impl Backup {
    /// Returns a reader over the concatenated chunks.
    pub(super) fn chunk_reader<'a>(&'a self, chunks: &'a [BackupChunk]) -> ChunkReader<'a> {
        ChunkReader {
            backup: self,
            remaining: chunks.iter(),
            current: None,
        }
    }
}

impl Read for ChunkReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            if let Some(open) = &mut self.current {
                let count = open.read(buffer)?;
                if count > 0 || buffer.is_empty() {
                    return Ok(count);
                }
            }
            let Some(chunk) = self.remaining.next() else {
                return Ok(0);
            };
            self.current = Some(self.backup.read(&self.backup.stored_file(&chunk.sha256))?);
        }
    }
}

/// The result of a removal.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Removed {
    /// The bytes of the deleted blobs.
    pub freed: u64,
    /// A backup that is being written and may reuse blobs. They are kept until the next removal then.
    pub deferred_by: Option<String>,
}

/// Deletes a backup and every blob that no other backup in its directory references, including blobs of abandoned backups.
pub fn remove(backup: &Backup) -> Result<Removed, BackupError> {
    remove_all(
        &backup.store,
        &backup.root,
        &BTreeSet::from([backup.name.as_str()]),
    )
}

/// Like [`remove`], for the backups with these names.
pub(crate) fn remove_all(store: &Store, root: &Path, names: &BTreeSet<&str>) -> Result<Removed, BackupError> {
    let directories = store.directories(root)?;
    let deferred_by = store.abandon_dead(root)?;
    let all = Backup::all_in(store, root)?;
    for name in &directories {
        if is_backup_name(name) && all.iter().all(|backup| backup.name != *name) {
            store.remove_empty_directory(&root.join(name));
        }
    }
    let others = all.iter().filter(|other| !names.contains(other.name.as_str()));
    let needed: BTreeSet<PathBuf> = others.flat_map(Backup::shared_paths).collect();
    for name in names {
        store.remove_backup(&root.join(name))?;
    }
    if deferred_by.is_some() {
        return Ok(Removed {
            freed: 0,
            deferred_by,
        });
    }
    let mut unused = Vec::new();
    for name in directories.iter().filter(|name| name.starts_with(FILES)) {
        let blob_dir = root.join(name);
        let files = store.files(&blob_dir)?.into_iter();
        unused.extend(files.filter(|(path, ..)| is_blob(&blob_dir, path) && !needed.contains(path)));
    }
    let mut removed = Removed::default();
    for batch in unused.chunks(REMOVAL_BATCH) {
        // A backup that has begun since may reuse these blobs. The next removal deletes those that it does not.
        removed.deferred_by = store
            .directories(root)?
            .into_iter()
            .find(|name| !directories.contains(name));
        if removed.deferred_by.is_some() {
            break;
        }
        for (path, bytes, _) in batch {
            store.remove(path)?;
            removed.freed += bytes;
        }
    }
    // No blob is left that a backup could reuse.
    if needed.is_empty() && removed.deferred_by.is_none() && crate::reuse::is_corruption_noted(store, root)? {
        crate::reuse::clear_corruption_note(store, root)?;
    }
    Ok(removed)
}

/// Whether a directory is named like a complete backup, which starts with a time such as `2026-12-20T21-40-16Z`.
fn is_backup_name(name: &str) -> bool {
    let form = name.replace(|character: char| character.is_ascii_digit(), "0");
    form.starts_with("0000-00-00T00-00-00") && !name.ends_with(UNFINISHED)
}

/// Whether this file is a backup blob. A bucket may hold unrelated objects with the same prefix.
fn is_blob(blob_dir: &Path, path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let sha256 = match name.split_once('.') {
        Some((sha256, _)) if name.ends_with(UNFINISHED) => sha256,
        _ => &*name,
    };
    let is_hash = sha256.len() == 64 && sha256.bytes().all(|digit| digit.is_ascii_hexdigit());
    is_hash && path == blob_dir.join(&sha256[..2]).join(&*name)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::fs;

    use super::*;
    use crate::{FORMAT, Group, GroupFile, Manifest};

    /// Writes a backup with one group file made of these chunks.
    fn write_backup(root: &Path, name: &str, contents: &[&[u8]]) -> u64 {
        let keys = Keys::default();
        let mut chunks = Vec::new();
        let mut added = 0;
        for content in contents {
            let (chunk, new) = BackupBlobs::new(&Store::Disk, root, &keys).put(content).unwrap();
            chunks.push(chunk);
            added += new;
        }
        let whole = contents.concat();
        let file = GroupFile {
            name: "000000-records.sst".to_owned(),
            table: "records".to_owned(),
            keys: 1,
            bytes: whole.len() as u64,
            sha256: Digest::of(&whole).to_string(),
            chunks,
        };
        let group = Group {
            files: vec![file],
            ..Group::default()
        };
        Store::Disk.begin(&root.join(name)).unwrap();
        let manifest = Manifest {
            format: FORMAT,
            cluster: ("id".to_owned(), "fraud".to_owned()),
            cluster_version: 2,
            begun_at: name.to_owned(),
            groups: BTreeMap::from([(0, group)]),
            added,
            ..Manifest::default()
        };
        Store::Disk.complete(&root.join(name), &manifest).unwrap();
        added
    }

    #[test]
    fn backups_share_blobs_and_can_be_removed_independently() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        assert_eq!(write_backup(root, "one", &[b"rows of before", b"old"]), 17);
        assert_eq!(write_backup(root, "two", &[b"rows of before", b"newer"]), 5);
        let one = Backup::open(&root.join("one")).unwrap();
        assert_eq!(one.find_problems(&|_| {}), Vec::<String>::new());
        let keys = Keys::default();
        BackupBlobs::new(&Store::Disk, root, &keys)
            .put(b"given up")
            .unwrap();
        assert_eq!(remove(&one).unwrap().freed, 11);
        let two = Backup::open(root).unwrap();
        assert_eq!((two.name.as_str(), two.find_problems(&|_| {})), ("two", vec![]));
        assert_eq!(remove(&two).unwrap().freed, 19);
    }

    #[test]
    fn blobs_are_kept_only_while_the_writer_of_a_backup_is_alive() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        let [one, two] = [("one", b"rows"), ("two", b"more")].map(|(name, rows)| {
            write_backup(root, name, &[rows]);
            Backup::open(&root.join(name)).unwrap()
        });
        let writer = Store::Disk.begin(&root.join("three")).unwrap();
        assert_eq!(remove(&one).unwrap().deferred_by.as_deref(), Some("three"));
        assert_eq!(
            (Backup::all(root).unwrap().len(), one.find_problems(&|_| {})),
            (1, vec![])
        );
        drop(writer);
        assert_eq!(
            remove(&two).unwrap(),
            Removed {
                freed: 8,
                deferred_by: None
            }
        );
        assert!(Store::Disk.complete(&root.join("three"), &two.manifest).is_err());
    }

    #[test]
    fn corrupt_blob_is_replaced() {
        let directory = tempfile::tempdir().unwrap();
        write_backup(directory.path(), "one", &[b"rows"]);
        let one = Backup::open(directory.path()).unwrap();
        fs::write(one.shared_paths().next().unwrap(), b"sows").unwrap();
        assert_eq!(write_backup(directory.path(), "two", &[b"rows"]), 4);
        assert_eq!(one.find_problems(&|_| {}), Vec::<String>::new());
    }
}
