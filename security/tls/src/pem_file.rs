//! Writes certificates and keys.
//!
//! Invariants: files are replaced atomically and durably; a key is only ever readable by its owner.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use crate::error::Error;

/// The permissions of a certificate.
pub(crate) const PUBLIC: u32 = 0o644;
/// The permissions of a key.
pub(crate) const PRIVATE: u32 = 0o600;

/// Writes a file with these permissions, creating its directory if needed.
pub(crate) fn write(path: &Path, text: &str, mode: u32) -> Result<(), Error> {
    replace(path, text, mode).map_err(|source| Error::Write {
        path: path.to_owned(),
        source,
    })
}

fn replace(path: &Path, text: &str, mode: u32) -> io::Result<()> {
    let directory = path
        .parent()
        .filter(|directory| !directory.as_os_str().is_empty());
    let directory = directory.unwrap_or(Path::new("."));
    fs::create_dir_all(directory)?;
    let new = path.with_extension("new");
    if let Err(error) = fs::remove_file(&new)
        && error.kind() != ErrorKind::NotFound
    {
        return Err(error);
    }
    let mut file = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(mode)
        .open(&new)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(&new, path)?;
    File::open(directory)?.sync_all()
}
