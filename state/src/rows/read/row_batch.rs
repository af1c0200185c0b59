//! Consecutive rows of one entity in a scan, whose values are decoded by column.

use crate::id::Timestamp;
use crate::row::{Row, RowVersion};
use crate::rows::block::{Fields, MalformedBlock};
use crate::value::Value;

/// At least one row. A partial row is always single.
#[derive(Clone, Copy)]
pub enum RowBatch<'a, 'block> {
    Single(&'a Row),
    /// The index and event time of some rows of a block, newest first.
    Block(&'a Fields<'block>, &'a [(usize, Timestamp)]),
}

impl RowBatch<'_, '_> {
    /// Visits the index and event time of each row, newest first.
    #[inline]
    pub fn for_each_row(self, mut visit: impl FnMut(usize, Timestamp)) {
        match self {
            Self::Single(row) => visit(0, row.event_time),
            Self::Block(_, rows) => rows.iter().for_each(|(index, time)| visit(*index, *time)),
        }
    }

    /// The version of the first row.
    pub fn newest(self) -> RowVersion {
        match self {
            Self::Single(row) => row.version(),
            Self::Block(fields, rows) => fields.version(rows[0].0),
        }
    }

    pub fn created_time(self, index: usize) -> Timestamp {
        match self {
            Self::Single(row) => row.created_time,
            Self::Block(fields, _) => fields.version(index).created_time,
        }
    }

    /// Visits the value of the column at `position` for each item, which comes with the index of its row.
    #[inline]
    pub fn for_each_value<T>(
        self,
        position: usize,
        items: impl Iterator<Item = (usize, T)>,
        mut visit: impl FnMut(T, &Value),
    ) -> Result<(), MalformedBlock> {
        match self {
            Self::Single(row) => items.for_each(|(_, item)| visit(item, row.value(position))),
            Self::Block(fields, _) => match fields.column(position) {
                Some(column) => column.for_each(items, visit)?,
                None => items.for_each(|(_, item)| visit(item, &Value::Null)),
            },
        }
        Ok(())
    }
}
