//! Converts scalar values between JSON and the wire format.

use std::borrow::Cow;
use std::fmt;

use base64::Engine as _;
use base64::alphabet::{STANDARD, URL_SAFE};
use base64::display::Base64Display;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use prost_reflect::Kind;
use serde::Serialize;

use super::paid_bytes::PaidBytes;
use super::wire::Content;
use super::{Error, Refusal};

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
pub(super) enum Given<'t> {
    Bool(bool),
    Whole(i128),
    Number(f64),
    Text(&'t str),
}

impl fmt::Display for Given<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bool(flag) => write!(f, "`{flag}`"),
            Self::Whole(number) => write!(f, "`{number}`"),
            Self::Number(number) => write!(f, "`{number}`"),
            Self::Text(text) => write!(f, "\"{}\"", quoted(text)),
        }
    }
}

/// Truncates an untrusted string for an error message.
pub(super) fn quoted(text: &str) -> Cow<'_, str> {
    match text.char_indices().nth(QUOTED_MAX) {
        Some((end, _)) => Cow::Owned(format!("{}...", &text[..end])),
        None => Cow::Borrowed(text),
    }
}

/// Describes the values that a field of this kind accepts.
pub(super) fn wanted(kind: &Kind) -> Cow<'static, str> {
    Cow::Borrowed(match kind {
        Kind::Bool => "true or false",
        Kind::String => "a string",
        Kind::Bytes => "base64-encoded bytes",
        Kind::Double | Kind::Float => "a number, \"NaN\", \"Infinity\" or \"-Infinity\"",
        Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => "a 32-bit integer",
        Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => "a 64-bit integer",
        Kind::Uint32 | Kind::Fixed32 => "an unsigned 32-bit integer",
        Kind::Uint64 | Kind::Fixed64 => "an unsigned 64-bit integer",
        Kind::Message(shape) => return format!("an object with the fields of {}", shape.name()).into(),
        Kind::Enum(values) => {
            let names = values.values().map(|value| value.name().to_owned());
            return format!("one of {}", names.collect::<Vec<_>>().join(", ")).into();
        }
    })
}

/// Encodes a scalar; `None` if it is invalid for the field.
pub(super) fn content<'t>(kind: &Kind, given: Given<'t>) -> Option<Content<'t>> {
    Some(match (kind, given) {
        (Kind::Bool, Given::Bool(flag)) => Content::Varint(flag.into()),
        (Kind::String, Given::Text(text)) => Content::Bytes(text.as_bytes().into()),
        (Kind::Bytes, Given::Text(text)) => {
            let bytes = match text.contains(['-', '_']) {
                true => URL_BASE64.decode(text),
                false => BASE64.decode(text),
            };
            Content::Bytes(bytes.ok()?.into())
        }
        (Kind::Double, given) => Content::SixtyFour(number(given)?.to_bits()),
        (Kind::Float, given) => {
            let number = number(given)?;
            let short = number as f32;
            (short.is_finite() || !number.is_finite()).then_some(Content::ThirtyTwo(short.to_bits()))?
        }
        (Kind::Enum(values), Given::Text(name)) => {
            let value = values.get_value_by_name(name)?.number();
            Content::Varint(i64::from(value).cast_unsigned())
        }
        (Kind::Int32 | Kind::Enum(_), given) => {
            Content::Varint(i64::from(whole::<i32>(given)?).cast_unsigned())
        }
        (Kind::Int64, given) => Content::Varint(whole::<i64>(given)?.cast_unsigned()),
        (Kind::Uint32, given) => Content::Varint(whole::<u32>(given)?.into()),
        (Kind::Uint64, given) => Content::Varint(whole(given)?),
        (Kind::Sint32, given) => Content::Varint(zigzag(whole::<i32>(given)?.into())),
        (Kind::Sint64, given) => Content::Varint(zigzag(whole(given)?)),
        (Kind::Fixed32, given) => Content::ThirtyTwo(whole(given)?),
        (Kind::Sfixed32, given) => Content::ThirtyTwo(whole::<i32>(given)?.cast_unsigned()),
        (Kind::Fixed64, given) => Content::SixtyFour(whole(given)?),
        (Kind::Sfixed64, given) => Content::SixtyFour(whole::<i64>(given)?.cast_unsigned()),
        (Kind::Bool | Kind::String | Kind::Bytes | Kind::Message(_), _) => return None,
    })
}

fn number(given: Given<'_>) -> Option<f64> {
    match given {
        Given::Number(number) => Some(number),
        Given::Whole(number) => Some(number as f64),
        Given::Text("NaN") => Some(f64::NAN),
        Given::Text("Infinity") => Some(f64::INFINITY),
        Given::Text("-Infinity") => Some(f64::NEG_INFINITY),
        Given::Text(text) => text.parse().ok().filter(|number: &f64| number.is_finite()),
        Given::Bool(_) => None,
    }
}

/// Reads an integer, which may be written as `1.0`, `1e3` or a string.
fn whole<T: TryFrom<i128>>(given: Given<'_>) -> Option<T> {
    let number = match given {
        Given::Whole(number) => number,
        Given::Number(number) if number.fract() == 0.0 => number as i128,
        Given::Text(text) => match text.parse() {
            Ok(number) => number,
            Err(_) => return whole(Given::Number(text.parse().ok()?)),
        },
        Given::Bool(_) | Given::Number(_) => return None,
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
pub(super) fn write(kind: &Kind, content: &Content<'_>, json: &mut PaidBytes<'_>) -> Result<(), Error> {
    match (kind, content) {
        (Kind::Bool, Content::Varint(flag)) => put(json, &(*flag != 0)),
        (Kind::String, Content::Bytes(text)) => {
            let text = std::str::from_utf8(text).map_err(|error| Error::Unreadable(error.to_string()))?;
            put(json, text)
        }
        (Kind::Bytes, Content::Bytes(bytes)) => {
            // Streamed, because no memory is reserved for an intermediate string.
            put(json, &format_args!("{}", Base64Display::new(bytes, &BASE64)))
        }
        (Kind::Double, Content::SixtyFour(bits)) => float(json, f64::from_bits(*bits)),
        (Kind::Float, Content::ThirtyTwo(bits)) => match f32::from_bits(*bits) {
            number if number.is_finite() => put(json, &number),
            other => float(json, other.into()),
        },
        (Kind::Enum(values), Content::Varint(number)) => {
            let number = *number as i32;
            match values.get_value(number) {
                Some(value) => put(json, value.name()),
                None => put(json, &number),
            }
        }
        (Kind::Int32, Content::Varint(number)) => put(json, &(*number as i32)),
        (Kind::Uint32, Content::Varint(number)) => put(json, &(*number as u32)),
        (Kind::Sint32, Content::Varint(number)) => put(json, &unzigzag(*number)),
        (Kind::Fixed32, Content::ThirtyTwo(number)) => put(json, number),
        (Kind::Sfixed32, Content::ThirtyTwo(number)) => put(json, &number.cast_signed()),
        (Kind::Int64, Content::Varint(number)) => put(json, &number.cast_signed().to_string()),
        (Kind::Uint64, Content::Varint(number)) => put(json, &number.to_string()),
        (Kind::Sint64, Content::Varint(number)) => put(json, &unzigzag(*number).to_string()),
        (Kind::Fixed64, Content::SixtyFour(number)) => put(json, &number.to_string()),
        (Kind::Sfixed64, Content::SixtyFour(number)) => put(json, &number.cast_signed().to_string()),
        (kind, content) => Err(Error::Unreadable(format!("{content:?} is not {}", wanted(kind)))),
    }
}

/// Writes non-finite numbers as strings, because JSON has no literals for them.
fn float(json: &mut PaidBytes<'_>, number: f64) -> Result<(), Error> {
    match number {
        f64::INFINITY => put(json, "Infinity"),
        f64::NEG_INFINITY => put(json, "-Infinity"),
        number if number.is_nan() => put(json, "NaN"),
        number => put(json, &number),
    }
}

fn put<T: Serialize + ?Sized>(json: &mut PaidBytes<'_>, value: &T) -> Result<(), Error> {
    serde_json::to_writer(json, value).map_err(|error| {
        let refused = std::io::Error::from(error).into_inner();
        let unknown = || Refusal::from("failed to write JSON");
        Error::Refused(refused.unwrap_or_else(unknown))
    })
}
