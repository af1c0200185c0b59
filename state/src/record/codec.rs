//! The CBOR and postcard encodings of a [`Record`].
//!
//! The derived code is large, and is compiled into each crate that calls minicbor or postcard on a record. These functions are not
//! generic and never inlined, so it is compiled once.

use super::Record;

impl Record {
    /// Appends the record to `prefix`, with numbered fields (CBOR).
    #[inline(never)]
    pub fn encode_numbered(&self, mut prefix: Vec<u8>) -> Vec<u8> {
        minicbor::encode(self, &mut prefix).expect("writing to a Vec cannot fail");
        prefix
    }

    /// Decodes the bytes that [`Self::encode_numbered`] appended.
    ///
    /// # Errors
    /// When the bytes are malformed, or contain a variant that requires a newer binary.
    #[inline(never)]
    pub fn decode_numbered(bytes: &[u8]) -> Result<Self, minicbor::decode::Error> {
        minicbor::decode(bytes)
    }

    /// Appends the record to `prefix`, with positional fields (postcard).
    #[inline(never)]
    pub fn encode_positional(&self, prefix: Vec<u8>) -> Vec<u8> {
        postcard::to_extend(self, prefix).expect("records hold only types that postcard can write")
    }

    /// Decodes the bytes that [`Self::encode_positional`] appended.
    ///
    /// # Errors
    /// When the bytes are malformed.
    #[inline(never)]
    pub fn decode_positional(bytes: &[u8]) -> Result<Self, postcard::Error> {
        postcard::from_bytes(bytes)
    }
}
