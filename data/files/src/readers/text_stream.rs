//! Decodes a text file to a byte stream with ASCII delimiters and line endings.
//!
//! Decompresses gzip, converts UTF-16 to UTF-8 and strips any byte order mark. Cells that are not valid UTF-8 are read as
//! Windows-1252, the encoding of Western European and American spreadsheets.

use std::borrow::Cow;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use encoding_rs::{Encoding, UTF_16BE, UTF_16LE, WINDOWS_1252};
use encoding_rs_io::DecodeReaderBytesBuilder;
use flate2::bufread::MultiGzDecoder;

use crate::FileReadError;

/// The maximum size of a CSV row or a JSON object.
pub(crate) const RECORD_BYTES_MAX: usize = 16 << 20;

/// The gzip magic bytes.
pub(crate) const GZIP: &[u8] = &[0x1f, 0x8b];

/// A decoded text stream.
pub(crate) type TextStream = Box<dyn Read + Send>;

/// Reads a file without using the file's own offset, so that several passes can be open at once.
pub(crate) struct FileCursor {
    file: Arc<File>,
    offset: u64,
}

impl FileCursor {
    pub(crate) fn new(file: &Arc<File>) -> Self {
        Self::at(file, 0)
    }

    pub(crate) fn at(file: &Arc<File>, offset: u64) -> Self {
        Self {
            file: Arc::clone(file),
            offset,
        }
    }
}

impl Read for FileCursor {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.file.read_at(buffer, self.offset)?;
        self.offset += count as u64;
        Ok(count)
    }
}

/// Starts a pass over a text file.
pub(crate) fn open(file: &Arc<File>) -> Result<TextStream, FileReadError> {
    decode(FileCursor::new(file)).map_err(|error| FileReadError::corrupt(&error))
}

/// An upper bound for the size of a file's decoded text.
pub(crate) fn decoded_bytes_max(file: &File) -> u64 {
    let mut magic = [0; 2];
    let is_gzip = file.read_exact_at(&mut magic, 0).is_ok() && magic.starts_with(GZIP);
    match file.metadata() {
        // Two bytes of UTF-16 can take three in UTF-8.
        Ok(metadata) if !is_gzip => metadata.len().saturating_add(metadata.len() / 2),
        _ => u64::MAX,
    }
}

/// Decodes the bytes of a text file.
pub(crate) fn decode(bytes: impl Read + Send + 'static) -> io::Result<TextStream> {
    let mut bytes = BufReader::new(bytes);
    let decompressed: TextStream = if bytes.fill_buf()?.starts_with(GZIP) {
        Box::new(MultiGzDecoder::new(bytes))
    } else {
        Box::new(bytes)
    };
    let mut decompressed = BufReader::new(decompressed);
    let encoding = detect_utf16(decompressed.fill_buf()?);
    let mut builder = DecodeReaderBytesBuilder::new();
    builder.encoding(encoding).utf8_passthru(true).strip_bom(true);
    Ok(Box::new(builder.build(decompressed)))
}

/// Detects UTF-16 without a byte order mark: every other byte of ASCII text is zero.
fn detect_utf16(bytes: &[u8]) -> Option<&'static Encoding> {
    match bytes {
        [first, 0, second, 0, ..] if *first != 0 && *second != 0 => Some(UTF_16LE),
        [0, first, 0, second, ..] if *first != 0 && *second != 0 => Some(UTF_16BE),
        _ => None,
    }
}

/// Decodes a cell, and returns whether it was valid UTF-8.
pub(crate) fn decode_text(bytes: &[u8]) -> (Cow<'_, str>, bool) {
    match std::str::from_utf8(bytes) {
        Ok(text) => (Cow::Borrowed(text), true),
        Err(_) => (WINDOWS_1252.decode_without_bom_handling(bytes).0, false),
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use flate2::Compression;
    use flate2::write::GzEncoder;

    use super::*;

    fn read(bytes: &[u8]) -> String {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(bytes).unwrap();
        let mut all = Vec::new();
        open(&Arc::new(file)).unwrap().read_to_end(&mut all).unwrap();
        decode_text(&all).0.into_owned()
    }

    #[test]
    fn every_encoding_of_a_spreadsheet_is_read() {
        let utf16 = |bom: &[u8], unit: fn(u16) -> [u8; 2]| {
            let units = "Zürich".encode_utf16().flat_map(unit);
            bom.iter().copied().chain(units).collect::<Vec<u8>>()
        };
        assert_eq!(read("Zürich".as_bytes()), "Zürich");
        assert_eq!(read("\u{feff}Zürich".as_bytes()), "Zürich");
        assert_eq!(read(b"Z\xfcrich \x80"), "Zürich €");
        assert_eq!(read(&utf16(b"\xff\xfe", u16::to_le_bytes)), "Zürich");
        assert_eq!(read(&utf16(b"\xfe\xff", u16::to_be_bytes)), "Zürich");
        assert_eq!(read(&utf16(b"", u16::to_le_bytes)), "Zürich");
        let mut compressed = GzEncoder::new(Vec::new(), Compression::fast());
        compressed
            .write_all(&utf16(b"\xff\xfe", u16::to_le_bytes))
            .unwrap();
        assert_eq!(read(&compressed.finish().unwrap()), "Zürich");
        assert_eq!(read(b""), "");
    }
}
