//! Column blocks: consecutive history rows of one entity, stored column by column.
//!
//! ```text
//! rows, varint | event times | created minus event times | log indexes | ordinals minus row numbers | schema versions
//! | values per row | producers | if a row is partial: 0, varint, and the markers | columns, varint | one column after another
//! ```
//!
//! A block without columns ends after their number, which distinguishes it from one with [markers](crate::partial::Partial).
//! If it also has markers, the bytes before them are therefore a complete block. Only the record's checksum detects that truncation.
//!
//! Any value can be read without decoding the others. The encodings are Covey's own, because replicas are compared byte for byte
//! and a general-purpose compressor may change its output between versions.
//!
//! Invariant: a block returns its rows bit for bit, and its bytes depend only on them.

pub mod column;
mod dictionary;
pub mod packing;

use std::ops::{ControlFlow, Range};

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use self::column::Column;
use self::packing::Integers;
use crate::id::Timestamp;
use crate::machine::state_reader::Fault;
use crate::partial::Partial;
use crate::producer::ProducerId;
use crate::row::{Columns, Row, RowVersion};
use crate::rows::tie_rank::entry_index;
use crate::value::Value;

/// The maximum number of rows in a block. A late row or a correction rewrites this many.
pub const BLOCK_ROWS_MAX: usize = 128;

/// An encoded block, with its rows in version order, oldest first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[cbor(transparent)]
pub struct Block(#[cbor(n(0), with = "minicbor::bytes")] pub Vec<u8>);

/// Encoded columns are truncated or inconsistent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("column block is malformed")]
pub struct MalformedBlock;

impl From<MalformedBlock> for Fault {
    fn from(error: MalformedBlock) -> Self {
        Self(Box::new(error))
    }
}

impl Block {
    /// Encodes 1 to [`BLOCK_ROWS_MAX`] rows that are in version order.
    pub fn new(rows: &[Row]) -> Self {
        assert!(
            (1..=BLOCK_ROWS_MAX).contains(&rows.len()),
            "a block of {} rows",
            rows.len()
        );
        assert!(
            rows.is_sorted_by_key(Row::version),
            "a block's rows are in version order"
        );
        let mut out = Vec::with_capacity(16 * rows.len());
        let mut numbers = Vec::with_capacity(rows.len());
        packing::write_varint(rows.len() as u64, &mut out);
        let mut field = Field {
            rows,
            numbers: &mut numbers,
            out: &mut out,
        };
        field.write(|_, row| row.event_time.micros());
        field.write(|_, row| row.created_time.micros().wrapping_sub(row.event_time.micros()));
        field.write(|_, row| row.log_index.cast_signed());
        field.write(|index, row| i64::from(row.ordinal) - index);
        field.write(|_, row| i64::from(row.schema_version));
        field.write(|_, row| row.values.len() as i64);
        if rows.iter().all(|row| row.producer.is_none()) {
            // A constant column has the same bytes for any length.
            column::write([&Value::Null].into_iter(), &mut out);
        } else {
            let producer = |row: &Row| {
                row.producer
                    .map_or(Value::Null, |id| Value::Int64(i64::from_le_bytes(id.0)))
            };
            column::write(rows.iter().map(producer).collect::<Vec<_>>().iter(), &mut out);
        }
        if rows.iter().any(|row| row.partial.is_some()) {
            let marker = |row: &Row| {
                let partial = row.partial.as_ref();
                partial.map_or(Value::Null, |partial| Value::Bytes(partial.to_bytes().into()))
            };
            packing::write_varint(0, &mut out);
            column::write(rows.iter().map(marker).collect::<Vec<_>>().iter(), &mut out);
        }
        let columns = rows.iter().map(|row| row.values.len()).max().unwrap_or(0);
        packing::write_varint(columns as u64, &mut out);
        for position in 0..columns {
            let values = rows
                .iter()
                .map(|row| row.values.get(position).unwrap_or(&Value::Null));
            column::write(values, &mut out);
        }
        Self(out)
    }
}

/// Writes one integer field of rows after another.
struct Field<'a> {
    rows: &'a [Row],
    numbers: &'a mut Vec<i64>,
    out: &'a mut Vec<u8>,
}

impl Field<'_> {
    fn write(&mut self, field: impl Fn(i64, &Row) -> i64) {
        self.numbers.clear();
        self.numbers.extend(
            self.rows
                .iter()
                .enumerate()
                .map(|(index, row)| field(index as i64, row)),
        );
        packing::write(self.numbers, self.out);
    }
}

/// Reads an encoded block in place.
#[derive(Debug, Clone, Copy)]
pub struct BlockReader<'a> {
    bytes: &'a [u8],
    rows: usize,
    event_times: Integers<'a>,
    /// The bytes after the event times.
    rest: &'a [u8],
}

/// The fields of a block's rows.
pub struct Fields<'a> {
    pub(crate) rows: usize,
    event_times: Integers<'a>,
    delays: Integers<'a>,
    log_indexes: Integers<'a>,
    ordinals: Integers<'a>,
    schema_versions: Integers<'a>,
    lengths: Integers<'a>,
    producers: Column<'a>,
    /// `None` if no row is partial.
    markers: Option<Column<'a>>,
    width: usize,
    /// The requested columns with their positions.
    columns: SmallVec<[(usize, Column<'a>); 4]>,
}

impl<'a> BlockReader<'a> {
    /// Reads the event times of the block in `bytes`, in constant time.
    pub fn new(bytes: &'a [u8]) -> Result<Self, MalformedBlock> {
        let mut rest = bytes;
        let rows = packing::read_count(&mut rest, BLOCK_ROWS_MAX)?;
        if rows == 0 {
            return Err(MalformedBlock);
        }
        Ok(Self {
            bytes,
            rows,
            event_times: Integers::read(&mut rest, rows)?,
            rest,
        })
    }

    /// The encoded block.
    pub(crate) const fn bytes(&self) -> &'a [u8] {
        self.bytes
    }

    /// The version of the oldest row.
    pub(crate) fn oldest(&self) -> Result<RowVersion, MalformedBlock> {
        Ok(self.fields(Columns::Only(&[]))?.version(0))
    }

    pub const fn row_count(&self) -> usize {
        self.rows
    }

    /// The size of everything but the event times, in bytes.
    pub const fn value_bytes(&self) -> usize {
        self.rest.len()
    }

    /// The event time of the newest row.
    pub fn newest_time(&self) -> Timestamp {
        Timestamp::from_micros(self.event_times.get(self.rows - 1))
    }

    /// Visits the rows up to version `newest`, newest first, decoding each into `row`. Unrequested columns are null.
    pub fn visit(
        &self,
        newest: RowVersion,
        (columns, row): (Columns<'_>, &mut Row),
        visit: &mut dyn FnMut(&Row) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>, MalformedBlock> {
        let fields = self.fields(columns)?;
        let mut end = 0;
        let mut beyond = self.rows;
        while end < beyond {
            let middle = end.midpoint(beyond);
            if fields.version(middle) <= newest {
                end = middle + 1;
            } else {
                beyond = middle;
            }
        }
        row.values.clear();
        for index in (0..end).rev() {
            fields.fill(index, row)?;
            if visit(row).is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    /// All rows, oldest first.
    pub fn rows(&self) -> Result<Vec<Row>, MalformedBlock> {
        let fields = self.fields(Columns::All)?;
        let mut rows: Vec<Row> = std::iter::repeat_with(Row::default).take(self.rows).collect();
        for (index, row) in rows.iter_mut().enumerate() {
            fields.fill(index, row)?;
        }
        Ok(rows)
    }

    pub(crate) fn fields(&self, columns: Columns<'_>) -> Result<Fields<'a>, MalformedBlock> {
        let input = &mut { self.rest };
        let rows = self.rows;
        let mut fields = Fields {
            rows,
            event_times: self.event_times,
            delays: Integers::read(input, rows)?,
            log_indexes: Integers::read(input, rows)?,
            ordinals: Integers::read(input, rows)?,
            schema_versions: Integers::read(input, rows)?,
            lengths: Integers::read(input, rows)?,
            producers: Column::read(input, rows)?,
            markers: None,
            width: packing::read_count(input, self.rest.len())?,
            columns: SmallVec::new(),
        };
        if fields.width == 0 && !input.is_empty() {
            fields.markers = Some(Column::read(input, rows)?);
            fields.width = packing::read_count(input, self.rest.len())?;
        }
        let end = match columns {
            Columns::All => fields.width,
            Columns::Only(positions) => positions
                .iter()
                .max()
                .map_or(0, |last| fields.width.min(last.saturating_add(1))),
        };
        for position in 0..end {
            let column = Column::read(input, rows)?;
            if columns.contains(position) {
                fields.columns.push((position, column));
            }
        }
        Ok(fields)
    }
}

impl Fields<'_> {
    pub(crate) const fn has_partial_rows(&self) -> bool {
        self.markers.is_some()
    }

    /// Replaces `out` with the index and event time of the rows within `times` that `is_wanted` accepts, newest first.
    pub(crate) fn select(
        &self,
        times: &Range<Timestamp>,
        is_wanted: impl Fn(RowVersion) -> bool,
        out: &mut Vec<(usize, Timestamp)>,
    ) {
        out.clear();
        for index in (0..self.rows).rev() {
            let time = Timestamp::from_micros(self.event_times.get(index));
            if time < times.start {
                break;
            }
            if time < times.end && is_wanted(self.version(index)) {
                out.push((index, time));
            }
        }
    }

    /// A requested column; `None` if no row has it.
    pub(crate) fn column(&self, position: usize) -> Option<&Column<'_>> {
        let index = self
            .columns
            .binary_search_by_key(&position, |(position, _)| *position);
        index.ok().map(|index| &self.columns[index].1)
    }

    /// Appends each row's event time, and a function of its created time and [`entry_index`]. Times are in microseconds.
    pub(crate) fn append_times(
        &self,
        event_times: &mut Vec<i64>,
        known: impl Fn(i64, u64) -> i64,
        known_times: &mut Vec<i64>,
    ) {
        let start = event_times.len();
        let delays = self.delays;
        let log_indexes = self.log_indexes;
        let ordinals = self.ordinals;
        self.event_times.append(self.rows, |time| time, event_times);
        known_times.extend(event_times[start..].iter().enumerate().map(|(index, time)| {
            let position = RowVersion {
                log_index: log_indexes.get(index).cast_unsigned(),
                ordinal: ordinals.get(index).wrapping_add(index as i64) as u32,
                ..RowVersion::OLDEST
            };
            known(time.wrapping_add(delays.get(index)), entry_index(position))
        }));
    }

    #[inline(always)]
    pub(crate) fn version(&self, index: usize) -> RowVersion {
        let event_time = self.event_times.get(index);
        RowVersion {
            event_time: Timestamp::from_micros(event_time),
            created_time: Timestamp::from_micros(event_time.wrapping_add(self.delays.get(index))),
            log_index: self.log_indexes.get(index).cast_unsigned(),
            ordinal: self.ordinals.get(index).wrapping_add(index as i64) as u32,
        }
    }

    /// Overwrites the fields and the requested columns of `row`.
    #[inline(always)]
    pub(crate) fn fill(&self, index: usize, row: &mut Row) -> Result<(), MalformedBlock> {
        let version = self.version(index);
        row.event_time = version.event_time;
        row.created_time = version.created_time;
        row.log_index = version.log_index;
        row.ordinal = version.ordinal;
        row.schema_version = self.schema_versions.get(index) as u32;
        row.producer = self
            .producers
            .integer(index)
            .map(|id| ProducerId(id.to_le_bytes()));
        row.partial = match &self.markers {
            None => None,
            Some(markers) => marker(markers, index)?,
        };
        let length = usize::try_from(self.lengths.get(index)).ok();
        let length = length
            .filter(|length| *length <= self.width)
            .ok_or(MalformedBlock)?;
        if row.values.len() != length {
            row.values.resize_with(length, || Value::Null);
        }
        for (position, column) in &self.columns {
            if let Some(value) = row.values.get_mut(*position) {
                column.get(
                    index,
                    #[inline(always)]
                    |decoded| value.overwrite(decoded),
                )?;
            }
        }
        Ok(())
    }
}

fn marker(markers: &Column<'_>, index: usize) -> Result<Option<Box<Partial>>, MalformedBlock> {
    let mut stored = Value::Null;
    markers.get(index, |value| stored = value)?;
    match stored {
        Value::Null => Ok(None),
        Value::Bytes(bytes) => Partial::from_bytes(&bytes).map(Some).ok_or(MalformedBlock),
        _ => Err(MalformedBlock),
    }
}

#[cfg(test)]
mod tests;
