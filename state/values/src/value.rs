//! Typed feature values. A view's column has one [`DataType`]; a [`Value`] is what a row holds in it.
//!
//! What can be done with a type, how its values are stored and how a model reads them is decided here. Each other form of a value
//! has one file: messages in `proto/src/convert/value.rs`, texts and JSON in `data/files/src/parsing/cell.rs`, Arrow in `data/files/src/array.rs`.

mod coercion;
mod encoding;
pub mod list;
mod provided;
pub mod vector;

use std::fmt;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::entity::KeyPart;
use crate::id::Timestamp;

use self::list::{Element, List};
use self::vector::Vector;

/// The stored type tags of the variable-length types.
const STRING: u8 = 4;
const BYTES: u8 = 8;
const VECTOR: u8 = 10;
const LIST: u8 = 11;

/// The type of a column. It is written like `int64`, `vector(384)` or `list(string)`.
///
/// Stored rows refer to a type by its position in this list, so append new types, here and in [`DataType::tag`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DataType {
    /// True or false.
    Bool,
    /// 64-bit signed integer.
    Int64,
    /// 64-bit IEEE 754 number; NaN is rejected on ingestion, so that equality means equality of bits.
    Float64,
    /// UTF-8 text.
    String,
    /// Microseconds since the epoch.
    Timestamp,
    /// 32-bit signed integer.
    Int32,
    /// 32-bit IEEE 754 number, never NaN.
    Float32,
    /// Arbitrary bytes.
    Bytes,
    /// Days since the epoch.
    Date,
    /// A fixed number of 32-bit floats; see [`vector::DIMENSION_MAX`].
    Vector(u16),
    /// Any number of values of one type.
    List(Element),
}

/// Whether the model treats a feature as numeric or categorical.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[serde(rename_all = "snake_case")]
#[cbor(index_only)]
pub enum FeatureKind {
    /// A number.
    #[n(0)]
    Numeric,
    /// One of a set of names.
    #[n(1)]
    Categorical,
}

impl DataType {
    /// The scalar types, in tag order.
    pub const SCALARS: [Self; 9] = [
        Self::Bool,
        Self::Int64,
        Self::Float64,
        Self::String,
        Self::Timestamp,
        Self::Int32,
        Self::Float32,
        Self::Bytes,
        Self::Date,
    ];

    /// Its tag in stored rows, from 1 to 15. Type parameters are stored with each value.
    #[inline]
    pub const fn tag(self) -> u8 {
        match self {
            Self::Bool => 1,
            Self::Int64 => 2,
            Self::Float64 => 3,
            Self::String => STRING,
            Self::Timestamp => 5,
            Self::Int32 => 6,
            Self::Float32 => 7,
            Self::Bytes => BYTES,
            Self::Date => 9,
            Self::Vector(_) => VECTOR,
            Self::List(_) => LIST,
        }
    }

    /// The scalar type with this tag, if any.
    #[inline]
    pub fn from_tag(tag: u8) -> Option<Self> {
        let index = usize::from(tag).checked_sub(1)?;
        Self::SCALARS.get(index).copied()
    }

    /// Whether release 0.1 supports it.
    pub const fn is_legacy(self) -> bool {
        self.tag() <= Self::Timestamp.tag()
    }

    /// Whether it is a vector or a list.
    pub const fn is_sequence(self) -> bool {
        matches!(self, Self::Vector(_) | Self::List(_))
    }

    /// The type of a list's elements.
    pub fn element(self) -> Option<Self> {
        match self {
            Self::List(element) => Some(element.data_type()),
            _ => None,
        }
    }

    /// Whether its values can identify entities and events: their order and equality are exact.
    pub const fn can_be_key(self) -> bool {
        matches!(self, Self::Int64 | Self::String)
    }

    /// Whether its values are numbers, which can have bounds.
    pub const fn is_number(self) -> bool {
        matches!(self, Self::Int64 | Self::Float64 | Self::Int32 | Self::Float32)
    }

    /// Whether sums and means over this type make sense.
    pub const fn can_be_summed(self) -> bool {
        self.is_number() || matches!(self, Self::Bool)
    }

    /// How a model reads its values; `None` if it cannot.
    pub const fn feature_kind(self) -> Option<FeatureKind> {
        match self {
            Self::String => Some(FeatureKind::Categorical),
            Self::Bool | Self::Int64 | Self::Float64 | Self::Timestamp => Some(FeatureKind::Numeric),
            Self::Int32 | Self::Float32 | Self::Date => Some(FeatureKind::Numeric),
            Self::Bytes | Self::Vector(_) | Self::List(_) => None,
        }
    }

    /// The narrowest type that holds the values of both types.
    pub fn common(self, other: Self) -> Self {
        match (self, other) {
            _ if self == other => self,
            (Self::Int32, Self::Int64) | (Self::Int64, Self::Int32) => Self::Int64,
            _ if self.is_number() && other.is_number() => Self::Float64,
            _ => Self::String,
        }
    }
}

/// One value of a row.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub enum Value {
    /// No value.
    #[n(0)]
    Null,
    /// A [`DataType::Bool`].
    #[n(1)]
    Bool(#[n(0)] bool),
    /// A [`DataType::Int64`].
    #[n(2)]
    Int64(#[n(0)] i64),
    /// A [`DataType::Float64`], never NaN.
    #[n(3)]
    Float64(#[n(0)] f64),
    /// A [`DataType::String`].
    #[n(4)]
    String(#[n(0)] String),
    /// A [`DataType::Timestamp`].
    #[n(5)]
    Timestamp(#[n(0)] Timestamp),
    /// A [`DataType::Int32`].
    #[n(6)]
    Int32(#[n(0)] i32),
    /// A [`DataType::Float32`], never NaN.
    #[n(7)]
    Float32(#[n(0)] f32),
    /// A [`DataType::Bytes`].
    #[n(8)]
    Bytes(#[n(0)] Box<[u8]>),
    /// A [`DataType::Date`]: days since the epoch.
    #[n(9)]
    Date(#[n(0)] i32),
    /// A [`DataType::Vector`].
    #[n(10)]
    Vector(#[n(0)] Vector),
    /// A [`DataType::List`].
    #[n(11)]
    List(#[n(0)] List),
}

/// A value's payload, without its type.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Content<'a> {
    Null,
    /// 64 bits.
    Bits(u64),
    /// A string.
    Text(&'a str),
    /// The bytes of a variable-length value.
    Bytes(&'a [u8]),
}

impl Value {
    /// A stored value as a schema version with this column type reads it. An integer that is out of range is null.
    #[must_use]
    #[inline]
    pub fn read_as(self, data_type: DataType) -> Self {
        match (&self, data_type) {
            (Self::Int32(_), DataType::Int64)
            | (Self::Int64(_), DataType::Int32)
            | (Self::Float32(_), DataType::Float64)
            | (Self::Float64(_), DataType::Float32) => self.stored_as(data_type).unwrap_or(Self::Null),
            _ => self,
        }
    }

    /// Builds a value of this type from its bits; `None` for variable-length types.
    #[inline]
    pub const fn from_bits(data_type: DataType, bits: u64) -> Option<Self> {
        #[allow(
            clippy::cast_possible_truncation,
            reason = "the upper half is empty, see `content`"
        )]
        let half = bits as u32;
        match data_type {
            DataType::Bool => Some(Self::Bool(bits != 0)),
            DataType::Int64 => Some(Self::Int64(bits.cast_signed())),
            DataType::Float64 => Some(Self::Float64(f64::from_bits(bits))),
            DataType::Timestamp => Some(Self::Timestamp(Timestamp::from_micros(bits.cast_signed()))),
            DataType::Int32 => Some(Self::Int32(half.cast_signed())),
            DataType::Float32 => Some(Self::Float32(f32::from_bits(half))),
            DataType::Date => Some(Self::Date(half.cast_signed())),
            DataType::String | DataType::Bytes | DataType::Vector(_) | DataType::List(_) => None,
        }
    }

    /// Builds a variable-length value from its type tag and bytes, if they are valid.
    pub fn from_bytes(tag: u8, bytes: &[u8]) -> Option<Self> {
        match tag {
            STRING => std::str::from_utf8(bytes)
                .ok()
                .map(|text| Self::String(text.to_owned())),
            BYTES => Some(Self::Bytes(bytes.into())),
            VECTOR => Vector::from_bytes(bytes).map(Self::Vector),
            LIST => List::from_bytes(bytes).map(Self::List),
            _ => None,
        }
    }

    /// Its payload, without its type.
    #[inline]
    pub fn content(&self) -> Content<'_> {
        match self {
            Self::Null => Content::Null,
            Self::Bool(flag) => Content::Bits(u64::from(*flag)),
            Self::Int64(number) => Content::Bits(number.cast_unsigned()),
            Self::Float64(number) => Content::Bits(number.to_bits()),
            Self::String(text) => Content::Text(text),
            Self::Timestamp(at) => Content::Bits(at.micros().cast_unsigned()),
            Self::Int32(number) | Self::Date(number) => Content::Bits(number.cast_unsigned().into()),
            Self::Float32(number) => Content::Bits(number.to_bits().into()),
            Self::Bytes(bytes) => Content::Bytes(bytes),
            Self::Vector(vector) => Content::Bytes(vector.as_bytes()),
            Self::List(list) => Content::Bytes(list.as_bytes()),
        }
    }

    /// The payload size of a variable-length value, in bytes; 0 for all others.
    #[inline]
    pub fn content_bytes(&self) -> usize {
        match self.content() {
            Content::Null | Content::Bits(_) => 0,
            Content::Text(text) => text.len(),
            Content::Bytes(bytes) => bytes.len(),
        }
    }

    /// The type of this value, or `None` for null.
    #[inline]
    pub fn data_type(&self) -> Option<DataType> {
        match self {
            Self::Null => None,
            Self::Bool(_) => Some(DataType::Bool),
            Self::Int64(_) => Some(DataType::Int64),
            Self::Float64(_) => Some(DataType::Float64),
            Self::String(_) => Some(DataType::String),
            Self::Timestamp(_) => Some(DataType::Timestamp),
            Self::Int32(_) => Some(DataType::Int32),
            Self::Float32(_) => Some(DataType::Float32),
            Self::Bytes(_) => Some(DataType::Bytes),
            Self::Date(_) => Some(DataType::Date),
            Self::Vector(vector) => Some(DataType::Vector(vector.dimension())),
            Self::List(list) => Some(DataType::List(list.element())),
        }
    }

    /// Assigns `value`. Unlike `=`, it makes no call to drop a number.
    #[inline(always)]
    pub fn overwrite(&mut self, value: Self) {
        match (self, value) {
            (Self::Int64(old), Self::Int64(new)) => *old = new,
            (Self::Float64(old), Self::Float64(new)) => *old = new,
            (Self::Bool(old), Self::Bool(new)) => *old = new,
            (old, new) => *old = new,
        }
    }

    /// Appends a copy to `values`. For numbers this is several times faster than pushing a clone, which is built on the stack.
    #[inline(always)]
    pub fn copy_to(&self, values: &mut Vec<Self>) {
        match self {
            Self::Null => values.push(Self::Null),
            Self::Bool(flag) => values.push(Self::Bool(*flag)),
            Self::Int64(number) => values.push(Self::Int64(*number)),
            Self::Float64(number) => values.push(Self::Float64(*number)),
            Self::Timestamp(at) => values.push(Self::Timestamp(*at)),
            other => values.push(other.clone()),
        }
    }

    /// Whether there is no value.
    #[inline]
    pub const fn is_null(&self) -> bool {
        matches!(self, Self::Null)
    }

    /// The value as a part of a key; `None` for null and for types that cannot be keys.
    #[inline]
    pub fn key_part(&self) -> Option<KeyPart> {
        match self {
            Self::Int64(number) => Some(KeyPart::Int64(*number)),
            Self::String(text) => Some(KeyPart::String(text.clone())),
            _ => None,
        }
    }

    /// The value as a number, for aggregates and bounds; `None` for everything else, such as times.
    #[inline]
    pub fn as_number(&self) -> Option<f64> {
        match self {
            Self::Bool(flag) => Some(if *flag { 1.0 } else { 0.0 }),
            // Integers beyond 2^53 round to the nearest float, as is conventional.
            #[allow(clippy::cast_precision_loss)]
            Self::Int64(number) => Some(*number as f64),
            Self::Float64(number) => Some(*number),
            Self::Int32(number) => Some((*number).into()),
            Self::Float32(number) => Some((*number).into()),
            _ => None,
        }
    }

    /// The value as a numeric model input; `None` for null, categories and unsupported types.
    #[inline]
    pub fn as_input(&self) -> Option<f64> {
        match self {
            Self::Timestamp(at) => Some(at.micros() as f64),
            Self::Date(days) => Some((*days).into()),
            other => other.as_number(),
        }
    }

    /// Bit-for-bit equality, used to compare served features with training features.
    #[inline]
    pub fn same_bits(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Float64(a), Self::Float64(b)) => a.to_bits() == b.to_bits(),
            (Self::Float32(a), Self::Float32(b)) => a.to_bits() == b.to_bits(),
            _ => self == other,
        }
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Null => f.write_str("null"),
            Self::Bool(flag) => write!(f, "{flag}"),
            Self::Int64(number) => write!(f, "{number}"),
            Self::Float64(number) => write!(f, "{number}"),
            Self::String(text) => write!(f, "{text:?}"),
            Self::Timestamp(at) => write!(f, "{}us", at.micros()),
            Self::Int32(number) => write!(f, "{number}"),
            Self::Float32(number) => write!(f, "{number}"),
            Self::Bytes(bytes) => write!(f, "{} bytes", bytes.len()),
            Self::Date(days) => write!(f, "{days} days"),
            Self::Vector(vector) => f.debug_list().entries(vector.numbers()).finish(),
            Self::List(list) => f.debug_list().entries(list.values().map(DisplayElement)).finish(),
        }
    }
}

/// Formats a list element with `Display`.
struct DisplayElement(Value);

impl fmt::Debug for DisplayElement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

#[cfg(test)]
mod tests;
