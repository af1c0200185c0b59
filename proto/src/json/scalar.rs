//! Converts scalar values between JSON and the wire format.

use std::borrow::Cow;
use std::fmt;

use base64::Engine as _;
use base64::alphabet::{STANDARD, URL_SAFE};
use base64::display::Base64Display;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use prost_reflect::Kind;
use serde::Serialize;

use super::budgeted_buffer::BudgetedBuffer;
use super::wire::WireValue;
use super::{Error, ReserveError};

/// Accepts base64 with or without padding.
const PADDING: GeneralPurposeConfig =
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent);
/// Output uses the standard alphabet; input may also use the URL-safe one.
const BASE64: GeneralPurpose = GeneralPurpose::new(&STANDARD, PADDING);
const URL_BASE64: GeneralPurpose = GeneralPurpose::new(&URL_SAFE, PADDING);

/// Maximum number of characters of an invalid string quoted in an error.
const QUOTED_MAX: usize = 100;

/// A scalar JSON value.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum JsonScalar<'t> {
    Bool(bool),
    Integer(i128),
    Float(f64),
    Str(&'t str),
}

impl fmt::Display for JsonScalar<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bool(flag) => write!(f, "`{flag}`"),
            Self::Integer(number) => write!(f, "`{number}`"),
            Self::Float(number) => write!(f, "`{number}`"),
            Self::Str(text) => write!(f, "\"{}\"", truncate(text)),
        }
    }
}

/// Truncates an untrusted string for an error message.
pub(super) fn truncate(text: &str) -> Cow<'_, str> {
    match text.char_indices().nth(QUOTED_MAX) {
        Some((end, _)) => Cow::Owned(format!("{}...", &text[..end])),
        None => Cow::Borrowed(text),
    }
}

/// Describes the values that a field of this kind accepts.
pub(super) fn describe_expected(kind: &Kind) -> Cow<'static, str> {
    Cow::Borrowed(match kind {
        Kind::Bool => "true or false",
        Kind::String => "a string",
        Kind::Bytes => "base64-encoded bytes",
        Kind::Double | Kind::Float => "a number, \"NaN\", \"Infinity\" or \"-Infinity\"",
        Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => "a 32-bit integer",
        Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => "a 64-bit integer",
        Kind::Uint32 | Kind::Fixed32 => "an unsigned 32-bit integer",
        Kind::Uint64 | Kind::Fixed64 => "an unsigned 64-bit integer",
        Kind::Message(descriptor) => {
            return format!("an object with the fields of {}", descriptor.name()).into();
        }
        Kind::Enum(values) => {
            let names = values.values().map(|value| value.name().to_owned());
            return format!("one of {}", names.collect::<Vec<_>>().join(", ")).into();
        }
    })
}

/// Encodes a scalar; `None` if it is invalid for the field.
pub(super) fn encode_scalar<'t>(kind: &Kind, scalar: JsonScalar<'t>) -> Option<WireValue<'t>> {
    Some(match (kind, scalar) {
        (Kind::Bool, JsonScalar::Bool(flag)) => WireValue::Varint(flag.into()),
        (Kind::String, JsonScalar::Str(text)) => WireValue::Bytes(text.as_bytes().into()),
        (Kind::Bytes, JsonScalar::Str(text)) => {
            let bytes = if text.contains(['-', '_']) {
                URL_BASE64.decode(text)
            } else {
                BASE64.decode(text)
            };
            WireValue::Bytes(bytes.ok()?.into())
        }
        (Kind::Double, scalar) => WireValue::Fixed64(to_float(scalar)?.to_bits()),
        (Kind::Float, scalar) => {
            let number = to_float(scalar)?;
            let narrowed = number as f32;
            if number.is_finite() && !narrowed.is_finite() {
                return None;
            }
            WireValue::Fixed32(narrowed.to_bits())
        }
        (Kind::Enum(values), JsonScalar::Str(name)) => {
            let value = values.get_value_by_name(name)?.number();
            WireValue::Varint(i64::from(value).cast_unsigned())
        }
        (Kind::Int32 | Kind::Enum(_), scalar) => {
            WireValue::Varint(i64::from(to_integer::<i32>(scalar)?).cast_unsigned())
        }
        (Kind::Int64, scalar) => WireValue::Varint(to_integer::<i64>(scalar)?.cast_unsigned()),
        (Kind::Uint32, scalar) => WireValue::Varint(to_integer::<u32>(scalar)?.into()),
        (Kind::Uint64, scalar) => WireValue::Varint(to_integer(scalar)?),
        (Kind::Sint32, scalar) => WireValue::Varint(zigzag(to_integer::<i32>(scalar)?.into())),
        (Kind::Sint64, scalar) => WireValue::Varint(zigzag(to_integer(scalar)?)),
        (Kind::Fixed32, scalar) => WireValue::Fixed32(to_integer(scalar)?),
        (Kind::Sfixed32, scalar) => WireValue::Fixed32(to_integer::<i32>(scalar)?.cast_unsigned()),
        (Kind::Fixed64, scalar) => WireValue::Fixed64(to_integer(scalar)?),
        (Kind::Sfixed64, scalar) => WireValue::Fixed64(to_integer::<i64>(scalar)?.cast_unsigned()),
        (Kind::Bool | Kind::String | Kind::Bytes | Kind::Message(_), _) => return None,
    })
}

fn to_float(scalar: JsonScalar<'_>) -> Option<f64> {
    match scalar {
        JsonScalar::Float(number) => Some(number),
        JsonScalar::Integer(number) => Some(number as f64),
        JsonScalar::Str("NaN") => Some(f64::NAN),
        JsonScalar::Str("Infinity") => Some(f64::INFINITY),
        JsonScalar::Str("-Infinity") => Some(f64::NEG_INFINITY),
        JsonScalar::Str(text) => text.parse().ok().filter(|number: &f64| number.is_finite()),
        JsonScalar::Bool(_) => None,
    }
}

/// Reads an integer, which may be written as `1.0`, `1e3` or a string.
fn to_integer<T: TryFrom<i128>>(scalar: JsonScalar<'_>) -> Option<T> {
    let number = match scalar {
        JsonScalar::Integer(number) => number,
        JsonScalar::Float(number) if number.fract() == 0.0 => number as i128,
        JsonScalar::Str(text) => match text.parse() {
            Ok(number) => number,
            Err(_) => return to_integer(JsonScalar::Float(text.parse().ok()?)),
        },
        JsonScalar::Bool(_) | JsonScalar::Float(_) => return None,
    };
    T::try_from(number).ok()
}

const fn zigzag(number: i64) -> u64 {
    ((number << 1) ^ (number >> 63)).cast_unsigned()
}

const fn unzigzag(number: u64) -> i64 {
    (number >> 1).cast_signed() ^ -(number & 1).cast_signed()
}

/// Writes a value as JSON. 32-bit types use the low half of the varint, like every protobuf decoder.
pub(super) fn write(
    kind: &Kind,
    content: &WireValue<'_>,
    json: &mut BudgetedBuffer<'_>,
) -> Result<(), Error> {
    match (kind, content) {
        (Kind::Bool, WireValue::Varint(flag)) => put(json, &(*flag != 0)),
        (Kind::String, WireValue::Bytes(text)) => {
            let text = std::str::from_utf8(text).map_err(|error| Error::Malformed(error.to_string()))?;
            put(json, text)
        }
        (Kind::Bytes, WireValue::Bytes(bytes)) => {
            // Streamed, because no memory is reserved for an intermediate string.
            put(json, &format_args!("{}", Base64Display::new(bytes, &BASE64)))
        }
        (Kind::Double, WireValue::Fixed64(bits)) => float(json, f64::from_bits(*bits)),
        (Kind::Float, WireValue::Fixed32(bits)) => match f32::from_bits(*bits) {
            number if number.is_finite() => put(json, &number),
            other => float(json, other.into()),
        },
        (Kind::Enum(values), WireValue::Varint(number)) => {
            let number = *number as i32;
            match values.get_value(number) {
                Some(value) => put(json, value.name()),
                None => put(json, &number),
            }
        }
        (Kind::Int32, WireValue::Varint(number)) => put(json, &(*number as i32)),
        (Kind::Uint32, WireValue::Varint(number)) => put(json, &(*number as u32)),
        (Kind::Sint32, WireValue::Varint(number)) => put(json, &unzigzag(*number)),
        (Kind::Fixed32, WireValue::Fixed32(number)) => put(json, number),
        (Kind::Sfixed32, WireValue::Fixed32(number)) => put(json, &number.cast_signed()),
        (Kind::Int64, WireValue::Varint(number)) => put(json, &number.cast_signed().to_string()),
        (Kind::Uint64, WireValue::Varint(number)) => put(json, &number.to_string()),
        (Kind::Sint64, WireValue::Varint(number)) => put(json, &unzigzag(*number).to_string()),
        (Kind::Fixed64, WireValue::Fixed64(number)) => put(json, &number.to_string()),
        (Kind::Sfixed64, WireValue::Fixed64(number)) => put(json, &number.cast_signed().to_string()),
        (kind, content) => Err(Error::Malformed(format!(
            "{content:?} is not {}",
            describe_expected(kind)
        ))),
    }
}

/// Writes non-finite numbers as strings, because JSON has no literals for them.
fn float(json: &mut BudgetedBuffer<'_>, number: f64) -> Result<(), Error> {
    match number {
        f64::INFINITY => put(json, "Infinity"),
        f64::NEG_INFINITY => put(json, "-Infinity"),
        number if number.is_nan() => put(json, "NaN"),
        number => put(json, &number),
    }
}

fn put<T: Serialize + ?Sized>(json: &mut BudgetedBuffer<'_>, value: &T) -> Result<(), Error> {
    serde_json::to_writer(json, value).map_err(|error| {
        let source = std::io::Error::from(error).into_inner();
        let unknown = || ReserveError::from("failed to write JSON");
        Error::OutOfMemory(source.unwrap_or_else(unknown))
    })
}
