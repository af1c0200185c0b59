//! Writes the parts of an exported group to a directory, from which a state can install them.

use std::io;
use std::path::PathBuf;

use covey_proto::v1::backup_part::Part;
use covey_runtime::error::Failure;
use covey_state::GroupId;
use covey_state::id::ParseIdError;
use covey_storage::{Encryption, NewFile, SnapshotFile, SnapshotManifest};

/// A snapshot that is being received. The installation verifies its files.
pub struct IncomingSnapshot {
    group: GroupId,
    directory: PathBuf,
    encryption: Encryption,
    files: Vec<SnapshotFile>,
    /// The last file, and its length so far.
    open: Option<(NewFile, u64)>,
}

impl IncomingSnapshot {
    /// A snapshot without parts. The directory is created with the first one.
    pub fn new(group: GroupId, directory: PathBuf, encryption: Encryption) -> Self {
        Self {
            group,
            directory,
            encryption,
            files: Vec::new(),
            open: None,
        }
    }

    /// Adds the next part, and returns the manifest after the last one. Blocks.
    pub fn add(&mut self, part: Part) -> Result<Option<SnapshotManifest>, Failure> {
        match part {
            Part::File(file) => {
                check_file_name(&file.name)?;
                self.close_file()?;
                let target = self.encryption.create(&self.directory.join(&file.name));
                self.open = Some((target.map_err(write_error)?, 0));
                let invalid = |error: ParseIdError| Failure::invalid("file.sha256", error.to_string());
                self.files.push(SnapshotFile {
                    sha256: file.sha256.parse().map_err(invalid)?,
                    name: file.name,
                    table: file.table,
                    keys: file.keys,
                    bytes: file.bytes,
                });
            }
            Part::Data(data) => {
                let open = self.open.as_mut();
                let (file, length) =
                    open.ok_or_else(|| Failure::invalid("data", "it precedes its file header"))?;
                file.write_at(*length, &data).map_err(write_error)?;
                *length += data.len() as u64;
            }
            Part::Artifact(_) => {}
            Part::End(end) => {
                self.close_file()?;
                return Ok(Some(SnapshotManifest {
                    group: self.group,
                    applied: Some(end.applied),
                    files: std::mem::take(&mut self.files),
                }));
            }
        }
        Ok(None)
    }

    fn close_file(&mut self) -> Result<(), Failure> {
        let closed = match self.open.take() {
            Some((file, _)) => file.sync_all(),
            None => covey_private::create_dir(&self.directory),
        };
        closed.map_err(write_error)
    }
}

/// Rejects a file name that would escape the group's directory.
pub fn check_file_name(name: &str) -> Result<(), Failure> {
    if name.is_empty() || name.starts_with('.') || name.contains(['/', '\\']) {
        Err(Failure::invalid(
            "file.name",
            format!("`{name}` is not a valid file name"),
        ))
    } else {
        Ok(())
    }
}

fn write_error(error: io::Error) -> Failure {
    Failure::internal("writing a group's files", error)
}
