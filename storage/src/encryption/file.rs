//! Write-once, random-access files outside RocksDB.

use std::fs::File;
use std::io::{self, ErrorKind, Read, Seek as _, SeekFrom};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use super::keyring::Keyring;
use super::stream::{HEADER_BYTES, KeyStream};

/// Bytes encrypted per write, small enough to stay in the CPU cache.
const BUFFER_BYTES: usize = 64 << 10;

/// A file open for writing. Written bytes must never be overwritten with different data.
pub struct NewFile {
    file: File,
    stream: Option<KeyStream>,
}

impl std::fmt::Debug for NewFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.file.fmt(f)
    }
}

impl NewFile {
    pub(super) fn create(path: &Path, keyring: Option<&Keyring>) -> io::Result<Self> {
        let file = File::create_new(path)?;
        let Some(keyring) = keyring else {
            return Ok(Self { file, stream: None });
        };
        let (header, stream) = keyring.new_stream().map_err(io::Error::other)?;
        file.write_all_at(&header, 0)?;
        let stream = Some(stream);
        Ok(Self { file, stream })
    }

    /// Writes at `offset`.
    pub fn write_at(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let Some(stream) = &self.stream else {
            return self.file.write_all_at(data, offset);
        };
        let mut position = offset + HEADER_BYTES as u64;
        let mut buffer = Vec::with_capacity(data.len().min(BUFFER_BYTES));
        for chunk in data.chunks(BUFFER_BYTES) {
            buffer.clear();
            buffer.extend_from_slice(chunk);
            stream.apply(position, &mut buffer);
            self.file.write_all_at(&buffer, position)?;
            position += chunk.len() as u64;
        }
        Ok(())
    }

    /// Reads back the data at `offset`.
    pub fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let Some(stream) = &self.stream else {
            return self.file.read_exact_at(buffer, offset);
        };
        let position = offset + HEADER_BYTES as u64;
        self.file.read_exact_at(buffer, position)?;
        stream.apply(position, buffer);
        Ok(())
    }

    /// Makes the written data durable.
    pub fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    /// Makes the file durable.
    pub fn sync_all(&self) -> io::Result<()> {
        self.file.sync_all()
    }
}

/// A file open for reading.
pub struct OpenFile {
    file: File,
    stream: Option<KeyStream>,
    /// File position, including the header.
    position: u64,
}

impl OpenFile {
    pub(super) fn open(path: &Path, offset: u64, keyring: Option<&Keyring>) -> io::Result<Self> {
        let mut file = File::open(path)?;
        let mut position = offset;
        let mut stream = None;
        if let Some(keyring) = keyring {
            let mut header = Vec::with_capacity(HEADER_BYTES);
            (&mut file).take(HEADER_BYTES as u64).read_to_end(&mut header)?;
            // RocksDB can leave empty files, which have nothing to decrypt.
            if !header.is_empty() {
                let result = keyring.stream(&header);
                stream = Some(result.map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?);
            }
            position += HEADER_BYTES as u64;
        }
        file.seek(SeekFrom::Start(position))?;
        Ok(Self {
            file,
            stream,
            position,
        })
    }

    pub(super) fn read_all(mut self) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        let position = self.position;
        // Decrypt in place, in one pass.
        self.file.read_to_end(&mut bytes)?;
        if let Some(stream) = &self.stream {
            stream.apply(position, &mut bytes);
        }
        Ok(bytes)
    }
}

impl Read for OpenFile {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read(buffer)?;
        if let Some(stream) = &self.stream {
            stream.apply(self.position, &mut buffer[..count]);
        }
        self.position += count as u64;
        Ok(count)
    }
}
