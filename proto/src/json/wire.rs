//! Field values in the protobuf wire format.

use std::borrow::Cow;

use bytes::{Buf as _, BufMut as _};
use prost::encoding::{WireType, decode_varint, encode_varint};

use super::paid_bytes::PaidBytes;
use super::{Error, Refusal};

/// Maximum encoded size of a number.
const NUMBER_BYTES: usize = 10;

/// One value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Content<'m> {
    Varint(u64),
    SixtyFour(u64),
    ThirtyTwo(u32),
    /// A string, bytes, a message, or packed numbers.
    Bytes(Cow<'m, [u8]>),
}

impl<'m> Content<'m> {
    /// The value of an absent field.
    pub(super) fn default_of(wire_type: WireType) -> Self {
        match wire_type {
            WireType::SixtyFourBit => Self::SixtyFour(0),
            WireType::ThirtyTwoBit => Self::ThirtyTwo(0),
            WireType::LengthDelimited => Self::Bytes(Cow::Borrowed(&[])),
            WireType::Varint | WireType::StartGroup | WireType::EndGroup => Self::Varint(0),
        }
    }

    /// Consumes a value from the front of `message`.
    pub(super) fn take(wire_type: WireType, message: &mut &'m [u8]) -> Result<Self, Error> {
        let short = || Error::Unreadable("truncated field".to_owned());
        match wire_type {
            WireType::Varint => Ok(Self::Varint(decode_varint(message)?)),
            WireType::SixtyFourBit => message.try_get_u64_le().map(Self::SixtyFour).map_err(|_| short()),
            WireType::ThirtyTwoBit => message.try_get_u32_le().map(Self::ThirtyTwo).map_err(|_| short()),
            WireType::LengthDelimited => {
                let length = usize::try_from(decode_varint(message)?).unwrap_or(usize::MAX);
                let (content, rest) = message.split_at_checked(length).ok_or_else(short)?;
                *message = rest;
                Ok(Self::Bytes(Cow::Borrowed(content)))
            }
            WireType::StartGroup | WireType::EndGroup => Err(Error::Unreadable("groups are not supported".to_owned())),
        }
    }

    /// Appends the value to `message`.
    pub(super) fn put(&self, message: &mut PaidBytes<'_>) -> Result<(), Refusal> {
        match self {
            Self::Varint(number) => encode_varint(*number, message.with_room(NUMBER_BYTES)?),
            Self::SixtyFour(bits) => message.with_room(NUMBER_BYTES)?.put_u64_le(*bits),
            Self::ThirtyTwo(bits) => message.with_room(NUMBER_BYTES)?.put_u32_le(*bits),
            Self::Bytes(bytes) => {
                encode_varint(bytes.len() as u64, message.with_room(NUMBER_BYTES)?);
                message.extend(bytes)?;
            }
        }
        Ok(())
    }
}
