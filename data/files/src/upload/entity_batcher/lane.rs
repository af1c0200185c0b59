//! The rows that wait in one lane, in a compact form without an allocation per value.

use super::compact_batch::CompactBatch;
use super::encoding::{self, RowHeader};
use crate::batch::{BadCell, BadRow, Batch};

/// The values and rows of a full lane. A node reserves about 130 bytes per value, so even the smallest can hold four requests.
const VALUES_MAX: usize = 100_000;
const ROWS_MAX: usize = 30_000;
/// The strings, lists and error details of a full lane.
const CONTENT_BYTES_MAX: usize = 512 << 10;

/// Rows from several batches with the same columns.
#[derive(Debug)]
pub struct Lane<T> {
    /// Everything but the values and locations.
    batch: Batch,
    rows: usize,
    /// See [`encoding`]. Empty while the rows are in a file.
    pub(super) encoded: Vec<u8>,
    /// The size of the appended strings, bytes and lists.
    payload_bytes: usize,
    /// The tags of consecutive rows, each with the position after its last row.
    tags: Vec<(usize, T)>,
    /// The size of the errors and raw cells.
    details_bytes: usize,
}

/// Rows that are being distributed.
pub(super) struct Source<T> {
    rows: Lane<T>,
    /// The offset of each encoded row, and of their end.
    offsets: Vec<usize>,
}

/// The rows of a [`Source`] that go to one lane, in ascending order, and their cell errors.
#[derive(Clone, Default)]
pub(super) struct Share {
    rows: Vec<usize>,
    payload_bytes: usize,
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
            rows: 0,
            encoded: Vec::new(),
            payload_bytes: 0,
            tags: Vec::new(),
            details_bytes: 0,
        }
    }

    /// The rows of a batch, to be divided.
    pub(super) fn from_batch(mut batch: Batch, tag: T, slots: &[u16]) -> Self {
        let rows = batch.rows();
        let encoded = encoding::encode(&batch, slots);
        batch.columns.fill_with(Vec::new);
        batch.locations = Vec::new();
        Self {
            batch,
            rows,
            encoded,
            payload_bytes: 0,
            tags: vec![(rows, tag)],
            details_bytes: 0,
        }
    }

    /// The rows, and the tags of consecutive rows, each with the position after its last row.
    pub fn into_parts(self) -> (Batch, Vec<(usize, T)>) {
        let (rows, tags) = self.into_compact();
        (rows.into_batch(), tags)
    }

    /// Like [`Self::into_parts`], without building values.
    pub fn into_compact(self) -> (CompactBatch, Vec<(usize, T)>) {
        let (locations, columns) = encoding::decode(&self.encoded, self.rows, self.batch.names.len());
        let metadata = Batch {
            locations,
            ..self.batch
        };
        (CompactBatch { metadata, columns }, self.tags)
    }

    /// The approximate memory.
    pub fn bytes(&self) -> usize {
        self.encoded.len() + size_of_val(&self.tags[..]) + self.details_bytes
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rows == 0 && self.batch.bad_rows.is_empty()
    }

    /// Whether it is within its limits after `added` more rows, apart from their content.
    pub(super) fn has_capacity(&self, added: usize) -> bool {
        let rows = self.rows + added;
        rows <= ROWS_MAX
            && rows * self.batch.names.len() <= VALUES_MAX
            && self.content_bytes() <= CONTENT_BYTES_MAX
    }

    /// Its size relative to a full lane.
    pub(super) fn fill(&self) -> f64 {
        let rows = self.rows as f64;
        (rows / ROWS_MAX as f64)
            .max(rows * self.batch.names.len() as f64 / VALUES_MAX as f64)
            .max(self.content_bytes() as f64 / CONTENT_BYTES_MAX as f64)
    }

    fn content_bytes(&self) -> usize {
        self.details_bytes + self.payload_bytes
    }

    /// Takes the rows, and leaves an empty lane with room for as many.
    pub(super) fn take(&mut self) -> Self {
        let mut empty = Self::new(&self.batch.names);
        empty
            .encoded
            .reserve(self.encoded.len() + self.encoded.len() / 16);
        std::mem::replace(self, empty)
    }

    /// Assigns each row to one of `count` shares by its slot.
    pub(super) fn divide(mut self, count: usize, share_of: impl Fn(u16) -> usize) -> (Source<T>, Vec<Share>) {
        let mut shares = vec![Share::default(); count];
        let mut offsets = Vec::with_capacity(self.rows + 1);
        let mut offset = 0;
        for row in 0..self.rows {
            let header = RowHeader::read(&self.encoded[offset..]);
            let share = &mut shares[share_of(header.slot)];
            if share.rows.is_empty() {
                share.rows.reserve(2 * self.rows / count);
            }
            share.rows.push(row);
            share.payload_bytes += header.content_bytes;
            offsets.push(offset);
            offset += header.bytes;
        }
        offsets.push(offset);
        for cell in self.batch.bad_cells.drain(..) {
            let header = RowHeader::read(&self.encoded[offsets[cell.row]..]);
            shares[share_of(header.slot)].errors.push(cell);
        }
        (Source { rows: self, offsets }, shares)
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
        Source { rows: from, offsets }: &mut Source<T>,
        Share {
            rows,
            payload_bytes,
            errors,
        }: Share,
    ) {
        let before = self.rows;
        for mut cell in errors {
            cell.row = before + rows.partition_point(|row| *row < cell.row);
            self.details_bytes += size_of::<BadCell>() + cell.reason.len();
            self.batch.bad_cells.push(cell);
        }
        for run in rows.chunk_by(|row, next| row + 1 == *next) {
            self.encoded
                .extend_from_slice(&from.encoded[offsets[run[0]]..offsets[run[0] + run.len()]]);
        }
        self.rows += rows.len();
        self.payload_bytes += payload_bytes;
        for row in &rows {
            if from.batch.raw_rows.is_empty() {
                break;
            }
            let number = encoding::row_number(&from.encoded[offsets[*row]..]);
            if let Some(cells) = from.batch.raw_rows.remove(&number) {
                let sizes = cells
                    .iter()
                    .map(|(name, cell)| name.len() + cell.to_string().len());
                self.details_bytes += sizes.sum::<usize>();
                self.batch.raw_rows.insert(number, cells);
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
}
