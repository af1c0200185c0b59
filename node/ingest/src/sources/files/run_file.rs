//! The temporary files of a sort: unlinked files in the data directory, which are encrypted like all others.

use std::path::PathBuf;
use std::{fs, io};

use covey_runtime::context::Context;
use covey_storage::{Encryption, NewFile};
use uuid::Uuid;

/// Where temporary files are created.
#[derive(Clone)]
pub(crate) struct RunDirectory {
    pub(crate) path: PathBuf,
    pub(crate) encryption: Encryption,
}

/// A file that is written once and then read from its start. It disappears when it is dropped.
pub(crate) struct RunFile {
    file: NewFile,
    written: u64,
    read: u64,
}

impl RunDirectory {
    /// The data directory of a node.
    pub(crate) fn of(context: &Context) -> Self {
        Self {
            path: context.config.data_dir.clone(),
            encryption: context.groups.statedb().encryption().clone(),
        }
    }

    /// Creates an empty file. Blocks.
    pub(crate) fn create(&self) -> io::Result<RunFile> {
        let path = self.path.join(format!("sort-{}", Uuid::new_v4()));
        let file = self.encryption.create(&path)?;
        fs::remove_file(&path)?;
        Ok(RunFile {
            file,
            written: 0,
            read: 0,
        })
    }
}

impl io::Write for RunFile {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        self.file.write_at(self.written, data)?;
        self.written += data.len() as u64;
        Ok(data.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl io::Read for RunFile {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let remaining = usize::try_from(self.written - self.read).unwrap_or(usize::MAX);
        let length = buffer.len().min(remaining);
        self.file.read_at(self.read, &mut buffer[..length])?;
        self.read += length as u64;
        Ok(length)
    }
}
