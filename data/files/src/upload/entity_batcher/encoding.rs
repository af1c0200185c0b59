//! The encoding of rows in lanes and in the temporary file. A row is contiguous, so moving it to a lane is one copy. Pure.
//!
//! ```text
//! row:  slot u16 | size u32 | content size u32 | row number, word | line minus row number, word | one word per value
//! word: type tag, 4 bits | length, 4 bits | a little-endian integer of that length
//! ```
//!
//! The word of a variable-length value is the size of its content, which follows it.

use covey_values::value::Content;
use covey_values::{DataType, Value};

use super::column::{CompactColumn, NULL, has_content};
use crate::batch::{Batch, RowLocation};

const HEADER_BYTES: usize = 10;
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
    let mut out = Vec::with_capacity(batch.rows() * (2 * HEADER_BYTES + 9 * batch.columns.len()));
    for (row, (location, slot)) in batch.locations.iter().zip(slots).enumerate() {
        let start = out.len();
        let mut content_bytes = 0;
        out.extend_from_slice(&[0; HEADER_BYTES]);
        write_word(NULL, location.row, &mut out);
        write_word(NULL, location.line.wrapping_sub(location.row), &mut out);
        for column in &batch.columns {
            content_bytes += write_value(&column[row], &mut out);
        }
        let bytes = u32::try_from(out.len() - start).expect("readers limit the size of a row");
        let header = &mut out[start..start + HEADER_BYTES];
        header[..2].copy_from_slice(&slot.to_le_bytes());
        header[2..6].copy_from_slice(&bytes.to_le_bytes());
        header[6..].copy_from_slice(&(content_bytes as u32).to_le_bytes());
    }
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
                column.content.extend_from_slice(content);
                input = rest;
            }
        }
    }
    assert!(input.is_empty(), "a lane holds exactly its rows");
    (locations, columns)
}

/// Returns the size of the value's content.
#[inline(always)]
fn write_value(value: &Value, out: &mut Vec<u8>) -> usize {
    let tag = value.data_type().map_or(NULL, DataType::tag);
    let (word, content): (u64, &[u8]) = match value.content() {
        Content::Null => (0, &[]),
        Content::Bits(bits) if tag == FLOAT64 => (bits.swap_bytes(), &[]),
        Content::Bits(bits) => (bits, &[]),
        Content::Text(text) => (text.len() as u64, text.as_bytes()),
        Content::Bytes(bytes) => (bytes.len() as u64, bytes),
    };
    write_word(tag, word, out);
    if !content.is_empty() {
        out.extend_from_slice(content);
    }
    content.len()
}

#[inline(always)]
fn write_word(tag: u8, word: u64, out: &mut Vec<u8>) {
    let length = (u64::BITS - word.leading_zeros()).div_ceil(8) as u8;
    let end = out.len() + 1 + usize::from(length);
    // A copy of constant size needs no call and no branch.
    out.extend_from_slice(&((u128::from(word) << 8) | u128::from((tag << 4) | length)).to_le_bytes());
    out.truncate(end);
}

#[inline(always)]
fn read_word(input: &mut &[u8]) -> (u8, u64) {
    let bytes = *input;
    let tag = bytes[0] >> 4;
    let length = usize::from(bytes[0] & 0xf);
    let rest = &bytes[1..];
    let word = match rest.first_chunk() {
        Some(word) => u64::from_le_bytes(*word),
        None => rest.iter().rfold(0, |word, byte| (word << 8) | u64::from(*byte)),
    };
    *input = &rest[length..];
    (tag, word & ((1_u128 << (8 * length)) - 1) as u64)
}
