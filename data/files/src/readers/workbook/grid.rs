//! Assembles cells into rows of bounded size, applies the ranges that span them, and writes them to a temporary file.
//!
//! Invariant: a range never adds a row, so its height costs nothing.

use std::fs::File;
use std::ops::RangeInclusive;

use super::{EXPANDED_BYTES_MAX, corrupt, sheet, too_large};
use crate::FileReadError;
use crate::readers::text_stream::RECORD_BYTES_MAX;

/// Excel's limit.
pub(super) const COLUMNS_MAX: u16 = 16_384;
/// The maximum size of the values of the merged ranges that cover one row.
pub(super) const SPANNING_BYTES_MAX: usize = 4 << 20;

/// A zero-based position.
#[derive(Debug, Clone, Copy)]
pub(super) struct Position {
    pub(super) row: u32,
    pub(super) column: u16,
}

/// A rectangle of cells, including its last row and column.
#[derive(Debug, Clone, Copy)]
pub(super) struct Range {
    pub(super) top: u32,
    pub(super) bottom: u32,
    pub(super) left: u16,
    pub(super) right: u16,
}

/// Writes the cells of a sheet, which arrive row by row.
pub(super) struct Grid {
    output: csv::Writer<File>,
    /// The current row's number, its cells and their size.
    row: u32,
    cells: Vec<Vec<u8>>,
    row_bytes: usize,
    largest_row_bytes: usize,
    total_bytes: u64,
    /// The merged ranges that start in or after the current row, the next one last.
    merges: Vec<Range>,
    /// The ranges that cover the current row.
    spans: Vec<(Range, Span)>,
}

enum Span {
    /// A merged range, with its value as [`sheet::merged`] encodes it.
    Merged(Vec<u8>),
    /// An array formula without results.
    Uncalculated,
}

impl Range {
    pub(super) const fn is_one_cell(self) -> bool {
        self.top == self.bottom && self.left == self.right
    }

    pub(super) const fn columns(self) -> RangeInclusive<u16> {
        self.left..=self.right
    }
}

impl Grid {
    pub(super) fn new(mut merges: Vec<Range>) -> Result<Self, FileReadError> {
        let file = covey_private::temp_file().map_err(|error| write_error(&error))?;
        merges.sort_unstable_by_key(|range| std::cmp::Reverse(range.top));
        Ok(Self {
            output: csv::WriterBuilder::new().flexible(true).from_writer(file),
            row: 0,
            cells: Vec::new(),
            row_bytes: 0,
            largest_row_bytes: 0,
            total_bytes: 0,
            merges,
            spans: Vec::new(),
        })
    }

    /// Makes `row` the current row.
    pub(super) fn move_to(&mut self, row: u32) -> Result<(), FileReadError> {
        if row != self.row {
            self.end_row()?;
            self.row = row;
        }
        Ok(())
    }

    /// Sets a cell of the current row.
    pub(super) fn set(&mut self, column: u16, cell: Vec<u8>) -> Result<(), FileReadError> {
        if cell.is_empty() {
            return Ok(());
        }
        let index = usize::from(column);
        let number = u64::from(self.row) + 1;
        if column >= COLUMNS_MAX {
            let message = format!("row {number} has more than {COLUMNS_MAX} columns");
            return Err(FileReadError::new(message, "save the workbook again"));
        }
        let added = (index + 1).saturating_sub(self.cells.len());
        self.charge(cell.len() + added)?;
        self.row_bytes += cell.len() + added * size_of::<usize>();
        if self.row_bytes > RECORD_BYTES_MAX {
            let message = format!("row {number} has more than {RECORD_BYTES_MAX} bytes");
            return Err(FileReadError::new(message, "shorten its cells, or remove it"));
        }
        self.cells.resize(self.cells.len() + added, Vec::new());
        self.cells[index] = cell;
        Ok(())
    }

    /// Marks all cells of an array formula that starts in the current row as uncalculated.
    pub(super) fn add_uncalculated(&mut self, range: Range) -> Result<(), FileReadError> {
        self.add_span(range, Span::Uncalculated)
    }

    /// Counts output, or work of the same cost, against the limit for the sheet.
    pub(super) fn charge(&mut self, bytes: usize) -> Result<(), FileReadError> {
        self.total_bytes += bytes as u64;
        if self.total_bytes <= EXPANDED_BYTES_MAX { Ok(()) } else { Err(too_large()) }
    }

    /// Returns the file, and the size of its largest row.
    pub(super) fn finish(mut self) -> Result<(File, u64), FileReadError> {
        self.end_row()?;
        let file = self.output.into_inner();
        let file = file.map_err(|error| write_error(error.error()))?;
        Ok((file, self.largest_row_bytes as u64))
    }

    fn end_row(&mut self) -> Result<(), FileReadError> {
        if self.cells.is_empty() {
            return Ok(());
        }
        self.update_spans()?;
        self.apply_spans()?;
        self.largest_row_bytes = self.largest_row_bytes.max(std::mem::take(&mut self.row_bytes));
        self.cells
            .push((u64::from(self.row) + 1).to_string().into_bytes());
        self.output
            .write_record(self.cells.drain(..))
            .map_err(|error| write_error(&error))
    }

    /// Drops the ranges that have ended, and adds those that have begun.
    fn update_spans(&mut self) -> Result<(), FileReadError> {
        let row = self.row;
        self.spans.retain(|(range, _)| range.bottom >= row);
        let sizes = self.spans.iter().map(|(_, span)| match span {
            Span::Merged(value) => value.len(),
            Span::Uncalculated => 0,
        });
        let mut bytes: usize = sizes.sum();
        while let Some(range) = self.merges.pop_if(|range| range.top <= row) {
            if range.bottom < row || range.left > range.right {
                continue;
            }
            let continues_below = range.top == row && range.bottom > row;
            let first = if continues_below { self.cells.get(usize::from(range.left)) } else { None };
            let value = sheet::merged(first.map(Vec::as_slice).unwrap_or_default());
            bytes += value.len();
            if bytes > SPANNING_BYTES_MAX {
                let number = u64::from(row) + 1;
                let message =
                    format!("the merged cells of row {number} have more than {SPANNING_BYTES_MAX} bytes");
                return Err(FileReadError::new(message, "unmerge them"));
            }
            self.add_span(range, Span::Merged(value))?;
        }
        Ok(())
    }

    fn add_span(&mut self, range: Range, span: Span) -> Result<(), FileReadError> {
        // Ranges that ended in the previous row may still be listed.
        if self.spans.len() >= 2 * usize::from(COLUMNS_MAX) {
            let number = u64::from(self.row) + 1;
            return Err(corrupt(format!(
                "merged cells or array formulas overlap in row {number}"
            )));
        }
        self.spans.push((range, span));
        Ok(())
    }

    /// A merged value belongs to the range's first column. A spreadsheet hides anything else that the range covers.
    fn apply_spans(&mut self) -> Result<(), FileReadError> {
        let spans = std::mem::take(&mut self.spans);
        for (range, span) in &spans {
            self.charge(1)?;
            for column in range.columns() {
                let cell = match span {
                    Span::Uncalculated => sheet::uncalculated(),
                    Span::Merged(_) if column > range.left => sheet::covered(),
                    Span::Merged(_) if self.row == range.top => continue,
                    Span::Merged(value) => value.clone(),
                };
                self.set(column, cell)?;
            }
        }
        self.spans = spans;
        Ok(())
    }
}

fn write_error(error: &dyn std::error::Error) -> FileReadError {
    FileReadError::new(
        format!("its sheet cannot be written to a temporary file: {error}"),
        "free some space in TMPDIR",
    )
}
