//! Merges stored tiles without decoding them first.
//!
//! A window merges up to a few hundred tiles, and decoding each into a [`Tile`] would dominate read time. Instead, a tile's bytes
//! are added to the window's accumulator as they are parsed.
//!
//! Invariant: [`StoredTile::add_to`] is [`Tile::merge`] of the decoded tile.

use crate::exact_sum::ExactSum;
use crate::id::Timestamp;
use crate::machine::state_reader::Fault;
use crate::row::RowVersion;
use crate::rows::tile::{ColumnTile, Layout, Tile, optional_max, optional_min};

/// Payload bits per varint byte; the top bit is the continuation flag.
const VARINT_BITS: u32 = 7;

/// A tile that has been read.
#[derive(Debug, Clone, Copy)]
pub enum StoredTile<'a> {
    Decoded(&'a Tile),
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
    rest: ByteCursor<'a>,
}

/// A tile's bytes end prematurely. The checksum was valid, so this is not disk corruption.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("stored tile is malformed")]
pub struct MalformedTile;

impl From<MalformedTile> for Fault {
    fn from(error: MalformedTile) -> Self {
        Self(Box::new(error))
    }
}

impl<'a> PackedTile<'a> {
    /// The tile in these bytes, whose rows were known at `known`.
    pub fn new(known: Timestamp, bytes: &'a [u8]) -> Result<Self, MalformedTile> {
        let mut rest = ByteCursor(bytes);
        Ok(Self {
            through: rest.varint()?,
            known,
            rows: rest.varint()?,
            columns: rest.length()?,
            rest,
        })
    }
}

impl StoredTile<'_> {
    /// See [`Tile::through`].
    pub const fn through(&self) -> u64 {
        match self {
            Self::Decoded(tile) => tile.through,
            Self::Packed(tile) => tile.through,
        }
    }

    /// See [`Tile::known`].
    #[inline]
    pub const fn known(&self) -> Option<Timestamp> {
        match self {
            Self::Decoded(tile) => tile.known,
            Self::Packed(tile) => Some(tile.known),
        }
    }

    /// Whether it has all parts of the layout; see [`Layout::is_complete`].
    #[inline]
    pub fn is_complete_for(&self, layout: &Layout<'_>) -> bool {
        match self {
            Self::Decoded(tile) => layout.is_complete(tile),
            Self::Packed(tile) => layout.is_complete_with_columns(tile.columns),
        }
    }

    /// Merges this tile into `sum`.
    pub fn add_to(&self, sum: &mut Tile) -> Result<(), MalformedTile> {
        let tile = match self {
            Self::Decoded(tile) => {
                sum.merge(tile);
                return Ok(());
            }
            Self::Packed(tile) => tile,
        };
        sum.count_rows(tile.through, Some(tile.known), tile.rows);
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
struct ByteCursor<'a>(&'a [u8]);

impl ByteCursor<'_> {
    fn byte(&mut self) -> Result<u8, MalformedTile> {
        let (first, rest) = self.0.split_first().ok_or(MalformedTile)?;
        self.0 = rest;
        Ok(*first)
    }

    /// Reads an unsigned LEB128 varint.
    fn varint(&mut self) -> Result<u64, MalformedTile> {
        let mut number = 0;
        for shift in (0..u64::BITS).step_by(VARINT_BITS as usize) {
            let byte = self.byte()?;
            number |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Ok(number);
            }
        }
        Err(MalformedTile)
    }

    /// Reads a length, bounded by the remaining bytes.
    fn length(&mut self) -> Result<usize, MalformedTile> {
        let length = usize::try_from(self.varint()?).map_err(|_| MalformedTile)?;
        if length <= self.0.len() { Ok(length) } else { Err(MalformedTile) }
    }

    /// Reads a zigzag-encoded timestamp.
    fn time(&mut self) -> Result<Timestamp, MalformedTile> {
        let zigzag = self.varint()?;
        let micros = (zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed();
        Ok(Timestamp::from_micros(micros))
    }

    fn float(&mut self) -> Result<f64, MalformedTile> {
        let (first, rest) = self.0.split_first_chunk().ok_or(MalformedTile)?;
        self.0 = rest;
        Ok(f64::from_le_bytes(*first))
    }

    fn optional<T>(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<T, MalformedTile>,
    ) -> Result<Option<T>, MalformedTile> {
        match self.byte()? {
            0 => Ok(None),
            1 => read(self).map(Some),
            _ => Err(MalformedTile),
        }
    }

    fn add_sum(&mut self, sum: &mut ExactSum) -> Result<(), MalformedTile> {
        for _ in 0..self.length()? {
            sum.add(self.float()?);
        }
        Ok(())
    }

    /// See [`ColumnTile::merge`].
    fn add_column(&mut self, column: &mut ColumnTile) -> Result<(), MalformedTile> {
        column.count += self.varint()?;
        self.add_sum(&mut column.sum)?;
        column.min = optional_min(column.min, self.optional(Self::float)?);
        column.max = optional_max(column.max, self.optional(Self::float)?);
        column.update_last(self.optional(|rest| Ok((rest.version()?, rest.float()?)))?);
        Ok(())
    }

    fn version(&mut self) -> Result<RowVersion, MalformedTile> {
        Ok(RowVersion {
            event_time: self.time()?,
            created_time: self.time()?,
            log_index: self.varint()?,
            ordinal: u32::try_from(self.varint()?).map_err(|_| MalformedTile)?,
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
        for (index, (at, number)) in numbers.iter().enumerate() {
            let version = RowVersion {
                event_time: Timestamp::from_micros(*at),
                created_time: Timestamp::from_micros(at.wrapping_neg()),
                log_index: index as u64 * 977,
                ordinal: 3,
            };
            tile.count_rows(version.log_index, Some(version.created_time), 1);
            if let Some(column) = tile.columns.get_mut(index % (columns + 1)) {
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
        fn packed_tile_merges_like_the_decoded_tile(one in numbers(), other in numbers(), columns in 0usize..4) {
            let one = tile(&one, columns);
            let other = tile(&other, columns);
            let bytes = postcard::to_extend(&other, Vec::new()).unwrap();
            let packed = PackedTile::new(other.known.unwrap(), &bytes).unwrap();
            let mut expected = one.clone();
            let mut found = one;
            expected.merge(&other);
            StoredTile::Packed(packed).add_to(&mut found).unwrap();
            prop_assert_eq!(found, expected);
        }

        #[test]
        fn malformed_bytes_are_rejected_without_panic(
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
            prop_assert_eq!(count(&bytes[..at]), Err(MalformedTile));
            bytes[at] = byte;
            let _ = count(&bytes);
        }
    }
}
