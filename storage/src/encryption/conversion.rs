//! Unlocks an encrypted data directory, or encrypts a plaintext one.
//!
//! 1. Write a keyring and an encrypted copy of every store file to the `encrypting` directory, and sync them.
//! 2. Rename that directory to `encrypted`. This is the commit point.
//! 3. Replace each plaintext store with its encrypted copy, then move the keyring.
//! 4. Remove the empty directory.
//!
//! A crash before step 2 leaves the plaintext stores, and the next start begins again. After step 2, it resumes at step 3.
//! Conversion needs as much free space as the stores occupy.

use std::fs::{self, File};
use std::io::{ErrorKind, Read as _};
use std::path::{Path, PathBuf};

use super::keyring::{self, Keyring};
use super::operator_key::OperatorKey;
use super::stream::has_magic;
use super::{Encryption, NewFile};
use crate::error::{DataLocation, Error};
use crate::files;

const ENCRYPTING: &str = "encrypting";
const ENCRYPTED: &str = "encrypted";

const COPY_BUFFER_BYTES: usize = 1 << 20;

/// Unlocks a data directory with the operator keys, current key first. `stores` lists the subdirectories with user data; given a
/// key, plaintext stores are encrypted. If the current key is new, the data keys are rewrapped with it.
///
/// # Errors
/// [`Error::Locked`], with no changes made, if the directory is encrypted and none of the keys match.
pub fn unlock(directory: &Path, stores: &[&str], keys: &[OperatorKey]) -> Result<Encryption, Error> {
    let encrypting = directory.join(ENCRYPTING);
    let encrypted = directory.join(ENCRYPTED);
    if encrypted.exists() {
        // The keyring is the last to be moved.
        let keyring_dir = if Keyring::exists_in(directory) { directory } else { &encrypted };
        Keyring::open(keyring_dir, keys)?;
        finish(directory, &encrypted)?;
    }
    if !Keyring::exists_in(directory) {
        reject_orphans(directory, stores)?;
        files::remove_dir(&encrypting)?;
        let Some(key) = keys.first() else {
            return Ok(Encryption::default());
        };
        convert(directory, &encrypting, stores, key)?;
        fs::rename(&encrypting, &encrypted).map_err(Error::file("rename", &encrypting))?;
        files::sync_dir(directory)?;
        fault!("encryption::decided");
        finish(directory, &encrypted)?;
    }
    let keyring = Keyring::open(directory, keys)?;
    let former = keyring.wrapped_by();
    if let Some(key) = keys.first()
        && keyring.rotate(key)?
    {
        tracing::info!(%former, present = %key.id(), "rewrapped data keys with the new key; the previous key is no longer needed");
    }
    Encryption::with(keyring)
}

/// Lists the store directories, including any left over from a store rewrite.
fn list_store_dirs(directory: &Path, stores: &[&str]) -> Result<Vec<PathBuf>, Error> {
    let entries = fs::read_dir(directory).map_err(Error::file("list directory", directory))?;
    let mut store_dirs = Vec::new();
    for entry in entries {
        let path = entry.map_err(Error::file("list directory", directory))?.path();
        let name = path
            .file_name()
            .and_then(|name| name.to_str())
            .unwrap_or_default();
        let store = name.split_once('.').map_or(name, |(store, _)| store);
        if path.is_dir() && stores.contains(&store) {
            if path.is_symlink() {
                let reason = "it is a symlink; move or mount the directory here before enabling encryption";
                return Err(Error::file("encrypt", &path)(std::io::Error::other(reason)));
            }
            store_dirs.push(path);
        }
    }
    Ok(store_dirs)
}

/// Rejects encrypted databases without a keyring, which would otherwise appear corrupt. Checks only files whose content RocksDB
/// controls, since a plaintext artifact can start with any bytes.
fn reject_orphans(directory: &Path, stores: &[&str]) -> Result<(), Error> {
    let databases = list_store_dirs(directory, stores)?;
    for path in databases
        .iter()
        .flat_map(|store_dir| [store_dir.join("CURRENT"), store_dir.join("db/CURRENT")])
    {
        let contents = match fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            contents => contents.map_err(Error::file("read", &path))?,
        };
        if has_magic(&contents) {
            let reason = format!("it is missing, and `{}` is encrypted", path.display());
            let path = directory.join(keyring::FILE);
            return Err(Error::Corrupt {
                location: DataLocation::Keyring { path },
                reason,
            });
        }
    }
    Ok(())
}

/// RocksDB's info log and lock file hold no data and are recreated.
fn is_excluded(path: &Path) -> bool {
    let name = path.file_name().and_then(|name| name.to_str());
    name.is_some_and(|name| name == "LOCK" || name == "LOG" || name.starts_with("LOG.old."))
}

/// Step 1.
fn convert(directory: &Path, encrypting: &Path, stores: &[&str], key: &OperatorKey) -> Result<(), Error> {
    files::create_dir(encrypting)?;
    let encryption = Encryption::with(Keyring::create(encrypting, key)?)?;
    let store_dirs = list_store_dirs(directory, stores)?;
    if !store_dirs.is_empty() {
        tracing::info!(path = %directory.display(), "encrypting existing plaintext data; this takes as long as copying it");
    }
    let mut bytes = 0;
    for store_dir in store_dirs {
        let name = store_dir.file_name().expect("directory entry has a name");
        bytes += copy_directory(&store_dir, &encrypting.join(name), &encryption)?;
        fault!("encryption::copied_one_store");
    }
    files::sync_dir(encrypting)?;
    tracing::info!(bytes, "encryption complete");
    Ok(())
}

fn copy_directory(from: &Path, to: &Path, encryption: &Encryption) -> Result<u64, Error> {
    covey_private::create_dir(to).map_err(Error::file("create directory", to))?;
    let mut bytes = 0;
    for entry in fs::read_dir(from).map_err(Error::file("list directory", from))? {
        let source = entry.map_err(Error::file("list directory", from))?.path();
        let target = to.join(source.file_name().expect("directory entry has a name"));
        bytes += match source.is_dir() {
            true => copy_directory(&source, &target, encryption)?,
            false if is_excluded(&source) => 0,
            false => copy_file(&source, &target, encryption)?,
        };
    }
    files::sync_dir(to)?;
    Ok(bytes)
}

fn copy_file(from: &Path, to: &Path, encryption: &Encryption) -> Result<u64, Error> {
    let mut source = File::open(from).map_err(Error::file("open", from))?;
    let mut buffer = vec![0; COPY_BUFFER_BYTES];
    let mut target = None::<NewFile>;
    let mut offset = 0;
    loop {
        let count = source.read(&mut buffer).map_err(Error::file("read", from))?;
        if count == 0 {
            break;
        }
        let file = match &mut target {
            Some(file) => file,
            None => target.insert(encryption.create(to).map_err(Error::file("create", to))?),
        };
        file.write_at(offset, &buffer[..count])
            .map_err(Error::file("write", to))?;
        offset += count as u64;
    }
    let synced = match target {
        Some(file) => file.sync_all(),
        // Empty files stay empty, as RocksDB expects.
        None => File::create_new(to).and_then(|file| file.sync_all()),
    };
    synced.map_err(Error::file("sync", to))?;
    Ok(offset)
}

/// Steps 3 and 4.
fn finish(directory: &Path, encrypted: &Path) -> Result<(), Error> {
    let install = |name: &Path| {
        let from = encrypted.join(name);
        let to = directory.join(name);
        fs::rename(&from, to).map_err(Error::file("rename", &from))?;
        files::sync_dir(directory)
    };
    let entries = fs::read_dir(encrypted).map_err(Error::file("list directory", encrypted))?;
    let entries: Vec<_> = entries
        .collect::<Result<_, _>>()
        .map_err(Error::file("list directory", encrypted))?;
    for name in entries
        .iter()
        .map(fs::DirEntry::file_name)
        .filter(|name| name != keyring::FILE)
    {
        files::remove_dir(&directory.join(&name))?;
        fault!("encryption::removed_a_plain_store");
        install(name.as_ref())?;
        fault!("encryption::placed_one_store");
    }
    if Keyring::exists_in(encrypted) {
        install(keyring::FILE.as_ref())?;
        fault!("encryption::placed_the_keyring");
    }
    files::remove_dir(encrypted)?;
    files::sync_dir(directory)
}
