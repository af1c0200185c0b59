//! Files that a client has sent, one after the other in an unlinked temporary file.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;

/// The files of one load. However many they are, they need two file descriptors.
#[derive(Debug)]
pub struct StagedFiles {
    content: File,
    /// Each file's path, and its bytes in `content`.
    files: Vec<(String, Range<u64>)>,
}

impl StagedFiles {
    /// No files yet.
    pub fn new() -> io::Result<Self> {
        Ok(Self {
            content: covey_private::temp_file()?,
            files: Vec::new(),
        })
    }

    /// The number of files.
    pub const fn count(&self) -> usize {
        self.files.len()
    }

    /// The size of all files.
    pub fn bytes(&self) -> u64 {
        self.files.last().map_or(0, |(_, range)| range.end)
    }

    /// Begins the next file. Its path is for messages, its format and its partition values, and is never opened.
    pub fn begin(&mut self, path: String) {
        let start = self.bytes();
        self.files.push((path, start..start));
    }

    /// Adds bytes to the last file.
    pub fn append(&mut self, data: &[u8]) -> io::Result<()> {
        let (_, range) = self.files.last_mut().ok_or(io::ErrorKind::InvalidInput)?;
        self.content.write_all_at(data, range.end)?;
        range.end += data.len() as u64;
        Ok(())
    }

    pub(super) fn path(&self, file: usize) -> &str {
        &self.files[file].0
    }

    /// One file on its own. One of several is copied, which takes far less time than reading its rows.
    pub(super) fn open(&self, file: usize) -> io::Result<File> {
        let mut content = self.content.try_clone()?;
        if self.files.len() == 1 {
            return Ok(content);
        }
        let range = &self.files[file].1;
        content.seek(SeekFrom::Start(range.start))?;
        let mut copy = covey_private::temp_file()?;
        io::copy(&mut content.take(range.end - range.start), &mut copy)?;
        Ok(copy)
    }
}
