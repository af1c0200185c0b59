//! Detects a file's format from its first bytes. The extension decides only if they are inconclusive.

use std::fs::File;
use std::io::{BufReader, Cursor, Read as _};
use std::path::Path;
use std::sync::Arc;

use crate::FileReadError;
use crate::options::{FileFormat, FormatOptions, ReadOptions};
use crate::readers::delimited::DELIMITERS;
use crate::readers::selection::ColumnSelection;
use crate::readers::table_file::TableFile;
use crate::readers::text_stream::{self, FileCursor, GZIP};

/// The number of bytes from which a format is detected.
pub const HEAD_BYTES: usize = 64 << 10;
/// The hint for an unsupported file format.
pub(crate) const FORMAT_HINT: &str = "use a .parquet, .csv, .tsv, .json, .jsonl or .xlsx file";
/// Why a table in a directory is skipped.
pub(crate) const NO_COLUMNS: &str = "it has none of the expected columns";
/// A file is text if this many bytes have no control characters.
const TEXT_BYTES: usize = 512;

/// Formats that are recognized but not read: the magic bytes, what the file is, and a hint.
const UNSUPPORTED: [(&[u8], &str, &str); 10] = [
    (b"ORC", "an ORC file", FORMAT_HINT),
    (b"Obj\x01", "an Avro file", FORMAT_HINT),
    (b"ARROW1", "an Arrow IPC (Feather) file", FORMAT_HINT),
    (
        b"PARE",
        "an encrypted Parquet file",
        "write it without encryption",
    ),
    (
        b"\xd0\xcf\x11\xe0",
        "an .xls workbook, or a workbook with a password",
        "save it as .xlsx without a password",
    ),
    (
        b"\x28\xb5\x2f\xfd",
        "compressed with zstd",
        "decompress it with `zstd -d`, or use gzip",
    ),
    (b"BZh", "compressed with bzip2", "decompress it, or use gzip"),
    (b"\xfd7zXZ", "compressed with xz", "decompress it, or use gzip"),
    (
        b"\x04\x22\x4d\x18",
        "compressed with LZ4",
        "decompress it, or use gzip",
    ),
    (b"SEQ\x06", "a Hadoop sequence file", FORMAT_HINT),
];

/// Detects the format of a file from its first [`HEAD_BYTES`] bytes and its name.
///
/// # Errors
/// If the format is not supported or not recognized.
pub fn detect_format(path: &Path, head: &[u8]) -> Result<FileFormat, FileReadError> {
    if let Some(found) = by_magic(head) {
        return found;
    }
    let text = decode_head(head);
    let named = by_extension(&extension(path));
    if head.starts_with(GZIP) && by_magic(&text).is_some() {
        return Err(FileReadError::new(
            "it is compressed with gzip",
            "decompress it with `gunzip`",
        ));
    }
    match (by_text(&text), named) {
        (Some(format), _) | (None, Some(format)) => Ok(format),
        (None, None) if head.is_empty() => Ok(FileFormat::Csv),
        (None, None) => Err(FileReadError::new(
            "its format is not recognized",
            format!("{FORMAT_HINT}, or set `format` (--format)"),
        )),
    }
}

/// Whether the extension is that of a Parquet, CSV or JSON file. In a directory, such a file is always read.
pub fn is_table(path: &Path) -> bool {
    by_extension(&extension(path)).is_some()
}

/// Why a file in a directory is not read, if its name is enough to tell.
pub fn skip_reason_by_name(path: &Path) -> Option<String> {
    let extension = extension(path);
    let what = match extension.as_str() {
        "orc" => "ORC files are not supported",
        "avro" => "Avro files are not supported",
        "xls" | "xlsb" | "ods" => {
            return Some(format!(
                ".{extension} workbooks are not supported; save it as .xlsx"
            ));
        }
        "tmp" | "temp" | "part" | "partial" | "filepart" | "crdownload" | "inprogress" | "_copying_" => {
            "its name marks it as incomplete"
        }
        "bak" | "old" | "orig" | "swp" => "its name marks it as a backup",
        other if other.ends_with('~') => "its name marks it as a backup",
        "md" | "html" | "pdf" | "py" | "sql" | "yaml" | "yml" => "it is not a data file",
        _ => return None,
    };
    Some(what.to_owned())
}

/// Why a file in a directory is not read although [`skip_reason_by_name`] allows it: it is not a table, or has none of the selected
/// columns. Blocks. A corrupt Parquet file is not skipped, so that reading it reports the error. A workbook is not unpacked, so
/// [`TableFile::sheet_skip_reason`] must check it too.
pub fn skip_reason(
    file: &File,
    path: &Path,
    selection: &ColumnSelection,
    format: &FormatOptions,
) -> Option<String> {
    let file = Arc::new(file.try_clone().ok()?);
    let head = read_head(&file).ok()?;
    let options = ReadOptions {
        format: format.clone(),
        ..ReadOptions::new(1)
    };
    let opened = TableFile::from_shared(file, path, selection.clone(), options);
    match opened.and_then(TableFile::has_selected_columns) {
        Ok(true) => None,
        Ok(false) => Some(NO_COLUMNS.to_owned()),
        Err(_) if matches!(by_magic(&head), Some(Ok(FileFormat::Parquet))) => None,
        Err(error) => Some(error.to_string()),
    }
}

/// Whether a file's decoded text has nothing but whitespace and empty cells. pandas writes a table without columns as `""`.
pub(crate) fn is_blank(file: &Arc<File>) -> bool {
    let is_blank = |byte: u8| byte.is_ascii_whitespace() || byte == b'"' || DELIMITERS.contains(&byte);
    text_stream::open(file)
        .is_ok_and(|text| BufReader::new(text).bytes().all(|byte| byte.is_ok_and(is_blank)))
}

/// Reads the first [`HEAD_BYTES`] bytes.
pub(crate) fn read_head(file: &Arc<File>) -> std::io::Result<Vec<u8>> {
    let mut head = Vec::new();
    FileCursor::new(file)
        .take(HEAD_BYTES as u64)
        .read_to_end(&mut head)?;
    Ok(head)
}

/// The extension in lower case, without `.gz`.
fn extension(path: &Path) -> String {
    let name = path
        .file_name()
        .unwrap_or_default()
        .to_string_lossy()
        .to_lowercase();
    let name = name.strip_suffix(".gz").unwrap_or(&name);
    name.rsplit_once('.')
        .map_or("", |(_, extension)| extension)
        .to_owned()
}

/// A workbook is only recognized by its content.
fn by_extension(extension: &str) -> Option<FileFormat> {
    match extension {
        "parquet" => Some(FileFormat::Parquet),
        "csv" | "tsv" | "tab" | "txt" | "psv" => Some(FileFormat::Csv),
        "json" | "jsonl" | "ndjson" => Some(FileFormat::Json),
        _ => None,
    }
}

fn by_magic(head: &[u8]) -> Option<Result<FileFormat, FileReadError>> {
    // A header line may start with letters such as `ORC` too.
    let starts_with = |magic: &[u8]| head.starts_with(magic) && !(magic.is_ascii() && is_text(head));
    if starts_with(b"PAR1") {
        return Some(Ok(FileFormat::Parquet));
    }
    if starts_with(b"PK\x03\x04") {
        return Some(Ok(FileFormat::Xlsx));
    }
    let (_, what, hint) = UNSUPPORTED.into_iter().find(|(magic, ..)| starts_with(magic))?;
    Some(Err(FileReadError::new(
        format!("it is {what}, which is not supported"),
        hint,
    )))
}

fn by_text(text: &[u8]) -> Option<FileFormat> {
    let mut tokens = text.iter().filter(|byte| !byte.is_ascii_whitespace());
    let starts_object = |line: &[u8]| line.trim_ascii_start().starts_with(b"{\"");
    match (tokens.next(), tokens.next()) {
        _ if !is_text(text) => None,
        (Some(b'{'), Some(b'"' | b'}')) | (Some(b'['), Some(b'{')) => Some(FileFormat::Json),
        (Some(b'['), Some(b']')) if tokens.next().is_none() => Some(FileFormat::Json),
        // It may be JSON with an invalid first line.
        (Some(b'{' | b'['), _) => None,
        _ if text.split(|byte| *byte == b'\n').any(starts_object) => None,
        _ => text
            .iter()
            .any(|byte| DELIMITERS.contains(byte))
            .then_some(FileFormat::Csv),
    }
}

fn is_text(bytes: &[u8]) -> bool {
    let is_control = |byte: &u8| byte.is_ascii_control() && !byte.is_ascii_whitespace();
    !bytes.iter().take(TEXT_BYTES).any(is_control)
}

/// The start of the decompressed text.
fn decode_head(head: &[u8]) -> Vec<u8> {
    let mut text = Vec::new();
    if let Ok(stream) = text_stream::decode(Cursor::new(head.to_vec())) {
        // A gzip stream is cut off where the head ends, and the bytes up to there are kept.
        let _ = stream.take(HEAD_BYTES as u64).read_to_end(&mut text);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn content_decides_before_the_extension() {
        let cases: [(&str, &[u8], FileFormat); 8] = [
            ("000000_0", b"PAR1\x15\x04", FileFormat::Parquet),
            ("a.csv", b"PK\x03\x04", FileFormat::Xlsx),
            ("a.csv", b"\n{ \"a\": 1}", FileFormat::Json),
            ("a.json", b"a,b\n1,2\n", FileFormat::Csv),
            ("a.parquet", b"a;b\n1;2\n", FileFormat::Csv),
            ("a", b"ORCID,name\n", FileFormat::Csv),
            ("a.csv", b"a\n1\n", FileFormat::Csv),
            ("a.json", b"log, line\n{\"a\": 1}\n", FileFormat::Json),
        ];
        for (name, head, expected) in cases {
            assert_eq!(detect_format(Path::new(name), head), Ok(expected), "{name}");
        }
    }

    #[test]
    fn unsupported_formats_are_named() {
        let cases: [(&[u8], &str); 3] = [
            (b"ORC\x11\x00", "ORC"),
            (b"Obj\x01\x04", "Avro"),
            (b"\xd0\xcf\x11\xe0\xa1", ".xls"),
        ];
        for (head, name) in cases {
            let error = detect_format(Path::new("a.parquet"), head).unwrap_err();
            assert!(error.message.contains(name), "{error}");
        }
    }
}
