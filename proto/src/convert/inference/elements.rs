//! Decodes tensor elements from each supported encoding.
//!
//! NaN means a missing value, because the protocol has no null. Infinities are rejected, as everywhere in Covey.

use covey_state::Value;

use super::datatype::Datatype;
use super::error::{InferError, Input};
use crate::inference::InferTensorContents;

/// Size of a string's length prefix.
const LENGTH_BYTES: usize = 4;

/// Why an element is rejected.
type Reason = String;

/// Decodes raw bytes. Checks their length against `count` before reading them.
pub(super) fn decode_raw(
    input: &Input,
    datatype: Datatype,
    bytes: &[u8],
    count: usize,
) -> Result<Vec<Value>, InferError> {
    let Some(size) = datatype.size() else {
        return decode_strings(input, bytes, count);
    };
    let expected = count.saturating_mul(size);
    if bytes.len() != expected {
        return Err(InferError::Size {
            input: input.clone(),
            unit: "byte size",
            expected,
            actual: bytes.len(),
        });
    }
    let values = match datatype {
        Datatype::Bool => decode_fixed_width(bytes, |[byte]| Ok(Value::Bool(byte != 0))),
        Datatype::Uint8 => decode_fixed_width(bytes, |[byte]| Ok(Value::Int64(byte.into()))),
        Datatype::Uint16 => {
            decode_fixed_width(bytes, |bytes| Ok(Value::Int64(u16::from_le_bytes(bytes).into())))
        }
        Datatype::Uint32 => {
            decode_fixed_width(bytes, |bytes| Ok(Value::Int64(u32::from_le_bytes(bytes).into())))
        }
        Datatype::Uint64 => decode_fixed_width(bytes, |bytes| unsigned(u64::from_le_bytes(bytes))),
        Datatype::Int8 => {
            decode_fixed_width(bytes, |bytes| Ok(Value::Int64(i8::from_le_bytes(bytes).into())))
        }
        Datatype::Int16 => {
            decode_fixed_width(bytes, |bytes| Ok(Value::Int64(i16::from_le_bytes(bytes).into())))
        }
        Datatype::Int32 => {
            decode_fixed_width(bytes, |bytes| Ok(Value::Int64(i32::from_le_bytes(bytes).into())))
        }
        Datatype::Int64 => decode_fixed_width(bytes, |bytes| Ok(Value::Int64(i64::from_le_bytes(bytes)))),
        Datatype::Fp16 => decode_fixed_width(bytes, |bytes| number(decode_f16(u16::from_le_bytes(bytes)))),
        Datatype::Bf16 => decode_fixed_width(bytes, |[low, high]| {
            number(f32::from_le_bytes([0, 0, low, high]).into())
        }),
        Datatype::Fp32 => decode_fixed_width(bytes, |bytes| number(f32::from_le_bytes(bytes).into())),
        Datatype::Fp64 => decode_fixed_width(bytes, |bytes| number(f64::from_le_bytes(bytes))),
        Datatype::Bytes => Ok(Vec::new()),
    };
    values.map_err(|at| element_error(input, at))
}

/// Decodes the typed contents field.
pub(super) fn decode_typed(
    input: &Input,
    datatype: Datatype,
    contents: InferTensorContents,
) -> Result<Vec<Value>, InferError> {
    let InferTensorContents {
        bool_contents: flags,
        int_contents: ints,
        int64_contents: longs,
        uint_contents: uints,
        uint64_contents: ulongs,
        fp32_contents: floats,
        fp64_contents: doubles,
        bytes_contents: strings,
    } = contents;
    let fields = [
        (flags.len(), "BOOL", &[Datatype::Bool][..]),
        (
            ints.len(),
            "INT32",
            &[Datatype::Int8, Datatype::Int16, Datatype::Int32],
        ),
        (longs.len(), "INT64", &[Datatype::Int64]),
        (
            uints.len(),
            "UINT32",
            &[Datatype::Uint8, Datatype::Uint16, Datatype::Uint32],
        ),
        (ulongs.len(), "UINT64", &[Datatype::Uint64]),
        (floats.len(), "FP32", &[Datatype::Fp32]),
        (doubles.len(), "FP64", &[Datatype::Fp64]),
        (strings.len(), "BYTES", &[Datatype::Bytes]),
    ];
    for (length, found, compatible) in fields {
        if length > 0 && !compatible.contains(&datatype) {
            return Err(InferError::Contents {
                input: input.clone(),
                found,
                expected: datatype,
            });
        }
    }
    let values = match datatype {
        Datatype::Bool => convert_all(flags, |flag| Ok(Value::Bool(flag))),
        Datatype::Int8 | Datatype::Int16 | Datatype::Int32 => {
            convert_all(ints, |number| Ok(Value::Int64(number.into())))
        }
        Datatype::Int64 => convert_all(longs, |number| Ok(Value::Int64(number))),
        Datatype::Uint8 | Datatype::Uint16 | Datatype::Uint32 => {
            convert_all(uints, |number| Ok(Value::Int64(number.into())))
        }
        Datatype::Uint64 => convert_all(ulongs, unsigned),
        Datatype::Fp32 => convert_all(floats, |float| number(float.into())),
        Datatype::Fp64 => convert_all(doubles, number),
        Datatype::Bytes => convert_all(strings, |bytes| text(&bytes)),
        // These have no field.
        Datatype::Fp16 | Datatype::Bf16 => Ok(Vec::new()),
    };
    values.map_err(|at| element_error(input, at))
}

/// Decodes JSON elements, where null also means a missing value.
pub(super) fn decode_json(
    input: &Input,
    datatype: Datatype,
    values: Vec<Value>,
) -> Result<Vec<Value>, InferError> {
    if let Datatype::Fp16 | Datatype::Bf16 = datatype {
        let input = input.name.clone();
        return Err(InferError::NotInJson { input, datatype });
    }
    let coerce = |value| match (datatype, value) {
        (_, Value::Null) => Ok(Value::Null),
        (Datatype::Bool, Value::Int64(number @ (0 | 1))) => Ok(Value::Bool(number == 1)),
        (Datatype::Bool, value @ Value::Bool(_)) | (Datatype::Bytes, value @ Value::String(_)) => Ok(value),
        #[allow(clippy::cast_precision_loss, reason = "the client declared a float type")]
        (Datatype::Fp32 | Datatype::Fp64, Value::Int64(number)) => rounded(datatype, number as f64),
        (Datatype::Fp32 | Datatype::Fp64, Value::Float64(float)) => rounded(datatype, float),
        (Datatype::Bool | Datatype::Bytes | Datatype::Fp32 | Datatype::Fp64, value) => {
            Err(format!("is {value}, which is not a valid {datatype}"))
        }
        (_, value @ Value::Int64(_)) => Ok(value),
        (_, value) => Err(format!("is {value}, which is not a valid {datatype}")),
    };
    convert_all(values, coerce).map_err(|at| element_error(input, at))
}

/// Rounds to the precision of `datatype`, to match the binary encoding.
fn rounded(datatype: Datatype, float: f64) -> Result<Value, Reason> {
    match datatype {
        #[allow(clippy::cast_possible_truncation, reason = "the client has declared FP32")]
        Datatype::Fp32 => number(f64::from(float as f32)),
        _ => number(float),
    }
}

fn decode_strings(input: &Input, bytes: &[u8], count: usize) -> Result<Vec<Value>, InferError> {
    let incomplete = |expected, actual| InferError::TruncatedString {
        input: input.clone(),
        expected,
        actual,
    };
    // Each string takes at least its length prefix.
    let mut values = Vec::with_capacity(count.min(bytes.len() / LENGTH_BYTES));
    let mut rest = bytes;
    while !rest.is_empty() {
        let Some((length, following)) = rest.split_first_chunk::<LENGTH_BYTES>() else {
            return Err(incomplete(LENGTH_BYTES, rest.len()));
        };
        let length = u32::from_le_bytes(*length) as usize;
        let Some((content, following)) = following.split_at_checked(length) else {
            return Err(incomplete(length, following.len()));
        };
        let value = text(content).map_err(|reason| element_error(input, (values.len(), reason)))?;
        values.push(value);
        rest = following;
    }
    Ok(values)
}

/// Reads elements of `N` bytes. An error has the position of the element.
fn decode_fixed_width<const N: usize>(
    bytes: &[u8],
    read: impl Fn([u8; N]) -> Result<Value, Reason>,
) -> Result<Vec<Value>, (usize, Reason)> {
    let (elements, _) = bytes.as_chunks::<N>();
    let read = |(position, element): (usize, &[u8; N])| read(*element).map_err(|reason| (position, reason));
    elements.iter().enumerate().map(read).collect()
}

/// Converts each element. An error has the position of the element.
fn convert_all<T>(
    elements: Vec<T>,
    convert: impl Fn(T) -> Result<Value, Reason>,
) -> Result<Vec<Value>, (usize, Reason)> {
    let convert = |(position, element)| convert(element).map_err(|reason| (position, reason));
    elements.into_iter().enumerate().map(convert).collect()
}

fn element_error(input: &Input, (position, reason): (usize, Reason)) -> InferError {
    InferError::Element {
        input: input.clone(),
        position,
        reason,
    }
}

fn number(float: f64) -> Result<Value, Reason> {
    match float {
        missing if missing.is_nan() => Ok(Value::Null),
        infinite if infinite.is_infinite() => Err("is infinite; a missing value is NaN".to_owned()),
        finite => Ok(Value::Float64(finite)),
    }
}

fn unsigned(number: u64) -> Result<Value, Reason> {
    i64::try_from(number)
        .map(Value::Int64)
        .map_err(|_| format!("is {number}, more than {}", i64::MAX))
}

fn text(bytes: &[u8]) -> Result<Value, Reason> {
    std::str::from_utf8(bytes)
        .map(|text| Value::String(text.to_owned()))
        .map_err(|_| "is not valid UTF-8".to_owned())
}

/// Decodes an IEEE 754 half-precision float: 1 sign, 5 exponent and 10 fraction bits.
fn decode_f16(bits: u16) -> f64 {
    let exponent = i32::from(bits >> 10 & 0x1f);
    let fraction = f64::from(bits & 0x3ff) / 1024.0;
    let magnitude = match exponent {
        0 => fraction * 2f64.powi(-14),
        0x1f if fraction == 0.0 => f64::INFINITY,
        0x1f => f64::NAN,
        _ => (1.0 + fraction) * 2f64.powi(exponent - 15),
    };
    if bits >> 15 == 1 { -magnitude } else { magnitude }
}

#[cfg(test)]
mod tests;
