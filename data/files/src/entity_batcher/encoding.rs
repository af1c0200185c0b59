//! The encoding of rows in lanes and in the temporary file. A row is contiguous, so moving it to a lane is one copy. Pure.
//!
//! ```text
//! row:  slot u16 | size u32 | content size u32 | row number, word | line minus row number, word | one word per value
//! word: type tag, 4 bits | length from 1 to 8, 4 bits | a little-endian integer of that length
//! ```
//!
//! The word of a variable-length value is the size of its content, which follows it.

use covey_values::value::Content;
use covey_values::{DataType, Value};

use super::column::{CompactColumn, NULL, has_content};
use crate::batch::{Batch, RowLocation};

const HEADER_BYTES: usize = 10;
const WORD_BYTES_MAX: usize = 9;
/// The bytes of these values are swapped, because round numbers have zeros in their low bytes.
const FLOAT64: u8 = DataType::Float64.tag();

/// The start of an encoded row.
pub(super) struct RowHeader {
    pub(super) slot: u16,
    /// The size of the whole row.
    pub(super) bytes: usize,
    /// The size of its strings, bytes and lists.
    pub(super) content_bytes: usize,
}

impl RowHeader {
    #[inline]
    pub(super) fn read(row: &[u8]) -> Self {
        let row = &row[..HEADER_BYTES];
        Self {
            slot: u16::from_le_bytes([row[0], row[1]]),
            bytes: u32::from_le_bytes([row[2], row[3], row[4], row[5]]) as usize,
            content_bytes: u32::from_le_bytes([row[6], row[7], row[8], row[9]]) as usize,
        }
    }
}

/// Encodes the rows of a batch, whose entities have these slots.
pub(super) fn encode(batch: &Batch, slots: &[u16]) -> Vec<u8> {
    let row_bytes = HEADER_BYTES + WORD_BYTES_MAX * (2 + batch.columns.len());
    let (mut out, mut end) = (vec![0; batch.rows() * row_bytes], 0);
    for (row, (location, slot)) in batch.locations.iter().zip(slots).enumerate() {
        let (start, mut content_bytes) = (end, 0);
        grow(&mut out, end + row_bytes);
        end = write_word(NULL, location.row, &mut out, end + HEADER_BYTES);
        end = write_word(NULL, location.line.wrapping_sub(location.row), &mut out, end);
        for column in &batch.columns {
            let (tag, word, content) = parts(&column[row]);
            end = write_word(tag, word, &mut out, end);
            if !content.is_empty() {
                grow(&mut out, end + content.len() + row_bytes);
                out[end..end + content.len()].copy_from_slice(content);
                end += content.len();
                content_bytes += content.len();
            }
        }
        let bytes = u32::try_from(end - start).expect("readers limit the size of a row");
        let header = &mut out[start..start + HEADER_BYTES];
        header[..2].copy_from_slice(&slot.to_le_bytes());
        header[2..6].copy_from_slice(&bytes.to_le_bytes());
        header[6..].copy_from_slice(&(content_bytes as u32).to_le_bytes());
    }
    out.truncate(end);
    out
}

/// The [`RowLocation::row`] of an encoded row.
pub(super) fn row_number(row: &[u8]) -> u64 {
    read_word(&mut &row[HEADER_BYTES..]).1
}

/// Decodes `rows` rows of `width` values.
pub(super) fn decode(mut input: &[u8], rows: usize, width: usize) -> (Vec<RowLocation>, Vec<CompactColumn>) {
    let mut locations = Vec::with_capacity(rows);
    let mut columns: Vec<CompactColumn> = (0..width).map(|_| CompactColumn::with_capacity(rows)).collect();
    for _ in 0..rows {
        input = &input[HEADER_BYTES..];
        let row = read_word(&mut input).1;
        let line = read_word(&mut input).1.wrapping_add(row);
        locations.push(RowLocation { row, line });
        for column in &mut columns {
            let (tag, word) = read_word(&mut input);
            column.types.push(tag);
            column
                .words
                .push(if tag == FLOAT64 { word.swap_bytes() } else { word });
            if has_content(tag) {
                let (content, rest) = input.split_at(word as usize);
                let end = column.content.len() + content.len();
                match input
                    .first_chunk::<16>()
                    .filter(|padded| content.len() <= padded.len())
                {
                    Some(padded) => column.content.extend_from_slice(padded),
                    None => column.content.extend_from_slice(content),
                }
                column.content.truncate(end);
                input = rest;
            }
        }
    }
    assert!(input.is_empty(), "a lane holds exactly its rows");
    (locations, columns)
}

#[inline(always)]
fn grow(out: &mut Vec<u8>, bytes: usize) {
    if out.len() < bytes {
        out.resize(bytes + bytes / 4, 0);
    }
}

/// A value's type tag, word and content.
#[inline(always)]
fn parts(value: &Value) -> (u8, u64, &[u8]) {
    let tag = || value.data_type().map_or(NULL, DataType::tag);
    match value {
        Value::Int64(number) => (DataType::Int64.tag(), number.cast_unsigned(), &[]),
        Value::Float64(number) => (FLOAT64, number.to_bits().swap_bytes(), &[]),
        Value::Timestamp(at) => (DataType::Timestamp.tag(), at.micros().cast_unsigned(), &[]),
        _ => match value.content() {
            Content::Null => (NULL, 0, &[]),
            Content::Bits(bits) => (tag(), bits, &[]),
            Content::Text(text) => (DataType::String.tag(), text.len() as u64, text.as_bytes()),
            Content::Bytes(bytes) => (tag(), bytes.len() as u64, bytes),
        },
    }
}

/// Returns the end of the word. It overwrites [`WORD_BYTES_MAX`] bytes, because a copy of constant size needs no call.
#[inline(always)]
fn write_word(tag: u8, word: u64, out: &mut [u8], start: usize) -> usize {
    let length = (word | 1).ilog2() as u8 / 8 + 1;
    let out = &mut out[start..start + WORD_BYTES_MAX];
    out[0] = (tag << 4) | length;
    out[1..].copy_from_slice(&word.to_le_bytes());
    start + 1 + usize::from(length)
}

#[inline(always)]
fn read_word(input: &mut &[u8]) -> (u8, u64) {
    let bytes = *input;
    let (tag, length, rest) = (bytes[0] >> 4, usize::from(bytes[0] & 0xf), &bytes[1..]);
    let word = match rest.first_chunk() {
        Some(word) => u64::from_le_bytes(*word),
        None => rest.iter().rfold(0, |word, byte| (word << 8) | u64::from(*byte)),
    };
    *input = &rest[length..];
    (tag, word & (u64::MAX >> (64 - 8 * length)))
}
