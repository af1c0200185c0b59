//! Encryption at rest: covers every file that holds user data. RocksDB files go through [`env`], and all others
//! through [`Encryption::create`] and [`Encryption::open`].
//!
//! Each file starts with a header holding the ID of a data key in the [`Keyring`] and a random nonce. A per-file key derived from
//! both encrypts the file with AES-256-CTR, which allows random access.
//!
//! Invariants: no two files share a key; no byte is ever overwritten with a different one; a header that matches no data key is
//! reported as such. Without a keyring, files are plaintext. Integrity is left to the checksums inside each file: a flipped
//! ciphertext bit flips the same plaintext bit.

mod conversion;
mod env;
mod file;
mod keyring;
mod operator_key;
mod stream;

use std::fmt;
use std::fs;
use std::io;
use std::path::Path;

use rocksdb::{Env, LogLevel, Options};

use crate::error::Error;

pub use conversion::unlock;
pub use file::{NewFile, OpenFile};
pub use keyring::Keyring;
pub use operator_key::{InvalidKey, KeyId, OperatorKey};
pub(crate) use stream::HEADER_BYTES;

/// Whether files are encrypted with a keyring or written in plaintext (the default). Clones share the keys.
#[derive(Clone, Default)]
pub struct Encryption(Option<EncryptionContext>);

#[derive(Clone)]
struct EncryptionContext {
    keyring: Keyring,
    env: Env,
}

impl fmt::Debug for Encryption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_enabled() { "on" } else { "off" })
    }
}

impl Encryption {
    /// Enables encryption with `keyring`.
    pub fn with(keyring: Keyring) -> Result<Self, Error> {
        let env = env::encrypted(&keyring).ok_or(Error::UnsupportedRocksDb)?;
        Ok(Self(Some(EncryptionContext { keyring, env })))
    }

    /// Whether files are encrypted.
    pub fn is_enabled(&self) -> bool {
        self.0.is_some()
    }

    /// The keys, if files are encrypted.
    pub fn keyring(&self) -> Option<&Keyring> {
        self.0.as_ref().map(|context| &context.keyring)
    }

    /// Creates a file, which must not exist yet.
    pub fn create(&self, path: &Path) -> io::Result<NewFile> {
        NewFile::create(path, self.keyring())
    }

    /// Opens a file for reading at `offset`.
    ///
    /// # Errors
    /// [`io::ErrorKind::InvalidData`] if its header is corrupt or names a key that is not in the keyring.
    pub fn open(&self, path: &Path, offset: u64) -> io::Result<OpenFile> {
        OpenFile::open(path, offset, self.keyring())
    }

    /// Reads a whole file.
    pub fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        self.open(path, 0)?.read_all()
    }

    /// Rewrites all tables of a database if any table or WAL uses an old data key. Calls `compact` for each key range delimited
    /// by `boundaries`, including both open ends, and stops early if `should_continue` returns false.
    pub(crate) fn reencrypt_tables(
        &self,
        database: &Path,
        boundaries: &[Vec<u8>],
        compact: impl Fn(Option<&Vec<u8>>, Option<&Vec<u8>>),
        should_continue: &dyn Fn() -> bool,
    ) -> Result<(), Error> {
        if !self.has_file_with_old_key(database)? {
            return Ok(());
        }
        let starts = std::iter::once(None).chain(boundaries.iter().map(Some));
        let ends = boundaries.iter().map(Some).chain([None]);
        for (start, end) in starts.zip(ends) {
            if !should_continue() {
                break;
            }
            compact(start, end);
        }
        Ok(())
    }

    fn has_file_with_old_key(&self, directory: &Path) -> Result<bool, Error> {
        let Some(keyring) = self.keyring() else {
            return Ok(false);
        };
        for entry in fs::read_dir(directory).map_err(Error::file("list directory", directory))? {
            let path = entry.map_err(Error::file("list directory", directory))?.path();
            // Other files are rewritten on open or hold no user data. A WAL is deleted once it is flushed to tables.
            if !path
                .extension()
                .is_some_and(|extension| extension == "sst" || extension == "log")
            {
                continue;
            }
            match keyring.uses_old_key(&path) {
                Ok(true) => return Ok(true),
                Ok(false) => {}
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(Error::file("read", &path)(error)),
            }
        }
        Ok(false)
    }

    /// Configures a database to use this encryption.
    pub(crate) fn apply_to(&self, options: &mut Options) {
        let Some(context) = &self.0 else { return };
        options.set_env(&context.env);
        // A recycled WAL would encrypt two plaintexts with the same key.
        options.set_recycle_log_file_num(0);
        // RocksDB's info log is not encrypted, and range compactions write keys to it.
        options.set_log_level(LogLevel::Fatal);
    }
}
