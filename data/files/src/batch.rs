//! A batch of rows from a file: typed values, row positions and parse errors.

use std::fmt;

use covey_state::{DataType, Value};

use super::selection::ColumnSelection;
use super::{FileReadError, cell};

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
    /// The column.
    pub column: String,
    /// The error message, with the value and a hint.
    pub reason: String,
}

/// A line that is not a valid row, for instance because it has more cells than there are columns.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BadRow {
    /// Its position in the file.
    pub location: RowLocation,
    /// The error message, with a hint.
    pub reason: String,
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
    ) -> Result<Self, FileReadError> {
        let found: Vec<String> = pairs.iter().map(|(name, _)| name.clone()).collect();
        let mut batch = Self::default();
        batch.begin_row(RowLocation { row: 0, line: 0 });
        for (name, (_, text)) in selection.names(&found)?.iter().zip(pairs) {
            let Some(name) = name else { continue };
            batch.put(
                name,
                cell::parse(text, selection.types.get(name).copied()),
                || text.clone(),
            );
        }
        Ok(batch)
    }

    /// The number of rows.
    pub fn rows(&self) -> usize {
        self.locations.len()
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

    /// Sets a value of the current row. A value that could not be read is stored as its original text.
    pub(super) fn put(&mut self, name: &str, parsed: Result<Value, String>, text: impl FnOnce() -> String) {
        let known = self.names.iter().position(|known| known == name);
        let position = known.unwrap_or_else(|| {
            self.names.push(name.to_owned());
            self.columns.push(vec![Value::Null; self.locations.len()]);
            self.names.len() - 1
        });
        let row = self.locations.len() - 1;
        self.columns[position][row] = parsed.unwrap_or_else(|reason| {
            self.bad_cells.push(BadCell {
                row,
                column: name.to_owned(),
                reason,
            });
            Value::String(text())
        });
    }

    /// Parses the unreadable values of a column again, as another type.
    pub fn reparse(&mut self, name: &str, target: DataType) {
        let Some(position) = self.names.iter().position(|known| known == name) else {
            return;
        };
        let column = &mut self.columns[position];
        self.bad_cells.retain(|cell| {
            let parsed = match &column[cell.row] {
                Value::String(text) if cell.column == name => cell::parse(text, Some(target)),
                _ => return true,
            };
            let Ok(value) = parsed else { return true };
            column[cell.row] = value;
            false
        });
    }

    /// Records an error for a cell.
    pub fn mark_invalid(&mut self, row: usize, column: &str, reason: &str) {
        let (column, reason) = (column.to_owned(), reason.to_owned());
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_follow_their_rows_through_retain() {
        let mut batch = Batch::with_columns(vec!["a".to_owned()]);
        for row in 0..3 {
            batch.begin_row(RowLocation { row, line: row + 2 });
            let parsed = if row == 2 {
                Err("`x` is no number".to_owned())
            } else {
                Ok(Value::Int64(1))
            };
            batch.put("a", parsed, || "x".to_owned());
        }
        batch.retain(|row| row != 0);
        assert_eq!(batch.columns, [[Value::Int64(1), Value::String("x".to_owned())]]);
        assert_eq!(batch.locations[1].line, 4);
        assert_eq!(batch.row_error(0), None);
        assert_eq!(batch.row_error(1).unwrap(), "column `a`: `x` is no number");
    }
}
