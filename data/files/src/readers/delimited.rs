//! Delimited text files: CSV with commas, semicolons, tabs or pipes, including the titles, totals and remarks that spreadsheets
//! add. The extracted sheet of a workbook is read the same way.

mod escape;
mod header;
mod records;
mod totals;

use std::borrow::Cow;
use std::fs::File;
use std::sync::Arc;

use covey_values::DataType;
use csv::ByteRecord;
use serde_json::{Map, Value as Json};

use crate::FileReadError;
use crate::batch::{BadRow, Batch, RowLocation};
use crate::options::{Escape, FormatOptions};
use crate::parsing::cell;
use crate::parsing::conventions::Conventions;
use crate::parsing::missing::is_missing;
use crate::readers::format::NO_COLUMNS;
use crate::readers::read_state::{Capacity, RAW_CELL_BYTES, ReadState};
use crate::readers::selection::{ColumnMapping, ColumnSelection};
use crate::readers::text_stream::decode_text;
use crate::readers::workbook::sheet::{self, CellKind, SheetCell};
use header::Header;
use records::Records;

/// The delimiters that are detected.
pub(crate) const DELIMITERS: [u8; 4] = [b',', b';', b'\t', b'|'];

const TITLE: &str = "lines above the header skipped";
const BLANK: &str = "blank rows skipped";
const TOTAL: &str = "totals skipped";
const REMARK: &str = "single-cell lines skipped";
const WINDOWS: &str = "cells that are not UTF-8 read as Windows-1252";

/// Reads rows from a delimited file.
pub(crate) struct DelimitedReader {
    records: Records,
    /// The column names in the file; `names` are those in the batch.
    pub(crate) file_columns: Vec<String>,
    names: ColumnMapping,
    /// For each column of the batch, its position in the file and its declared type.
    selected: Vec<(usize, Option<DataType>)>,
    layout: Layout,
    rows: u64,
}

/// How cells are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Layout {
    Plain,
    /// A space follows each delimiter.
    Spaced,
    /// As described in [`sheet`].
    Sheet,
}

impl DelimitedReader {
    /// Finds the delimiter and the header line.
    pub(crate) fn open(
        file: &Arc<File>,
        options: &FormatOptions,
        state: &mut ReadState,
    ) -> Result<Self, FileReadError> {
        let delimiters = options
            .delimiter
            .map_or(DELIMITERS.to_vec(), |delimiter| vec![delimiter]);
        let header = Header::find(
            file,
            delimiters.as_slice(),
            options.escape,
            Layout::Plain,
            &state.selection,
        )?;
        let mut reader = Self::after_header(file, &header, Layout::Plain, state)?;
        let later_names = reader.file_columns.get(1..).unwrap_or_default();
        if !later_names.is_empty() && later_names.iter().all(|name| name.starts_with(' ')) {
            reader.layout = Layout::Spaced;
        }
        Ok(reader)
    }

    /// Finds the header row of an extracted sheet.
    pub(crate) fn open_sheet(file: &Arc<File>, state: &mut ReadState) -> Result<Self, FileReadError> {
        let header = Header::find(
            file,
            b",".as_slice(),
            Some(Escape::Quote),
            Layout::Sheet,
            &state.selection,
        )?;
        Self::after_header(file, &header, Layout::Sheet, state)
    }

    fn after_header(
        file: &Arc<File>,
        header: &Header,
        layout: Layout,
        state: &mut ReadState,
    ) -> Result<Self, FileReadError> {
        let mut reader = Self {
            records: Records::open(file, header.dialect)?,
            file_columns: Vec::new(),
            names: Vec::new(),
            selected: Vec::new(),
            layout,
            rows: 0,
        };
        let mut record = ByteRecord::new();
        for position in 0..=header.index {
            let line = reader.next_record(&mut record)?.unwrap_or_default();
            if position < header.index {
                state.notes.add(TITLE, line);
            }
        }
        let names = record.iter().map(|name| layout.text(name).into_owned());
        reader.file_columns = names.collect();
        reader.names = state.selection.names(&reader.file_columns)?;
        let selected =
            reader.names.iter().enumerate().filter_map(|(index, name)| {
                Some((index, state.selection.types.get(name.as_ref()?).copied()))
            });
        reader.selected = selected.collect();
        Ok(reader)
    }

    /// Reads rows until `capacity` is full or the file ends.
    pub(crate) fn next_batch(
        &mut self,
        state: &mut ReadState,
        capacity: &mut Capacity,
    ) -> Result<Batch, FileReadError> {
        let mut batch = Batch::with_columns(self.names.iter().flatten().cloned().collect());
        let mut record = ByteRecord::new();
        while !capacity.is_full() {
            let Some(line) = self.next_record(&mut record)? else {
                break;
            };
            if let Some(skipped) = self.skip_reason(&record, state) {
                match skipped {
                    BLANK => state.notes.add(skipped, line),
                    _ => state.notes.warn_skipped(skipped, line),
                }
                continue;
            }
            let location = RowLocation { row: self.rows, line };
            self.rows += 1;
            if let Some(reason) = self.row_error(&record) {
                let row = BadRow::malformed(location, reason, &self.line_text(&record));
                capacity.charge(row.raw.len());
                batch.bad_rows.push(row);
                continue;
            }
            self.read(&record, location, &mut batch, state);
            let mut bytes = batch.last_row_bytes();
            if state.keeps_last_row(&batch) {
                let cells = self.raw_cells(&record, &batch);
                bytes += record.as_slice().len() + cells.len() * RAW_CELL_BYTES;
                batch.raw_rows.insert(location.row, cells);
            }
            capacity.charge(bytes);
        }
        Ok(batch)
    }

    /// Fails if there were no rows so far and the supposed header names no expected column. It is then a row without a header, or
    /// an error message in place of an export.
    pub(crate) fn check_header(&self, selection: &ColumnSelection) -> Result<(), FileReadError> {
        if self.rows > 0 || selection.types.is_empty() || selection.count_known(&self.file_columns) > 0 {
            return Ok(());
        }
        let names: Vec<String> = selection.types.keys().map(|name| format!("`{name}`")).collect();
        Err(FileReadError::new(
            format!("{NO_COLUMNS}: {}", names.join(", ")),
            "check that the export succeeded, and that it starts with a header line",
        ))
    }

    fn next_record(&mut self, record: &mut ByteRecord) -> Result<Option<u64>, FileReadError> {
        let line = self.records.next_record(record)?;
        Ok(match self.layout {
            Layout::Sheet => line.map(|_| sheet::take_row_number(record)),
            Layout::Plain | Layout::Spaced => line,
        })
    }

    /// Why a record cannot be read as a row. Spreadsheets omit trailing empty cells.
    fn row_error(&self, record: &ByteRecord) -> Option<String> {
        if self.layout == Layout::Sheet {
            return self.selected.iter().find_map(|&(index, target)| {
                let reason = sheet::cell_error(record.get(index)?, target)?;
                Some(format!("column `{}`: {reason}", self.file_columns[index]))
            });
        }
        let cells = record.len();
        let names = self.names.len();
        if record.iter().skip(names).any(|cell| !cell.is_empty()) {
            return Some(format!(
                "the row has {cells} cells but the header has {names}; quote cells that contain `{}`",
                char::from(self.records.dialect.delimiter)
            ));
        }
        let last = record.iter().next_back().unwrap_or_default();
        (cells < names && last.contains(&b'\n')).then(|| {
            "a quote is opened here and not closed, so it includes the following lines; close it".to_owned()
        })
    }

    fn read(&self, record: &ByteRecord, location: RowLocation, batch: &mut Batch, state: &mut ReadState) {
        batch.begin_row(location);
        for (position, &(index, target)) in self.selected.iter().enumerate() {
            let Some(bytes) = record.get(index) else { break };
            let SheetCell { kind, text, warning } = self.layout.split(bytes, target);
            let (text, is_utf8) = decode_text(text);
            if !is_utf8 {
                state.notes.add(WINDOWS, location.line);
            }
            if let Some(warning) = warning {
                let column = &self.file_columns[index];
                state.notes.warn(warning, column, location.line);
            }
            let text = self.layout.strip_padding(&text);
            // A number's notation is known, but its unit as a time is a convention of its column.
            let is_time = matches!(target, Some(DataType::Timestamp | DataType::Date));
            let parsed = if kind == CellKind::Number && !is_time {
                cell::parse_with(text, target, &Conventions::CANONICAL)
            } else {
                state.parser.parse(&batch.names[position], text, target)
            };
            batch.put(position, parsed, || text.to_owned());
        }
    }

    /// All cells of the batch's last row.
    fn raw_cells(&self, record: &ByteRecord, batch: &Batch) -> Map<String, Json> {
        let mut cells = Map::new();
        for (index, (name, bytes)) in self.file_columns.iter().zip(record).enumerate() {
            let position = self
                .selected
                .binary_search_by_key(&index, |(index, _)| *index)
                .ok();
            // A replay may read an unselected cell into a string column.
            let target = position.map_or(Some(DataType::String), |position| self.selected[position].1);
            let SheetCell { kind, text, .. } = self.layout.split(bytes, target);
            let text = decode_text(text).0;
            let text = self.layout.strip_padding(&text);
            let number = || (kind == CellKind::Number).then(|| sheet::exact_number(text))?;
            let is_time = matches!(target, Some(DataType::Timestamp | DataType::Date));
            let typed = if kind == CellKind::Number && !is_time {
                number()
            } else {
                position
                    .and_then(|position| batch.settled_value(position, text))
                    .or_else(number)
            };
            let cell = typed.unwrap_or_else(|| {
                if is_missing(text, Some(DataType::String)) { Json::Null } else { text.into() }
            });
            if !name.trim().is_empty() {
                cells.insert(name.clone(), cell);
            }
        }
        cells
    }

    /// A record as one line of text.
    fn line_text(&self, record: &ByteRecord) -> String {
        let delimiter = char::from(self.records.dialect.delimiter);
        let quoted = |bytes: &[u8]| {
            let text = self.layout.text(bytes);
            if text.contains([delimiter, '"']) {
                format!("\"{}\"", text.replace('"', "\"\""))
            } else {
                text.into_owned()
            }
        };
        let mut line = String::new();
        for (index, bytes) in record.iter().enumerate() {
            if index > 0 {
                line.push(delimiter);
            }
            line.push_str(&quoted(bytes));
        }
        line
    }

    /// Why a line is skipped, if it is not a row.
    fn skip_reason(&self, record: &ByteRecord, state: &mut ReadState) -> Option<&'static str> {
        let Some(first) = (0..record.len()).find(|index| !self.is_blank(record, *index)) else {
            return Some(BLANK);
        };
        if self.is_totals(record, first, state) {
            return Some(TOTAL);
        }
        // A line end within the only cell comes from an unclosed quote, which may have swallowed rows, so the line is not
        // skipped.
        (record.len() == 1 && self.names.len() > 1 && !record[0].contains(&b'\n')).then_some(REMARK)
    }

    fn is_blank(&self, record: &ByteRecord, index: usize) -> bool {
        let is_merged = |cell: &[u8]| self.layout == Layout::Sheet && sheet::is_merged(cell);
        record
            .get(index)
            .is_none_or(|cell| cell.trim_ascii().is_empty() || is_merged(cell))
    }
}

impl Layout {
    /// A cell as it is read for `target`.
    fn split(self, bytes: &[u8], target: Option<DataType>) -> SheetCell<'_> {
        match self {
            Self::Sheet => sheet::split_cell(bytes, target),
            Self::Plain | Self::Spaced => SheetCell {
                kind: CellKind::Text,
                text: bytes,
                warning: None,
            },
        }
    }

    /// A cell's text.
    fn text(self, bytes: &[u8]) -> Cow<'_, str> {
        decode_text(self.split(bytes, Some(DataType::String)).text).0
    }

    /// Strips the space after the delimiter, and the quotes that the parser misses after that space.
    fn strip_padding(self, text: &str) -> &str {
        if self != Self::Spaced {
            return text;
        }
        let text = text.trim_start();
        let quoted = text.strip_prefix('"').and_then(|text| text.strip_suffix('"'));
        quoted.unwrap_or(text)
    }
}
