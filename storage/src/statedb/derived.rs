//! Files that are derived from a node's rows and can be rebuilt, such as vector indexes. Their consumer verifies their contents.
//!
//! Every purge of erased data deletes them all, and begins a new *epoch*. A writer reads the epoch before the rows, so a file that
//! was derived before a purge is never stored after it.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{Mutex, MutexGuard};

use crate::encryption::Encryption;
use crate::error::Error;
use crate::files;

const TEMPORARY_NAME: &str = "unfinished";
/// Files are synced in increments of this size, so that they do not delay log syncs.
const SYNCED_BYTES: usize = 1 << 20;

/// A directory of derived files. All methods but [`Self::epoch`] block.
pub struct DerivedFiles {
    directory: PathBuf,
    encryption: Encryption,
    /// The names that may exist. Locked while the directory changes.
    declared: Mutex<BTreeSet<String>>,
    epoch: AtomicU64,
}

impl DerivedFiles {
    pub(super) fn new(directory: PathBuf, encryption: Encryption) -> Self {
        Self {
            directory,
            encryption,
            declared: Mutex::default(),
            epoch: AtomicU64::new(0),
        }
    }

    /// The number of purges since the database was opened. Row feeds are notified of each.
    pub fn epoch(&self) -> u64 {
        self.epoch.load(Ordering::SeqCst)
    }

    /// Sets the names that can be read and written, and deletes all other files.
    pub fn declare(&self, names: BTreeSet<String>) -> Result<(), Error> {
        let mut declared = self.lock();
        *declared = names;
        self.remove_if(|path| !declared.iter().any(|name| path.ends_with(name)))
    }

    /// Up to `length` bytes from `offset`; none if there is no such file.
    pub fn read(&self, name: &str, offset: u64, length: usize) -> Result<Vec<u8>, Error> {
        if !self.lock().contains(name) {
            return Ok(Vec::new());
        }
        let path = self.directory.join(name);
        let mut bytes = Vec::with_capacity(length);
        let file = self.encryption.open(&path, offset);
        match file.and_then(|file| file.take(length as u64).read_to_end(&mut bytes)) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(Error::file("read", &path)(error)),
            _ => Ok(bytes),
        }
    }

    /// Replaces a file atomically. Does nothing if the epoch has ended or the name is not declared.
    pub fn write(&self, name: &str, epoch: u64, contents: &[u8]) -> Result<(), Error> {
        let declared = self.lock();
        if epoch != self.epoch() || !declared.contains(name) {
            return Ok(());
        }
        self.replace(&self.directory.join(name), contents)
    }

    /// Deletes a file, if it exists.
    pub fn remove(&self, name: &str) -> Result<(), Error> {
        let _guard = self.lock();
        self.remove_if(|path| path.ends_with(name))
    }

    /// Deletes all files, and begins a new epoch.
    pub(super) fn purge(&self) -> Result<(), Error> {
        let _guard = self.lock();
        self.epoch.fetch_add(1, Ordering::SeqCst);
        self.remove_if(|_| true)
    }

    /// Rewrites the files that have an old data key.
    pub(super) fn reencrypt(&self) -> Result<(), Error> {
        let Some(keyring) = self.encryption.keyring() else {
            return Ok(());
        };
        let _guard = self.lock();
        self.remove_if(|path| path.ends_with(TEMPORARY_NAME))?;
        for path in self.list()? {
            if keyring.uses_old_key(&path).map_err(Error::file("read", &path))? {
                match self.encryption.open(&path, 0) {
                    Ok(file) => self.replace(&path, file)?,
                    Err(_) => self.remove_if(|other| other == path.as_path())?,
                }
            }
        }
        Ok(())
    }

    fn replace(&self, path: &Path, contents: impl Read) -> Result<(), Error> {
        files::create_dir(&self.directory)?;
        let temporary = self.directory.join(TEMPORARY_NAME);
        let copied = self.copy(contents, &temporary);
        if let Err(error) = copied.and_then(|()| fs::rename(&temporary, path)) {
            self.remove_if(|other| other.ends_with(TEMPORARY_NAME))?;
            return Err(Error::file("write", path)(error));
        }
        files::sync_dir(&self.directory)
    }

    fn copy(&self, mut contents: impl Read, to: &Path) -> io::Result<()> {
        let file = self.encryption.create(to)?;
        let mut buffer = vec![0_u8; SYNCED_BYTES];
        let mut offset = 0_u64;
        loop {
            let count = contents.read(&mut buffer)?;
            if count == 0 {
                return Ok(());
            }
            file.write_at(offset, &buffer[..count])?;
            file.sync_data()?;
            offset += count as u64;
        }
    }

    fn remove_if(&self, is_unwanted: impl Fn(&Path) -> bool) -> Result<(), Error> {
        for path in self.list()? {
            if is_unwanted(&path) {
                fs::remove_file(&path).map_err(Error::file("remove", &path))?;
                files::sync_dir(&self.directory)?;
            }
        }
        Ok(())
    }

    fn list(&self) -> Result<Vec<PathBuf>, Error> {
        let paths: io::Result<Vec<PathBuf>> = match fs::read_dir(&self.directory) {
            Ok(entries) => entries.map(|entry| entry.map(|entry| entry.path())).collect(),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
            Err(error) => Err(error),
        };
        paths.map_err(Error::file("list directory", &self.directory))
    }

    fn lock(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.declared.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{OperatorKey, StateDb, StateDbConfig};

    fn open(directory: &Path, encryption: Encryption) -> StateDb {
        let config = StateDbConfig {
            encryption,
            ..StateDbConfig::default()
        };
        let db = StateDb::open(&directory.join("state"), config).unwrap();
        db.derived()
            .declare(BTreeSet::from(["index".to_owned()]))
            .unwrap();
        db.derived().write("index", 0, b"secret").unwrap();
        db
    }

    #[test]
    fn a_late_write_does_not_restore_a_purged_or_undeclared_file() {
        let directory = tempfile::tempdir().unwrap();
        let db = open(directory.path(), Encryption::default());
        let derived = db.derived();
        assert_eq!(derived.read("index", 1, 3).unwrap(), b"ecr");
        assert!(derived.read("../db/CURRENT", 0, 9).unwrap().is_empty());
        db.group(covey_state::GroupId::new(1)).compact(1).unwrap();
        derived.write("index", 0, b"late").unwrap();
        assert!(derived.list().unwrap().is_empty());
        derived.write("index", 1, b"new").unwrap();
        assert_eq!(derived.read("index", 0, 9).unwrap(), b"new");
        derived.declare(BTreeSet::new()).unwrap();
        derived.write("index", 1, b"late").unwrap();
        assert!(derived.list().unwrap().is_empty());
    }

    #[test]
    fn files_are_encrypted_with_the_newest_key() {
        let directory = tempfile::tempdir().unwrap();
        let keys =
            |digit: &str| OperatorKey::parse_all(&format!("0123456789abcde{digit}").repeat(4)).unwrap();
        let db = open(
            directory.path(),
            crate::unlock(directory.path(), &[], &keys("1")).unwrap(),
        );
        let keyring = db.encryption().keyring().unwrap();
        let path = db.derived().directory.join("index");
        assert!(!fs::read(&path).unwrap().ends_with(b"secret"));
        keyring.rotate(&keys("2")[0]).unwrap();
        assert!(keyring.uses_old_key(&path).unwrap());
        db.reencrypt(&|| true).unwrap();
        assert!(!keyring.uses_old_key(&path).unwrap());
        assert_eq!(db.derived().read("index", 0, 9).unwrap(), b"secret");
    }
}
