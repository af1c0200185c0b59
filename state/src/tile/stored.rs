//! Merges stored tiles without decoding them first.
//!
//! A window merges up to a few hundred tiles, and decoding each into a [`Tile`] would dominate read time. Instead, a tile's bytes
//! are added to the window's accumulator as they are parsed.
//!
//! Invariant: [`StoredTile::add_to`] is [`Tile::merge`] of the decoded tile.

use crate::exact_sum::ExactSum;
use crate::id::Timestamp;
use crate::row::RowVersion;
use crate::state_reader::Fault;
use crate::tile::{ColumnTile, Layout, Tile, least, most};

/// Payload bits per varint byte; the top bit is the continuation flag.
const NUMBER_BITS: u32 = 7;

/// A tile that has been read.
#[derive(Debug, Clone, Copy)]
pub enum StoredTile<'a> {
    /// A decoded tile.
    Whole(&'a Tile),
    /// An encoded tile without details.
    Packed(PackedTile<'a>),
}

/// A postcard-encoded tile without details, and the time at which its rows were known.
#[derive(Debug, Clone, Copy)]
pub struct PackedTile<'a> {
    through: u64,
    known: Timestamp,
    rows: u64,
    columns: usize,
    rest: Bytes<'a>,
}

/// A tile's bytes end prematurely. The checksum was valid, so this is not disk corruption.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("stored tile is malformed")]
pub struct Cut;

impl From<Cut> for Fault {
    fn from(cut: Cut) -> Self {
        Self(Box::new(cut))
    }
}

impl<'a> PackedTile<'a> {
    /// The tile in these bytes, whose rows were known at `known`.
    pub fn new(known: Timestamp, bytes: &'a [u8]) -> Result<Self, Cut> {
        let mut rest = Bytes(bytes);
        Ok(Self {
            through: rest.number()?,
            known,
            rows: rest.number()?,
            columns: rest.length()?,
            rest,
        })
    }
}

impl StoredTile<'_> {
    /// See [`Tile::through`].
    pub const fn through(&self) -> u64 {
        match self {
            Self::Whole(tile) => tile.through,
            Self::Packed(tile) => tile.through,
        }
    }

    /// See [`Tile::known`].
    pub const fn known(&self) -> Option<Timestamp> {
        match self {
            Self::Whole(tile) => tile.known,
            Self::Packed(tile) => Some(tile.known),
        }
    }

    /// Whether it has all parts of the layout; see [`Layout::is_filled`].
    pub(crate) fn fills(&self, layout: &Layout<'_>) -> bool {
        match self {
            Self::Whole(tile) => layout.is_filled(tile),
            Self::Packed(tile) => layout.is_filled_by_columns(tile.columns),
        }
    }

    /// Merges this tile into `sum`.
    pub(crate) fn add_to(&self, sum: &mut Tile) -> Result<(), Cut> {
        let tile = match self {
            Self::Whole(tile) => {
                sum.merge(tile);
                return Ok(());
            }
            Self::Packed(tile) => tile,
        };
        sum.count_rows((tile.through, Some(tile.known)), tile.rows);
        if sum.columns.len() < tile.columns {
            sum.columns.resize(tile.columns, ColumnTile::default());
        }
        let mut rest = tile.rest;
        sum.columns[..tile.columns]
            .iter_mut()
            .try_for_each(|column| rest.add_column(column))
    }
}

/// A cursor over postcard-encoded bytes.
#[derive(Debug, Clone, Copy)]
struct Bytes<'a>(&'a [u8]);

impl Bytes<'_> {
    fn byte(&mut self) -> Result<u8, Cut> {
        let (first, rest) = self.0.split_first().ok_or(Cut)?;
        self.0 = rest;
        Ok(*first)
    }

    /// Reads an unsigned LEB128 varint.
    fn number(&mut self) -> Result<u64, Cut> {
        let mut number = 0;
        for shift in (0..u64::BITS).step_by(NUMBER_BITS as usize) {
            let byte = self.byte()?;
            number |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Ok(number);
            }
        }
        Err(Cut)
    }

    /// Reads a length, bounded by the remaining bytes.
    fn length(&mut self) -> Result<usize, Cut> {
        let length = usize::try_from(self.number()?).map_err(|_| Cut)?;
        if length <= self.0.len() {
            Ok(length)
        } else {
            Err(Cut)
        }
    }

    /// Reads a zigzag-encoded timestamp.
    fn time(&mut self) -> Result<Timestamp, Cut> {
        let folded = self.number()?;
        let micros = (folded >> 1).cast_signed() ^ -(folded & 1).cast_signed();
        Ok(Timestamp::from_micros(micros))
    }

    fn float(&mut self) -> Result<f64, Cut> {
        let (first, rest) = self.0.split_first_chunk().ok_or(Cut)?;
        self.0 = rest;
        Ok(f64::from_le_bytes(*first))
    }

    fn optional<T>(&mut self, read: impl FnOnce(&mut Self) -> Result<T, Cut>) -> Result<Option<T>, Cut> {
        match self.byte()? {
            0 => Ok(None),
            1 => read(self).map(Some),
            _ => Err(Cut),
        }
    }

    fn add_sum(&mut self, sum: &mut ExactSum) -> Result<(), Cut> {
        for _ in 0..self.length()? {
            sum.add(self.float()?);
        }
        Ok(())
    }

    /// See [`ColumnTile::merge`].
    fn add_column(&mut self, column: &mut ColumnTile) -> Result<(), Cut> {
        column.count += self.number()?;
        self.add_sum(&mut column.sum)?;
        column.min = least(column.min, self.optional(Self::float)?);
        column.max = most(column.max, self.optional(Self::float)?);
        column.see_last(self.optional(|rest| Ok((rest.version()?, rest.float()?)))?);
        Ok(())
    }

    fn version(&mut self) -> Result<RowVersion, Cut> {
        Ok(RowVersion {
            event_time: self.time()?,
            created_time: self.time()?,
            log_index: self.number()?,
            ordinal: u32::try_from(self.number()?).map_err(|_| Cut)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn tile(numbers: &[(i64, f64)], columns: usize) -> Tile {
        let mut tile = Tile {
            known: Some(Timestamp::MIN),
            columns: vec![ColumnTile::default(); columns],
            ..Tile::default()
        };
        for (place, (at, number)) in numbers.iter().enumerate() {
            let version = RowVersion {
                event_time: Timestamp::from_micros(*at),
                created_time: Timestamp::from_micros(at.wrapping_neg()),
                log_index: place as u64 * 977,
                ordinal: 3,
            };
            tile.count_rows((version.log_index, Some(version.created_time)), 1);
            if let Some(column) = tile.columns.get_mut(place % (columns + 1)) {
                column.observe(version, *number);
            }
        }
        tile
    }

    fn numbers() -> impl Strategy<Value = Vec<(i64, f64)>> {
        let number = prop_oneof![-1e9f64..1e9, Just(1e17), Just(1e-300), Just(-0.1)];
        prop::collection::vec((any::<i64>(), number), 0..20)
    }

    proptest! {
        #[test]
        fn a_tile_in_bytes_counts_as_the_same_tile_in_memory(one in numbers(), other in numbers(), columns in 0usize..4) {
            let (one, other) = (tile(&one, columns), tile(&other, columns));
            let bytes = postcard::to_extend(&other, Vec::new()).unwrap();
            let packed = PackedTile::new(other.known.unwrap(), &bytes).unwrap();
            let (mut expected, mut found) = (one.clone(), one);
            expected.merge(&other);
            StoredTile::Packed(packed).add_to(&mut found).unwrap();
            prop_assert_eq!(found, expected);
        }

        #[test]
        fn bytes_that_are_no_tile_are_refused_without_panic(
            numbers in numbers(),
            at in any::<prop::sample::Index>(),
            byte in any::<u8>(),
        ) {
            let mut bytes = postcard::to_extend(&tile(&numbers, 3), Vec::new()).unwrap();
            let at = at.index(bytes.len());
            let count = |bytes: &[u8]| {
                let packed = PackedTile::new(Timestamp::MIN, bytes)?;
                StoredTile::Packed(packed).add_to(&mut Tile::default())
            };
            prop_assert_eq!(count(&bytes[..at]), Err(Cut));
            bytes[at] = byte;
            let _ = count(&bytes);
        }
    }
}
