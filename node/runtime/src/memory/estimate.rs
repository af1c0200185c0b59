//! Estimates the memory of values.

use covey_state::Value;
use covey_state::value::Content;

/// An upper bound per value in a read: 24 bytes and a status in the group's reply, the same in the feature vectors, and up to 12
/// encoded bytes in a buffer that grows by doubling.
pub const VALUE_BYTES: u64 = 64;

/// The number of copies of a string that exist at the same time: the value itself, and its encoding in a buffer that grows by
/// doubling.
pub const STRING_COPIES: u64 = 3;

/// The total length of the strings among the values, in bytes.
pub fn string_bytes<'a>(values: impl IntoIterator<Item = &'a Value>) -> u64 {
    let text = |value: &Value| match value.content() {
        Content::Text(text) => text.len() as u64,
        Content::Bytes(bytes) => bytes.len() as u64,
        Content::Null | Content::Bits(_) => 0,
    };
    values.into_iter().map(text).sum()
}

/// The memory of the strings among the values, in addition to [`VALUE_BYTES`] for each value.
pub fn estimate_strings<'a>(values: impl IntoIterator<Item = &'a Value>) -> u64 {
    STRING_COPIES * string_bytes(values)
}

/// The memory of feature vectors with this number of rows and columns, excluding strings.
pub fn estimate_table(rows: usize, columns: usize) -> u64 {
    (rows as u64)
        .saturating_mul(columns as u64)
        .saturating_mul(VALUE_BYTES)
}
