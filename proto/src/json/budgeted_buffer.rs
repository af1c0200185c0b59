//! A byte buffer that reserves memory from a budget before it grows.

use std::io;

use prost::encoding::{encode_varint, encoded_len_varint};

use super::{ReserveError, ReserveFn};

/// Size of the first allocation.
const INITIAL_CAPACITY: usize = 256;

/// Temporary memory needed for a string, as a multiple of its length: unescaped in a buffer that grows by doubling, plus its
/// decoded bytes.
const COPIES: usize = 3;

/// Temporary memory needed to parse `json`, excluding the input and output.
pub(super) fn scratch_bytes(json: &[u8]) -> usize {
    COPIES * longest_string(json)
}

/// The length of the longest string.
fn longest_string(json: &[u8]) -> usize {
    let mut longest = 0;
    let mut opened_at = None;
    let mut bytes = json.iter().enumerate();
    while let Some((at, byte)) = bytes.next() {
        match (byte, opened_at) {
            // An escaped character does not end the string.
            (b'\\', Some(_)) => {
                bytes.next();
            }
            (b'"', None) => opened_at = Some(at),
            (b'"', Some(start)) => {
                longest = longest.max(at - start);
                opened_at = None;
            }
            _ => {}
        }
    }
    longest.max(opened_at.map_or(0, |start| json.len() - start))
}

/// Invariant: the capacity never exceeds the reserved memory.
pub(super) struct BudgetedBuffer<'p> {
    bytes: Vec<u8>,
    reserve: &'p mut ReserveFn<'p>,
}

impl<'p> BudgetedBuffer<'p> {
    pub(super) fn new(reserve: &'p mut ReserveFn<'p>) -> Self {
        Self {
            bytes: Vec::new(),
            reserve,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.bytes.len()
    }

    pub(super) fn into_bytes(self) -> Vec<u8> {
        self.bytes
    }

    /// Reserves temporary memory used outside this buffer.
    pub(super) fn reserve_scratch(&mut self, bytes: usize) -> Result<(), ReserveError> {
        (self.reserve)(bytes as u64)
    }

    /// Returns the buffer with spare capacity for `additional` bytes.
    pub(super) fn ensure_capacity(&mut self, additional: usize) -> Result<&mut Vec<u8>, ReserveError> {
        let length = self.bytes.len();
        let capacity = self.bytes.capacity();
        if length + additional > capacity {
            let new_capacity = (length + additional).max(2 * capacity).max(INITIAL_CAPACITY);
            (self.reserve)((new_capacity - capacity) as u64)?;
            self.bytes.reserve_exact(new_capacity - length);
        }
        Ok(&mut self.bytes)
    }

    pub(super) fn extend(&mut self, additional: &[u8]) -> Result<(), ReserveError> {
        self.ensure_capacity(additional.len())?
            .extend_from_slice(additional);
        Ok(())
    }

    /// Inserts a varint length prefix before the bytes from `start` onward.
    pub(super) fn prefix_length(&mut self, start: usize) -> Result<(), ReserveError> {
        let length = (self.bytes.len() - start) as u64;
        let width = encoded_len_varint(length);
        encode_varint(length, self.ensure_capacity(width)?);
        self.bytes[start..].rotate_right(width);
        Ok(())
    }
}

impl io::Write for BudgetedBuffer<'_> {
    fn write(&mut self, additional: &[u8]) -> io::Result<usize> {
        self.extend(additional).map_err(io::Error::other)?;
        Ok(additional.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn string_ends_at_the_first_unescaped_quote() {
        for (json, length) in [
            (r#"{"a": "bcd"}"#, 4),
            (r#"{"a": "\\"}"#, 3),
            (r#"{"a": "\"\"\"\""}"#, 9),
            (r#""abc"#, 4),
            ("[1, 2]", 0),
        ] {
            assert_eq!(longest_string(json.as_bytes()), length, "{json}");
        }
    }
}
