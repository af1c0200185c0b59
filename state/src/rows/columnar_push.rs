//! Pushed rows in columnar form, so that the Raft log holds a few bytes per value. Since cluster version 3.
//!
//! ```text
//! rows, runs, key parts, columns, copies: varints | run lengths | one column per key part, with a value per run
//! | event times | created minus event times | copy numbers | one column after another
//! ```
//!
//! A run is a sequence of adjacent rows with the same key. The encodings are those of [`crate::rows::block`].
//!
//! Invariant: rows are restored bit for bit, and decoding any bytes takes bounded time and memory.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::id::{Timestamp, ViewId};
use crate::machine::validation::ROWS_MAX;
use crate::row::IncomingRow;
use crate::rows::block::MalformedBlock;
use crate::rows::block::column::{self, Column};
use crate::rows::block::packing::{self, Integers};
use crate::rows::dead_letter::Provenance;
use crate::rows::marks::RowMarks;
use crate::value::Value;

/// The maximum number of decoded values, including keys.
const VALUES_MAX: usize = 2 << 20;
/// The maximum number of key parts, and of columns.
const WIDTH_MAX: usize = 1 << 14;
/// The maximum size of the decoded strings, bytes and lists.
const CONTENT_BYTES_MAX: usize = 16 << 20;

/// The fields of [`crate::Command::PushRows`], with the rows and their copy numbers encoded by column.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub struct ColumnarPush {
    #[n(0)]
    pub view: ViewId,
    /// The schema version that the values follow.
    #[n(1)]
    pub schema_version: u32,
    /// The rows; each is accepted or rejected individually.
    #[n(2)]
    pub rows: PackedRows,
    /// Rows to reject regardless of schema, by position, with the reason.
    #[n(3)]
    pub faults: BTreeMap<u32, String>,
    /// Positions of the rows that delete their event.
    #[n(4)]
    pub deleted: BTreeSet<u32>,
    /// Positions of the columns that the client did not send, in a view that has changed or in a partial push.
    #[n(5)]
    pub omitted: BTreeSet<usize>,
    /// Whether the omitted columns [keep their values](crate::partial).
    #[cbor(n(6), skip_if = "crate::machine::request::is_false")]
    #[serde(skip)]
    pub partial: bool,
    #[cbor(n(7), skip_if = "RowMarks::is_empty")]
    #[serde(skip)]
    pub marks: RowMarks,
    /// Where the rows come from, unless a client pushed them. Since cluster version 5.
    #[n(8)]
    #[serde(skip)]
    pub provenance: Option<Provenance>,
}

/// Encoded rows and their copy numbers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[cbor(transparent)]
pub struct PackedRows(#[cbor(n(0), with = "minicbor::bytes")] pub Vec<u8>);

/// Rows of equal length that can be read by column.
pub trait RowSource {
    /// The numbers of rows, key parts and columns.
    fn shape(&self) -> (usize, usize, usize);
    /// One part of a row's key.
    fn key(&self, row: usize, part: usize) -> &Value;
    /// A row's event time and created time.
    fn times(&self, row: usize) -> (Timestamp, Timestamp);
    /// Each row's value in a column.
    fn column(&self, position: usize) -> impl Iterator<Item = &Value>;
}

impl RowSource for [IncomingRow] {
    fn shape(&self) -> (usize, usize, usize) {
        self.first()
            .map_or((0, 0, 0), |row| (self.len(), row.key.len(), row.values.len()))
    }

    fn key(&self, row: usize, part: usize) -> &Value {
        &self[row].key[part]
    }

    fn times(&self, row: usize) -> (Timestamp, Timestamp) {
        (self[row].event_time, self[row].created_time)
    }

    fn column(&self, position: usize) -> impl Iterator<Item = &Value> {
        self.iter().map(move |row| &row.values[position])
    }
}

impl PackedRows {
    /// Like [`Self::encode`]; also returns `None` if the rows differ in length.
    pub fn new(rows: &[IncomingRow], copies: &[u32]) -> Option<Self> {
        let (_, parts, columns) = rows.shape();
        let is_regular = |row: &IncomingRow| row.key.len() == parts && row.values.len() == columns;
        if !rows.iter().all(is_regular) {
            return None;
        }
        Self::encode(rows, copies)
    }

    /// Encodes rows. Returns `None` if there are none, or if they exceed a limit of [`Self::unpack`].
    pub fn encode(rows: &(impl RowSource + ?Sized), copies: &[u32]) -> Option<Self> {
        let (count, parts, columns) = rows.shape();
        let fits = (1..=ROWS_MAX).contains(&count)
            && copies.len() <= count
            && parts.max(columns) <= WIDTH_MAX
            && count * (parts + columns) <= VALUES_MAX;
        if !fits {
            return None;
        }
        let has_previous_key =
            |row: usize| (0..parts).all(|part| rows.key(row - 1, part).same_bits(rows.key(row, part)));
        let starts: Vec<usize> = (0..count)
            .filter(|row| *row == 0 || !has_previous_key(*row))
            .collect();
        let runs = || {
            starts
                .iter()
                .zip(starts[1..].iter().chain([&count]))
                .map(|(start, end)| (*start, end - start))
        };
        let mut out = Vec::new();
        let mut bytes = 0;
        for count in [count, starts.len(), parts, columns, copies.len()] {
            packing::write_varint(count as u64, &mut out);
        }
        write_integers(runs().map(|(_, length)| length as i64), &mut out);
        for part in 0..parts {
            column::write(starts.iter().map(|row| rows.key(*row, part)), &mut out);
            bytes += runs()
                .map(|(row, length)| length * rows.key(row, part).content_bytes())
                .sum::<usize>();
        }
        let times = (0..count).map(|row| rows.times(row));
        let times =
            times.map(|(event, created)| (event.micros(), created.micros().wrapping_sub(event.micros())));
        let (times, delays): (Vec<i64>, Vec<i64>) = times.unzip();
        packing::write(&times, &mut out);
        packing::write(&delays, &mut out);
        write_integers(copies.iter().map(|copy| i64::from(*copy)), &mut out);
        for position in 0..columns {
            bytes += column::write(rows.column(position), &mut out);
        }
        (bytes <= CONTENT_BYTES_MAX).then_some(Self(out))
    }

    /// Decodes the rows and their copy numbers.
    ///
    /// # Errors
    /// If the bytes are truncated or inconsistent, or would decode to more than a command may hold.
    pub fn unpack(&self) -> Result<(Vec<IncomingRow>, Vec<u32>), MalformedBlock> {
        let mut rows: Vec<IncomingRow> = Vec::with_capacity(self.count()?);
        let copies = self.visit(|new_key, (event_time, created_time), values| {
            let key = new_key.unwrap_or_else(|| rows[rows.len() - 1].key.clone());
            rows.push(IncomingRow {
                key,
                event_time,
                created_time,
                values,
            });
            ControlFlow::Continue(())
        })?;
        Ok((rows, copies.unwrap_or_default()))
    }

    /// The number of rows.
    pub fn count(&self) -> Result<usize, MalformedBlock> {
        packing::read_count(&mut self.0.as_slice(), ROWS_MAX)
    }

    /// Like [`Self::unpack`], but passes on each row: its key if it starts a run, its event time and created time, and its values.
    /// Returns the copy numbers, unless `visit` stops.
    pub fn visit(
        &self,
        mut visit: impl FnMut(Option<Vec<Value>>, (Timestamp, Timestamp), Vec<Value>) -> ControlFlow<()>,
    ) -> Result<Option<Vec<u32>>, MalformedBlock> {
        let input = &mut self.0.as_slice();
        let count = packing::read_count(input, ROWS_MAX)?;
        let runs = packing::read_count(input, count)?;
        let parts = packing::read_count(input, WIDTH_MAX)?;
        let width = packing::read_count(input, WIDTH_MAX)?;
        let copy_count = packing::read_count(input, count)?;
        require(count * (parts + width) <= VALUES_MAX)?;
        let lengths = Integers::read(input, runs)?;
        let keys = read_columns(input, parts, runs)?;
        let times = Integers::read(input, count)?;
        let delays = Integers::read(input, count)?;
        let copies = Integers::read(input, copy_count)?;
        let columns = read_columns(input, width, count)?;
        require(input.is_empty())?;
        let mut start = 0;
        let mut budget = CONTENT_BYTES_MAX;
        for run in 0..runs {
            let length = usize::try_from(lengths.get(run)).map_err(|_| MalformedBlock)?;
            require((1..=count - start).contains(&length))?;
            let key = values_at(&keys, run, &mut budget)?;
            spend(&mut budget, (length - 1).saturating_mul(content_bytes(&key)))?;
            let mut key = Some(key);
            for index in start..start + length {
                let micros = times.get(index);
                let created = Timestamp::from_micros(micros.wrapping_add(delays.get(index)));
                let values = values_at(&columns, index, &mut budget)?;
                if visit(key.take(), (Timestamp::from_micros(micros), created), values).is_break() {
                    return Ok(None);
                }
            }
            start += length;
        }
        require(start == count)?;
        let copy = |index| u32::try_from(copies.get(index)).map_err(|_| MalformedBlock);
        (0..copy_count).map(copy).collect::<Result<_, _>>().map(Some)
    }
}

/// A column that is read in full.
struct ColumnReader<'a> {
    column: Column<'a>,
    /// See [`Column::strings`]. Each distinct string is validated once.
    strings: Option<(Vec<&'a str>, Integers<'a>)>,
}

fn content_bytes(values: &[Value]) -> usize {
    values.iter().map(Value::content_bytes).sum()
}

fn write_integers(numbers: impl Iterator<Item = i64>, out: &mut Vec<u8>) {
    packing::write(&numbers.collect::<Vec<_>>(), out);
}

fn read_columns<'a>(
    input: &mut &'a [u8],
    columns: usize,
    rows: usize,
) -> Result<Vec<ColumnReader<'a>>, MalformedBlock> {
    (0..columns)
        .map(|_| {
            Column::read(input, rows).map(|column| ColumnReader {
                strings: column.strings(),
                column,
            })
        })
        .collect()
}

/// One row of the columns. Its content is subtracted from `budget`, because a dictionary entry may be repeated any number of times.
#[inline(always)]
fn values_at(
    columns: &[ColumnReader<'_>],
    index: usize,
    budget: &mut usize,
) -> Result<Vec<Value>, MalformedBlock> {
    let mut values = Vec::with_capacity(columns.len());
    let mut bytes = 0;
    for ColumnReader { column, strings } in columns {
        if let Some((texts, entries)) = strings {
            let entry = usize::try_from(entries.get(index)).map_err(|_| MalformedBlock)?;
            let text = *texts.get(entry).ok_or(MalformedBlock)?;
            bytes += text.len();
            values.push(Value::String(text.to_owned()));
            continue;
        }
        column.get(
            index,
            #[inline(always)]
            |value| {
                bytes += value.content_bytes();
                values.push(value);
            },
        )?;
    }
    spend(budget, bytes)?;
    Ok(values)
}

#[inline]
fn spend(budget: &mut usize, bytes: usize) -> Result<(), MalformedBlock> {
    *budget = budget.checked_sub(bytes).ok_or(MalformedBlock)?;
    Ok(())
}

#[inline]
const fn require(condition: bool) -> Result<(), MalformedBlock> {
    if condition { Ok(()) } else { Err(MalformedBlock) }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn row(key: Value, (event, created): (i64, i64), values: Vec<Value>) -> IncomingRow {
        IncomingRow {
            key: vec![key],
            event_time: Timestamp::from_micros(event),
            created_time: Timestamp::from_micros(created),
            values,
        }
    }

    fn value() -> impl Strategy<Value = Value> {
        prop_oneof![
            Just(Value::Null),
            (0..2_i64).prop_map(Value::Int64),
            (-1e9..1e9_f64).prop_map(Value::Float64),
            "[ab]{0,1}".prop_map(Value::String),
        ]
    }

    fn rows() -> impl Strategy<Value = Vec<IncomingRow>> {
        let parts = (value(), any::<(i64, i64)>(), prop::collection::vec(value(), 2));
        prop::collection::vec(
            parts.prop_map(|(key, times, values)| row(key, times, values)),
            1..40,
        )
    }

    proptest! {
        #[test]
        fn rows_round_trip(rows in rows(), has_copies in any::<bool>()) {
            let copies: Vec<u32> = (1..).take(if has_copies { rows.len() } else { 0 }).collect();
            let packed = PackedRows::new(&rows, &copies).unwrap();
            prop_assert_eq!(packed.unpack(), Ok((rows, copies)));
        }

        #[test]
        fn corrupt_bytes_are_rejected_or_stay_bounded(rows in rows(), at in any::<usize>(), byte in any::<u8>()) {
            let mut bytes = PackedRows::new(&rows, &[]).unwrap().0;
            let at = at % bytes.len();
            prop_assert_eq!(PackedRows(bytes[..at].to_vec()).unpack(), Err(MalformedBlock));
            bytes[at] = byte;
            if let Ok((decoded, _)) = PackedRows(bytes).unpack() {
                prop_assert!(decoded.len() <= ROWS_MAX);
            }
        }
    }

    #[test]
    fn payments_take_a_few_bytes_each() {
        let payment = |n: i64| {
            let card = Value::String(format!("card-{}", n / 20));
            let at = n * 777_000_000;
            row(card, (at, at), vec![Value::Float64(n as f64 / 100.0)])
        };
        let rows: Vec<IncomingRow> = (0..10_000).map(payment).collect();
        let packed = PackedRows::new(&rows, &vec![1; rows.len()]).unwrap();
        assert!(packed.0.len() < 5 * rows.len(), "{}", packed.0.len());
    }

    #[test]
    fn a_repeated_string_cannot_expand_beyond_the_limit() {
        let long = row(Value::Null, (0, 0), vec![Value::String("x".repeat(1 << 20))]);
        let mut bytes = PackedRows::new(&[long], &[]).unwrap().0;
        // The row count, and the zigzag-encoded length of the only run.
        let mut with_rows = |count: u8| {
            (bytes[0], bytes[6]) = (count, 2 * count);
            PackedRows(bytes.clone()).unpack().map(|(rows, _)| rows.len())
        };
        assert_eq!(with_rows(16), Ok(16));
        assert_eq!(with_rows(17), Err(MalformedBlock));
    }
}
