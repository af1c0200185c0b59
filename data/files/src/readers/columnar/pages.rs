//! Reads the page headers of a Parquet column chunk, which state each page's decompressed size.
//!
//! The `parquet` crate allocates that size without exposing it first, so the few fields needed are parsed here from Thrift's compact
//! protocol.

use std::fs::File;
use std::io::{self, BufReader, Read};
use std::sync::Arc;

use parquet::file::metadata::ColumnChunkMetaData;

use crate::readers::text_stream::FileCursor;

/// Most headers are shorter than this.
const BUFFER_BYTES: usize = 256;
const DEPTH_MAX: u8 = 8;
/// The `PageType` of a dictionary page.
const DICTIONARY_PAGE: u64 = 2;

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct PageSize {
    pub(super) is_dictionary: bool,
    pub(super) decompressed_bytes: u64,
    pub(super) compressed_bytes: u64,
    /// The number of values, including nulls.
    pub(super) values: u64,
}

/// Calls `visit` for each page of a chunk.
pub(super) fn scan(
    file: &Arc<File>,
    chunk: &ColumnChunkMetaData,
    mut visit: impl FnMut(PageSize),
) -> io::Result<()> {
    let start = chunk
        .dictionary_page_offset()
        .unwrap_or_else(|| chunk.data_page_offset());
    let (Ok(mut offset), Ok(length)) = (u64::try_from(start), u64::try_from(chunk.compressed_size())) else {
        return Err(invalid());
    };
    let end = offset + length;
    while offset < end {
        let bytes = BufReader::with_capacity(BUFFER_BYTES, FileCursor::at(file, offset));
        let mut input = Thrift(bytes.take(end - offset));
        let page = input.page_header()?;
        offset = (end - input.0.limit()).saturating_add(page.compressed_bytes);
        visit(page);
    }
    Ok(())
}

fn invalid() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "a page header is invalid")
}

/// Thrift's type codes.
const I32: u8 = 5;
const STRUCT: u8 = 12;

struct Thrift(io::Take<BufReader<FileCursor>>);

impl Thrift {
    fn page_header(&mut self) -> io::Result<PageSize> {
        let mut page = PageSize::default();
        let mut id = 0;
        while let Some(kind) = self.next_field(&mut id)? {
            match (id, kind) {
                (1, I32) => page.is_dictionary = self.count()? == DICTIONARY_PAGE,
                (2, I32) => page.decompressed_bytes = self.count()?,
                (3, I32) => page.compressed_bytes = self.count()?,
                // The headers of data pages, dictionary pages and version 2 data pages.
                (5 | 7 | 8, STRUCT) => page.values = self.value_count()?,
                _ => self.skip(kind, DEPTH_MAX)?,
            }
        }
        Ok(page)
    }

    fn value_count(&mut self) -> io::Result<u64> {
        let mut values = 0;
        let mut id = 0;
        while let Some(kind) = self.next_field(&mut id)? {
            match (id, kind) {
                (1, I32) => values = self.count()?,
                _ => self.skip(kind, DEPTH_MAX)?,
            }
        }
        Ok(values)
    }

    /// Advances `id` to the next field of a struct and returns its type, or `None` at the end.
    fn next_field(&mut self, id: &mut u64) -> io::Result<Option<u8>> {
        let header = self.byte()?;
        if header == 0 {
            return Ok(None);
        }
        *id = match header >> 4 {
            0 => self.count()?,
            delta => *id + u64::from(delta),
        };
        Ok(Some(header & 0x0f))
    }

    fn skip(&mut self, kind: u8, depth: u8) -> io::Result<()> {
        let depth = depth.checked_sub(1).ok_or_else(invalid)?;
        match kind {
            // A boolean field has its value in its type.
            1 | 2 => Ok(()),
            3 => self.skip_bytes(1),
            4..=6 => self.varint().map(drop),
            7 => self.skip_bytes(8),
            8 => self.varint().and_then(|length| self.skip_bytes(length)),
            9 | 10 => {
                let header = self.byte()?;
                let length = match header >> 4 {
                    15 => self.varint()?,
                    short => u64::from(short),
                };
                // A boolean in a list takes a byte.
                (0..length).try_for_each(|_| self.skip((header & 0x0f).max(3), depth))
            }
            STRUCT => {
                let mut id = 0;
                while let Some(kind) = self.next_field(&mut id)? {
                    self.skip(kind, depth)?;
                }
                Ok(())
            }
            _ => Err(invalid()),
        }
    }

    fn skip_bytes(&mut self, count: u64) -> io::Result<()> {
        let skipped = io::copy(&mut self.0.by_ref().take(count), &mut io::sink())?;
        if skipped == count { Ok(()) } else { Err(invalid()) }
    }

    /// A zigzag-encoded 32-bit integer that must not be negative.
    fn count(&mut self) -> io::Result<u64> {
        let zigzag = self.varint()?;
        let is_valid = zigzag & 1 == 0 && u32::try_from(zigzag).is_ok();
        if is_valid { Ok(zigzag >> 1) } else { Err(invalid()) }
    }

    fn varint(&mut self) -> io::Result<u64> {
        let mut number = 0_u64;
        for shift in (0..u64::BITS).step_by(7) {
            let byte = self.byte()?;
            number |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(number);
            }
        }
        Err(invalid())
    }

    fn byte(&mut self) -> io::Result<u8> {
        let mut byte = [0];
        self.0.read_exact(&mut byte)?;
        Ok(byte[0])
    }
}
