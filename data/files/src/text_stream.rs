//! Decodes a text file to a byte stream with ASCII delimiters and line endings.
//!
//! Decompresses gzip, converts UTF-16 to UTF-8 and strips any byte order mark. Cells that are not valid UTF-8 are read as
//! Windows-1252, the encoding of Western European and American spreadsheets.

use std::borrow::Cow;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek};

use encoding_rs::{Encoding, UTF_16BE, UTF_16LE, WINDOWS_1252};
use encoding_rs_io::DecodeReaderBytesBuilder;
use flate2::read::MultiGzDecoder;

/// The gzip magic bytes.
pub(super) const GZIP: &[u8] = &[0x1f, 0x8b];

/// A decoded text stream.
pub(super) type TextStream = Box<dyn Read + Send>;

/// Opens a text file.
pub(super) fn open(mut file: File) -> io::Result<TextStream> {
    let mut first = Vec::new();
    file.by_ref().take(2).read_to_end(&mut first)?;
    file.rewind()?;
    let decompressed: TextStream = if first == GZIP {
        Box::new(MultiGzDecoder::new(file))
    } else {
        Box::new(file)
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
pub(super) fn decode_text(bytes: &[u8]) -> (Cow<'_, str>, bool) {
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
        file.rewind().unwrap();
        let mut all = Vec::new();
        open(file).unwrap().read_to_end(&mut all).unwrap();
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
