//! The temporary form of a sheet: comma-separated text with one record per non-empty row, whose last cell is the row number.
//!
//! Dates and booleans are written as unambiguous text. Numbers and errors start with a byte that UTF-8 never contains, and a tag.

use std::fs::File;

use calamine::{CellErrorType, DataRef, ExcelDateTime, XlsxCellFormulaMetadataRecord};
use covey_state::DataType;
use csv::ByteRecord;
use serde_json::Value as Json;

use crate::{FileReadError, cell, number};

const MARKER: u8 = 0xff;
const NUMBER: u8 = b'n';
const ERROR: u8 = b'e';
/// The text of a formula that was never calculated.
const NO_RESULT: &str = "=";
/// Excel's limits.
const COLUMNS_MAX: usize = 16_384;
const DIGITS_MAX: usize = 15;
/// Serial numbers from this one are after the year 9999 in the 1900 date system.
const SERIAL_END: f64 = 2_958_466.0;
const SECONDS_PER_DAY: f64 = 86_400.0;

/// What a cell holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CellKind {
    /// Text, which follows the conventions of its column.
    Text,
    /// A number with a decimal dot.
    Number,
    /// An error value such as `#DIV/0!`.
    Error,
}

/// Splits a cell into its kind and its text.
pub(crate) fn split_cell(bytes: &[u8]) -> (CellKind, &[u8]) {
    match bytes {
        [MARKER, NUMBER, text @ ..] => (CellKind::Number, text),
        [MARKER, ERROR, text @ ..] => (CellKind::Error, text),
        text => (CellKind::Text, text),
    }
}

/// Why a cell cannot be read as `target`, if that is the sheet's fault. All numbers are stored as floats, so a long integer has
/// lost digits.
pub(crate) fn cell_error(bytes: &[u8], target: Option<DataType>) -> Option<String> {
    let (kind, text) = split_cell(bytes);
    if kind == CellKind::Text {
        return None;
    }
    let text = std::str::from_utf8(text).ok()?;
    let needs_digits = matches!(target, Some(DataType::Int64 | DataType::String));
    match (kind, text) {
        (CellKind::Error, NO_RESULT) => Some(
            "the formula has no stored result; open the workbook in a spreadsheet and save it".to_owned(),
        ),
        (CellKind::Error, _) => Some(cell::format_error(
            text,
            "is an error value; correct the formula, or leave the cell empty",
        )),
        (CellKind::Number | CellKind::Text, _) => {
            (needs_digits && is_rounded(text)).then(|| cell::format_error(text, &number::lost_digits()))
        }
    }
}

/// Returns the row number of a record, and leaves an empty cell in its place.
pub(crate) fn take_row_number(record: &mut ByteRecord) -> u64 {
    let last = record.iter().next_back().unwrap_or_default();
    let number = String::from_utf8_lossy(last).parse().unwrap_or(0);
    record.truncate(record.len().saturating_sub(1));
    record.push_field(b"");
    number
}

/// A number cell as JSON, unless it has lost digits.
pub(crate) fn exact_number(text: &str) -> Option<Json> {
    serde_json::from_str(text).ok().filter(|_| !is_rounded(text))
}

fn is_rounded(number: &str) -> bool {
    let digits = number.trim_start_matches('-').bytes();
    digits.take_while(u8::is_ascii_digit).count() > DIGITS_MAX
}

/// Writes the cells of a sheet, which arrive row by row.
pub(super) struct SheetWriter {
    output: csv::Writer<File>,
    /// The zero-based number of the current row, and its cells.
    row: u32,
    cells: Vec<Vec<u8>>,
    bytes: u64,
}

impl SheetWriter {
    pub(super) fn new() -> Result<Self, FileReadError> {
        let file = covey_private::temp_file().map_err(|error| write_error(&error))?;
        Ok(Self {
            output: csv::WriterBuilder::new().flexible(true).from_writer(file),
            row: 0,
            cells: Vec::new(),
            bytes: 0,
        })
    }

    /// The size of the cells so far.
    pub(super) const fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn add(&mut self, cell: &XlsxCellFormulaMetadataRecord<'_>) -> Result<(), FileReadError> {
        let (row, column) = (cell.pos.0, cell.pos.1 as usize);
        let bytes = match &cell.value {
            DataRef::Empty if cell.formula.is_some() => tagged(ERROR, NO_RESULT),
            value => encode(value),
        };
        if bytes.is_empty() {
            return Ok(());
        }
        if column >= COLUMNS_MAX {
            let message = format!("row {} has more than {COLUMNS_MAX} columns", u64::from(row) + 1);
            return Err(FileReadError::new(message, "save the workbook again"));
        }
        if row != self.row {
            self.end_row()?;
            self.row = row;
        }
        let added = (column + 1).saturating_sub(self.cells.len());
        self.bytes += (bytes.len() + added) as u64;
        self.cells.resize(self.cells.len() + added, Vec::new());
        self.cells[column] = bytes;
        Ok(())
    }

    pub(super) fn finish(mut self) -> Result<File, FileReadError> {
        self.end_row()?;
        self.output
            .into_inner()
            .map_err(|error| write_error(error.error()))
    }

    fn end_row(&mut self) -> Result<(), FileReadError> {
        if self.cells.is_empty() {
            return Ok(());
        }
        self.cells
            .push((u64::from(self.row) + 1).to_string().into_bytes());
        self.output
            .write_record(self.cells.drain(..))
            .map_err(|error| write_error(&error))
    }
}

fn write_error(error: &dyn std::error::Error) -> FileReadError {
    FileReadError::new(
        format!("its sheet cannot be written to a temporary file: {error}"),
        "free some space in TMPDIR",
    )
}

fn tagged(tag: u8, text: &str) -> Vec<u8> {
    [[MARKER, tag].as_slice(), text.as_bytes()].concat()
}

fn encode(value: &DataRef<'_>) -> Vec<u8> {
    match value {
        // `#N/A` is the spreadsheet's missing value.
        DataRef::Empty | DataRef::Error(CellErrorType::NA) => Vec::new(),
        DataRef::Error(error) => tagged(ERROR, &error.to_string()),
        DataRef::Int(number) => tagged(NUMBER, &number.to_string()),
        DataRef::Float(number) => tagged(NUMBER, &number.to_string()),
        DataRef::Bool(flag) => flag.to_string().into_bytes(),
        DataRef::SharedString(text) => text.as_bytes().to_vec(),
        DataRef::String(text) | DataRef::DateTimeIso(text) | DataRef::DurationIso(text) => {
            text.as_bytes().to_vec()
        }
        DataRef::DateTime(at) => format_time(at).into_bytes(),
    }
}

/// Formats a date, a time of day or a duration. Only dates can be read as timestamps.
fn format_time(at: &ExcelDateTime) -> String {
    let serial = at.as_f64();
    if at.is_duration() {
        return format!("PT{}S", (serial * SECONDS_PER_DAY * 1_000.0).round() / 1_000.0);
    }
    if !(0.0..SERIAL_END).contains(&serial) {
        return format!("(day {serial})");
    }
    let (year, month, day, hour, minute, second, millis) = at.to_ymd_hms_milli();
    let date = format!("{year:04}-{month:02}-{day:02}");
    let time = match millis {
        0 => format!("{hour:02}:{minute:02}:{second:02}"),
        _ => format!("{hour:02}:{minute:02}:{second:02}.{millis:03}"),
    };
    match (serial < 1.0, (hour, minute, second, millis)) {
        (true, _) => time,
        (false, (0, 0, 0, 0)) => date,
        (false, _) => format!("{date}T{time}"),
    }
}
