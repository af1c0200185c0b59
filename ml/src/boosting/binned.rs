//! Binned rows, stored twice: row-major, so that a histogram reads each row once, and column-major, so that a split reads only
//! its column. They live in memory or in a caller-provided store that is read in chunks.
//!
//! Invariant: a chunk has the same bytes with either storage.

use std::fmt::Debug;
use std::io;

use crate::error::{Error, Result};

/// Rows transposed at a time.
const TRANSPOSE_ROWS: usize = 1024;
/// Bytes read from a store at a time.
const CHUNK_BYTES: usize = 1 << 20;

/// Spill storage, such as a file. This crate does no I/O itself.
pub trait Store: Debug + Send {
    /// Writes at an offset. No offset is written twice.
    ///
    /// # Errors
    /// If the write fails.
    fn write(&self, place: u64, bytes: &[u8]) -> io::Result<()>;

    /// Reads previously written bytes at an offset.
    ///
    /// # Errors
    /// If the read fails.
    fn read(&self, place: u64, bytes: &mut [u8]) -> io::Result<()>;
}

/// Where to store bins.
#[derive(Debug)]
pub enum BinStorage {
    /// In memory, which is much faster.
    InMemory,
    Spilled(Box<dyn Store>),
}

/// The bins of up to `capacity` rows.
#[derive(Debug)]
pub(super) struct BinMatrix {
    width: usize,
    capacity: usize,
    backing: Backing,
}

#[derive(Debug)]
enum Backing {
    Memory(Vec<u8>),
    Store(Box<dyn Store>),
}

/// Which bins of a row are read.
#[derive(Debug, Clone, Copy)]
pub(super) enum BinSelection {
    AllColumns,
    Column(usize),
}

/// The bins of consecutive rows.
pub(super) struct BinChunk<'a> {
    pub(super) bins: &'a [u8],
    /// The first row.
    pub(super) first: u32,
    /// The end row, exclusive.
    pub(super) end: u32,
}

impl BinChunk<'_> {
    /// Splits the rows in this chunk off the front of the sorted `rows`.
    pub(super) fn take<'a>(&self, rows: &mut &'a [u32]) -> &'a [u32] {
        let (head, rest) = rows.split_at(rows.partition_point(|row| *row < self.end));
        *rows = rest;
        head
    }
}

impl BinMatrix {
    pub(super) fn new(width: usize, capacity: usize, storage: BinStorage) -> BinMatrix {
        let backing = match storage {
            BinStorage::InMemory => Backing::Memory(vec![0; 2 * width * capacity]),
            BinStorage::Spilled(store) => Backing::Store(store),
        };
        BinMatrix {
            width,
            capacity,
            backing,
        }
    }

    /// Stores column-major bins for the rows starting at `first`.
    pub(super) fn put(&mut self, first: usize, columns: &[u8]) -> Result<()> {
        let size = columns.len() / self.width;
        if size == 0 {
            return Ok(());
        }
        for (column, bins) in columns.chunks_exact(size).enumerate() {
            self.write(self.offset(BinSelection::Column(column), first), bins)?;
        }
        // Transpose in blocks for cache locality.
        let mut transposed = vec![0; TRANSPOSE_ROWS.min(size) * self.width];
        for start in (0..size).step_by(TRANSPOSE_ROWS) {
            let end = (start + TRANSPOSE_ROWS).min(size);
            let transposed = &mut transposed[..(end - start) * self.width];
            for (column, bins) in columns.chunks_exact(size).enumerate() {
                let slots = transposed[column..].iter_mut().step_by(self.width);
                for (slot, bin) in slots.zip(&bins[start..end]) {
                    *slot = *bin;
                }
            }
            self.write(self.offset(BinSelection::AllColumns, first + start), transposed)?;
        }
        Ok(())
    }

    /// Returns a chunk that contains row `first` and as many rows up to `last` as fit.
    pub(super) fn chunk<'a>(
        &'a self,
        selection: BinSelection,
        (first, last): (u32, u32),
        buffer: &'a mut Vec<u8>,
    ) -> Result<BinChunk<'a>> {
        let width = match selection {
            BinSelection::AllColumns => self.width,
            BinSelection::Column(_) => 1,
        };
        let store = match &self.backing {
            Backing::Memory(bytes) => {
                return Ok(BinChunk {
                    bins: &bytes[self.offset(selection, 0)..][..width * self.capacity],
                    first: 0,
                    end: u32::MAX,
                });
            }
            Backing::Store(store) => store,
        };
        let rows = (CHUNK_BYTES / width).clamp(1, (last - first + 1) as usize);
        buffer.resize((rows * width).max(buffer.len()), 0);
        let bins = &mut buffer[..rows * width];
        let offset = self.offset(selection, first as usize) as u64;
        store.read(offset, bins).map_err(store_error)?;
        Ok(BinChunk {
            bins,
            first,
            end: first + rows as u32,
        })
    }

    fn write(&mut self, offset: usize, bins: &[u8]) -> Result<()> {
        match &mut self.backing {
            Backing::Memory(bytes) => {
                bytes[offset..offset + bins.len()].copy_from_slice(bins);
                Ok(())
            }
            Backing::Store(store) => store.write(offset as u64, bins).map_err(store_error),
        }
    }

    /// The row-major copy comes first, then the column-major one.
    fn offset(&self, selection: BinSelection, row: usize) -> usize {
        match selection {
            BinSelection::AllColumns => row * self.width,
            BinSelection::Column(column) => (self.width + column) * self.capacity + row,
        }
    }
}

fn store_error(error: io::Error) -> Error {
    Error::Store {
        reason: error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;

    #[derive(Debug)]
    struct Bytes(Mutex<Vec<u8>>);

    impl Store for Bytes {
        fn write(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
            self.0.lock()[offset as usize..][..bytes.len()].copy_from_slice(bytes);
            Ok(())
        }

        fn read(&self, offset: u64, bytes: &mut [u8]) -> io::Result<()> {
            bytes.copy_from_slice(&self.0.lock()[offset as usize..][..bytes.len()]);
            Ok(())
        }
    }

    #[test]
    fn chunks_are_identical_in_memory_and_spilled() {
        const ROWS: usize = CHUNK_BYTES + 5_000;
        let bin = |row: usize, column: usize| (row * 31 / 7 + column * 101) as u8;
        let store = Bytes(Mutex::new(vec![0; 6 * ROWS]));
        let selected: Vec<u32> = (0..ROWS as u32).filter(|row| row % 1_000 < 30).collect();
        for storage in [BinStorage::InMemory, BinStorage::Spilled(Box::new(store))] {
            let mut binned = BinMatrix::new(3, ROWS, storage);
            for (first, end) in [(0, 700), (700, ROWS)] {
                let column = |column| (first..end).map(move |row| bin(row, column));
                let columns: Vec<u8> = (0..3).flat_map(column).collect();
                binned.put(first, &columns).unwrap();
            }
            let mut buffer = Vec::new();
            for (selection, width, first) in
                [(BinSelection::AllColumns, 3, 0), (BinSelection::Column(2), 1, 2)]
            {
                let mut rows = selected.as_slice();
                while let (Some(begin), Some(last)) = (rows.first(), rows.last()) {
                    let chunk = binned.chunk(selection, (*begin, *last), &mut buffer).unwrap();
                    for row in chunk.take(&mut rows) {
                        let offset = (row - chunk.first) as usize * width;
                        let expected = (first..first + width).map(|column| bin(*row as usize, column));
                        assert!(expected.eq(chunk.bins[offset..offset + width].iter().copied()));
                    }
                }
            }
        }
    }
}
