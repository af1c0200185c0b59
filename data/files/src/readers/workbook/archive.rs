//! The ZIP archive of a workbook. Its directory states the size of each part, and decompression fails if a part exceeds it.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use flate2::CrcReader;
use flate2::read::DeflateDecoder;

use super::corrupt;
use crate::FileReadError;
use crate::readers::format::FORMAT_HINT;
use crate::readers::text_stream::FileCursor;

/// The end record, which only a comment of up to 64 KiB can follow.
const END_SIGNATURE: &[u8] = b"PK\x05\x06";
const END_BYTES_MAX: u64 = 22 + 0xffff;
const END64_SIGNATURE: &[u8] = b"PK\x06\x06";
const ENTRY_SIGNATURE: &[u8] = b"PK\x01\x02";
const ENTRY_BYTES: usize = 46;
/// The header that precedes the data of a part.
const HEADER_SIGNATURE: &[u8] = b"PK\x03\x04";
const HEADER_BYTES: usize = 30;
const DIRECTORY_BYTES_MAX: u64 = 4 << 20;
/// A 32-bit field with this value is given in a ZIP64 record.
const IN_ZIP64: u64 = 0xffff_ffff;
/// The compression methods.
const STORED: u64 = 0;
const DEFLATED: u64 = 8;

/// An archive that holds a workbook.
pub(super) struct Archive {
    file: Arc<File>,
    entries: Vec<Entry>,
}

/// The decompressed bytes of a part, which are validated at their end.
pub(super) struct Part {
    bytes: CrcReader<Box<dyn Read>>,
    /// The stated size, less the bytes read so far.
    pub(super) remaining: u64,
    checksum: u64,
}

struct Entry {
    /// See [`normalize`].
    name: String,
    method: u64,
    checksum: u64,
    expanded_bytes: u64,
    compressed_bytes: u64,
    header_offset: u64,
}

impl Archive {
    /// Fails unless the file is a ZIP archive with a workbook.
    pub(super) fn open(file: &Arc<File>) -> Result<Self, FileReadError> {
        let is_workbook = |entry: &Entry| {
            let name = entry.name.rsplit('/').next().unwrap_or_default();
            name.starts_with("workbook") && name.ends_with(".xml")
        };
        match directory(file).and_then(|directory| entries(&directory)) {
            Some(entries) if entries.iter().any(is_workbook) => Ok(Self {
                file: Arc::clone(file),
                entries,
            }),
            _ => Err(FileReadError::new(
                "it is an archive or a corrupt file, not an .xlsx workbook",
                FORMAT_HINT,
            )),
        }
    }

    /// The total size of the parts whose lowercase name matches.
    pub(super) fn expanded_bytes(&self, matches: impl Fn(&str) -> bool) -> u64 {
        let parts = self.entries.iter().filter(|entry| matches(&entry.name));
        parts.fold(0, |total, entry| total.saturating_add(entry.expanded_bytes))
    }

    pub(super) fn largest_part_bytes(&self) -> u64 {
        let sizes = self.entries.iter().map(|entry| entry.expanded_bytes);
        sizes.max().unwrap_or(0)
    }

    /// Opens a part, if it exists.
    pub(super) fn part(&self, name: &str) -> Result<Option<Part>, FileReadError> {
        let normalized = normalize(name);
        let Some(entry) = self.entries.iter().rfind(|entry| entry.name == normalized) else {
            return Ok(None);
        };
        // The limit for the whole workbook leaves out images.
        if entry.expanded_bytes > super::EXPANDED_BYTES_MAX {
            return Err(super::too_large());
        }
        let offset = self.data_offset(entry);
        let offset = offset.ok_or_else(|| corrupt(format!("part `{name}` has no header")))?;
        let data = FileCursor::at(&self.file, offset).take(entry.compressed_bytes);
        let bytes: Box<dyn Read> = match entry.method {
            STORED => Box::new(data),
            DEFLATED => Box::new(DeflateDecoder::new(data)),
            method => return Err(corrupt(format!("part `{name}` uses compression method {method}"))),
        };
        Ok(Some(Part {
            bytes: CrcReader::new(bytes),
            remaining: entry.expanded_bytes,
            checksum: entry.checksum,
        }))
    }

    fn data_offset(&self, entry: &Entry) -> Option<u64> {
        let mut header = [0; HEADER_BYTES];
        self.file.read_exact_at(&mut header, entry.header_offset).ok()?;
        let length = HEADER_BYTES as u64 + number(&header, 26, 2)? + number(&header, 28, 2)?;
        header
            .starts_with(HEADER_SIGNATURE)
            .then_some(entry.header_offset + length)
    }
}

impl Read for Part {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.bytes.read(buffer)?;
        let remaining = self.remaining.checked_sub(count as u64);
        self.remaining = remaining.ok_or_else(|| io::Error::other("a part exceeds its stated size"))?;
        if count == 0 && !buffer.is_empty() && u64::from(self.bytes.crc().sum()) != self.checksum {
            return Err(io::Error::other("a part has the wrong checksum"));
        }
        Ok(count)
    }
}

/// A part name in lower case, with forward slashes and without `.` and `..`.
fn normalize(name: &str) -> String {
    let mut segments = Vec::new();
    for segment in name.split(['/', '\\']) {
        match segment {
            "" | "." => {}
            ".." => drop(segments.pop()),
            segment => segments.push(segment),
        }
    }
    segments.join("/").to_lowercase()
}

fn entries(mut directory: &[u8]) -> Option<Vec<Entry>> {
    let mut entries = Vec::new();
    while directory.starts_with(ENTRY_SIGNATURE) {
        let length = |at: usize| usize::try_from(number(directory, at, 2)?).ok();
        let name_end = ENTRY_BYTES + length(28)?;
        let extra = length(30)?;
        let comment = length(32)?;
        let mut wide = zip64_fields(directory.get(name_end..name_end + extra)?).unwrap_or_default();
        // The ZIP64 record has only the fields that need it, in the order below.
        let mut field = |at: usize| match number(directory, at, 4)? {
            IN_ZIP64 => number(wide.split_off(..8)?, 0, 8),
            value => Some(value),
        };
        entries.push(Entry {
            name: normalize(&String::from_utf8_lossy(directory.get(ENTRY_BYTES..name_end)?)),
            method: number(directory, 10, 2)?,
            checksum: number(directory, 16, 4)?,
            expanded_bytes: field(24)?,
            compressed_bytes: field(20)?,
            header_offset: field(42)?,
        });
        directory = directory.get(name_end + extra + comment..)?;
    }
    Some(entries)
}

/// The bytes of the central directory.
fn directory(file: &File) -> Option<Vec<u8>> {
    let read = |offset: u64, length: u64| {
        let mut bytes = vec![0; usize::try_from(length).ok()?];
        file.read_exact_at(&mut bytes, offset).ok().map(|()| bytes)
    };
    let file_bytes = file.metadata().ok()?.len();
    let tail_bytes = file_bytes.min(END_BYTES_MAX);
    let tail = read(file_bytes - tail_bytes, tail_bytes)?;
    let find = |signature: &[u8]| {
        tail.windows(signature.len())
            .rposition(|bytes| bytes == signature)
    };
    let end = find(END_SIGNATURE)?;
    let mut length = number(&tail, end + 12, 4)?;
    let mut offset = number(&tail, end + 16, 4)?;
    if length == IN_ZIP64 || offset == IN_ZIP64 {
        let end = find(END64_SIGNATURE)?;
        (length, offset) = (number(&tail, end + 40, 8)?, number(&tail, end + 48, 8)?);
    }
    if length > DIRECTORY_BYTES_MAX {
        return None;
    }
    read(offset, length)
}

/// The ZIP64 record among an entry's extra fields.
fn zip64_fields(mut extra: &[u8]) -> Option<&[u8]> {
    while number(extra, 0, 2)? != 1 {
        extra = extra.get(4 + usize::try_from(number(extra, 2, 2)?).ok()?..)?;
    }
    extra.get(4..)
}

/// A little-endian number.
fn number(bytes: &[u8], at: usize, length: usize) -> Option<u64> {
    let digits = bytes.get(at..at + length)?.iter().rev();
    Some(digits.fold(0, |number, byte| (number << 8) | u64::from(*byte)))
}
