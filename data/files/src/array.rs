//! The Arrow types of columns, and Arrow arrays of typed values. [`reading`] converts in the other direction.

pub(crate) mod reading;
pub(crate) mod type_choice;

use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::types::{Float64Type, Int64Type, TimestampMicrosecondType};
use arrow_array::{
    Array, ArrayRef, ArrowPrimitiveType, BinaryArray, BooleanArray, Date32Array, Float32Array, Float64Array,
    Int32Array, ListArray, PrimitiveArray, StringArray,
};
use arrow_buffer::{BooleanBuffer, NullBuffer, OffsetBuffer};
use arrow_cast::cast;
use arrow_schema::ArrowError;
use arrow_schema::{DataType as ArrowType, Field, FieldRef, TimeUnit};
use covey_values::value::Content;
use covey_values::value::list::Element;
use covey_values::{DataType, Value};
use parquet::errors::ParquetError;

use crate::writers::encode::EncodeError;

/// The time zone of every timestamp that is written.
const UTC: &str = "UTC";

/// The type of a file's undeclared column, if it has one.
pub fn infer_type(arrow: &ArrowType) -> Option<DataType> {
    match arrow {
        ArrowType::Boolean => Some(DataType::Bool),
        integer if integer.is_integer() => Some(DataType::Int64),
        float if float.is_floating() => Some(DataType::Float64),
        decimal if decimal.is_decimal() => {
            Some(if scale(decimal) > 0 { DataType::Float64 } else { DataType::Int64 })
        }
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
    let mut flattened = Vec::new();
    let mut lengths = Vec::with_capacity(values.len());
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
    let offsets = OffsetBuffer::from_lengths(lengths);
    let flattened = arrow_array(name, item_type, &flattened)?;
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

/// The scale of a decimal type.
pub(crate) const fn scale(decimal: &ArrowType) -> i8 {
    match decimal {
        ArrowType::Decimal32(_, scale)
        | ArrowType::Decimal64(_, scale)
        | ArrowType::Decimal128(_, scale)
        | ArrowType::Decimal256(_, scale) => *scale,
        _ => 0,
    }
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

#[cfg(test)]
mod tests;
