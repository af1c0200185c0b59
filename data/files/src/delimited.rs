//! Delimited text files: CSV with commas, semicolons, tabs or pipes, including the titles, totals and remarks that spreadsheets
//! add.
//!
//! Detects the delimiter and header line by choosing those that match the most expected column names.

use std::io::{Cursor, Read};

use csv::ByteRecord;

use super::batch::{BadRow, Batch, Place};
use super::heading::{Names, Wanted};
use super::letters::{Letters, text};
use super::notes::Notes;
use super::{Fault, cell};

const MARKS: [u8; 4] = [b',', b';', b'\t', b'|'];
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
pub(super) struct Delimited {
    records: csv::Reader<Letters>,
    /// The column names in the file; `names` are those in the batch.
    pub(super) found: Vec<String>,
    names: Names,
    mark: u8,
    /// Whether a space follows each delimiter.
    is_spaced: bool,
    rows: u64,
}

/// A candidate delimiter and header line.
struct Head {
    mark: u8,
    /// The position of the header line among the records.
    names_at: usize,
    known: usize,
    cells: usize,
}

impl Delimited {
    /// Finds the delimiter and the header line.
    pub(super) fn open(mut letters: Letters, wanted: &Wanted, notes: &mut Notes) -> Result<Self, Fault> {
        let mut head = Vec::new();
        letters
            .by_ref()
            .take(HEAD_BYTES)
            .read_to_end(&mut head)
            .map_err(|error| Fault::damaged(&error))?;
        let heads = MARKS.into_iter().filter_map(|mark| look(&head, mark, wanted));
        // Ties go to the first candidate.
        let best = heads.reduce(|best, next| {
            if (next.known, next.cells) > (best.known, best.cells) {
                next
            } else {
                best
            }
        });
        let Some(best) = best else {
            return Err(Fault::new(
                "the file is empty",
                "provide a file with a header line followed by rows",
            ));
        };
        let end = line_end(&head);
        // Terminate the last line too, because lines are counted by their terminators.
        let all: Letters = Box::new(Cursor::new(head).chain(letters).chain(Cursor::new(vec![end])));
        let mut records = reader(all, best.mark, end);
        let mut record = ByteRecord::new();
        for position in 0..=best.names_at {
            let line = next_record(&mut records, &mut record)?.unwrap_or_default();
            if position < best.names_at {
                notes.add(TITLE, line);
            }
        }
        let found: Vec<String> = record.iter().map(|name| text(name).0.into_owned()).collect();
        Ok(Self {
            records,
            mark: best.mark,
            names: wanted.names(&found)?,
            is_spaced: found.len() > 1 && found[1..].iter().all(|name| name.starts_with(' ')),
            found,
            rows: 0,
        })
    }

    /// The next rows, or `None` at the end.
    pub(super) fn next(
        &mut self,
        wanted: &Wanted,
        most: usize,
        notes: &mut Notes,
    ) -> Result<Option<Batch>, Fault> {
        let mut batch = Batch::of(self.names.iter().flatten().cloned().collect());
        let mut record = ByteRecord::new();
        while batch.rows() + batch.bad_rows.len() < most {
            let Some(line) = next_record(&mut self.records, &mut record)? else {
                break;
            };
            if let Some(passed_over) = self.no_row(&record, wanted) {
                notes.add(passed_over, line);
                continue;
            }
            let place = Place { row: self.rows, line };
            self.rows += 1;
            if let Some(reason) = self.misshapen(&record) {
                batch.bad_rows.push(BadRow { place, reason });
                continue;
            }
            self.read(&record, wanted, place, (&mut batch, notes));
        }
        Ok((batch.rows() + batch.bad_rows.len() > 0).then_some(batch))
    }

    /// Returns an error if the cell count is wrong. Spreadsheets omit trailing empty cells.
    fn misshapen(&self, record: &ByteRecord) -> Option<String> {
        let (cells, names) = (record.len(), self.names.len());
        if record.iter().skip(names).any(|cell| !cell.is_empty()) {
            return Some(format!(
                "the row has {cells} cells but the header has {names}; quote cells that contain `{}`",
                char::from(self.mark)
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
        wanted: &Wanted,
        place: Place,
        (batch, notes): (&mut Batch, &mut Notes),
    ) {
        batch.begin(place);
        for (name, bytes) in self.names.iter().zip(record) {
            let Some(name) = name else { continue };
            let (text, is_utf8) = text(bytes);
            if !is_utf8 {
                notes.add(WINDOWS, place.line);
            }
            let text = if self.is_spaced { unspaced(&text) } else { &text };
            batch.put(name, cell::of_text(text, wanted.types.get(name).copied()), || {
                text.to_owned()
            });
        }
    }

    /// Why a line is skipped, if it is not a row.
    fn no_row(&self, record: &ByteRecord, wanted: &Wanted) -> Option<&'static str> {
        let is_empty = |cell: &[u8]| cell.trim_ascii().is_empty();
        let Some(first) = record.iter().find(|cell| !is_empty(cell)) else {
            return Some(BLANK);
        };
        let first = text(first).0.trim().trim_end_matches(':').to_lowercase();
        let is_declared =
            |name: &Option<String>| name.as_ref().is_some_and(|name| wanted.types.contains_key(name));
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
    let is_old = !head.contains(&b'\n') && head.contains(&b'\r');
    if is_old { b'\r' } else { b'\n' }
}

fn reader(letters: Letters, mark: u8, end: u8) -> csv::Reader<Letters> {
    let mut builder = csv::ReaderBuilder::new();
    builder.delimiter(mark).has_headers(false).flexible(true);
    builder.terminator(csv::Terminator::Any(end)).from_reader(letters)
}

/// Reads the next record. Returns its one-based starting line, or `None` at the end.
fn next_record(records: &mut csv::Reader<Letters>, record: &mut ByteRecord) -> Result<Option<u64>, Fault> {
    let is_there = records
        .read_byte_record(record)
        .map_err(|error| Fault::damaged(&error))?;
    if !is_there {
        return Ok(None);
    }
    let earliest = record.position().map_or(1, csv::Position::line);
    let within = record.as_slice().iter().filter(|byte| **byte == b'\n').count() as u64;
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
        records.position().line().saturating_sub(within + 1).max(earliest),
    ))
}

/// The best header line if `mark` is the delimiter.
fn look(head: &[u8], mark: u8, wanted: &Wanted) -> Option<Head> {
    let records = reader(Box::new(Cursor::new(head.to_vec())), mark, line_end(head)).into_byte_records();
    let mut best: Option<Head> = None;
    for (names_at, record) in records.map_while(Result::ok).take(HEAD_LINES).enumerate() {
        let cells: Vec<String> = record.iter().map(|cell| text(cell).0.into_owned()).collect();
        if cells.iter().all(|cell| cell.trim().is_empty()) {
            continue;
        }
        let known = wanted.count_known(&cells);
        if best.as_ref().is_none_or(|best| known > best.known) {
            let cells = cells.len();
            best = Some(Head {
                mark,
                names_at,
                known,
                cells,
            });
        }
    }
    best
}

/// Strips the space after the delimiter, and the quotes that the parser misses after that space.
fn unspaced(text: &str) -> &str {
    let text = text.trim_start();
    let quoted = text.strip_prefix('"').and_then(|text| text.strip_suffix('"'));
    quoted.unwrap_or(text)
}
