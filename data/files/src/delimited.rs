//! Delimited text files: CSV with commas, semicolons, tabs or pipes, including the titles, totals and remarks that spreadsheets
//! add.
//!
//! Detects the delimiter and header line by choosing those that match the most expected column names.

use std::io::{Cursor, Read};

use csv::ByteRecord;

use super::batch::{BadRow, Batch, RowLocation};
use super::notes::Notes;
use super::selection::{ColumnMapping, ColumnSelection};
use super::text_stream::{TextStream, decode_text};
use super::{FileReadError, cell};

const DELIMITERS: [u8; 4] = [b',', b';', b'\t', b'|'];
/// Limits on the search for the header line, from the start of the file.
const HEAD_BYTES: u64 = 256 << 10;
const HEAD_LINES: usize = 30;
/// Lowercase labels that start a report's totals line.
const TOTALS: [&str; 10] = [
    "total",
    "totals",
    "grand total",
    "sum",
    "summe",
    "gesamt",
    "gesamtsumme",
    "somme",
    "suma",
    "totale",
];

const TITLE: &str = "lines above the header skipped";
const BLANK: &str = "blank rows skipped";
const TOTAL: &str = "totals skipped";
const REMARK: &str = "single-cell lines skipped";
const WINDOWS: &str = "cells that are not UTF-8 read as Windows-1252";

/// Reads rows from a delimited file.
pub(super) struct DelimitedReader {
    records: csv::Reader<TextStream>,
    /// The column names in the file; `names` are those in the batch.
    pub(super) file_columns: Vec<String>,
    names: ColumnMapping,
    delimiter: u8,
    /// Whether a space follows each delimiter.
    is_spaced: bool,
    rows: u64,
}

/// A candidate delimiter and header line.
struct HeaderCandidate {
    delimiter: u8,
    /// The position of the header line among the records.
    header_index: usize,
    matched: usize,
    cells: usize,
}

impl DelimitedReader {
    /// Finds the delimiter and the header line.
    pub(super) fn open(
        mut stream: TextStream,
        selection: &ColumnSelection,
        notes: &mut Notes,
    ) -> Result<Self, FileReadError> {
        let mut head = Vec::new();
        stream
            .by_ref()
            .take(HEAD_BYTES)
            .read_to_end(&mut head)
            .map_err(|error| FileReadError::corrupt(&error))?;
        let candidates = DELIMITERS
            .into_iter()
            .filter_map(|delimiter| find_header(&head, delimiter, selection));
        // Ties go to the first candidate.
        let best = candidates.reduce(|best, next| {
            if (next.matched, next.cells) > (best.matched, best.cells) {
                next
            } else {
                best
            }
        });
        let Some(best) = best else {
            return Err(FileReadError::new(
                "the file is empty",
                "provide a file with a header line followed by rows",
            ));
        };
        let end = line_end(&head);
        // Terminate the last line too, because lines are counted by their terminators.
        let all: TextStream = Box::new(Cursor::new(head).chain(stream).chain(Cursor::new(vec![end])));
        let mut records = reader(all, best.delimiter, end);
        let mut record = ByteRecord::new();
        for position in 0..=best.header_index {
            let line = next_record(&mut records, &mut record)?.unwrap_or_default();
            if position < best.header_index {
                notes.add(TITLE, line);
            }
        }
        let file_columns: Vec<String> = record
            .iter()
            .map(|name| decode_text(name).0.into_owned())
            .collect();
        Ok(Self {
            records,
            delimiter: best.delimiter,
            names: selection.names(&file_columns)?,
            is_spaced: file_columns.len() > 1 && file_columns[1..].iter().all(|name| name.starts_with(' ')),
            file_columns,
            rows: 0,
        })
    }

    /// The next rows, or `None` at the end.
    pub(super) fn next_batch(
        &mut self,
        selection: &ColumnSelection,
        rows_max: usize,
        notes: &mut Notes,
    ) -> Result<Option<Batch>, FileReadError> {
        let mut batch = Batch::with_columns(self.names.iter().flatten().cloned().collect());
        let mut record = ByteRecord::new();
        while batch.rows() + batch.bad_rows.len() < rows_max {
            let Some(line) = next_record(&mut self.records, &mut record)? else {
                break;
            };
            if let Some(skipped) = self.skip_reason(&record, selection) {
                notes.add(skipped, line);
                continue;
            }
            let location = RowLocation { row: self.rows, line };
            self.rows += 1;
            if let Some(reason) = self.shape_error(&record) {
                batch.bad_rows.push(BadRow { location, reason });
                continue;
            }
            self.read(&record, selection, location, (&mut batch, notes));
        }
        Ok((batch.rows() + batch.bad_rows.len() > 0).then_some(batch))
    }

    /// Returns an error if the cell count is wrong. Spreadsheets omit trailing empty cells.
    fn shape_error(&self, record: &ByteRecord) -> Option<String> {
        let (cells, names) = (record.len(), self.names.len());
        if record.iter().skip(names).any(|cell| !cell.is_empty()) {
            return Some(format!(
                "the row has {cells} cells but the header has {names}; quote cells that contain `{}`",
                char::from(self.delimiter)
            ));
        }
        let last = record.iter().next_back().unwrap_or_default();
        (cells < names && last.contains(&b'\n')).then(|| {
            "a quote is opened here and not closed, so it includes the following lines; close it".to_owned()
        })
    }

    fn read(
        &self,
        record: &ByteRecord,
        selection: &ColumnSelection,
        location: RowLocation,
        (batch, notes): (&mut Batch, &mut Notes),
    ) {
        batch.begin_row(location);
        for (name, bytes) in self.names.iter().zip(record) {
            let Some(name) = name else { continue };
            let (text, is_utf8) = decode_text(bytes);
            if !is_utf8 {
                notes.add(WINDOWS, location.line);
            }
            let text = if self.is_spaced {
                strip_padding(&text)
            } else {
                &text
            };
            batch.put(
                name,
                cell::parse(text, selection.types.get(name).copied()),
                || text.to_owned(),
            );
        }
    }

    /// Why a line is skipped, if it is not a row.
    fn skip_reason(&self, record: &ByteRecord, selection: &ColumnSelection) -> Option<&'static str> {
        let is_empty = |cell: &[u8]| cell.trim_ascii().is_empty();
        let Some(first) = record.iter().find(|cell| !is_empty(cell)) else {
            return Some(BLANK);
        };
        let first = decode_text(first).0.trim().trim_end_matches(':').to_lowercase();
        let is_declared = |name: &Option<String>| {
            name.as_ref()
                .is_some_and(|name| selection.types.contains_key(name))
        };
        let declared = (0..self.names.len()).filter(|position| is_declared(&self.names[*position]));
        let is_missing = |position: usize| record.get(position).is_none_or(is_empty);
        if TOTALS.contains(&first.as_str()) && declared.into_iter().any(is_missing) {
            return Some(TOTAL);
        }
        // A line end within the only cell comes from an unclosed quote, which may have swallowed rows, so the line is not
        // skipped.
        (record.len() == 1 && self.names.len() > 1 && !record[0].contains(&b'\n')).then_some(REMARK)
    }
}

/// The byte that ends the lines of a file. A carriage return before it is removed from the last cell.
fn line_end(head: &[u8]) -> u8 {
    let is_cr_only = !head.contains(&b'\n') && head.contains(&b'\r');
    if is_cr_only { b'\r' } else { b'\n' }
}

fn reader(stream: TextStream, delimiter: u8, end: u8) -> csv::Reader<TextStream> {
    let mut builder = csv::ReaderBuilder::new();
    builder.delimiter(delimiter).has_headers(false).flexible(true);
    builder.terminator(csv::Terminator::Any(end)).from_reader(stream)
}

/// Reads the next record. Returns its one-based starting line, or `None` at the end.
fn next_record(
    records: &mut csv::Reader<TextStream>,
    record: &mut ByteRecord,
) -> Result<Option<u64>, FileReadError> {
    let has_record = records
        .read_byte_record(record)
        .map_err(|error| FileReadError::corrupt(&error))?;
    if !has_record {
        return Ok(None);
    }
    let earliest = record.position().map_or(1, csv::Position::line);
    let embedded_newlines = record.as_slice().iter().filter(|byte| **byte == b'\n').count() as u64;
    let last = record
        .iter()
        .next_back()
        .and_then(|last| last.strip_suffix(b"\r"));
    if let Some(last) = last.map(<[u8]>::to_vec) {
        record.truncate(record.len() - 1);
        record.push_field(&last);
    }
    // The reader skips blank lines before a record, so the line is counted back from the record's end. The last record may have
    // no line end.
    Ok(Some(
        records
            .position()
            .line()
            .saturating_sub(embedded_newlines + 1)
            .max(earliest),
    ))
}

/// The best header line if `delimiter` is the delimiter.
fn find_header(head: &[u8], delimiter: u8, selection: &ColumnSelection) -> Option<HeaderCandidate> {
    let records = reader(Box::new(Cursor::new(head.to_vec())), delimiter, line_end(head)).into_byte_records();
    let mut best: Option<HeaderCandidate> = None;
    for (header_index, record) in records.map_while(Result::ok).take(HEAD_LINES).enumerate() {
        let cells: Vec<String> = record
            .iter()
            .map(|cell| decode_text(cell).0.into_owned())
            .collect();
        if cells.iter().all(|cell| cell.trim().is_empty()) {
            continue;
        }
        let matched = selection.count_known(&cells);
        if best.as_ref().is_none_or(|best| matched > best.matched) {
            let cells = cells.len();
            best = Some(HeaderCandidate {
                delimiter,
                header_index,
                matched,
                cells,
            });
        }
    }
    best
}

/// Strips the space after the delimiter, and the quotes that the parser misses after that space.
fn strip_padding(text: &str) -> &str {
    let text = text.trim_start();
    let quoted = text.strip_prefix('"').and_then(|text| text.strip_suffix('"'));
    quoted.unwrap_or(text)
}
