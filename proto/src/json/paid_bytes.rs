//! A byte buffer that reserves memory from a budget before it grows.

use std::io;

use prost::encoding::{encode_varint, encoded_len_varint};

use super::{Pay, Refusal};

/// Size of the first allocation.
const FIRST_BYTES: usize = 256;

/// Temporary memory needed for a string, as a multiple of its length: unescaped in a buffer that grows by doubling, plus its
/// decoded bytes.
const COPIES: usize = 3;

/// Temporary memory needed to parse `json`, excluding the input and output.
pub(super) fn beside(json: &[u8]) -> usize {
    COPIES * longest_text(json)
}

/// The length of the longest string.
fn longest_text(json: &[u8]) -> usize {
    let (mut longest, mut begun) = (0, None);
    let mut bytes = json.iter().enumerate();
    while let Some((at, byte)) = bytes.next() {
        match (byte, begun) {
            // An escaped character does not end the string.
            (b'\\', Some(_)) => {
                bytes.next();
            }
            (b'"', None) => begun = Some(at),
            (b'"', Some(start)) => {
                longest = longest.max(at - start);
                begun = None;
            }
            _ => {}
        }
    }
    longest.max(begun.map_or(0, |start| json.len() - start))
}

/// Invariant: the capacity never exceeds the reserved memory.
pub(super) struct PaidBytes<'p> {
    bytes: Vec<u8>,
    pay: &'p mut Pay<'p>,
}

impl<'p> PaidBytes<'p> {
    pub(super) fn new(pay: &'p mut Pay<'p>) -> Self {
        Self {
            bytes: Vec::new(),
            pay,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.bytes.len()
    }

    pub(super) fn into_bytes(self) -> Vec<u8> {
        self.bytes
    }

    /// Reserves temporary memory used outside this buffer.
    pub(super) fn pay(&mut self, bytes: usize) -> Result<(), Refusal> {
        (self.pay)(bytes as u64)
    }

    /// Returns the buffer with spare capacity for `more` bytes.
    pub(super) fn with_room(&mut self, more: usize) -> Result<&mut Vec<u8>, Refusal> {
        let (length, room) = (self.bytes.len(), self.bytes.capacity());
        if length + more > room {
            let wanted = (length + more).max(2 * room).max(FIRST_BYTES);
            (self.pay)((wanted - room) as u64)?;
            self.bytes.reserve_exact(wanted - length);
        }
        Ok(&mut self.bytes)
    }

    pub(super) fn extend(&mut self, more: &[u8]) -> Result<(), Refusal> {
        self.with_room(more.len())?.extend_from_slice(more);
        Ok(())
    }

    /// Inserts a varint length prefix before the bytes from `start` onward.
    pub(super) fn enclose(&mut self, start: usize) -> Result<(), Refusal> {
        let length = (self.bytes.len() - start) as u64;
        let width = encoded_len_varint(length);
        encode_varint(length, self.with_room(width)?);
        self.bytes[start..].rotate_right(width);
        Ok(())
    }
}

impl io::Write for PaidBytes<'_> {
    fn write(&mut self, more: &[u8]) -> io::Result<usize> {
        self.extend(more).map_err(io::Error::other)?;
        Ok(more.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_ends_where_its_quote_is_not_escaped() {
        for (json, length) in [
            (r#"{"a": "bcd"}"#, 4),
            (r#"{"a": "\\"}"#, 3),
            (r#"{"a": "\"\"\"\""}"#, 9),
            (r#""abc"#, 4),
            ("[1, 2]", 0),
        ] {
            assert_eq!(longest_text(json.as_bytes()), length, "{json}");
        }
    }
}
