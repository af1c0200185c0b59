//! Exports a point-in-time view of a group as SST files that another node can ingest directly.

use std::ops::ControlFlow;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use covey_state::key::Table;
use covey_state::{Digest, GroupId, Key};
use rocksdb::{Options, SstFileWriter};
use serde::{Deserialize, Serialize};

use super::dropped::is_dropped;
use super::layout::{self, TABLES, table_name};
use super::view::GroupView;
use super::{Shared, table_options};
use crate::encryption::Encryption;
use crate::error::Error;
use crate::files;
use crate::planted::{Bug, is_planted};

/// Describes a group snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotManifest {
    pub group: GroupId,
    /// The last applied marker, or `None` if nothing was applied.
    pub applied: Option<Bytes>,
    /// The files, in the order in which they were written.
    pub files: Vec<SnapshotFile>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotFile {
    /// Its name inside the snapshot's directory.
    pub name: String,
    /// The table whose keys it holds.
    pub table: String,
    /// How many keys it holds.
    pub keys: u64,
    /// Its length.
    pub bytes: u64,
    /// The digest of its content.
    pub sha256: Digest,
}

impl SnapshotManifest {
    /// Total size of all files.
    pub fn bytes(&self) -> u64 {
        self.files.iter().map(|file| file.bytes).sum()
    }
}

/// An export in progress. The caller writes one file at a time, so it can throttle. All files reflect the same point in time.
pub struct Export {
    view: GroupView,
    options: Options,
    encryption: Encryption,
    file_bytes_max: u64,
    directory: PathBuf,
    /// The table in [`TABLES`] and the stored key at which the next file begins.
    next: (usize, Vec<u8>),
    files: Vec<SnapshotFile>,
}

impl Export {
    /// Starts exporting `view` to `directory`, which is created if missing.
    pub(super) fn begin(shared: &Shared, view: GroupView, directory: &Path) -> Result<Self, Error> {
        files::create_dir(directory)?;
        Ok(Self {
            next: (0, layout::group_bounds(view.group()).0),
            view,
            options: table_options(&shared.config),
            encryption: shared.config.encryption.clone(),
            file_bytes_max: shared.config.export_file_bytes,
            directory: directory.to_owned(),
            files: Vec::new(),
        })
    }

    /// Writes the next file, durably, and returns its length; `None` when there is nothing more to write. Every value is
    /// verified. After an error the same file may be retried.
    pub fn step(&mut self) -> Result<Option<u64>, Error> {
        while let Some(table) = TABLES.get(self.next.0) {
            let (file, resume_key) = self.write_file(*table)?;
            self.next = match resume_key {
                Some(key) => (self.next.0, key),
                None => (self.next.0 + 1, layout::group_bounds(self.view.group()).0),
            };
            if let Some(file) = file {
                let bytes = file.bytes;
                self.files.push(file);
                return Ok(Some(bytes));
            }
        }
        Ok(None)
    }

    /// The files that have been written so far.
    pub fn written(&self) -> &[SnapshotFile] {
        &self.files
    }

    pub fn group(&self) -> GroupId {
        self.view.group()
    }

    /// Writes the remaining files, and returns the manifest of the snapshot. After an error it may be retried.
    pub fn finish(&mut self) -> Result<SnapshotManifest, Error> {
        while self.step()?.is_some() {}
        files::sync_dir(&self.directory)?;
        fault!("export::synced");
        Ok(SnapshotManifest {
            group: self.view.group(),
            applied: self.view.applied()?,
            files: self.files.clone(),
        })
    }

    /// Writes one file of a table, if any of its keys are left, and returns the key at which the file after it begins.
    fn write_file(&self, table: Table) -> Result<(Option<SnapshotFile>, Option<Vec<u8>>), Error> {
        let mut open = None::<OpenFile<'_>>;
        let mut resume_key = None;
        let dropped = self.view.dropped_ids()?;
        self.view.scan_stored(table, &self.next.1, |key, value| {
            let full = |open: &OpenFile<'_>| open.writer.file_size() >= self.file_bytes_max;
            if open.as_ref().is_some_and(full) {
                resume_key = Some(key.to_vec());
                return Ok(ControlFlow::Break(()));
            }
            self.view.verify(table, key, value)?;
            if !dropped.is_empty() && is_dropped(&dropped, &layout::parse_key(self.group(), table, key)?) {
                return Ok(ControlFlow::Continue(()));
            }
            if is_planted(Bug::SnapshotWithoutDedup) && is_dedup_key(&self.view, table, key)? {
                return Ok(ControlFlow::Continue(()));
            }
            let file = match &mut open {
                Some(file) => file,
                None => open.insert(self.open_file(table)?),
            };
            file.writer
                .put(key, value)
                .map_err(Error::database("write a snapshot file"))?;
            file.keys += 1;
            Ok(ControlFlow::Continue(()))
        })?;
        let file = open.map(|open| self.finish_file(table, open)).transpose()?;
        Ok((file, resume_key))
    }

    fn open_file(&self, table: Table) -> Result<OpenFile<'_>, Error> {
        let name = format!("{:06}-{}.sst", self.files.len(), table_name(table));
        let writer = SstFileWriter::create(&self.options);
        writer
            .open(self.directory.join(&name))
            .map_err(Error::database("create a snapshot file"))?;
        Ok(OpenFile {
            name,
            keys: 0,
            writer,
        })
    }

    fn finish_file(&self, table: Table, mut open: OpenFile<'_>) -> Result<SnapshotFile, Error> {
        open.writer
            .finish()
            .map_err(Error::database("finish a snapshot file"))?;
        let (bytes, sha256) = files::digest_file(&self.directory.join(&open.name), &self.encryption)?;
        fault!("export::finished_one_file");
        Ok(SnapshotFile {
            name: open.name,
            table: table_name(table).to_owned(),
            keys: open.keys,
            bytes,
            sha256,
        })
    }
}

struct OpenFile<'a> {
    name: String,
    keys: u64,
    writer: SstFileWriter<'a>,
}

/// Whether a stored key belongs to request deduplication.
fn is_dedup_key(view: &GroupView, table: Table, key: &[u8]) -> Result<bool, Error> {
    let key = layout::parse_key(view.group(), table, key)?;
    Ok(matches!(
        key,
        Key::Response(..) | Key::Request(_) | Key::RequestAge(..)
    ))
}
