//! Binned rows, stored twice: row-major, so that a histogram reads each row once, and column-major, so that a split reads only
//! its column. They live in memory or in a caller-provided store that is read in chunks.
//!
//! Invariant: a chunk has the same bytes with either storage.

use std::fmt::Debug;
use std::io;

use crate::error::{Error, Result};

/// Rows transposed at a time.
const TURNED_ROWS: usize = 1024;
/// Bytes read from a store at a time.
const PIECE_BYTES: usize = 1 << 20;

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
pub enum Keep {
    /// In memory, which is much faster.
    InMemory,
    /// In a spill store.
    In(Box<dyn Store>),
}

/// The bins of up to `room` rows.
#[derive(Debug)]
pub(super) struct Binned {
    width: usize,
    room: usize,
    kept: Kept,
}

#[derive(Debug)]
enum Kept {
    Memory(Vec<u8>),
    Store(Box<dyn Store>),
}

/// Which bins of a row are read.
#[derive(Debug, Clone, Copy)]
pub(super) enum Of {
    AllColumns,
    Column(usize),
}

/// The bins of consecutive rows.
pub(super) struct Piece<'a> {
    pub(super) bins: &'a [u8],
    /// The first row.
    pub(super) first: u32,
    /// The end row, exclusive.
    pub(super) end: u32,
}

impl Piece<'_> {
    /// Splits the rows in this chunk off the front of the sorted `rows`.
    pub(super) fn take<'a>(&self, rows: &mut &'a [u32]) -> &'a [u32] {
        let (here, others) = rows.split_at(rows.partition_point(|row| *row < self.end));
        *rows = others;
        here
    }
}

impl Binned {
    pub(super) fn new(width: usize, room: usize, keep: Keep) -> Binned {
        let kept = match keep {
            Keep::InMemory => Kept::Memory(vec![0; 2 * width * room]),
            Keep::In(store) => Kept::Store(store),
        };
        Binned { width, room, kept }
    }

    /// Stores column-major bins for the rows starting at `first`.
    pub(super) fn put(&mut self, first: usize, columns: &[u8]) -> Result<()> {
        let size = columns.len() / self.width;
        if size == 0 {
            return Ok(());
        }
        for (column, bins) in columns.chunks_exact(size).enumerate() {
            self.write(self.place(Of::Column(column), first), bins)?;
        }
        // Transpose in blocks for cache locality.
        let mut turned = vec![0; TURNED_ROWS.min(size) * self.width];
        for start in (0..size).step_by(TURNED_ROWS) {
            let end = (start + TURNED_ROWS).min(size);
            let turned = &mut turned[..(end - start) * self.width];
            for (column, bins) in columns.chunks_exact(size).enumerate() {
                let places = turned[column..].iter_mut().step_by(self.width);
                for (place, bin) in places.zip(&bins[start..end]) {
                    *place = *bin;
                }
            }
            self.write(self.place(Of::AllColumns, first + start), turned)?;
        }
        Ok(())
    }

    /// Returns a chunk that contains row `first` and as many rows up to `last` as fit.
    pub(super) fn piece<'a>(
        &'a self,
        of: Of,
        (first, last): (u32, u32),
        buffer: &'a mut Vec<u8>,
    ) -> Result<Piece<'a>> {
        let width = match of {
            Of::AllColumns => self.width,
            Of::Column(_) => 1,
        };
        let store = match &self.kept {
            Kept::Memory(bytes) => {
                return Ok(Piece {
                    bins: &bytes[self.place(of, 0)..][..width * self.room],
                    first: 0,
                    end: u32::MAX,
                });
            }
            Kept::Store(store) => store,
        };
        let rows = (PIECE_BYTES / width).clamp(1, (last - first + 1) as usize);
        buffer.resize((rows * width).max(buffer.len()), 0);
        let bins = &mut buffer[..rows * width];
        let place = self.place(of, first as usize) as u64;
        store.read(place, bins).map_err(failed)?;
        Ok(Piece {
            bins,
            first,
            end: first + rows as u32,
        })
    }

    fn write(&mut self, place: usize, bins: &[u8]) -> Result<()> {
        match &mut self.kept {
            Kept::Memory(bytes) => {
                bytes[place..place + bins.len()].copy_from_slice(bins);
                Ok(())
            }
            Kept::Store(store) => store.write(place as u64, bins).map_err(failed),
        }
    }

    /// The row-major copy comes first, then the column-major one.
    fn place(&self, of: Of, row: usize) -> usize {
        match of {
            Of::AllColumns => row * self.width,
            Of::Column(column) => (self.width + column) * self.room + row,
        }
    }
}

fn failed(error: io::Error) -> Error {
    Error::Store {
        reason: error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::*;

    #[derive(Debug)]
    struct Bytes(Mutex<Vec<u8>>);

    impl Store for Bytes {
        fn write(&self, place: u64, bytes: &[u8]) -> io::Result<()> {
            self.0.lock().unwrap()[place as usize..][..bytes.len()].copy_from_slice(bytes);
            Ok(())
        }

        fn read(&self, place: u64, bytes: &mut [u8]) -> io::Result<()> {
            bytes.copy_from_slice(&self.0.lock().unwrap()[place as usize..][..bytes.len()]);
            Ok(())
        }
    }

    #[test]
    fn pieces_hold_the_bins_of_all_rows_wherever_they_are_kept() {
        const ROWS: usize = PIECE_BYTES + 5_000;
        let bin = |row: usize, column: usize| (row * 31 / 7 + column * 101) as u8;
        let store = Bytes(Mutex::new(vec![0; 6 * ROWS]));
        let wanted: Vec<u32> = (0..ROWS as u32).filter(|row| row % 1_000 < 30).collect();
        for keep in [Keep::InMemory, Keep::In(Box::new(store))] {
            let mut binned = Binned::new(3, ROWS, keep);
            for (first, end) in [(0, 700), (700, ROWS)] {
                let column = |column| (first..end).map(move |row| bin(row, column));
                let columns: Vec<u8> = (0..3).flat_map(column).collect();
                binned.put(first, &columns).unwrap();
            }
            let mut buffer = Vec::new();
            for (of, width, first) in [(Of::AllColumns, 3, 0), (Of::Column(2), 1, 2)] {
                let mut rows = wanted.as_slice();
                while let (Some(begin), Some(last)) = (rows.first(), rows.last()) {
                    let piece = binned.piece(of, (*begin, *last), &mut buffer).unwrap();
                    for row in piece.take(&mut rows) {
                        let place = (row - piece.first) as usize * width;
                        let expected = (first..first + width).map(|column| bin(*row as usize, column));
                        assert!(expected.eq(piece.bins[place..place + width].iter().copied()));
                    }
                }
            }
        }
    }
}
