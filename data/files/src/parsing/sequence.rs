//! Bytes, lists and vectors.
//!
//! In text files, bytes are base64 or PostgreSQL-style hex after `\x`. Lists and vectors are JSON arrays.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use covey_values::value::list::List;
use covey_values::value::vector::Vector;
use covey_values::{DataType, Value};
use serde_json::Value as Json;

use crate::parsing::cell_parser::ColumnParser;
use crate::parsing::{cell, json_text, number};

pub(crate) fn parse_bytes(text: &str) -> Result<Value, String> {
    let decoded = match text.strip_prefix("\\x") {
        Some(digits) => decode_hex(digits),
        None => BASE64_STANDARD.decode(text.trim()).ok(),
    };
    let decoded = decoded.map(|bytes| Value::Bytes(bytes.into()));
    decoded.ok_or_else(|| "is neither base64 nor hexadecimal after \\x; write it as one of them".to_owned())
}

/// Bytes in base64.
pub(crate) fn format_bytes(bytes: &[u8]) -> String {
    BASE64_STANDARD.encode(bytes)
}

fn decode_hex(digits: &str) -> Option<Vec<u8>> {
    let (pairs, rest) = digits.as_bytes().as_chunks::<2>();
    if !rest.is_empty() {
        return None;
    }
    let digit = |digit: u8| {
        char::from(digit)
            .to_digit(16)
            .and_then(|digit| u8::try_from(digit).ok())
    };
    let byte = |[high, low]: &[u8; 2]| Some(digit(*high)? << 4 | digit(*low)?);
    pairs.iter().map(byte).collect()
}

/// Parses a list or vector.
pub(crate) fn parse(text: &str, target: DataType, parser: &mut ColumnParser<'_>) -> Result<Value, String> {
    let malformed = || cell::format_error(text, &format!("is not a {target}; write it as [1, 2]"));
    let items = json_text::items(text).ok_or_else(malformed)?;
    let element = item_type(Some(target));
    let mut values = Vec::with_capacity(items.len());
    for item in items {
        values.push(if is_read_from_digits(item, element) {
            parser.number(item, Some(element))?
        } else {
            let json = serde_json::from_str(item).map_err(|_| malformed())?;
            cell::from_json(&json, Some(element), parser)?
        });
    }
    build(&values, target).map_err(|reason| cell::format_error(text, &reason))
}

/// Whether an item is a number that converts from its own digits, because a float may change it.
fn is_read_from_digits(item: &str, element: DataType) -> bool {
    let is_number = item.starts_with(|first: char| first == '-' || first.is_ascii_digit());
    is_number
        && match element {
            DataType::Int32 | DataType::Int64 | DataType::Float32 | DataType::Float64 => true,
            // The text of a time has no exponent.
            DataType::Timestamp | DataType::Date => !item.contains(['e', 'E']),
            // Other numbers keep the spelling of a JSON value, such as `1.5` for `1.50`.
            _ => number::is_changed_by_float(item),
        }
}

/// Builds a list or vector from JSON items.
pub(crate) fn from_json(
    items: &[Json],
    target: Option<DataType>,
    parser: &mut ColumnParser<'_>,
) -> Result<Value, String> {
    let element = item_type(target);
    let values = items
        .iter()
        .map(|item| cell::from_json(item, Some(element), parser));
    let made = build(&values.collect::<Result<Vec<_>, _>>()?, target.unwrap_or(element));
    made.map_err(|reason| cell::format_error(&Json::from(items).to_string(), &reason))
}

/// The type of the items of a list or vector.
pub(crate) fn item_type(target: Option<DataType>) -> DataType {
    match target {
        Some(DataType::List(element)) => element.data_type(),
        _ => DataType::Float32,
    }
}

/// Builds a list or vector from values that have its element type or are null.
pub(crate) fn build(values: &[Value], target: DataType) -> Result<Value, String> {
    let count = values.len();
    if values.iter().any(Value::is_null) {
        return Err(format!("contains a null among {count} values; remove it"));
    }
    let value = match target {
        DataType::List(element) => List::new(element, values).map(Value::List),
        _ => {
            let numbers = values.iter().filter_map(Value::as_number);
            #[allow(clippy::cast_possible_truncation, reason = "they are float32 already")]
            let numbers: Vec<f32> = numbers.map(|number| number as f32).collect();
            Vector::new(&numbers).map(Value::Vector)
        }
    };
    value
        .filter(|value| value.data_type() == Some(target))
        .ok_or_else(|| format!("has {count} numbers, but the column is {target}"))
}
