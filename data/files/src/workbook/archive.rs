//! Reads the decompressed sizes of a workbook's parts from its ZIP directory. Decompression fails if a part exceeds its stated size.

use std::fs::File;
use std::os::unix::fs::FileExt as _;

use crate::FileReadError;
use crate::format::FORMAT_HINT;

/// The end record, which only a comment of up to 64 KiB can follow.
const END_SIGNATURE: &[u8] = b"PK\x05\x06";
const END_BYTES_MAX: u64 = 22 + 0xffff;
const END64_SIGNATURE: &[u8] = b"PK\x06\x06";
const ENTRY_SIGNATURE: &[u8] = b"PK\x01\x02";
const ENTRY_BYTES: usize = 46;
const DIRECTORY_BYTES_MAX: u64 = 4 << 20;
/// A 32-bit field with this value is given in a ZIP64 record.
const IN_ZIP64: u64 = 0xffff_ffff;

/// The decompressed size of a workbook, in bytes.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct ExpandedSize {
    /// All parts except images.
    pub(super) total: u64,
    /// The parts that all sheets share, such as strings and styles.
    pub(super) shared: u64,
}

impl ExpandedSize {
    /// Fails unless the file is a ZIP archive with a workbook.
    pub(super) fn read(file: &File) -> Result<Self, FileReadError> {
        let size = directory(file).and_then(|directory| Self::sum(&directory));
        size.ok_or_else(|| {
            FileReadError::new(
                "it is an archive or a corrupt file, not an .xlsx workbook",
                FORMAT_HINT,
            )
        })
    }

    fn sum(mut directory: &[u8]) -> Option<Self> {
        let (mut size, mut is_workbook) = (Self::default(), false);
        while directory.starts_with(ENTRY_SIGNATURE) {
            let length = |at: usize| usize::try_from(number(directory, at, 2)?).ok();
            let (name_end, extra, comment) = (ENTRY_BYTES + length(28)?, length(30)?, length(32)?);
            let name = String::from_utf8_lossy(directory.get(ENTRY_BYTES..name_end)?).to_lowercase();
            let bytes = match number(directory, 24, 4)? {
                IN_ZIP64 => zip64_size(directory.get(name_end..name_end + extra)?)?,
                bytes => bytes,
            };
            let file_name = name.rsplit(['/', '\\']).next().unwrap_or_default();
            is_workbook |= file_name.starts_with("workbook") && file_name.ends_with(".xml");
            if !name.contains("media/") {
                size.total = size.total.saturating_add(bytes);
            }
            if ["sharedstrings.xml", "styles.xml", "workbook.xml"].contains(&file_name) {
                size.shared = size.shared.saturating_add(bytes);
            }
            directory = directory.get(name_end + extra + comment..)?;
        }
        is_workbook.then_some(size)
    }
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
    let (mut length, mut offset) = (number(&tail, end + 12, 4)?, number(&tail, end + 16, 4)?);
    if length == IN_ZIP64 || offset == IN_ZIP64 {
        let end = find(END64_SIGNATURE)?;
        (length, offset) = (number(&tail, end + 40, 8)?, number(&tail, end + 48, 8)?);
    }
    if length > DIRECTORY_BYTES_MAX {
        return None;
    }
    read(offset, length)
}

/// The decompressed size in an entry's extra fields.
fn zip64_size(mut extra: &[u8]) -> Option<u64> {
    while number(extra, 0, 2)? != 1 {
        extra = extra.get(4 + usize::try_from(number(extra, 2, 2)?).ok()?..)?;
    }
    number(extra, 4, 8)
}

/// A little-endian number.
fn number(bytes: &[u8], at: usize, length: usize) -> Option<u64> {
    let digits = bytes.get(at..at + length)?.iter().rev();
    Some(digits.fold(0, |number, byte| (number << 8) | u64::from(*byte)))
}
