//! A node's data keys, each wrapped with the operator key and stored in a file in the data directory.
//!
//! Invariants: the file is replaced atomically before a new key is used; a data key is never removed, because files may need it.

use std::fmt;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::RwLock;
use serde::{Deserialize, Serialize};

use super::operator_key::{KeyId, OperatorKey};
use super::stream::{DataKey, HEADER_BYTES, Header, HeaderError, KeyStream, read_header};
use crate::error::{DataLocation, Error};
use crate::files;

/// The name of the file.
pub(super) const FILE: &str = "keyring.json";
/// The format that this release writes.
const FORMAT: u32 = 1;

/// The data keys of a node. Clones share them.
#[derive(Clone)]
pub struct Keyring(Arc<KeyringInner>);

/// State shared between clones.
pub(super) struct KeyringInner {
    path: PathBuf,
    keys: RwLock<Keys>,
}

struct Keys {
    /// The operator's key.
    wrapped_by: KeyId,
    /// The last one is for new files.
    all: Vec<DataKey>,
}

/// The file format. Later releases may add ignorable fields; other changes must bump `format`.
#[derive(Serialize, Deserialize)]
struct KeyringFile {
    format: u32,
    wrapped_by: KeyId,
    keys: Vec<StoredKey>,
}

#[derive(Serialize, Deserialize)]
struct StoredKey {
    id: KeyId,
    wrapped: String,
}

impl fmt::Debug for Keyring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Keyring({})", self.0.path.display())
    }
}

impl Keyring {
    /// Creates a keyring with one data key in a directory that has no keyring.
    pub fn create(directory: &Path, key: &OperatorKey) -> Result<Self, Error> {
        let keys = Keys {
            wrapped_by: key.id(),
            all: vec![DataKey::random()?],
        };
        let path = directory.join(FILE);
        store(&path, key, &keys.all)?;
        let keys = RwLock::new(keys);
        Ok(Self(Arc::new(KeyringInner { path, keys })))
    }

    /// Opens the keyring in `directory`. `given` must include the operator key that wraps it.
    ///
    /// # Errors
    /// [`Error::Locked`], with no changes made, if it does not.
    pub fn open(directory: &Path, given: &[OperatorKey]) -> Result<Self, Error> {
        let path = directory.join(FILE);
        let stored = read(&path)?;
        let needed = stored.wrapped_by;
        let key = given.iter().find(|key| key.id() == needed);
        let key = key.ok_or_else(|| Error::Locked {
            path: path.clone(),
            needed,
            given: given.iter().map(OperatorKey::id).collect(),
        })?;
        let corrupt_key = |id: KeyId| corrupt(&path, format!("data key {id} is corrupt"));
        let unwrapped = stored.keys.iter().map(|stored| {
            let wrapped = hex::decode(&stored.wrapped).ok();
            let secret = wrapped.and_then(|wrapped| key.unwrap(stored.id, &wrapped));
            let secret = secret.ok_or_else(|| corrupt_key(stored.id))?;
            Ok(DataKey::new(stored.id, secret))
        });
        let all: Vec<DataKey> = unwrapped.collect::<Result<_, Error>>()?;
        if all.is_empty() {
            return Err(corrupt(&path, "it has no data key".to_owned()));
        }
        let keys = RwLock::new(Keys {
            wrapped_by: needed,
            all,
        });
        Ok(Self(Arc::new(KeyringInner { path, keys })))
    }

    /// Whether a directory has a keyring.
    pub fn exists_in(directory: &Path) -> bool {
        directory.join(FILE).exists()
    }

    /// ID of the operator key that wraps the data keys.
    pub fn wrapped_by(&self) -> KeyId {
        self.0.read().wrapped_by
    }

    /// Total size of the files under `directory` that are encrypted with old data keys.
    pub fn old_key_bytes(&self, directory: &Path) -> io::Result<u64> {
        let mut bytes = 0;
        for entry in fs::read_dir(directory)? {
            let path = entry?.path();
            let size = if path.is_dir() {
                self.old_key_bytes(&path)
            } else {
                self.0.old_key_length(&path)
            };
            match size {
                // The databases remove files at any time.
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                size => bytes += size?,
            }
        }
        Ok(bytes)
    }

    /// The data key for new files.
    pub fn newest(&self) -> Option<KeyId> {
        self.0.read().all.last().map(|key| key.id)
    }

    /// Whether a file is encrypted with an old data key.
    pub(crate) fn uses_old_key(&self, path: &Path) -> io::Result<bool> {
        self.0.old_key_length(path).map(|length| length > 0)
    }

    /// Rewraps all data keys with `key` and generates a data key for new files. The previous operator key stops working. Returns
    /// whether the operator key changed.
    pub fn rotate(&self, key: &OperatorKey) -> Result<bool, Error> {
        // Creating or opening a file blocks until this write completes.
        let mut keys = self.0.keys.write();
        if keys.wrapped_by == key.id() {
            return Ok(false);
        }
        keys.all.push(DataKey::random()?);
        if let Err(error) = store(&self.0.path, key, &keys.all) {
            keys.all.pop();
            return Err(error);
        }
        keys.wrapped_by = key.id();
        Ok(true)
    }

    pub(super) fn shared(&self) -> &Arc<KeyringInner> {
        &self.0
    }

    pub(super) fn new_stream(&self) -> Result<(Header, KeyStream), Error> {
        self.0.new_stream()
    }

    pub(super) fn stream(&self, header: &[u8]) -> Result<KeyStream, HeaderError> {
        self.0.stream(header)
    }
}

impl KeyringInner {
    fn read(&self) -> parking_lot::RwLockReadGuard<'_, Keys> {
        self.keys.read()
    }

    /// The header and the key stream of a new file.
    pub(super) fn new_stream(&self) -> Result<(Header, KeyStream), Error> {
        let keys = self.read();
        let newest = keys.all.last().expect("a keyring has a data key");
        let header = newest.new_header()?;
        let stream = newest.stream(&header);
        Ok((header, stream.expect("the header was made with this key")))
    }

    /// The file's length if it is encrypted with an old data key, otherwise 0.
    fn old_key_length(&self, path: &Path) -> io::Result<u64> {
        let file = File::open(path)?;
        let length = file.metadata()?.len();
        let mut header = Vec::with_capacity(HEADER_BYTES);
        file.take(HEADER_BYTES as u64).read_to_end(&mut header)?;
        let newest = self.read().all.last().map(|key| key.id);
        let is_older = read_header(&header).is_ok_and(|(_, id)| Some(id) != newest);
        Ok(if is_older { length } else { 0 })
    }

    /// The key stream for a file with this header.
    pub(super) fn stream(&self, header: &[u8]) -> Result<KeyStream, HeaderError> {
        let (header, id) = read_header(header)?;
        let keys = self.read();
        let key = keys.all.iter().find(|key| key.id == id);
        key.ok_or(HeaderError::UnknownKey(id))?.stream(header)
    }
}

fn read(path: &Path) -> Result<KeyringFile, Error> {
    let bytes = fs::read(path).map_err(Error::file("read", path))?;
    let stored: KeyringFile =
        serde_json::from_slice(&bytes).map_err(|error| corrupt(path, error.to_string()))?;
    if stored.format > FORMAT {
        let location = DataLocation::Keyring {
            path: path.to_owned(),
        };
        let reason = format!(
            "its format is {}, but the latest supported format is {FORMAT}",
            stored.format
        );
        return Err(Error::Newer { location, reason });
    }
    Ok(stored)
}

fn store(path: &Path, key: &OperatorKey, all: &[DataKey]) -> Result<(), Error> {
    let keys = all.iter().map(|data| {
        let wrapped = hex::encode(key.wrap(data.id, &data.secret)?);
        Ok(StoredKey { id: data.id, wrapped })
    });
    let stored = KeyringFile {
        format: FORMAT,
        wrapped_by: key.id(),
        keys: keys.collect::<Result<_, Error>>()?,
    };
    let bytes = serde_json::to_vec_pretty(&stored).expect("a keyring holds only strings and numbers");
    files::replace(path, &bytes)
}

fn corrupt(path: &Path, reason: String) -> Error {
    let location = DataLocation::Keyring {
        path: path.to_owned(),
    };
    Error::Corrupt { location, reason }
}
