//! Content-addressed blobs, keyed by SHA-256 and shared by all backups in a directory.
//!
//! Invariant: a blob gets its final name only once it is complete and durable.

use std::collections::BTreeSet;
use std::io::{self, Read, Write as _};
use std::path::{Path, PathBuf};

use covey_state::Digest;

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
        }
    }

    /// Stores a blob unless it already exists. Returns its reference and the number of bytes added.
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
        let (sha256, bytes) = (Digest::of(content).to_string(), content.len() as u64);
        let chunk = BackupChunk {
            sha256: self.keys.marked_name(&sha256).unwrap_or(sha256),
            bytes,
        };
        let path = self.path(&chunk.sha256);
        if self.store.exists(&path)? {
            return Ok((chunk, 0));
        }
        let written = self
            .store
            .create(&path)
            .and_then(|file| self.keys.write_marked(file, content));
        written.map_err(|error| self.store.io_error(&path, &error))?;
        Ok((chunk, bytes))
    }

    /// Starts writing the blob with this SHA-256. Returns `None` if it already exists.
    pub fn begin(&self, sha256: &str) -> Result<Option<BackupFileWriter>, BackupError> {
        let path = self.path(sha256);
        if self.store.exists(&path)? {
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

/// Deletes a backup and every blob that no other backup in its directory references, including blobs of abandoned backups.
/// Returns the bytes freed.
pub fn remove(backup: &Backup) -> Result<u64, BackupError> {
    remove_all(
        &backup.store,
        &backup.root,
        &BTreeSet::from([backup.name.as_str()]),
    )
}

/// Like [`remove`], for the backups with these names.
pub(crate) fn remove_all(store: &Store, root: &Path, names: &BTreeSet<&str>) -> Result<u64, BackupError> {
    let directories = store.directories(root)?;
    for directory in directories.iter().map(|name| root.join(name)) {
        if store.is_unfinished(&directory)? {
            return Err(BackupError::rejected(
                format!("`{}` is being written, or was not completed", directory.display()),
                "wait for it to complete, or delete that directory if no backup is running, then retry",
            ));
        }
    }
    let others = Backup::all_in(store, root)?;
    let others = others.iter().filter(|other| !names.contains(other.name.as_str()));
    let needed: BTreeSet<PathBuf> = others.flat_map(Backup::shared_paths).collect();
    for name in names {
        store.remove_backup(&root.join(name))?;
    }
    let mut unused = Vec::new();
    for name in directories.iter().filter(|name| name.starts_with(FILES)) {
        let blob_dir = root.join(name);
        let files = store.files(&blob_dir)?.into_iter();
        unused.extend(files.filter(|(path, _)| is_blob(&blob_dir, path) && !needed.contains(path)));
    }
    let mut freed = 0;
    for batch in unused.chunks(REMOVAL_BATCH) {
        // A backup that has begun since may reuse these blobs. The next removal deletes those that it does not.
        if store
            .directories(root)?
            .iter()
            .any(|name| !directories.contains(name))
        {
            break;
        }
        for (path, bytes) in batch {
            store.remove(path)?;
            freed += bytes;
        }
    }
    Ok(freed)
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
        let (keys, mut chunks, mut added) = (Keys::default(), Vec::new(), 0);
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
            pieces: chunks,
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
        assert_eq!(remove(&one).unwrap(), 11);
        let two = Backup::open(root).unwrap();
        assert_eq!((two.name.as_str(), two.find_problems(&|_| {})), ("two", vec![]));
        assert_eq!(remove(&two).unwrap(), 19);
    }

    #[test]
    fn nothing_is_removed_while_a_backup_is_being_written() {
        let directory = tempfile::tempdir().unwrap();
        write_backup(directory.path(), "one", &[b"rows"]);
        let one = Backup::open(directory.path()).unwrap();
        fs::create_dir(directory.path().join(format!("two{UNFINISHED}"))).unwrap();
        assert!(remove(&one).unwrap_err().to_string().contains("two.unfinished"));
        assert_eq!(one.find_problems(&|_| {}), Vec::<String>::new());
    }
}
