//! Bytes, lists and vectors.
//!
//! In text files, bytes are base64 or PostgreSQL-style hex after `\x`. Lists and vectors are JSON arrays.

use arrow_array::Array;
use arrow_array::cast::AsArray;
use arrow_array::types::Float32Type;
use arrow_buffer::OffsetBuffer;
use arrow_cast::cast;
use arrow_schema::ArrowError;
use arrow_schema::DataType as ArrowType;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use covey_state::value::list::List;
use covey_state::value::vector::Vector;
use covey_state::{DataType, Value};
use serde_json::Value as Json;

use super::array::{Cell, CellError, read};
use super::cell;

/// Parses a bytes value.
pub(super) fn parse_bytes(text: &str) -> Result<Value, String> {
    let decoded = match text.strip_prefix("\\x") {
        Some(digits) => decode_hex(digits),
        None => BASE64_STANDARD.decode(text.trim()).ok(),
    };
    let decoded = decoded.map(|bytes| Value::Bytes(bytes.into()));
    decoded.ok_or_else(|| "is neither base64 nor hexadecimal after \\x; write it as one of them".to_owned())
}

/// Bytes in base64.
pub(super) fn format_bytes(bytes: &[u8]) -> String {
    BASE64_STANDARD.encode(bytes)
}

fn decode_hex(digits: &str) -> Option<Vec<u8>> {
    let (pairs, rest) = digits.as_bytes().as_chunks::<2>();
    let digit = |digit: u8| {
        char::from(digit)
            .to_digit(16)
            .and_then(|digit| u8::try_from(digit).ok())
    };
    let byte = |[high, low]: &[u8; 2]| Some(digit(*high)? << 4 | digit(*low)?);
    pairs
        .iter()
        .map(byte)
        .collect::<Option<_>>()
        .filter(|_| rest.is_empty())
}

/// Parses a list or vector.
pub(super) fn parse(text: &str, target: DataType) -> Result<Value, String> {
    match serde_json::from_str(text) {
        Ok(Json::Array(items)) => from_json(&items, Some(target)),
        _ => Err(cell::format_error(
            text,
            &format!("is not a {target}; write it as [1, 2]"),
        )),
    }
}

/// Builds a list or vector from JSON items.
pub(super) fn from_json(items: &[Json], target: Option<DataType>) -> Result<Value, String> {
    let element = match target {
        Some(DataType::List(element)) => element.data_type(),
        _ => DataType::Float32,
    };
    let values = items
        .iter()
        .map(|item| cell::value_from_json(item, Some(element)));
    let made = build(&values.collect::<Result<Vec<_>, _>>()?, target.unwrap_or(element));
    made.map_err(|reason| cell::format_error(&Json::from(items).to_string(), &reason))
}

/// Builds a list or vector from values that have its element type or are null.
fn build(values: &[Value], target: DataType) -> Result<Value, String> {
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

/// Whether an Arrow type holds lists that can be read as a list or a vector.
pub(super) fn is_readable_as(arrow: &ArrowType, target: DataType) -> bool {
    let is_list = matches!(
        arrow,
        ArrowType::List(_) | ArrowType::LargeList(_) | ArrowType::FixedSizeList(..)
    );
    is_list && matches!(target, DataType::Vector(_) | DataType::List(_))
}

/// The rows of an Arrow array of lists.
pub(super) fn from_array(array: &dyn Array, target: DataType) -> Result<Vec<Cell>, ArrowError> {
    let (ArrowType::List(field) | ArrowType::LargeList(field) | ArrowType::FixedSizeList(field, _)) =
        array.data_type()
    else {
        return Err(ArrowError::CastError(format!(
            "{} is not a list type",
            array.data_type()
        )));
    };
    let lists = cast(array, &ArrowType::List(field.clone()))?;
    let lists = lists.as_list::<i32>();
    let cell_error = |reason: String| {
        let text = "(list)".to_owned();
        CellError {
            reason: cell::format_error(&text, &reason),
            text,
        }
    };
    let rows = ranges(lists.offsets());
    // Fast path for embeddings: read the floats directly from the buffer.
    if let (DataType::Vector(dimension), ArrowType::Float32) = (target, field.data_type()) {
        let numbers = lists.values().as_primitive::<Float32Type>();
        let row = |(row, range): (usize, std::ops::Range<usize>)| {
            let numbers = numbers.slice(range.start, range.len());
            let is_complete = numbers.null_count() == 0 && numbers.len() == usize::from(dimension);
            let vector = Vector::new(numbers.values()).filter(|_| is_complete);
            match vector {
                _ if lists.is_null(row) => Ok(Value::Null),
                Some(vector) => Ok(Value::Vector(vector)),
                None => Err(cell_error(format!(
                    "has {} values or a non-finite number, but the column is {target}",
                    numbers.len()
                ))),
            }
        };
        return Ok(rows.enumerate().map(row).collect());
    }
    let element = match target {
        DataType::List(element) => element.data_type(),
        _ => DataType::Float32,
    };
    // A slice of lists shares the items of the whole array.
    let first = ranges(lists.offsets()).next().map_or(0, |range| range.start);
    let end = ranges(lists.offsets()).last().map_or(0, |range| range.end);
    let items = read(&lists.values().slice(first, end - first), Some(element))?;
    let row = |(row, range): (usize, std::ops::Range<usize>)| {
        if lists.is_null(row) {
            return Ok(Value::Null);
        }
        let values = items[range.start - first..range.end - first]
            .iter()
            .cloned()
            .collect::<Result<Vec<_>, _>>()?;
        build(&values, target).map_err(cell_error)
    };
    Ok(rows.enumerate().map(row).collect())
}

fn ranges(offsets: &OffsetBuffer<i32>) -> impl Iterator<Item = std::ops::Range<usize>> + '_ {
    let index = |offset: i32| usize::try_from(offset).unwrap_or(0);
    offsets.windows(2).map(move |ends| index(ends[0])..index(ends[1]))
}
