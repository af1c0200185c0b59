//! Writes the files of a snapshot that is being received. Every chunk is checked, and every file when it is complete.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use covey_proto::peer::v1 as wire;
use covey_state::Digest;
use covey_storage::{Encryption, NewFile, SnapshotFile, SnapshotManifest};
use sha2::Digest as _;

use crate::blocking::blocking;
use crate::error::Error;
use crate::snapshot::SnapshotDir;

/// Bytes after which a growing file is synced. One large sync at the end would delay the syncs of the log.
const SYNC_BYTES: u64 = 4 << 20;

/// The files of a snapshot that is being received, one after the other.
#[derive(Debug)]
pub(crate) struct Files {
    expected: BTreeMap<String, SnapshotFile>,
    directory: PathBuf,
    encryption: Encryption,
    open: Option<IncomingFile>,
    /// Complete files, which have been verified.
    completed: Vec<String>,
    completed_bytes: u64,
}

/// A file that is being received.
#[derive(Debug)]
struct IncomingFile {
    expected: SnapshotFile,
    path: PathBuf,
    file: Arc<NewFile>,
    received: u64,
    unsynced: u64,
    hasher: sha2::Sha256,
}

impl Files {
    /// Reports which files, and which part of the open one, have been received.
    pub(super) fn progress(&self) -> wire::SnapshotProgress {
        let open = self.open.as_ref();
        wire::SnapshotProgress {
            held: self.completed.clone(),
            file: open.map(|open| open.expected.name.clone()).unwrap_or_default(),
            offset: open.map_or(0, |open| open.received),
        }
    }

    /// The number of bytes received so far.
    pub(super) fn received(&self) -> u64 {
        self.completed_bytes + self.open.as_ref().map_or(0, |open| open.received)
    }

    /// Whether every byte has been received.
    pub(super) fn is_complete(&self) -> bool {
        let open = self.open.as_ref();
        open.is_none_or(|open| open.received == open.expected.bytes)
            && self.expected.values().all(|file| file.bytes == 0)
    }

    /// Prepares to write the manifest's files to `dir` with the given encryption.
    pub(super) fn new(
        manifest: &SnapshotManifest,
        dir: &SnapshotDir,
        encryption: Encryption,
    ) -> Result<Self, Error> {
        let plain = |name: &str| !name.is_empty() && !name.contains(['/', '\\']) && !name.starts_with('.');
        if let Some(file) = manifest.files.iter().find(|file| !plain(&file.name)) {
            return Err(Error::decode(
                "snapshot manifest",
                format!("`{}` is not a valid file name", file.name),
            ));
        }
        let expected = manifest
            .files
            .iter()
            .map(|file| (file.name.clone(), file.clone()))
            .collect();
        Ok(Self {
            expected,
            directory: dir.path().to_owned(),
            encryption,
            open: None,
            completed: Vec::new(),
            completed_bytes: 0,
        })
    }

    /// Writes a chunk, which continues the open file or begins the next one.
    pub(super) async fn write(&mut self, chunk: wire::SnapshotChunk) -> Result<(), Error> {
        let invalid = |reason: String| Err(Error::decode("snapshot chunk", reason));
        if crc32c::crc32c(&chunk.data) != chunk.crc32c {
            return invalid(format!(
                "checksum mismatch at offset {} of `{}`",
                chunk.offset, chunk.file
            ));
        }
        if self
            .open
            .as_ref()
            .is_none_or(|open| open.expected.name != chunk.file)
        {
            self.close().await?;
            self.open = Some(self.begin(&chunk.file).await?);
        }
        let open = self.open.as_mut().expect("a file was just opened");
        if chunk.offset != open.received || chunk.offset + chunk.data.len() as u64 > open.expected.bytes {
            return invalid(format!(
                "offset {} of `{}` was not expected",
                chunk.offset, chunk.file
            ));
        }
        let file = Arc::clone(&open.file);
        let data = chunk.data.clone();
        let offset = open.received;
        open.unsynced += data.len() as u64;
        let should_sync = open.unsynced >= SYNC_BYTES;
        on_disk("write", &open.path, move || {
            file.write_at(offset, &data)?;
            if should_sync { file.sync_data() } else { Ok(()) }
        })
        .await?;
        if should_sync {
            open.unsynced = 0;
        }
        open.hasher.update(&chunk.data);
        open.received += chunk.data.len() as u64;
        Ok(())
    }

    async fn begin(&mut self, name: &str) -> Result<IncomingFile, Error> {
        let expected = self.expected.remove(name).ok_or_else(|| {
            Error::decode(
                "snapshot chunk",
                format!("`{name}` is not in the manifest or was sent twice"),
            )
        })?;
        let path = self.directory.join(name);
        let created = path.clone();
        let encryption = self.encryption.clone();
        let file = on_disk("create", &path, move || encryption.create(&created)).await?;
        Ok(IncomingFile {
            expected,
            path,
            file: Arc::new(file),
            received: 0,
            unsynced: 0,
            hasher: sha2::Sha256::new(),
        })
    }

    /// Checks and syncs the open file.
    async fn close(&mut self) -> Result<(), Error> {
        let Some(open) = self.open.take() else {
            return Ok(());
        };
        let digest = Digest::new(open.hasher.finalize().into());
        if open.received != open.expected.bytes || digest != open.expected.sha256 {
            let reason = format!(
                "`{}` has {} bytes that hash to {digest}",
                open.expected.name, open.received
            );
            return Err(Error::decode("snapshot file", reason));
        }
        on_disk("sync", &open.path, move || open.file.sync_all()).await?;
        fail::fail_point!("snapshot::received_one_file");
        self.completed_bytes += open.received;
        self.completed.push(open.expected.name);
        Ok(())
    }

    /// Checks that all files of the manifest are complete; empty files come without a chunk.
    pub(super) async fn finish(mut self) -> Result<(), Error> {
        self.close().await?;
        let empty: Vec<String> = self
            .expected
            .values()
            .filter(|file| file.bytes == 0)
            .map(|file| file.name.clone())
            .collect();
        for name in empty {
            self.open = Some(self.begin(&name).await?);
            self.close().await?;
        }
        match self.expected.into_keys().next() {
            Some(name) => Err(Error::decode(
                "snapshot",
                format!("file `{name}` was not received"),
            )),
            None => Ok(()),
        }
    }
}

/// Runs an operation on the file at `path`, on a thread that may block.
async fn on_disk<T: Send + 'static>(
    action: &'static str,
    path: &Path,
    step: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, Error> {
    let done = blocking(step).await.map_err(io::Error::other);
    done.flatten().map_err(Error::file(action, path))
}
