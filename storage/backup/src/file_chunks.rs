//! Reads an artifact of a backup in chunks.

use std::io::{self, Read};
use std::path::PathBuf;

use covey_state::Digest;
use sha2::{Digest as _, Sha256};

use crate::Backup;

/// The chunks of an artifact. An error replaces the last one if the content is corrupt.
pub struct FileChunks {
    source: Box<dyn Read>,
    path: PathBuf,
    sha256: String,
    hasher: Sha256,
    remaining: u64,
    chunk_bytes: usize,
}

impl FileChunks {
    /// Opens the artifact with this SHA-256.
    pub fn open(backup: &Backup, sha256: &str, chunk_bytes: usize) -> io::Result<Self> {
        let path = backup.stored_file(sha256);
        let bytes = backup.manifest.files.get(sha256);
        Ok(Self {
            remaining: *bytes.ok_or_else(|| {
                io::Error::other(format!("backup `{}` lacks the file {sha256}", backup.name))
            })?,
            source: backup.read(&path)?,
            path,
            sha256: sha256.to_owned(),
            hasher: Sha256::new(),
            chunk_bytes,
        })
    }

    fn read(&mut self) -> io::Result<Vec<u8>> {
        let mut chunk = Vec::with_capacity(self.chunk_bytes);
        let path = self.path.display();
        (&mut self.source)
            .take(self.chunk_bytes as u64)
            .read_to_end(&mut chunk)?;
        if chunk.is_empty() {
            return Err(io::Error::other(format!(
                "`{path}` is {} bytes too short",
                self.remaining
            )));
        }
        self.hasher.update(&chunk);
        self.remaining = self.remaining.saturating_sub(chunk.len() as u64);
        if self.remaining == 0 {
            let actual = Digest::new(self.hasher.finalize_reset().into()).to_string();
            if actual != self.sha256 {
                return Err(io::Error::other(format!(
                    "`{path}` is corrupt: it hashes to {actual}"
                )));
            }
        }
        Ok(chunk)
    }
}

impl Iterator for FileChunks {
    type Item = io::Result<Vec<u8>>;

    fn next(&mut self) -> Option<Self::Item> {
        (self.remaining > 0).then(|| self.read().inspect_err(|_| self.remaining = 0))
    }
}
