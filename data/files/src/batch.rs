//! A batch of rows from a file: typed values, row positions and parse errors.

use std::collections::BTreeMap;
use std::fmt;

use covey_values::value::Content;
use covey_values::{DataType, Value};
use serde_json::{Map, Value as Json};

use crate::FileReadError;
use crate::options::FormatOptions;
use crate::parsing::cell;
use crate::parsing::cell_parser::CellParser;
use crate::parsing::conventions::{Ambiguity, Conventions};
use crate::readers::selection::ColumnSelection;

/// The maximum size of the text of a malformed row that is kept.
const RAW_TEXT_BYTES_MAX: usize = 64 << 10;

/// The position of a row in its file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RowLocation {
    /// Zero-based index among the data rows.
    pub row: u64,
    /// One-based line number, or row number in a format without lines. 0 if the row is not from a file.
    pub line: u64,
}

impl fmt::Display for RowLocation {
    /// Formats the prefix of a message about the row.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            0 => Ok(()),
            line => write!(f, "line {line}, "),
        }
    }
}

/// A value that could not be read. The batch holds its original text in its place.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BadCell {
    /// The row, by its position in the batch.
    pub row: usize,
    pub column: String,
    /// The error message, with the value and a hint.
    pub reason: String,
}

/// A rejected row, such as a line with more cells than there are columns.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BadRow {
    /// Its position in the file.
    pub location: RowLocation,
    /// The error message, with a hint.
    pub reason: String,
    /// Its cells as a JSON object, or its text if it is malformed. [`crate::RowDecoder::for_replay`] decodes it again.
    pub raw: String,
}

impl BadRow {
    /// A row that cannot be split into cells.
    pub(crate) fn malformed(location: RowLocation, reason: String, text: &str) -> Self {
        let raw = text[..text.floor_char_boundary(RAW_TEXT_BYTES_MAX)].to_owned();
        Self {
            location,
            reason,
            raw,
        }
    }
}

/// A batch of rows from a file.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Batch {
    /// The column names.
    pub names: Vec<String>,
    /// The columns, in the order of `names` and of equal length.
    pub columns: Vec<Vec<Value>>,
    /// The position of each row in the file.
    pub locations: Vec<RowLocation>,
    /// Values that could not be read.
    pub bad_cells: Vec<BadCell>,
    /// Lines that are not valid rows and are therefore not among the rows above.
    pub bad_rows: Vec<BadRow>,
    /// All cells of invalid rows under the file's names, by [`RowLocation::row`]. See [`crate::ReadOptions::keep_raw`].
    pub raw_rows: BTreeMap<u64, Map<String, Json>>,
}

impl Batch {
    /// An empty batch with these columns.
    pub(super) fn with_columns(names: Vec<String>) -> Self {
        Self {
            columns: vec![Vec::new(); names.len()],
            names,
            ..Self::default()
        }
    }

    /// One row from pairs of column name and text, as typed on a command line.
    pub fn from_pairs(
        pairs: &[(String, String)],
        selection: &ColumnSelection,
        options: &FormatOptions,
    ) -> Result<Self, FileReadError> {
        let mut parser = CellParser::new(&Conventions::ALONE, options);
        let found: Vec<String> = pairs.iter().map(|(name, _)| name.clone()).collect();
        let mut batch = Self::default();
        batch.begin_row(RowLocation { row: 0, line: 0 });
        for (name, (_, text)) in selection.names(&found)?.iter().zip(pairs) {
            let Some(name) = name else { continue };
            let parsed = parser.parse(name, text, selection.types.get(name).copied());
            let position = batch.ensure_column(name);
            batch.put(position, parsed, || text.clone());
        }
        Ok(batch)
    }

    pub fn rows(&self) -> usize {
        self.locations.len()
    }

    /// The size of its strings, bytes and lists, and of its malformed rows.
    pub fn bytes(&self) -> usize {
        let values: usize = self.columns.iter().flatten().map(payload_bytes).sum();
        values + self.bad_rows.iter().map(|row| row.raw.len()).sum::<usize>()
    }

    /// The cells of a row as a JSON object, which [`crate::RowDecoder::for_replay`] decodes again.
    pub fn raw(&self, row: usize) -> String {
        let cells = self.raw_rows.get(&self.locations[row].row).cloned();
        let cells = cells.unwrap_or_else(|| {
            let values = self.columns.iter().map(|column| cell::to_json(&column[row]));
            self.names.iter().cloned().zip(values).collect()
        });
        Json::Object(cells).to_string()
    }

    /// Looks up a column by name.
    pub fn column(&self, name: &str) -> Option<&[Value]> {
        let position = self.names.iter().position(|known| known == name)?;
        Some(&self.columns[position])
    }

    /// Removes and returns the named column, if present.
    pub fn take(&mut self, name: &str) -> Option<Vec<Value>> {
        let position = self.names.iter().position(|known| known == name)?;
        self.names.remove(position);
        Some(self.columns.remove(position))
    }

    /// Begins the next row, with nulls in all columns.
    pub(super) fn begin_row(&mut self, location: RowLocation) {
        self.locations.push(location);
        for column in &mut self.columns {
            column.push(Value::Null);
        }
    }

    /// The position of a column, which is added with nulls if it is new.
    pub(super) fn ensure_column(&mut self, name: &str) -> usize {
        let known = self.names.iter().position(|known| known == name);
        known.unwrap_or_else(|| {
            self.names.push(name.to_owned());
            self.columns.push(vec![Value::Null; self.locations.len()]);
            self.names.len() - 1
        })
    }

    /// Sets a value of the current row. A value that could not be read is stored as its original text.
    pub(super) fn put(
        &mut self,
        position: usize,
        parsed: Result<Value, String>,
        text: impl FnOnce() -> String,
    ) {
        let row = self.locations.len() - 1;
        self.columns[position][row] = parsed.unwrap_or_else(|reason| {
            self.bad_cells.push(BadCell {
                row,
                column: self.names[position].clone(),
                reason,
            });
            Value::String(text())
        });
    }

    /// The payload of the current row, in bytes.
    pub(super) fn last_row_bytes(&self) -> usize {
        let values = self.columns.iter().filter_map(|column| column.last());
        values.map(payload_bytes).sum()
    }

    /// The current row's value in a column, if it was read from `text` and that text is ambiguous without its file. Raw cells hold
    /// this value instead of the text.
    pub(super) fn settled_value(&self, position: usize, text: &str) -> Option<Json> {
        let value = self.columns[position].last()?;
        Ambiguity::of(text, value.data_type()).map(|_| cell::to_json(value))
    }

    /// Parses the unreadable values of a column again, as another type.
    pub fn reparse(&mut self, name: &str, target: DataType) {
        let parsed = |text: &str| cell::parse(text, Some(target)).ok().map(Ok);
        self.replace_unread(name, parsed);
    }

    /// Parses the unreadable values of a column again, and updates the reasons of those that stay so.
    pub(crate) fn reparse_with(&mut self, name: &str, mut parse: impl FnMut(&str) -> Result<Value, String>) {
        self.replace_unread(name, |text| Some(parse(text)));
    }

    /// The text of the unreadable values of a column.
    pub(crate) fn unread<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        let column = self.column(name).unwrap_or_default();
        let cells = self.bad_cells.iter().filter(move |cell| cell.column == name);
        cells.filter_map(move |cell| match &column[cell.row] {
            Value::String(text) => Some(text.as_str()),
            _ => None,
        })
    }

    fn replace_unread(&mut self, name: &str, mut parse: impl FnMut(&str) -> Option<Result<Value, String>>) {
        let Some(position) = self.names.iter().position(|known| known == name) else {
            return;
        };
        let column = &mut self.columns[position];
        self.bad_cells.retain_mut(|cell| {
            let parsed = match &column[cell.row] {
                Value::String(text) if cell.column == name => parse(text),
                _ => None,
            };
            match parsed {
                Some(Ok(value)) => {
                    column[cell.row] = value;
                    return false;
                }
                Some(Err(reason)) => cell.reason = reason,
                None => {}
            }
            true
        });
    }

    /// Records an error for a cell.
    pub fn mark_invalid(&mut self, row: usize, column: &str, reason: &str) {
        let column = column.to_owned();
        let reason = reason.to_owned();
        self.bad_cells.push(BadCell { row, column, reason });
    }

    /// Drops the errors of a column that is not needed.
    pub fn clear_errors(&mut self, column: &str) {
        self.bad_cells.retain(|cell| cell.column != column);
    }

    /// The combined cell errors of a row, if any.
    pub fn row_error(&self, row: usize) -> Option<String> {
        let errors = self.bad_cells.iter().filter(|cell| cell.row == row);
        let reasons: Vec<String> = errors
            .map(|cell| format!("column `{}`: {}", cell.column, cell.reason))
            .collect();
        (!reasons.is_empty()).then(|| reasons.join("; "))
    }

    /// Retains the rows for which `keep` returns true.
    pub fn retain(&mut self, keep: impl Fn(usize) -> bool) {
        let retained: Vec<usize> = (0..self.rows()).filter(|row| keep(*row)).collect();
        if retained.len() == self.rows() {
            return;
        }
        for column in &mut self.columns {
            let mut row = 0;
            column.retain(|_| {
                row += 1;
                retained.binary_search(&(row - 1)).is_ok()
            });
        }
        self.locations = retained.iter().map(|row| self.locations[*row]).collect();
        self.bad_cells.retain_mut(|cell| {
            let position = retained.binary_search(&cell.row);
            cell.row = position.unwrap_or_default();
            position.is_ok()
        });
    }
}

/// The size of a string, bytes or list value.
pub(crate) fn payload_bytes(value: &Value) -> usize {
    match value.content() {
        Content::Null | Content::Bits(_) => 0,
        Content::Text(text) => text.len(),
        Content::Bytes(bytes) => bytes.len(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_follow_their_rows_through_retain() {
        let mut batch = Batch::with_columns(vec!["a".to_owned()]);
        for row in 0..3 {
            batch.begin_row(RowLocation { row, line: row + 2 });
            let parsed = if row == 2 { Err("`x` is no number".to_owned()) } else { Ok(Value::Int64(1)) };
            batch.put(0, parsed, || "x".to_owned());
        }
        batch.retain(|row| row != 0);
        assert_eq!(batch.columns, [[Value::Int64(1), Value::String("x".to_owned())]]);
        assert_eq!(batch.locations[1].line, 4);
        assert_eq!(batch.row_error(0), None);
        assert_eq!(batch.row_error(1).unwrap(), "column `a`: `x` is no number");
    }
}
