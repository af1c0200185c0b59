//! Content-addressed artifact store: immutable chunks in files named by their SHA-256.
//!
//! Invariants: a chunk returned by `get` is complete and matches its digest; it is written to a temporary file, synced and
//! renamed. Once `put` returns, the chunk is durable: its directory is synced even if another writer stored it. It also survives
//! a concurrent removal, which passes the time of the last put and does nothing if there has been another one.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::SystemTime;

use bytes::Bytes;
use covey_state::Digest;
use parking_lot::{Mutex, MutexGuard};

use crate::content_hash::ContentHash;
use crate::encryption::{Encryption, Keyring};
use crate::error::{DataLocation, Error};
use crate::files;

/// The size of a chunk; only the last one of an artifact is smaller.
pub const CHUNK_BYTES: usize = 1 << 20;

/// Number of subdirectories, one per leading digest byte.
const BUCKETS: usize = 1 << u8::BITS;

/// Splits an artifact into chunks of [`CHUNK_BYTES`].
pub fn chunks(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    bytes.chunks(CHUNK_BYTES)
}

/// A directory of chunks. Clones share it.
#[derive(Debug, Clone)]
pub struct ArtifactStore(Arc<Directory>);

#[derive(Debug)]
struct Directory {
    root: PathBuf,
    temp_dir: PathBuf,
    encryption: Encryption,
    /// Makes temporary file names unique across concurrent writers.
    writes: AtomicU64,
    /// One lock per bucket, held while a file is replaced, touched or removed, but never while data is read or written.
    bucket_locks: [Mutex<()>; BUCKETS],
}

impl ArtifactStore {
    /// Opens the store, creating missing directories and deleting temporary files.
    pub fn open(path: &Path) -> Result<Self, Error> {
        Self::open_with(path, Encryption::default())
    }

    /// Like [`ArtifactStore::open`], with the given encryption.
    pub fn open_with(path: &Path, encryption: Encryption) -> Result<Self, Error> {
        let temp_dir = path.join("unfinished");
        files::remove_dir(&temp_dir)?;
        files::create_dir(&temp_dir)?;
        for bucket in (0..=u8::MAX).map(|first| path.join(format!("{first:02x}"))) {
            covey_private::create_dir(&bucket).map_err(Error::file("create directory", &bucket))?;
        }
        files::sync_dir(path)?;
        Ok(Self(Arc::new(Directory {
            root: path.to_owned(),
            temp_dir,
            encryption,
            writes: AtomicU64::new(0),
            bucket_locks: [const { Mutex::new(()) }; BUCKETS],
        })))
    }

    /// Stores a chunk durably. Idempotent, except that it replaces a corrupt copy.
    pub fn put(&self, chunk: &[u8]) -> Result<Digest, Error> {
        let digest = ContentHash::of(chunk);
        match self.get(digest) {
            Ok(_) if self.touch(digest)? => {
                // The writer that stored it may not have synced the directory yet.
                return self.sync_bucket(digest).map(|()| digest);
            }
            // It may have been removed since it was read.
            Ok(_) | Err(Error::ArtifactMissing { .. } | Error::Corrupt { .. }) => {}
            Err(error) => return Err(error),
        }
        let temp_path = self.write(chunk, digest)?;
        fault!("artifacts::before_rename");
        let guard = self.lock_bucket(digest);
        self.publish(&temp_path, digest, SystemTime::now())?;
        drop(guard);
        self.sync_bucket(digest).map(|()| digest)
    }

    /// Durably caches a chunk fetched from another node. This does not count as a put, so it does not delay removal.
    pub fn cache(&self, chunk: &[u8]) -> Result<Digest, Error> {
        let digest = ContentHash::of(chunk);
        let temp_path = self.write(chunk, digest)?;
        let guard = self.lock_bucket(digest);
        let put_at = self.put_at(digest).unwrap_or(SystemTime::UNIX_EPOCH);
        self.publish(&temp_path, digest, put_at)?;
        drop(guard);
        self.sync_bucket(digest).map(|()| digest)
    }

    /// Rewrites a chunk if it is encrypted with an old data key. Returns whether it did.
    pub fn reencrypt(&self, digest: Digest) -> Result<bool, Error> {
        let (_, path) = self.paths(digest);
        let is_older = |keyring: &Keyring| keyring.uses_old_key(&path).unwrap_or(false);
        if !self.0.encryption.keyring().is_some_and(is_older) {
            return Ok(false);
        }
        let temp_path = self.write(&self.get(digest)?, digest)?;
        let guard = self.lock_bucket(digest);
        // Do not resurrect a chunk that was removed concurrently.
        match self.put_at(digest) {
            Some(put_at) => self.publish(&temp_path, digest, put_at)?,
            None => fs::remove_file(&temp_path).map_err(Error::file("remove", &temp_path))?,
        }
        drop(guard);
        self.sync_bucket(digest).map(|()| true)
    }

    /// Writes a chunk to a temporary file.
    fn write(&self, chunk: &[u8], digest: Digest) -> Result<PathBuf, Error> {
        let number = self.0.writes.fetch_add(1, Ordering::Relaxed);
        let temp_path = self.0.temp_dir.join(format!("{digest}.{number}"));
        let file = self.0.encryption.create(&temp_path);
        let file = file.map_err(Error::file("create", &temp_path))?;
        file.write_at(0, chunk)
            .map_err(Error::file("write", &temp_path))?;
        file.sync_all().map_err(Error::file("sync", &temp_path))?;
        Ok(temp_path)
    }

    /// Updates a chunk's put time. Returns false if the chunk no longer exists.
    fn touch(&self, digest: Digest) -> Result<bool, Error> {
        let _guard = self.lock_bucket(digest);
        let (_, path) = self.paths(digest);
        match set_mtime(&path, SystemTime::now()) {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
            Err(error) => Err(Error::file("touch", &path)(error)),
        }
    }

    fn publish(&self, temp_path: &Path, digest: Digest, put_at: SystemTime) -> Result<(), Error> {
        let (_, path) = self.paths(digest);
        set_mtime(temp_path, put_at).map_err(Error::file("set modification time of", temp_path))?;
        fs::rename(temp_path, &path).map_err(Error::file("rename to", &path))
    }

    fn sync_bucket(&self, digest: Digest) -> Result<(), Error> {
        fault!("artifacts::before_name_sync");
        files::sync_dir(&self.paths(digest).0)
    }

    /// Reads a chunk and verifies its digest.
    pub fn get(&self, digest: Digest) -> Result<Bytes, Error> {
        let (_, path) = self.paths(digest);
        let corrupt = |path, reason| {
            let location = DataLocation::Artifact { digest, path };
            Err(Error::Corrupt { location, reason })
        };
        let bytes = match self.0.encryption.read(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == ErrorKind::InvalidData => return corrupt(path, error.to_string()),
            Err(error) if error.kind() == ErrorKind::NotFound => {
                return Err(Error::ArtifactMissing { digest });
            }
            Err(error) => return Err(Error::file("read", &path)(error)),
        };
        let actual = ContentHash::of(&bytes);
        if actual == digest {
            Ok(Bytes::from(bytes))
        } else {
            corrupt(path, format!("its {} bytes hash to {actual}", bytes.len()))
        }
    }

    /// The stored chunks whose digests begin with this byte.
    pub fn list_prefix(&self, first: u8) -> Result<Vec<Digest>, Error> {
        let bucket = self.0.root.join(format!("{first:02x}"));
        let entries = fs::read_dir(&bucket).map_err(Error::file("list directory", &bucket))?;
        let mut digests = Vec::new();
        for entry in entries {
            let name = entry.map_err(Error::file("list directory", &bucket))?.file_name();
            digests.extend(name.to_str().and_then(|name| name.parse::<Digest>().ok()));
        }
        Ok(digests)
    }

    /// Whether a chunk is stored under that digest. It is not verified.
    pub fn contains(&self, digest: Digest) -> bool {
        self.paths(digest).1.exists()
    }

    /// When a chunk was last put, or `None` if it is not stored.
    pub fn put_at(&self, digest: Digest) -> Option<SystemTime> {
        let metadata = fs::metadata(self.paths(digest).1);
        metadata.and_then(|metadata| metadata.modified()).ok()
    }

    /// The size of a chunk's file, or `None` if it is not stored.
    pub fn disk_bytes(&self, digest: Digest) -> Option<u64> {
        Some(fs::metadata(self.paths(digest).1).ok()?.len())
    }

    /// Deletes a chunk unless it has been put again since `put_at`; see [`ArtifactStore::put_at`]. A missing chunk is not an
    /// error.
    pub fn remove(&self, digest: Digest, put_at: SystemTime) -> Result<(), Error> {
        let _guard = self.lock_bucket(digest);
        if self.put_at(digest) != Some(put_at) {
            return Ok(());
        }
        let (bucket, path) = self.paths(digest);
        match fs::remove_file(&path) {
            Ok(()) => files::sync_dir(&bucket),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            Err(error) => Err(Error::file("remove", &path)(error)),
        }
    }

    /// Locks a chunk's bucket for replacing, touching or removing files.
    fn lock_bucket(&self, digest: Digest) -> MutexGuard<'_, ()> {
        let bucket = &self.0.bucket_locks[usize::from(digest.as_bytes()[0])];
        bucket.lock()
    }

    /// A chunk's directory and file path. Bucketing by the first digest byte keeps directories small.
    fn paths(&self, digest: Digest) -> (PathBuf, PathBuf) {
        let name = digest.to_string();
        let bucket = self.0.root.join(&name[..2]);
        let path = bucket.join(name);
        (bucket, path)
    }
}

/// Records the put time as the file's modification time.
fn set_mtime(path: &Path, put_at: SystemTime) -> std::io::Result<()> {
    File::options().append(true).open(path)?.set_modified(put_at)
}
