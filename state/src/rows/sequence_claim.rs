//! Records which rows a producer's sequence number was first used for, so that all groups ignore its reuse for other rows.
//!
//! A group caches its response under the producer, the sequence number and the number of the part that it received. That recognizes a
//! retry, which has the same parts. Other rows may go to other groups or get other part numbers, so one group must decide for all.
//!
//! For example, `till` pushes cards 1 to 3 as batch 7. The node sends their [`RowsDigest`] to the producer's home group, which caches
//! it as its response. Later, `till` pushes a changed card 1 as batch 7. The home group returns the cached digest, which differs, so the
//! node writes nothing. A retry with cards 1 to 3 matches it, and writes the parts that are still missing.
//!
//! Invariant: digests are stored, so the way they are computed never changes.

use std::collections::BTreeMap;

use crc32c::{crc32c, crc32c_append};
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::id::Timestamp;
use crate::value::{Content, Value};

/// The number of bytes that are collected before they are added to a checksum.
const BUFFER_BYTES: usize = 1 << 14;

/// Checksums of the rows of a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct RowsDigest {
    /// The checksum of everything besides the values that all attempts must agree on, such as the number of rows.
    #[n(0)]
    shape: u32,
    /// The checksum of each column's values, by the checksum of its name.
    #[n(1)]
    columns: BTreeMap<u32, u32>,
}

/// The first use of a sequence number.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct SequenceClaim {
    /// The clock of the home group at that use.
    #[n(0)]
    pub at: Timestamp,
    #[n(1)]
    pub rows: RowsDigest,
}

impl RowsDigest {
    /// The digest of named columns, in any order.
    pub fn new<'a>(shape: &[u8], columns: impl Iterator<Item = (&'a str, &'a [Value])>) -> Self {
        let columns = columns.map(|(name, values)| (crc32c(name.as_bytes()), checksum(values)));
        Self {
            shape: crc32c(shape),
            columns: columns.collect(),
        }
    }

    /// Whether two requests have the same rows. Only the columns of both are compared, because a client selects its columns by the
    /// catalog: after a view has joined a stream, the same input has that view's columns too.
    pub fn matches(&self, other: &Self) -> bool {
        let agrees = |(name, values): (&u32, &u32)| other.columns.get(name).is_none_or(|it| it == values);
        self.shape == other.shape && self.columns.iter().all(agrees)
    }
}

fn checksum(values: &[Value]) -> u32 {
    let mut sum = 0;
    let mut buffer = Vec::new();
    for value in values {
        let (kind, number, bytes): (u8, u64, &[u8]) = match value.content() {
            Content::Null => (0, 0, &[]),
            Content::Bits(bits) => (1, bits, &[]),
            Content::Text(text) => (2, text.len() as u64, text.as_bytes()),
            Content::Bytes(bytes) => (3, bytes.len() as u64, bytes),
        };
        buffer.push(kind);
        buffer.extend_from_slice(&number.to_le_bytes());
        buffer.extend_from_slice(bytes);
        if buffer.len() >= BUFFER_BYTES {
            sum = crc32c_append(sum, &buffer);
            buffer.clear();
        }
    }
    crc32c_append(sum, &buffer)
}
