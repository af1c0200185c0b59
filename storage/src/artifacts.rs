//! Content-addressed artifact store: immutable chunks in files named by their SHA-256.
//!
//! Invariants: a chunk returned by `get` is complete and matches its digest; it is written to a temporary file, synced and
//! renamed. Once `put` returns, the chunk is durable: its directory is synced even if another writer stored it. It also survives
//! a concurrent removal, which passes the time of the last put and does nothing if there has been another one.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::SystemTime;

use bytes::Bytes;
use covey_state::Digest;

use crate::encryption::{Encryption, Keyring};
use crate::error::{Error, Place};
use crate::files;

/// The size of a chunk; only the last one of an artifact is smaller.
pub const CHUNK_BYTES: usize = 1 << 20;

/// Number of subdirectories, one per leading digest byte.
const SHELVES: usize = 1 << u8::BITS;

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
    unfinished: PathBuf,
    encryption: Encryption,
    /// Makes temporary file names unique across concurrent writers.
    writes: AtomicU64,
    /// One lock per bucket, held while a file is replaced, touched or removed, but never while data is read or written.
    shelves: [Mutex<()>; SHELVES],
}

impl ArtifactStore {
    /// Opens the store, creating missing directories and deleting temporary files.
    pub fn open(path: &Path) -> Result<Self, Error> {
        Self::open_with(path, Encryption::default())
    }

    /// Like [`ArtifactStore::open`], with the given encryption.
    pub fn open_with(path: &Path, encryption: Encryption) -> Result<Self, Error> {
        let unfinished = path.join("unfinished");
        files::remove_dir(&unfinished)?;
        files::create_dir(&unfinished)?;
        for shelf in (0..=u8::MAX).map(|first| path.join(format!("{first:02x}"))) {
            fs::create_dir_all(&shelf).map_err(Error::file("create directory", &shelf))?;
        }
        files::sync_dir(path)?;
        Ok(Self(Arc::new(Directory {
            root: path.to_owned(),
            unfinished,
            encryption,
            writes: AtomicU64::new(0),
            shelves: [const { Mutex::new(()) }; SHELVES],
        })))
    }

    /// Stores a chunk durably. Idempotent, except that it replaces a corrupt copy.
    pub fn put(&self, chunk: &[u8]) -> Result<Digest, Error> {
        let digest = Digest::of(chunk);
        match self.get(digest) {
            Ok(_) if self.renew(digest)? => {
                // The writer that stored it may not have synced the directory yet.
                return self.sync_name(digest).map(|()| digest);
            }
            // It may have been removed since it was read.
            Ok(_) | Err(Error::ArtifactMissing { .. } | Error::Corrupt { .. }) => {}
            Err(error) => return Err(error),
        }
        let unfinished = self.write(chunk, digest)?;
        fault!("artifacts::before_rename");
        let shelf = self.shelf(digest);
        self.publish(&unfinished, digest, SystemTime::now())?;
        drop(shelf);
        self.sync_name(digest).map(|()| digest)
    }

    /// Durably caches a chunk fetched from another node. This does not count as a put, so it does not delay removal.
    pub fn keep(&self, chunk: &[u8]) -> Result<Digest, Error> {
        let digest = Digest::of(chunk);
        let unfinished = self.write(chunk, digest)?;
        let shelf = self.shelf(digest);
        let put_at = self.put_at(digest).unwrap_or(SystemTime::UNIX_EPOCH);
        self.publish(&unfinished, digest, put_at)?;
        drop(shelf);
        self.sync_name(digest).map(|()| digest)
    }

    /// Rewrites a chunk if it is encrypted with an old data key. Returns whether it did.
    pub fn renew_key(&self, digest: Digest) -> Result<bool, Error> {
        let (_, path) = self.place(digest);
        let is_older = |keyring: &Keyring| keyring.is_older(&path).unwrap_or(false);
        if !self.0.encryption.keyring().is_some_and(is_older) {
            return Ok(false);
        }
        let unfinished = self.write(&self.get(digest)?, digest)?;
        let shelf = self.shelf(digest);
        // Do not resurrect a chunk that was removed concurrently.
        match self.put_at(digest) {
            Some(put_at) => self.publish(&unfinished, digest, put_at)?,
            None => fs::remove_file(&unfinished).map_err(Error::file("remove", &unfinished))?,
        }
        drop(shelf);
        self.sync_name(digest).map(|()| true)
    }

    /// Writes a chunk to a temporary file.
    fn write(&self, chunk: &[u8], digest: Digest) -> Result<PathBuf, Error> {
        let number = self.0.writes.fetch_add(1, Ordering::Relaxed);
        let unfinished = self.0.unfinished.join(format!("{digest}.{number}"));
        let file = self.0.encryption.create(&unfinished);
        let file = file.map_err(Error::file("create", &unfinished))?;
        file.write_at(0, chunk)
            .map_err(Error::file("write", &unfinished))?;
        file.sync_all().map_err(Error::file("sync", &unfinished))?;
        Ok(unfinished)
    }

    /// Updates a chunk's put time. Returns false if the chunk no longer exists.
    fn renew(&self, digest: Digest) -> Result<bool, Error> {
        let _shelf = self.shelf(digest);
        let (_, path) = self.place(digest);
        match date(&path, SystemTime::now()) {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
            Err(error) => Err(Error::file("touch", &path)(error)),
        }
    }

    fn publish(&self, unfinished: &Path, digest: Digest, put_at: SystemTime) -> Result<(), Error> {
        let (_, path) = self.place(digest);
        date(unfinished, put_at).map_err(Error::file("set modification time of", unfinished))?;
        fs::rename(unfinished, &path).map_err(Error::file("rename to", &path))
    }

    fn sync_name(&self, digest: Digest) -> Result<(), Error> {
        fault!("artifacts::before_name_sync");
        files::sync_dir(&self.place(digest).0)
    }

    /// Reads a chunk and verifies its digest.
    pub fn get(&self, digest: Digest) -> Result<Bytes, Error> {
        let (_, path) = self.place(digest);
        let corrupt = |path, reason| {
            let place = Place::Artifact { digest, path };
            Err(Error::Corrupt { place, reason })
        };
        let bytes = match self.0.encryption.read(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == ErrorKind::InvalidData => return corrupt(path, error.to_string()),
            Err(error) if error.kind() == ErrorKind::NotFound => {
                return Err(Error::ArtifactMissing { digest });
            }
            Err(error) => return Err(Error::file("read", &path)(error)),
        };
        let found = Digest::of(&bytes);
        if found == digest {
            Ok(Bytes::from(bytes))
        } else {
            corrupt(path, format!("its {} bytes hash to {found}", bytes.len()))
        }
    }

    /// The stored chunks whose digests begin with this byte.
    pub fn beginning_with(&self, first: u8) -> Result<Vec<Digest>, Error> {
        let shelf = self.0.root.join(format!("{first:02x}"));
        let entries = fs::read_dir(&shelf).map_err(Error::file("list directory", &shelf))?;
        let mut found = Vec::new();
        for entry in entries {
            let name = entry.map_err(Error::file("list directory", &shelf))?.file_name();
            found.extend(name.to_str().and_then(|name| name.parse::<Digest>().ok()));
        }
        Ok(found)
    }

    /// Whether a chunk is stored under that digest. It is not verified.
    pub fn contains(&self, digest: Digest) -> bool {
        self.place(digest).1.exists()
    }

    /// When a chunk was last put, or `None` if it is not stored.
    pub fn put_at(&self, digest: Digest) -> Option<SystemTime> {
        let found = fs::metadata(self.place(digest).1);
        found.and_then(|found| found.modified()).ok()
    }

    /// Deletes a chunk unless it has been put again since `put_at`; see [`ArtifactStore::put_at`]. A missing chunk is not an
    /// error.
    pub fn remove(&self, digest: Digest, put_at: SystemTime) -> Result<(), Error> {
        let _shelf = self.shelf(digest);
        if self.put_at(digest) != Some(put_at) {
            return Ok(());
        }
        let (shelf, path) = self.place(digest);
        match fs::remove_file(&path) {
            Ok(()) => files::sync_dir(&shelf),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            Err(error) => Err(Error::file("remove", &path)(error)),
        }
    }

    /// Locks a chunk's bucket for replacing, touching or removing files.
    fn shelf(&self, digest: Digest) -> MutexGuard<'_, ()> {
        let shelf = &self.0.shelves[usize::from(digest.as_bytes()[0])];
        shelf.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A chunk's directory and file path. Bucketing by the first digest byte keeps directories small.
    fn place(&self, digest: Digest) -> (PathBuf, PathBuf) {
        let name = digest.to_string();
        let shelf = self.0.root.join(&name[..2]);
        let path = shelf.join(name);
        (shelf, path)
    }
}

/// Records the put time as the file's modification time.
fn date(path: &Path, put_at: SystemTime) -> std::io::Result<()> {
    File::options().append(true).open(path)?.set_modified(put_at)
}
