//! The rows that wait in one lane, in a compact form without an allocation per value.

use covey_values::Value;

use super::column::CompactColumn;
use crate::batch::{BadCell, BadRow, Batch, RowLocation};

/// The values and rows of a full lane. A node reserves about 130 bytes per value, so even the smallest can hold four requests.
const VALUES_MAX: usize = 100_000;
const ROWS_MAX: usize = 30_000;
/// The strings, lists and error details of a full lane.
const CONTENT_BYTES_MAX: usize = 512 << 10;

/// Rows from several batches with the same columns.
#[derive(Debug)]
pub struct Lane<T> {
    /// Everything but the values.
    batch: Batch,
    columns: Vec<CompactColumn>,
    /// The slot of each row's entity.
    slots: Vec<u16>,
    /// The tags of consecutive rows, each with the position after its last row.
    tags: Vec<(usize, T)>,
    /// The size of the errors and raw cells.
    details_bytes: usize,
}

/// Rows that are being distributed. Lanes copy them in compact form, because scattered reads of whole values miss the CPU cache.
pub(super) struct Source<T> {
    rows: Lane<T>,
    /// For each column, where each value's content ends.
    ends: Vec<Vec<usize>>,
}

/// The rows of a [`Source`] that go to one lane, in ascending order, and their cell errors.
#[derive(Clone, Default)]
pub(super) struct Share {
    rows: Vec<usize>,
    errors: Vec<BadCell>,
}

impl Share {
    pub(super) const fn rows(&self) -> usize {
        self.rows.len()
    }
}

impl<T: Clone + PartialEq> Lane<T> {
    pub(super) fn new(names: &[String]) -> Self {
        Self {
            batch: Batch::with_columns(names.to_vec()),
            columns: vec![CompactColumn::default(); names.len()],
            slots: Vec::new(),
            tags: Vec::new(),
            details_bytes: 0,
        }
    }

    /// The rows of a batch, to be divided.
    pub(super) fn from_batch(mut batch: Batch, tag: T, slots: Vec<u16>) -> Self {
        let values = std::mem::take(&mut batch.columns);
        Self {
            columns: values.iter().map(|column| CompactColumn::new(column)).collect(),
            tags: vec![(batch.rows(), tag)],
            batch,
            slots,
            details_bytes: 0,
        }
    }

    /// The rows, and the tags of consecutive rows, each with the position after its last row.
    pub fn into_parts(mut self) -> (Batch, Vec<(usize, T)>) {
        let columns: Vec<Vec<Value>> = self.columns.into_iter().map(CompactColumn::into_values).collect();
        self.batch.columns = columns;
        (self.batch, self.tags)
    }

    /// The approximate memory.
    pub fn bytes(&self) -> usize {
        let rows = size_of_val(&self.batch.locations[..]) + size_of_val(&self.slots[..]);
        let values = self.batch.rows() * self.columns.len() * (1 + size_of::<u64>());
        rows + values + size_of_val(&self.tags[..]) + self.content_bytes()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.batch.rows() == 0 && self.batch.bad_rows.is_empty()
    }

    /// Whether it is within its limits after `added` more rows, apart from their content.
    pub(super) fn has_capacity(&self, added: usize) -> bool {
        let rows = self.batch.rows() + added;
        rows <= ROWS_MAX
            && rows * self.columns.len() <= VALUES_MAX
            && self.content_bytes() <= CONTENT_BYTES_MAX
    }

    /// Its size relative to a full lane.
    pub(super) fn fill(&self) -> f64 {
        let rows = self.batch.rows() as f64;
        (rows / ROWS_MAX as f64)
            .max(rows * self.columns.len() as f64 / VALUES_MAX as f64)
            .max(self.content_bytes() as f64 / CONTENT_BYTES_MAX as f64)
    }

    fn content_bytes(&self) -> usize {
        self.details_bytes
            + self
                .columns
                .iter()
                .map(CompactColumn::content_bytes)
                .sum::<usize>()
    }

    /// Takes the rows, and leaves an empty lane with room for as many.
    pub(super) fn take(&mut self) -> Self {
        let mut empty = Self::new(&self.batch.names);
        let rows = self.batch.rows() + self.batch.rows() / 16;
        empty.slots.reserve(rows);
        empty.batch.locations.reserve(rows);
        for (column, full) in empty.columns.iter_mut().zip(&self.columns) {
            column.reserve(rows, full.content_bytes() + full.content_bytes() / 16);
        }
        std::mem::replace(self, empty)
    }

    /// Assigns each row to one of `count` shares by its slot.
    pub(super) fn divide(mut self, count: usize, share_of: impl Fn(u16) -> usize) -> (Source<T>, Vec<Share>) {
        let mut shares = vec![Share::default(); count];
        for (row, slot) in self.slots.iter().enumerate() {
            shares[share_of(*slot)].rows.push(row);
        }
        for cell in self.batch.bad_cells.drain(..) {
            shares[share_of(self.slots[cell.row])].errors.push(cell);
        }
        let ends = self.columns.iter().map(CompactColumn::ends).collect();
        (Source { rows: self, ends }, shares)
    }

    /// Takes the lines of the source that are not rows.
    pub(super) fn take_malformed(&mut self, source: &mut Source<T>) {
        let rows = std::mem::take(&mut source.rows.batch.bad_rows);
        let bytes = |row: &BadRow| size_of::<BadRow>() + row.raw.len() + row.reason.len();
        self.details_bytes += rows.iter().map(bytes).sum::<usize>();
        self.batch.bad_rows.extend(rows);
    }

    /// Appends a share of the source, and takes its raw cells.
    pub(super) fn append(
        &mut self,
        Source { rows: from, ends }: &mut Source<T>,
        Share { rows, errors }: Share,
    ) {
        let before = self.batch.rows();
        for mut cell in errors {
            cell.row = before + rows.partition_point(|row| *row < cell.row);
            self.details_bytes += size_of::<BadCell>() + cell.reason.len();
            self.batch.bad_cells.push(cell);
        }
        for (column, (source, ends)) in self.columns.iter_mut().zip(from.columns.iter().zip(ends)) {
            column.extend(source, ends, &rows);
        }
        self.slots.extend(rows.iter().map(|row| from.slots[*row]));
        for row in &rows {
            let location = from.batch.locations[*row];
            self.batch.locations.push(location);
            if let Some(cells) = from.batch.raw_rows.remove(&location.row) {
                let sizes = cells
                    .iter()
                    .map(|(name, cell)| name.len() + cell.to_string().len());
                self.details_bytes += sizes.sum::<usize>();
                self.batch.raw_rows.insert(location.row, cells);
            }
        }
        for (end, tag) in &from.tags {
            let end = before + rows.partition_point(|row| row < end);
            match self.tags.last_mut() {
                Some((last_end, last)) if last == tag => *last_end = end,
                last if end > last.as_ref().map_or(0, |(last_end, _)| *last_end) => {
                    self.tags.push((end, tag.clone()))
                }
                _ => {}
            }
        }
    }

    /// The slots, locations and values of the rows as bytes.
    pub(super) fn encode_rows(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.bytes());
        for (slot, location) in self.slots.iter().zip(&self.batch.locations) {
            bytes.extend_from_slice(&slot.to_le_bytes());
            bytes.extend_from_slice(&location.row.to_le_bytes());
            bytes.extend_from_slice(&location.line.to_le_bytes());
        }
        self.columns.iter().for_each(|column| column.encode(&mut bytes));
        bytes
    }

    /// Frees what [`Self::encode_rows`] returns.
    pub(super) fn forget_rows(&mut self) {
        (self.slots, self.batch.locations) = (Vec::new(), Vec::new());
        self.columns.fill_with(CompactColumn::default);
    }

    /// Undoes [`Self::forget_rows`]; `None` if the bytes are too few.
    pub(super) fn decode_rows(&mut self, mut bytes: &[u8]) -> Option<()> {
        let rows = self.tags.last().map_or(0, |(end, _)| *end);
        for _ in 0..rows {
            self.slots.push(u16::from_le_bytes(take_array(&mut bytes)?));
            let row = u64::from_le_bytes(take_array(&mut bytes)?);
            let line = u64::from_le_bytes(take_array(&mut bytes)?);
            self.batch.locations.push(RowLocation { row, line });
        }
        for column in &mut self.columns {
            *column = CompactColumn::decode(rows, &mut bytes)?;
        }
        Some(())
    }
}

fn take_array<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    bytes.split_off(..N)?.try_into().ok()
}
