//! Reads rows from JSON objects: newline-delimited, concatenated or in an array, as pandas and databases write them.
//!
//! The file is split into objects while it is read, so a malformed object affects only its own row.

use std::io::{BufReader, Read};

use serde_json::{Map, Value as Json};

use super::batch::{BadRow, Batch, Place};
use super::heading::{Names, Wanted};
use super::letters::{Letters, text};
use super::{Fault, cell};

/// Maximum size of one object.
const OBJECT_BYTES_MAX: usize = 16 << 20;

/// Reads rows from a JSON file.
pub(super) struct Objects {
    bytes: std::io::Bytes<BufReader<Letters>>,
    line: u64,
    rows: u64,
    keys: Keys,
    /// All columns so far: a later object may leave some out.
    columns: Vec<String>,
}

/// The keys of the latest object, and their names in the batch.
#[derive(Default)]
struct Keys {
    found: Vec<String>,
    names: Names,
}

/// An unparsed object and its starting line.
struct Piece {
    text: Vec<u8>,
    line: u64,
}

impl Batch {
    /// Builds rows from messages of one JSON object each. An invalid message affects only its own row.
    pub fn of_messages<'a>(messages: impl Iterator<Item = (Place, &'a [u8])>, wanted: &Wanted) -> Self {
        let (mut batch, mut keys) = (Self::default(), Keys::default());
        for (place, message) in messages {
            let read = match serde_json::from_slice(message) {
                Ok(object) => keys
                    .read(&object, wanted, place, &mut batch)
                    .map_err(|fault| fault.what),
                Err(error) => Err(format!("it is not a JSON object ({error})")),
            };
            batch
                .bad_rows
                .extend(read.err().map(|reason| BadRow { place, reason }));
        }
        batch
    }
}

impl Objects {
    pub(super) fn open(letters: Letters) -> Self {
        Self {
            bytes: BufReader::new(letters).bytes(),
            line: 1,
            rows: 0,
            keys: Keys::default(),
            columns: Vec::new(),
        }
    }

    /// The keys of all objects so far.
    pub(super) fn found(&self) -> &[String] {
        &self.keys.found
    }

    /// The next rows, or `None` at the end. Columns are in order of first appearance; omitted keys are null.
    pub(super) fn next(&mut self, wanted: &Wanted, most: usize) -> Result<Option<Batch>, Fault> {
        let mut batch = Batch::of(self.columns.clone());
        while batch.rows() + batch.bad_rows.len() < most {
            let Some(piece) = self.piece()? else { break };
            let place = Place {
                row: self.rows,
                line: piece.line,
            };
            self.rows += 1;
            match serde_json::from_str::<Map<String, Json>>(&text(&piece.text).0) {
                Ok(object) => self.keys.read(&object, wanted, place, &mut batch)?,
                Err(error) => {
                    let shown = text(&piece.text).0.into_owned();
                    let reason = cell::about(&shown, &format!("is not a JSON object ({error}); fix it"));
                    batch.bad_rows.push(BadRow { place, reason });
                }
            }
        }
        self.columns.clone_from(&batch.names);
        Ok((batch.rows() + batch.bad_rows.len() > 0).then_some(batch))
    }

    /// Reads the next object, or else the rest of the line.
    fn piece(&mut self) -> Result<Option<Piece>, Fault> {
        let mut piece = Piece {
            text: Vec::new(),
            line: self.line,
        };
        let (mut depth, mut in_text, mut is_escaped) = (0_usize, false, false);
        for byte in self.bytes.by_ref() {
            let byte = byte.map_err(|error| Fault::damaged(&error))?;
            self.line += u64::from(byte == b'\n');
            if piece.text.is_empty() {
                // An array is the same sequence of objects, with brackets and commas around them.
                if byte.is_ascii_whitespace() || b"[],".contains(&byte) {
                    continue;
                }
                piece.line = self.line;
            } else if depth == 0 && byte == b'\n' {
                return Ok(Some(piece));
            }
            piece.text.push(byte);
            if piece.text.len() > OBJECT_BYTES_MAX {
                let what = format!(
                    "the object in line {} has more than {OBJECT_BYTES_MAX} bytes",
                    piece.line
                );
                return Err(Fault::new(
                    what,
                    "check that it is closed, and write one object per row",
                ));
            }
            match byte {
                _ if in_text => {
                    in_text = is_escaped || byte != b'"';
                    is_escaped = byte == b'\\' && !is_escaped;
                }
                b'"' => in_text = true,
                b'{' | b'[' => depth += 1,
                b'}' | b']' if depth <= 1 => return Ok(Some(piece)),
                b'}' | b']' => depth -= 1,
                // Python writes missing numbers as NaN, which JSON does not have.
                b'N' if piece.text.ends_with(b"NaN") => {
                    piece.text.truncate(piece.text.len() - 3);
                    piece.text.extend(b"null");
                }
                _ => {}
            }
        }
        Ok((!piece.text.is_empty()).then_some(piece))
    }
}

impl Keys {
    /// Adds an object to a batch.
    fn read(
        &mut self,
        object: &Map<String, Json>,
        wanted: &Wanted,
        place: Place,
        batch: &mut Batch,
    ) -> Result<(), Fault> {
        if !object.is_empty() && object.values().all(Json::is_object) {
            return Err(Fault::new(
                "the file is column-oriented, not row-oriented",
                "write one object per row: in pandas with to_json(orient=\"records\", lines=True)",
            ));
        }
        if !self.found.iter().eq(object.keys()) {
            let found: Vec<String> = object.keys().cloned().collect();
            (self.names, self.found) = (wanted.names(&found)?, found);
        }
        batch.begin(place);
        for (name, json) in self.names.iter().zip(object.values()) {
            let Some(name) = name else { continue };
            let shown = || json.as_str().map_or_else(|| json.to_string(), str::to_owned);
            batch.put(name, cell::of_json(json, wanted.types.get(name).copied()), shown);
        }
        Ok(())
    }
}
