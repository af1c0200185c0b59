//! Conversions between Arrow arrays, such as Parquet columns, and typed values.

use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::types::{Float64Type, Int64Type, TimestampMicrosecondType, UInt64Type};
use arrow_array::{
    Array, ArrayRef, ArrowPrimitiveType, BinaryArray, BooleanArray, Date32Array, Float32Array, Float64Array,
    Int32Array, ListArray, PrimitiveArray, StringArray,
};
use arrow_buffer::{BooleanBuffer, NullBuffer, OffsetBuffer};
use arrow_cast::cast;
use arrow_cast::display::{ArrayFormatter, FormatOptions};
use arrow_schema::ArrowError;
use arrow_schema::{DataType as ArrowType, Field, FieldRef, TimeUnit};
use covey_state::value::Content;
use covey_state::value::list::Element;
use covey_state::{DataType, Timestamp, Value};
use parquet::errors::ParquetError;

use super::conventions::Conventions;
use super::encode::EncodeError;
use super::number::preserves_digits;
use super::{cell, sequence};

/// Microseconds per day.
const MICROS_PER_DAY: i64 = 86_400_000_000;
/// The time zone of every timestamp that is written.
const UTC: &str = "UTC";

/// The text of a binary value that is not valid UTF-8.
pub(crate) const NOT_TEXT: &str = "(bytes)";

/// A value that could not be read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CellError {
    /// The value as a string.
    pub text: String,
    /// The error message, with the value and a hint.
    pub reason: String,
}

/// A value, or why it could not be read.
pub type Cell = Result<Value, CellError>;

/// Maps an Arrow type to a Covey type, if there is one.
pub fn infer_type(arrow: &ArrowType) -> Option<DataType> {
    match arrow {
        ArrowType::Boolean => Some(DataType::Bool),
        integer if integer.is_integer() => Some(DataType::Int64),
        float if float.is_floating() => Some(DataType::Float64),
        decimal if decimal.is_decimal() => Some(if has_decimals(decimal) {
            DataType::Float64
        } else {
            DataType::Int64
        }),
        // Some writers store strings as binary columns without a UTF-8 annotation.
        text if is_text(text) || is_binary(text) => Some(DataType::String),
        ArrowType::Null => Some(DataType::String),
        ArrowType::Dictionary(_, values) => infer_type(values),
        ArrowType::Timestamp(..) | ArrowType::Date32 | ArrowType::Date64 => Some(DataType::Timestamp),
        _ => None,
    }
}

/// The Arrow type used to write a column.
pub fn arrow_type(data_type: DataType) -> ArrowType {
    match data_type {
        DataType::Bool => ArrowType::Boolean,
        DataType::Int64 => ArrowType::Int64,
        DataType::Float64 => ArrowType::Float64,
        DataType::String => ArrowType::Utf8,
        DataType::Timestamp => ArrowType::Timestamp(TimeUnit::Microsecond, Some(UTC.into())),
        DataType::Int32 => ArrowType::Int32,
        DataType::Float32 => ArrowType::Float32,
        DataType::Bytes => ArrowType::Binary,
        DataType::Date => ArrowType::Date32,
        // Parquet has no fixed-length lists.
        DataType::Vector(_) => ArrowType::List(item_field(DataType::Float32)),
        DataType::List(element) => ArrowType::List(item_field(element.data_type())),
    }
}

/// The item field of a list.
fn item_field(data_type: DataType) -> FieldRef {
    Arc::new(Field::new_list_field(arrow_type(data_type), false))
}

/// The inverse of [`arrow_type`]. A vector maps back to a list of floats.
pub fn written_type(arrow: &ArrowType) -> Option<DataType> {
    let scalar = |arrow: &ArrowType| {
        let mut types = DataType::SCALARS.into_iter();
        types.find(|data_type| arrow_type(*data_type) == *arrow)
    };
    match arrow {
        ArrowType::List(items) => scalar(items.data_type())
            .and_then(Element::new)
            .map(DataType::List),
        other => scalar(other),
    }
}

/// The values of a column as an Arrow array of its [`arrow_type`]; `name` is for the error.
pub fn arrow_array(name: &str, data_type: DataType, values: &[Value]) -> Result<ArrayRef, EncodeError> {
    let is_mismatch = |value: &&Value| value.data_type().is_some_and(|found| found != data_type);
    if let Some(other) = values.iter().find(is_mismatch) {
        return Err(EncodeError::Type {
            column: name.to_owned(),
            data_type,
            found: other.to_string(),
        });
    }
    Ok(match data_type {
        DataType::Bool => Arc::new(map_bits(values, |bits| bits != 0).collect::<BooleanArray>()),
        DataType::Int64 => Arc::new(numbers::<Int64Type>(values, u64::cast_signed)),
        DataType::Float64 => Arc::new(numbers::<Float64Type>(values, f64::from_bits)),
        DataType::String => {
            let strings = values.iter().map(|value| match value.content() {
                Content::Text(text) => Some(text),
                Content::Null | Content::Bits(_) | Content::Bytes(_) => None,
            });
            Arc::new(strings.collect::<StringArray>())
        }
        DataType::Bytes => {
            let bytes = values.iter().map(|value| match value.content() {
                Content::Bytes(bytes) => Some(bytes),
                Content::Null | Content::Bits(_) | Content::Text(_) => None,
            });
            Arc::new(bytes.collect::<BinaryArray>())
        }
        DataType::Int32 => Arc::new(map_bits(values, low_i32).collect::<Int32Array>()),
        DataType::Date => Arc::new(map_bits(values, low_i32).collect::<Date32Array>()),
        DataType::Float32 => {
            let numbers = map_bits(values, |bits| f32::from_bits(low_i32(bits).cast_unsigned()));
            Arc::new(numbers.collect::<Float32Array>())
        }
        DataType::Vector(_) => list_array(name, DataType::Float32, values)?,
        DataType::List(element) => list_array(name, element.data_type(), values)?,
        DataType::Timestamp => {
            let times = numbers::<TimestampMicrosecondType>(values, u64::cast_signed);
            Arc::new(times.with_timezone(UTC))
        }
    })
}

/// Extracts the low 32 bits, where 32-bit values are stored.
#[allow(clippy::cast_possible_truncation, reason = "the upper half is empty")]
const fn low_i32(bits: u64) -> i32 {
    (bits as u32).cast_signed()
}

/// Builds an array of lists or vectors with item type `item_type`.
fn list_array(name: &str, item_type: DataType, values: &[Value]) -> Result<ArrayRef, EncodeError> {
    let (mut flattened, mut lengths) = (Vec::new(), Vec::with_capacity(values.len()));
    for value in values {
        let before = flattened.len();
        match value {
            Value::Vector(vector) => flattened.extend(vector.numbers().map(Value::Float32)),
            Value::List(list) => flattened.extend(list.values()),
            _ => {}
        }
        lengths.push(flattened.len() - before);
    }
    let present = NullBuffer::from_iter(values.iter().map(|value| !value.is_null()));
    let (offsets, flattened) = (
        OffsetBuffer::from_lengths(lengths),
        arrow_array(name, item_type, &flattened)?,
    );
    let lists = ListArray::try_new(item_field(item_type), offsets, flattened, Some(present));
    Ok(Arc::new(lists.map_err(ParquetError::from)?))
}

/// The values of an [`arrow_array()`] as a model reads them; see [`Value::as_input`].
pub fn inputs(array: &dyn Array) -> Result<Float64Array, ArrowError> {
    let numbers = match array.data_type() {
        ArrowType::Date32 => &cast(array, &ArrowType::Int32)?,
        _ => array,
    };
    let numbers = cast(numbers, &ArrowType::Float64)?;
    Ok(numbers.as_primitive::<Float64Type>().clone())
}

/// The values of a numeric column.
fn numbers<T: ArrowPrimitiveType>(values: &[Value], read: impl Fn(u64) -> T::Native) -> PrimitiveArray<T> {
    let numbers: Vec<T::Native> = map_bits(values, read).map(Option::unwrap_or_default).collect();
    let present = || BooleanBuffer::collect_bool(values.len(), |row| !values[row].is_null());
    let nulls = values
        .iter()
        .any(Value::is_null)
        .then(|| NullBuffer::new(present()));
    PrimitiveArray::new(numbers.into(), nulls)
}

fn map_bits<T>(values: &[Value], read: impl Fn(u64) -> T) -> impl Iterator<Item = Option<T>> {
    values.iter().map(move |value| match value.content() {
        Content::Bits(bits) => Some(read(bits)),
        Content::Null | Content::Text(_) | Content::Bytes(_) => None,
    })
}

fn has_decimals(decimal: &ArrowType) -> bool {
    decimals(decimal) > 0
}

/// The scale of a decimal type.
fn decimals(decimal: &ArrowType) -> usize {
    match decimal {
        ArrowType::Decimal32(_, scale)
        | ArrowType::Decimal64(_, scale)
        | ArrowType::Decimal128(_, scale)
        | ArrowType::Decimal256(_, scale) => usize::try_from(*scale).unwrap_or(0),
        _ => 0,
    }
}

/// Whether values of an Arrow type can be read as this type.
pub(crate) fn is_readable_as(arrow: &ArrowType, target: DataType) -> bool {
    infer_type(arrow).is_some()
        || sequence::is_readable_as(arrow, target)
        || matches!((arrow, target), (ArrowType::FixedSizeBinary(_), DataType::Bytes))
}

/// Whether an Arrow type holds strings.
pub(crate) fn is_text(arrow: &ArrowType) -> bool {
    matches!(
        arrow,
        ArrowType::Utf8 | ArrowType::LargeUtf8 | ArrowType::Utf8View
    )
}

/// Whether an Arrow type holds byte strings of any length.
pub(crate) fn is_binary(arrow: &ArrowType) -> bool {
    matches!(
        arrow,
        ArrowType::Binary | ArrowType::LargeBinary | ArrowType::BinaryView
    )
}

/// Reads a column as `target`. If it is `None`, values keep their type from the file, and those that fit no type become strings.
pub fn cells(array: &dyn Array, target: Option<DataType>) -> Result<Vec<Cell>, ArrowError> {
    let cells = read(array, target)?;
    let as_text = |cell: Cell| cell.or_else(|error| Ok(Value::String(error.text)));
    Ok(match target {
        Some(_) => cells,
        None => cells.into_iter().map(as_text).collect(),
    })
}

/// Appends a column without nulls that needs no conversion to `target`, as [`cells`] would read it. Returns whether it is one.
pub(crate) fn append_unconverted(
    array: &dyn Array,
    target: Option<DataType>,
    values: &mut Vec<Value>,
) -> bool {
    match (array.data_type(), target) {
        _ if array.null_count() > 0 => return false,
        (ArrowType::Boolean, Some(DataType::Bool)) => {
            values.extend(array.as_boolean().values().iter().map(Value::Bool))
        }
        (ArrowType::Int64, Some(DataType::Int64)) => {
            values.extend(
                array
                    .as_primitive::<Int64Type>()
                    .values()
                    .iter()
                    .copied()
                    .map(Value::Int64),
            );
        }
        (ArrowType::Float64, Some(DataType::Float64)) => {
            let numbers = array.as_primitive::<Float64Type>().values();
            if !numbers.iter().all(|number| number.is_finite()) {
                return false;
            }
            values.extend(numbers.iter().copied().map(Value::Float64));
        }
        (ArrowType::Timestamp(TimeUnit::Microsecond, _), Some(DataType::Timestamp)) => {
            let times = array.as_primitive::<TimestampMicrosecondType>().values().iter();
            values.extend(times.map(|micros| Value::Timestamp(Timestamp::from_micros(*micros))));
        }
        _ => return false,
    }
    true
}

/// Like [`cells`], but returns an error for each value that fits no type.
pub(crate) fn read(array: &dyn Array, target: Option<DataType>) -> Result<Vec<Cell>, ArrowError> {
    if let Some(target) = target.filter(|target| sequence::is_readable_as(array.data_type(), *target)) {
        return sequence::from_array(array, target);
    }
    let typed = |value| typed(value, target);
    Ok(match array.data_type() {
        ArrowType::Null => vec![Ok(Value::Null); array.len()],
        ArrowType::Dictionary(_, values) => return read(&cast(array, values)?, target),
        ArrowType::Boolean => map_non_null(array.as_boolean().iter(), |flag| typed(Value::Bool(flag))),
        ArrowType::UInt64 => {
            map_non_null(
                array.as_primitive::<UInt64Type>().iter(),
                |number| match i64::try_from(number) {
                    Ok(number) => typed(Value::Int64(number)),
                    Err(_) => parse_cell(number.to_string(), target.or(Some(DataType::Int64))),
                },
            )
        }
        kind if kind.is_integer() => {
            let array = cast(array, &ArrowType::Int64)?;
            map_non_null(array.as_primitive::<Int64Type>().iter(), |number| {
                typed(Value::Int64(number))
            })
        }
        kind if kind.is_floating() => {
            let array = cast(array, &ArrowType::Float64)?;
            map_non_null(array.as_primitive::<Float64Type>().iter(), |number| {
                typed(Value::Float64(number))
            })
        }
        kind if kind.is_decimal() => return decimal_cells(array, target),
        kind if is_text(kind) => {
            let array = cast(array, &ArrowType::Utf8View)?;
            map_non_null(array.as_string_view().iter(), |text| {
                typed(Value::String(text.to_owned()))
            })
        }
        kind if target == Some(DataType::Bytes)
            && (is_binary(kind) || matches!(kind, ArrowType::FixedSizeBinary(_))) =>
        {
            let array = cast(array, &ArrowType::Binary)?;
            map_non_null(array.as_binary::<i32>().iter(), |bytes| {
                Ok(Value::Bytes(bytes.into()))
            })
        }
        kind if is_binary(kind) => {
            let array = cast(array, &ArrowType::BinaryView)?;
            map_non_null(array.as_binary_view().iter(), |bytes| {
                match std::str::from_utf8(bytes) {
                    Ok(text) => typed(Value::String(text.to_owned())),
                    Err(_) => Err(CellError {
                        text: NOT_TEXT.to_owned(),
                        reason: "is not valid UTF-8; write it as text".to_owned(),
                    }),
                }
            })
        }
        ArrowType::Timestamp(..) | ArrowType::Date32 | ArrowType::Date64 => timestamp_cells(array)?
            .into_iter()
            .map(|cell| cell.and_then(&typed))
            .collect(),
        other => return Err(ArrowError::CastError(format!("unsupported type {other}"))),
    })
}

/// Converts a typed value from a file to `target`.
#[inline]
fn typed(value: Value, target: Option<DataType>) -> Cell {
    // Most values have the wanted type already and need no conversion.
    match value {
        Value::Float64(number) if !number.is_finite() => Ok(Value::Null),
        value if target.is_some() && value.data_type() == target => Ok(value),
        value => convert_cell(&value, target),
    }
}

fn convert_cell(value: &Value, target: Option<DataType>) -> Cell {
    cell::convert(value.clone(), target).map_err(|reason| CellError {
        text: cell::format_value(value),
        reason,
    })
}

fn parse_cell(text: String, target: Option<DataType>) -> Cell {
    cell::parse_with(&text, target, Conventions::CANONICAL).map_err(|reason| CellError { text, reason })
}

/// Reads decimals, converting to floats only if no digits are lost.
fn decimal_cells(array: &dyn Array, target: Option<DataType>) -> Result<Vec<Cell>, ArrowError> {
    let (kind, options) = (array.data_type(), FormatOptions::default());
    let target = target.or(infer_type(kind));
    let formatter = ArrayFormatter::try_new(array, &options)?;
    let text = |row: usize| (!array.is_null(row)).then(|| formatter.value(row).to_string());
    let exact = |text: String| match parse_cell(text.clone(), target)? {
        value @ (Value::Float64(_) | Value::Float32(_))
            if !preserves_digits(&text, value.as_number().unwrap_or(f64::NAN), decimals(kind)) =>
        {
            let float_type = value.data_type().unwrap_or(DataType::Float64);
            let reason = format!("has more digits than {float_type} can hold; declare the column as string");
            Err(CellError {
                reason: cell::format_error(&text, &reason),
                text,
            })
        }
        value => Ok(value),
    };
    Ok(map_non_null((0..array.len()).map(text), exact))
}

fn map_non_null<T>(cells: impl Iterator<Item = Option<T>>, read: impl Fn(T) -> Cell) -> Vec<Cell> {
    cells.map(|cell| cell.map_or(Ok(Value::Null), &read)).collect()
}

/// Reads times and dates as timestamps. Values that overflow microseconds are rejected, never wrapped.
fn timestamp_cells(array: &dyn Array) -> Result<Vec<Cell>, ArrowError> {
    // Dates count 32-bit days or milliseconds. A timestamp without a zone is taken as UTC, so the zone does not matter.
    let (counts, unit): (ArrayRef, fn(i64) -> Option<i64>) = match array.data_type() {
        ArrowType::Date32 => (
            cast(&cast(array, &ArrowType::Int32)?, &ArrowType::Int64)?,
            |days| days.checked_mul(MICROS_PER_DAY),
        ),
        ArrowType::Timestamp(TimeUnit::Second, _) => (cast(array, &ArrowType::Int64)?, |count| {
            count.checked_mul(1_000_000)
        }),
        ArrowType::Timestamp(TimeUnit::Microsecond, _) => (cast(array, &ArrowType::Int64)?, Some),
        ArrowType::Timestamp(TimeUnit::Nanosecond, _) => {
            (cast(array, &ArrowType::Int64)?, |count| Some(count / 1_000))
        }
        _ => (cast(array, &ArrowType::Int64)?, |count| count.checked_mul(1_000)),
    };
    let read = |count: i64| match unit(count) {
        Some(micros) => Ok(Value::Timestamp(Timestamp::from_micros(micros))),
        None => Err(CellError {
            text: count.to_string(),
            reason: cell::format_error(
                &count.to_string(),
                "is out of range for a timestamp; leave it empty",
            ),
        }),
    };
    Ok(map_non_null(counts.as_primitive::<Int64Type>().iter(), read))
}

#[cfg(test)]
mod tests;
