//! Order-preserving, prefix-free encodings.
//!
//! Unsigned integers are big-endian; signed ones have their sign bit flipped; strings escape zero bytes and end in a
//! terminator that sorts before every continuation; descending fields are the complement of the ascending bytes.

/// Follows a zero byte inside a string, so that it sorts after the terminator.
const ESCAPED_ZERO: u8 = 0xff;
/// Follows the zero byte that ends a string.
const TERMINATOR: u8 = 0x01;

const SIGN_BIT: u64 = 1 << 63;

/// Why bytes cannot be decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum KeyDecodeError {
    /// The bytes end inside a field.
    #[error("key ends inside a field")]
    Truncated,
    /// Bytes follow the last field.
    #[error("key has {0} bytes after its last field")]
    TrailingBytes(usize),
    /// An unknown variant number, or an invalid escape.
    #[error("key holds the unknown tag {0}")]
    Tag(u8),
    /// A string that is not UTF-8.
    #[error("key contains invalid UTF-8")]
    InvalidUtf8,
}

/// Writes fields sequentially.
#[derive(Debug, Default)]
pub struct Writer(Vec<u8>);

impl Writer {
    /// Creates a writer that appends to `prefix`.
    pub const fn with_prefix(prefix: Vec<u8>) -> Self {
        Self(prefix)
    }

    /// Returns the encoded bytes.
    pub fn finish(self) -> Vec<u8> {
        self.0
    }

    /// One byte.
    pub fn u8(&mut self, number: u8) -> &mut Self {
        self.0.push(number);
        self
    }

    /// Ascending.
    pub fn u32(&mut self, number: u32) -> &mut Self {
        self.0.extend_from_slice(&number.to_be_bytes());
        self
    }

    /// Ascending.
    pub fn u64(&mut self, number: u64) -> &mut Self {
        self.0.extend_from_slice(&number.to_be_bytes());
        self
    }

    /// Ascending.
    pub fn u128(&mut self, number: u128) -> &mut Self {
        self.0.extend_from_slice(&number.to_be_bytes());
        self
    }

    /// Ascending, negative numbers first.
    pub fn i64(&mut self, number: i64) -> &mut Self {
        self.u64(number.cast_unsigned() ^ SIGN_BIT)
    }

    /// Ascending by bytes, which matches code point order.
    pub fn text(&mut self, text: &str) -> &mut Self {
        self.bytes(text.as_bytes())
    }

    /// Ascending by bytes; a shorter string sorts before its continuation.
    pub fn bytes(&mut self, bytes: &[u8]) -> &mut Self {
        for &byte in bytes {
            self.0.push(byte);
            if byte == 0 {
                self.0.push(ESCAPED_ZERO);
            }
        }
        self.0.extend_from_slice(&[0, TERMINATOR]);
        self
    }

    /// Reverses the sort order of the fields that `write` writes.
    pub fn descending(&mut self, write: impl FnOnce(&mut Self)) -> &mut Self {
        let start = self.0.len();
        write(self);
        for byte in &mut self.0[start..] {
            *byte = !*byte;
        }
        self
    }
}

/// Reads fields sequentially.
#[derive(Debug)]
pub struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    /// Creates a reader over `bytes`.
    pub const fn new(bytes: &'a [u8]) -> Self {
        Self(bytes)
    }

    /// Checks that everything has been read.
    pub const fn finish(self) -> Result<(), KeyDecodeError> {
        match self.0.len() {
            0 => Ok(()),
            rest => Err(KeyDecodeError::TrailingBytes(rest)),
        }
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], KeyDecodeError> {
        let (field, rest) = self.0.split_first_chunk().ok_or(KeyDecodeError::Truncated)?;
        self.0 = rest;
        Ok(*field)
    }

    /// See [`Writer::u8`].
    pub fn u8(&mut self) -> Result<u8, KeyDecodeError> {
        self.array().map(u8::from_be_bytes)
    }

    /// See [`Writer::u32`].
    pub fn u32(&mut self) -> Result<u32, KeyDecodeError> {
        self.array().map(u32::from_be_bytes)
    }

    /// See [`Writer::u64`].
    pub fn u64(&mut self) -> Result<u64, KeyDecodeError> {
        self.array().map(u64::from_be_bytes)
    }

    /// See [`Writer::u128`].
    pub fn u128(&mut self) -> Result<u128, KeyDecodeError> {
        self.array().map(u128::from_be_bytes)
    }

    /// See [`Writer::i64`].
    pub fn i64(&mut self) -> Result<i64, KeyDecodeError> {
        Ok((self.u64()? ^ SIGN_BIT).cast_signed())
    }

    /// See [`Writer::text`].
    pub fn text(&mut self) -> Result<String, KeyDecodeError> {
        String::from_utf8(self.bytes()?).map_err(|_| KeyDecodeError::InvalidUtf8)
    }

    /// See [`Writer::bytes`].
    pub fn bytes(&mut self) -> Result<Vec<u8>, KeyDecodeError> {
        let mut bytes = Vec::new();
        loop {
            match self.u8()? {
                0 => match self.u8()? {
                    TERMINATOR => return Ok(bytes),
                    ESCAPED_ZERO => bytes.push(0),
                    other => return Err(KeyDecodeError::Tag(other)),
                },
                byte => bytes.push(byte),
            }
        }
    }

    /// See [`Writer::descending`]: `N` bytes, read by `read`.
    pub fn descending<const N: usize, T>(
        &mut self,
        read: impl FnOnce(&mut Reader<'_>) -> Result<T, KeyDecodeError>,
    ) -> Result<T, KeyDecodeError> {
        let ascending = self.array::<N>()?.map(|byte| !byte);
        let mut reader = Reader::new(&ascending);
        let value = read(&mut reader)?;
        reader.finish()?;
        Ok(value)
    }
}
