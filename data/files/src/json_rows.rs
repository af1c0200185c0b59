//! Reads rows from JSON objects: newline-delimited, concatenated or in an array, as pandas and databases write them.
//!
//! The file is split into objects while it is read, so a malformed object affects only its own row.

use std::io::{BufReader, Read};

use serde_json::{Map, Value as Json};

use super::batch::{BadRow, Batch, RowLocation};
use super::selection::{ColumnMapping, ColumnSelection};
use super::text_stream::{TextStream, decode_text};
use super::{FileReadError, cell};

/// Maximum size of one object.
const OBJECT_BYTES_MAX: usize = 16 << 20;

/// Reads rows from a JSON file.
pub(super) struct JsonRowReader {
    bytes: std::io::Bytes<BufReader<TextStream>>,
    line: u64,
    rows: u64,
    keys: Keys,
    /// All columns so far: a later object may leave some out.
    columns: Vec<String>,
}

/// The keys of the latest object, and their names in the batch.
#[derive(Default)]
struct Keys {
    file_columns: Vec<String>,
    names: ColumnMapping,
}

/// An unparsed object and its starting line.
struct RawObject {
    text: Vec<u8>,
    line: u64,
}

impl Batch {
    /// Builds rows from messages of one JSON object each. An invalid message affects only its own row.
    pub fn from_messages<'a>(
        messages: impl Iterator<Item = (RowLocation, &'a [u8])>,
        selection: &ColumnSelection,
    ) -> Self {
        let (mut batch, mut keys) = (Self::default(), Keys::default());
        for (location, message) in messages {
            let read = match serde_json::from_slice(message) {
                Ok(object) => keys
                    .read(&object, selection, location, &mut batch)
                    .map_err(|failure| failure.message),
                Err(error) => Err(format!("it is not a JSON object ({error})")),
            };
            batch
                .bad_rows
                .extend(read.err().map(|reason| BadRow { location, reason }));
        }
        batch
    }
}

impl JsonRowReader {
    pub(super) fn open(stream: TextStream) -> Self {
        Self {
            bytes: BufReader::new(stream).bytes(),
            line: 1,
            rows: 0,
            keys: Keys::default(),
            columns: Vec::new(),
        }
    }

    /// The keys of all objects so far.
    pub(super) fn file_columns(&self) -> &[String] {
        &self.keys.file_columns
    }

    /// The next rows, or `None` at the end. Columns are in order of first appearance; omitted keys are null.
    pub(super) fn next_batch(
        &mut self,
        selection: &ColumnSelection,
        rows_max: usize,
    ) -> Result<Option<Batch>, FileReadError> {
        let mut batch = Batch::with_columns(self.columns.clone());
        while batch.rows() + batch.bad_rows.len() < rows_max {
            let Some(raw) = self.next_object()? else { break };
            let location = RowLocation {
                row: self.rows,
                line: raw.line,
            };
            self.rows += 1;
            match serde_json::from_str::<Map<String, Json>>(&decode_text(&raw.text).0) {
                Ok(object) => self.keys.read(&object, selection, location, &mut batch)?,
                Err(error) => {
                    let original = decode_text(&raw.text).0.into_owned();
                    let reason =
                        cell::format_error(&original, &format!("is not a JSON object ({error}); fix it"));
                    batch.bad_rows.push(BadRow { location, reason });
                }
            }
        }
        self.columns.clone_from(&batch.names);
        Ok((batch.rows() + batch.bad_rows.len() > 0).then_some(batch))
    }

    /// Reads the next object, or else the rest of the line.
    fn next_object(&mut self) -> Result<Option<RawObject>, FileReadError> {
        let mut raw = RawObject {
            text: Vec::new(),
            line: self.line,
        };
        let (mut depth, mut in_string, mut is_escaped) = (0_usize, false, false);
        for byte in self.bytes.by_ref() {
            let byte = byte.map_err(|error| FileReadError::corrupt(&error))?;
            self.line += u64::from(byte == b'\n');
            if raw.text.is_empty() {
                // An array is the same sequence of objects, with brackets and commas around them.
                if byte.is_ascii_whitespace() || b"[],".contains(&byte) {
                    continue;
                }
                raw.line = self.line;
            } else if depth == 0 && byte == b'\n' {
                return Ok(Some(raw));
            }
            raw.text.push(byte);
            if raw.text.len() > OBJECT_BYTES_MAX {
                let message = format!(
                    "the object in line {} has more than {OBJECT_BYTES_MAX} bytes",
                    raw.line
                );
                return Err(FileReadError::new(
                    message,
                    "check that it is closed, and write one object per row",
                ));
            }
            match byte {
                _ if in_string => {
                    in_string = is_escaped || byte != b'"';
                    is_escaped = byte == b'\\' && !is_escaped;
                }
                b'"' => in_string = true,
                b'{' | b'[' => depth += 1,
                b'}' | b']' if depth <= 1 => return Ok(Some(raw)),
                b'}' | b']' => depth -= 1,
                // Python writes missing numbers as NaN, which JSON does not have.
                b'N' if raw.text.ends_with(b"NaN") => {
                    raw.text.truncate(raw.text.len() - 3);
                    raw.text.extend(b"null");
                }
                _ => {}
            }
        }
        Ok((!raw.text.is_empty()).then_some(raw))
    }
}

impl Keys {
    /// Adds an object to a batch.
    fn read(
        &mut self,
        object: &Map<String, Json>,
        selection: &ColumnSelection,
        location: RowLocation,
        batch: &mut Batch,
    ) -> Result<(), FileReadError> {
        if !object.is_empty() && object.values().all(Json::is_object) {
            return Err(FileReadError::new(
                "the file is column-oriented, not row-oriented",
                "write one object per row: in pandas with to_json(orient=\"records\", lines=True)",
            ));
        }
        if !self.file_columns.iter().eq(object.keys()) {
            let file_columns: Vec<String> = object.keys().cloned().collect();
            (self.names, self.file_columns) = (selection.names(&file_columns)?, file_columns);
        }
        batch.begin_row(location);
        for (name, json) in self.names.iter().zip(object.values()) {
            let Some(name) = name else { continue };
            let original = || json.as_str().map_or_else(|| json.to_string(), str::to_owned);
            batch.put(
                name,
                cell::value_from_json(json, selection.types.get(name).copied()),
                original,
            );
        }
        Ok(())
    }
}
