//! Field values in the protobuf wire format.

use std::borrow::Cow;

use bytes::{Buf as _, BufMut as _};
use prost::encoding::{WireType, decode_varint, encode_varint};

use super::budgeted_buffer::BudgetedBuffer;
use super::{Error, ReserveError};

/// Maximum encoded size of a number.
const NUMBER_BYTES: usize = 10;

/// One value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum WireValue<'m> {
    Varint(u64),
    Fixed64(u64),
    Fixed32(u32),
    /// A string, bytes, a message, or packed numbers.
    Bytes(Cow<'m, [u8]>),
}

impl<'m> WireValue<'m> {
    /// The value of an absent field.
    pub(super) fn default_of(wire_type: WireType) -> Self {
        match wire_type {
            WireType::SixtyFourBit => Self::Fixed64(0),
            WireType::ThirtyTwoBit => Self::Fixed32(0),
            WireType::LengthDelimited => Self::Bytes(Cow::Borrowed(&[])),
            WireType::Varint | WireType::StartGroup | WireType::EndGroup => Self::Varint(0),
        }
    }

    /// Consumes a value from the front of `message`.
    pub(super) fn take(wire_type: WireType, message: &mut &'m [u8]) -> Result<Self, Error> {
        let truncated = || Error::Malformed("truncated field".to_owned());
        match wire_type {
            WireType::Varint => Ok(Self::Varint(decode_varint(message)?)),
            WireType::SixtyFourBit => message
                .try_get_u64_le()
                .map(Self::Fixed64)
                .map_err(|_| truncated()),
            WireType::ThirtyTwoBit => message
                .try_get_u32_le()
                .map(Self::Fixed32)
                .map_err(|_| truncated()),
            WireType::LengthDelimited => {
                let length = usize::try_from(decode_varint(message)?).unwrap_or(usize::MAX);
                let (content, rest) = message.split_at_checked(length).ok_or_else(truncated)?;
                *message = rest;
                Ok(Self::Bytes(Cow::Borrowed(content)))
            }
            WireType::StartGroup | WireType::EndGroup => {
                Err(Error::Malformed("groups are not supported".to_owned()))
            }
        }
    }

    /// Appends the value to `message`.
    pub(super) fn put(&self, message: &mut BudgetedBuffer<'_>) -> Result<(), ReserveError> {
        match self {
            Self::Varint(number) => encode_varint(*number, message.ensure_capacity(NUMBER_BYTES)?),
            Self::Fixed64(bits) => message.ensure_capacity(NUMBER_BYTES)?.put_u64_le(*bits),
            Self::Fixed32(bits) => message.ensure_capacity(NUMBER_BYTES)?.put_u32_le(*bits),
            Self::Bytes(bytes) => {
                encode_varint(bytes.len() as u64, message.ensure_capacity(NUMBER_BYTES)?);
                message.extend(bytes)?;
            }
        }
        Ok(())
    }
}
