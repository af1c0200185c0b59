//! The state that the readers of all formats share.

use covey_values::Value;

use crate::batch::Batch;
use crate::parsing::cell_parser::CellParser;
use crate::readers::notes::Notes;
use crate::readers::selection::ColumnSelection;
use crate::upload::row_filter::EVENT_TIME;

/// The memory of a raw cell, without its text.
pub(crate) const RAW_CELL_BYTES: usize = 128;

/// The state of one pass over a file.
pub(crate) struct ReadState {
    pub(crate) selection: ColumnSelection,
    pub(crate) parser: CellParser,
    pub(crate) notes: Notes,
    pub(crate) raw_rows: RawRows,
}

/// The rows whose raw cells are kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RawRows {
    None,
    /// Rows with an invalid cell.
    Invalid,
    /// Also rows without an event time.
    InvalidOrUntimed,
}

impl ReadState {
    /// A state that keeps no raw cells.
    pub(crate) fn new(selection: ColumnSelection, parser: CellParser) -> Self {
        Self {
            selection,
            parser,
            notes: Notes::default(),
            raw_rows: RawRows::None,
        }
    }

    /// Whether to keep the raw cells of the batch's last row.
    pub(crate) fn keeps_last_row(&self, batch: &Batch) -> bool {
        let is_invalid = || {
            batch
                .bad_cells
                .last()
                .is_some_and(|cell| cell.row + 1 == batch.rows())
        };
        let event_time = || batch.column(EVENT_TIME).and_then(<[Value]>::last);
        match self.raw_rows {
            RawRows::None => false,
            RawRows::Invalid => is_invalid(),
            RawRows::InvalidOrUntimed => is_invalid() || event_time().is_none_or(Value::is_null),
        }
    }
}

/// The rows and payload bytes that still fit in a batch.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Capacity {
    rows: usize,
    bytes: usize,
}

impl Capacity {
    /// The capacity of an empty batch, which is at least one row.
    pub(crate) fn new(rows: usize, bytes: usize) -> Self {
        Self {
            rows: rows.max(1),
            bytes: bytes.max(1),
        }
    }

    pub(crate) const fn is_full(self) -> bool {
        self.rows == 0 || self.bytes == 0
    }

    /// Whether the byte limit ended the batch before the row limit.
    pub(crate) const fn is_cut(self) -> bool {
        self.rows > 0 && self.bytes == 0
    }

    /// Counts a row with this payload.
    pub(crate) const fn charge(&mut self, bytes: usize) {
        self.rows = self.rows.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(bytes);
    }
}
