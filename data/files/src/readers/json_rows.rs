//! Reads rows from JSON objects: newline-delimited, concatenated or in an array, as pandas and databases write them.
//!
//! The file is split into objects while it is read, so a malformed object affects only its own row.

mod decoder;
mod fields;
mod mapper;

use std::fs::File;
use std::io::{BufReader, Read};
use std::sync::Arc;

use serde_json::{Map, Value as Json};

use crate::FileReadError;
use crate::batch::{BadRow, Batch, RowLocation};
use crate::parsing::cell;
use crate::readers::read_state::{Capacity, RAW_CELL_BYTES, ReadState};
use crate::readers::renames::UnmatchedRenames;
use crate::readers::selection::ColumnSelection;
use crate::readers::text_stream::{self, RECORD_BYTES_MAX, TextStream, decode_text};
pub use decoder::RowDecoder;
use fields::SelectedFields;
use mapper::ObjectMapper;

/// Reads rows from a JSON file.
pub(crate) struct JsonRowReader {
    bytes: std::io::Bytes<BufReader<TextStream>>,
    line: u64,
    rows: u64,
    fields: SelectedFields,
    mapper: ObjectMapper,
    /// All columns so far: a later object may leave some out.
    columns: Vec<String>,
}

/// An unparsed object and its starting line.
struct RawObject {
    text: Vec<u8>,
    line: u64,
}

impl JsonRowReader {
    pub(crate) fn open(file: &Arc<File>, selection: &ColumnSelection) -> Result<Self, FileReadError> {
        Ok(Self {
            bytes: BufReader::new(text_stream::open(file)?).bytes(),
            line: 1,
            rows: 0,
            fields: SelectedFields::new(selection),
            mapper: ObjectMapper::new(selection.clone()),
            columns: Vec::new(),
        })
    }

    /// The keys of the latest object.
    pub(crate) fn file_columns(&self) -> &[String] {
        self.mapper.latest_keys()
    }

    /// The renames whose source field no object has had; `None` if there was no object.
    pub(crate) fn unmatched_renames(&self) -> Option<&UnmatchedRenames> {
        (self.rows > 0).then_some(&self.mapper.unmatched)
    }

    /// Reads rows until `capacity` is full or the file ends. Columns are in order of first appearance; omitted keys are null.
    pub(crate) fn next_batch(
        &mut self,
        state: &mut ReadState,
        capacity: &mut Capacity,
    ) -> Result<Batch, FileReadError> {
        let mut batch = Batch::with_columns(self.columns.clone());
        while !capacity.is_full() {
            let Some(raw) = self.next_object()? else { break };
            let location = RowLocation {
                row: self.rows,
                line: raw.line,
            };
            self.rows += 1;
            let text = decode_text(&raw.text).0;
            if location.row == 0 {
                check_orientation(&text, &state.selection)?;
            }
            let parsed = match self.fields.parse(text.as_bytes()) {
                Ok(parsed) => parsed,
                Err(error) => {
                    let reason =
                        cell::format_error(&text, &format!("is not a JSON object ({error}); fix it"));
                    let row = BadRow::malformed(location, reason, &text);
                    capacity.charge(row.raw.len());
                    batch.bad_rows.push(row);
                    continue;
                }
            };
            let object = fields::borrowed(&parsed);
            self.mapper
                .add(location, &mut batch, &object, &[], &mut state.parser)?;
            let mut bytes = batch.last_row_bytes();
            if state.keeps_last_row(&batch)
                && let Ok(mut cells) = serde_json::from_str::<Map<String, Json>>(&text)
            {
                // A number that a float would change is a string in `object`, and must be one in a replay.
                let strings = object.iter().filter(|(_, value)| value.is_string());
                cells.extend(strings.map(|(key, value)| ((*key).to_owned(), (*value).clone())));
                cells.extend(self.mapper.settled_values(&object, &batch));
                bytes += text.len() + cells.len() * RAW_CELL_BYTES;
                batch.raw_rows.insert(location.row, cells);
            }
            capacity.charge(bytes);
        }
        self.columns.clone_from(&batch.names);
        Ok(batch)
    }

    /// Reads the next object, or else the rest of the line.
    fn next_object(&mut self) -> Result<Option<RawObject>, FileReadError> {
        let mut raw = RawObject {
            text: Vec::new(),
            line: self.line,
        };
        let mut depth = 0_usize;
        let mut in_string = false;
        let mut is_escaped = false;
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
            if raw.text.len() > RECORD_BYTES_MAX {
                let message = format!(
                    "the object in line {} has more than {RECORD_BYTES_MAX} bytes",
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

/// Rejects pandas' default layout, which has one object per column.
fn check_orientation(first: &str, selection: &ColumnSelection) -> Result<(), FileReadError> {
    let Ok(object) = serde_json::from_str::<Map<String, Json>>(first) else {
        return Ok(());
    };
    let has_paths = selection.renames.iter().any(|(from, _)| from.contains('.'));
    if !has_paths && !object.is_empty() && object.values().all(Json::is_object) {
        Err(FileReadError::new(
            "the file is column-oriented, not row-oriented",
            "write one object per row: in pandas with to_json(orient=\"records\", lines=True), \
             or select nested fields with a rename such as `parent.field`",
        ))
    } else {
        Ok(())
    }
}
