//! A list of values of one type.

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::{Content, DataType, Value};

/// The encoded size of a number, and of a length prefix.
const BITS_BYTES: usize = 8;
const LENGTH_BYTES: usize = 4;

/// A list's element type: any scalar type.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Element(u8);

impl Element {
    /// Returns `None` if this type cannot be a list element.
    pub const fn new(data_type: DataType) -> Option<Self> {
        match data_type {
            DataType::Vector(_) | DataType::List(_) => None,
            single => Some(Self(single.tag())),
        }
    }

    /// The type itself.
    pub fn data_type(self) -> DataType {
        DataType::from_tag(self.0).unwrap_or(DataType::Bytes)
    }
}

/// A list of non-null values of one type. Encoded as the type tag followed by the values: numbers as eight little-endian bytes,
/// strings and bytes with a four-byte length prefix.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize, Encode, Decode)]
#[cbor(transparent)]
pub struct List(#[n(0)] Box<[u8]>);

impl List {
    /// The list of these values; `None` if one of them is null, not finite, or of another type.
    pub fn new(element: Element, values: &[Value]) -> Option<Self> {
        let mut bytes = vec![element.0];
        for value in values {
            let is_finite = value.as_number().is_none_or(f64::is_finite);
            if !is_finite || value.data_type() != Some(element.data_type()) {
                return None;
            }
            match value.content() {
                Content::Null => return None,
                Content::Bits(bits) => bytes.extend(bits.to_le_bytes()),
                Content::Text(text) => push_prefixed(&mut bytes, text.as_bytes())?,
                Content::Bytes(content) => push_prefixed(&mut bytes, content)?,
            }
        }
        Some(Self(bytes.into()))
    }

    /// Decodes the output of [`Self::as_bytes`].
    pub(super) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (tag, mut rest) = bytes.split_first()?;
        DataType::from_tag(*tag)?;
        while !rest.is_empty() {
            read_value(*tag, &mut rest)?;
        }
        Some(Self(bytes.into()))
    }

    /// Its encoded type and values.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// The type of its values.
    pub fn element(&self) -> Element {
        Element(self.0.first().copied().unwrap_or(DataType::Bytes.tag()))
    }

    pub fn values(&self) -> impl Iterator<Item = Value> + '_ {
        let tag = self.element().0;
        let mut rest = self.0.get(1..).unwrap_or_default();
        std::iter::from_fn(move || read_value(tag, &mut rest))
    }
}

fn push_prefixed(bytes: &mut Vec<u8>, content: &[u8]) -> Option<()> {
    bytes.extend(u32::try_from(content.len()).ok()?.to_le_bytes());
    bytes.extend(content);
    Some(())
}

/// Decodes the next value with this type tag, and advances `rest`.
fn read_value(tag: u8, rest: &mut &[u8]) -> Option<Value> {
    let data_type = DataType::from_tag(tag)?;
    if matches!(data_type, DataType::String | DataType::Bytes) {
        let (length, following) = rest.split_first_chunk::<LENGTH_BYTES>()?;
        let length = usize::try_from(u32::from_le_bytes(*length)).ok()?;
        let (content, following) = following.split_at_checked(length)?;
        *rest = following;
        return Value::from_bytes(tag, content);
    }
    let (bits, following) = rest.split_first_chunk::<BITS_BYTES>()?;
    *rest = following;
    Value::from_bits(data_type, u64::from_le_bytes(*bits))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_of_every_scalar_type_round_trip() {
        for data_type in DataType::SCALARS {
            let element = Element::new(data_type).unwrap();
            let value = |bits| {
                let text = || Value::from_bytes(data_type.tag(), b"ab\0cdefghi").unwrap();
                Value::from_bits(data_type, bits).unwrap_or_else(text)
            };
            let values = [value(1), value(0)];
            let list = List::new(element, &values).unwrap();
            assert_eq!(list.values().collect::<Vec<_>>(), values, "{data_type}");
            assert_eq!(list.element().data_type(), data_type);
            assert_eq!(List::from_bytes(list.as_bytes()), Some(list.clone()));
            let truncated = &list.as_bytes()[..list.as_bytes().len() - 1];
            assert_eq!(List::from_bytes(truncated), None, "{data_type}");
        }
    }

    #[test]
    fn lists_reject_nulls_nans_and_other_types() {
        let element = Element::new(DataType::Float64).unwrap();
        for invalid in [Value::Null, Value::Int64(1), Value::Float64(f64::NAN)] {
            assert_eq!(List::new(element, &[Value::Float64(0.5), invalid]), None);
        }
        assert_eq!(Element::new(DataType::Vector(3)), None);
        assert_eq!(Element::new(DataType::List(element)), None);
    }
}
