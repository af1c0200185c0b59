//! The one conversion from Arrow arrays to the values of a column, for files, DataFrames and requests.
//!
//! Invariant: a value converts exactly, or to the nearest value of a float column or to the microsecond before it, or is rejected alone.

use std::ops::Range;

use arrow_array::cast::AsArray;
use arrow_array::types::{
    Date32Type, Decimal32Type, Decimal64Type, Decimal128Type, Decimal256Type, DecimalType, Float32Type,
    Float64Type, Int8Type, Int64Type, TimestampMicrosecondType, UInt64Type,
};
use arrow_array::{Array, ArrayRef, ArrowPrimitiveType};
use arrow_cast::cast;
use arrow_schema::{ArrowError, DataType as ArrowType, Field, TimeUnit};
use covey_values::value::vector::Vector;
use covey_values::{DataType, Timestamp, Value};

use super::type_choice::{BOOL8, UUID, file_type, item_field, type_name};
use super::{is_binary, is_text};
use crate::parsing::cell_parser::ColumnParser;
use crate::parsing::timestamp::{self, MICROS_PER_DAY, Time};
use crate::parsing::{cell, sequence};

/// The maximum length of a list. Its items are converted together.
const ITEMS_MAX: usize = 1 << 18;

/// A value that could not be read.
#[derive(Debug, Clone, PartialEq)]
pub struct CellError {
    /// What a batch has in its place: the value or its text, which never fits the column.
    pub placeholder: Value,
    /// The error message, with the value and a hint.
    pub reason: String,
}

/// A value, or why it could not be read.
pub type Cell = Result<Value, CellError>;

impl CellError {
    fn new(text: String, reason: &str) -> Self {
        Self {
            reason: cell::format_error(&text, reason),
            placeholder: Value::String(text),
        }
    }
}

/// Appends a column that needs no conversion to `target`, as [`read`] would read it. Returns whether it is one.
pub(crate) fn append_unconverted(
    array: &dyn Array,
    target: Option<DataType>,
    parser: &ColumnParser<'_>,
    values: &mut Vec<Value>,
) -> bool {
    fn all<T>(items: impl Iterator<Item = Option<T>>, value: impl Fn(T) -> Value, values: &mut Vec<Value>) {
        values.extend(items.map(|item| item.map_or(Value::Null, &value)));
    }
    fn primitives<T: ArrowPrimitiveType>(
        array: &dyn Array,
        value: impl Fn(T::Native) -> Value,
        values: &mut Vec<Value>,
    ) {
        let array = array.as_primitive::<T>();
        match array.null_count() {
            0 => values.extend(array.values().iter().copied().map(value)),
            _ => all(array.iter(), value, values),
        }
    }
    let text = |text: &str| Value::String(text.to_owned());
    let Some(target) = target else { return false };
    match (array.data_type(), target) {
        (ArrowType::Boolean, DataType::Bool) => all(array.as_boolean().iter(), Value::Bool, values),
        (ArrowType::Int64, DataType::Int64) => primitives::<Int64Type>(array, Value::Int64, values),
        (ArrowType::Float64, DataType::Float64) => {
            let floats = array.as_primitive::<Float64Type>().values();
            if floats.iter().any(|number| number.is_infinite()) {
                return false;
            }
            let value = |number: f64| {
                if number.is_nan() { Value::Null } else { Value::Float64(number) }
            };
            primitives::<Float64Type>(array, value, values);
        }
        (ArrowType::Timestamp(TimeUnit::Microsecond, zone), DataType::Timestamp)
            if zone.is_some() || parser.given().zone.is_none() =>
        {
            let value = |micros| Value::Timestamp(Timestamp::from_micros(micros));
            primitives::<TimestampMicrosecondType>(array, value, values);
        }
        (ArrowType::Utf8, DataType::String) => all(array.as_string::<i32>().iter(), text, values),
        (ArrowType::LargeUtf8, DataType::String) => all(array.as_string::<i64>().iter(), text, values),
        (ArrowType::Utf8View, DataType::String) => all(array.as_string_view().iter(), text, values),
        _ => return false,
    }
    true
}

/// Reads a column as `target`. If it is `None`, values keep their type from the file, and those that fit no type become strings.
pub(crate) fn read(
    field: &Field,
    array: &dyn Array,
    target: Option<DataType>,
    parser: &mut ColumnParser<'_>,
) -> Result<Vec<Cell>, ArrowError> {
    let unsupported = || ArrowError::CastError(format!("unsupported type {}", type_name(field)));
    let Some(target) = target else {
        let cells = read(
            field,
            array,
            Some(file_type(field).ok_or_else(unsupported)?),
            parser,
        )?;
        let as_text =
            |cell: Cell| cell.or_else(|error| Ok(Value::String(cell::format_value(&error.placeholder))));
        return Ok(cells.into_iter().map(as_text).collect());
    };
    let mut typed = |value: Value| convert(value, target, parser);
    Ok(match (array.data_type(), field.extension_type_name()) {
        (ArrowType::Null, _) => vec![Ok(Value::Null); array.len()],
        (ArrowType::Dictionary(_, values), _) => {
            return read(field, &cast(array, values)?, Some(target), parser);
        }
        (ArrowType::Boolean, _) => map(array.as_boolean().iter(), |flag| typed(Value::Bool(flag))),
        (ArrowType::Int8, Some(BOOL8)) => map(array.as_primitive::<Int8Type>().iter(), |flag| {
            typed(Value::Bool(flag != 0))
        }),
        (kind, _) if kind.is_numeric() => numbers(array, target, parser)?,
        (kind, _) if is_text(kind) => {
            let array = cast(array, &ArrowType::Utf8View)?;
            map(array.as_string_view().iter(), |text| {
                convert_text(text, target, parser)
            })
        }
        (ArrowType::FixedSizeBinary(16), Some(UUID)) if target != DataType::Bytes => {
            map(array.as_fixed_size_binary().iter(), |bytes| {
                convert_text(&format_uuid(bytes), target, parser)
            })
        }
        (ArrowType::FixedSizeBinary(_), _) => map(array.as_fixed_size_binary().iter(), |bytes| {
            convert_bytes(bytes, target, parser)
        }),
        (kind, _) if is_binary(kind) => {
            let array = cast(array, &ArrowType::BinaryView)?;
            // Requests decode string views as binary views.
            if holds_text(field.data_type()) && target == DataType::Bytes {
                return read(field, &cast(&array, &ArrowType::Utf8View)?, Some(target), parser);
            } else {
                map(array.as_binary_view().iter(), |bytes| {
                    convert_bytes(bytes, target, parser)
                })
            }
        }
        (ArrowType::Date32, _) if target == DataType::Date => {
            map(array.as_primitive::<Date32Type>().iter(), |days| {
                Ok(Value::Date(days))
            })
        }
        (ArrowType::Timestamp(..) | ArrowType::Date32 | ArrowType::Date64, _) => {
            return times(array, target, parser);
        }
        _ => match item_field(field.data_type()) {
            Some(item) if target.is_sequence() => return lists(item, array, target, parser),
            _ => return Err(unsupported()),
        },
    })
}

/// Reads integers, floats or decimals.
fn numbers(
    array: &dyn Array,
    target: DataType,
    parser: &mut ColumnParser<'_>,
) -> Result<Vec<Cell>, ArrowError> {
    Ok(match array.data_type() {
        ArrowType::Decimal32(..) => decimals::<Decimal32Type>(array, target, parser),
        ArrowType::Decimal64(..) => decimals::<Decimal64Type>(array, target, parser),
        ArrowType::Decimal128(..) => decimals::<Decimal128Type>(array, target, parser),
        ArrowType::Decimal256(..) => decimals::<Decimal256Type>(array, target, parser),
        ArrowType::UInt64 => map(
            array.as_primitive::<UInt64Type>().iter(),
            |number| match i64::try_from(number) {
                Ok(number) => convert(Value::Int64(number), target, parser),
                Err(_) => convert_digits(number.to_string(), target, parser),
            },
        ),
        kind if kind.is_integer() => {
            let array = cast(array, &ArrowType::Int64)?;
            map(array.as_primitive::<Int64Type>().iter(), |number| {
                convert(Value::Int64(number), target, parser)
            })
        }
        _ => {
            let array = cast(array, &ArrowType::Float64)?;
            map(array.as_primitive::<Float64Type>().iter(), |number| {
                convert(Value::Float64(number), target, parser)
            })
        }
    })
}

/// Reads all digits of decimals. DuckDB writes 39 of them with the precision 38.
fn decimals<T: DecimalType>(array: &dyn Array, target: DataType, parser: &mut ColumnParser<'_>) -> Vec<Cell> {
    let array = array.as_primitive::<T>();
    map(array.iter(), |number| {
        convert_digits(T::format_decimal(number, u8::MAX, array.scale()), target, parser)
    })
}

fn holds_text(arrow: &ArrowType) -> bool {
    is_text(arrow) || matches!(arrow, ArrowType::Dictionary(_, values) if is_text(values))
}

fn map<T>(cells: impl Iterator<Item = Option<T>>, mut read: impl FnMut(T) -> Cell) -> Vec<Cell> {
    cells
        .map(|cell| cell.map_or(Ok(Value::Null), &mut read))
        .collect()
}

fn convert(value: Value, target: DataType, parser: &mut ColumnParser<'_>) -> Cell {
    cell::convert(&value, Some(target), parser).map_err(|reason| CellError {
        // JSON cannot hold infinity for a replay.
        placeholder: if value.as_number().is_some_and(f64::is_infinite) && target != DataType::String {
            Value::String(value.to_string())
        } else {
            value
        },
        reason,
    })
}

fn convert_text(text: &str, target: DataType, parser: &mut ColumnParser<'_>) -> Cell {
    cell::from_text(text, Some(target), parser).map_err(|reason| CellError {
        placeholder: Value::String(text.to_owned()),
        reason,
    })
}

/// Converts a number that may not fit 64 bits, from its decimal digits.
fn convert_digits(text: String, target: DataType, parser: &mut ColumnParser<'_>) -> Cell {
    parser.number(&text, Some(target)).map_err(|reason| CellError {
        placeholder: Value::String(text),
        reason,
    })
}

/// Some writers store strings as binary columns without a UTF-8 annotation.
fn convert_bytes(bytes: &[u8], target: DataType, parser: &mut ColumnParser<'_>) -> Cell {
    if target == DataType::Bytes {
        return Ok(Value::Bytes(bytes.into()));
    }
    let text = str::from_utf8(bytes).map_err(|_| CellError {
        placeholder: Value::Bytes(Box::default()),
        reason: "is not valid UTF-8; write it as text or as a UUID, or declare the column as bytes"
            .to_owned(),
    })?;
    convert_text(text, target, parser)
}

/// The usual text form of 16 bytes.
fn format_uuid(bytes: &[u8]) -> String {
    let mut text = format!(
        "{:032x}",
        bytes
            .iter()
            .fold(0_u128, |all, byte| all << 8 | u128::from(*byte))
    );
    for position in [20, 16, 12, 8] {
        text.insert(position, '-');
    }
    text
}

/// Reads times and dates. Values that overflow microseconds are rejected, never wrapped.
fn times(
    array: &dyn Array,
    target: DataType,
    parser: &mut ColumnParser<'_>,
) -> Result<Vec<Cell>, ArrowError> {
    let (counts, (multiplier, divisor)): (ArrayRef, (i64, i64)) = match array.data_type() {
        ArrowType::Date32 => (
            cast(&cast(array, &ArrowType::Int32)?, &ArrowType::Int64)?,
            (MICROS_PER_DAY, 1),
        ),
        ArrowType::Timestamp(TimeUnit::Second, _) => (cast(array, &ArrowType::Int64)?, (1_000_000, 1)),
        ArrowType::Timestamp(TimeUnit::Microsecond, _) => (cast(array, &ArrowType::Int64)?, (1, 1)),
        ArrowType::Timestamp(TimeUnit::Nanosecond, _) => (cast(array, &ArrowType::Int64)?, (1, 1_000)),
        _ => (cast(array, &ArrowType::Int64)?, (1_000, 1)),
    };
    let counts = counts.as_primitive::<Int64Type>();
    if divisor > 1 && counts.iter().flatten().any(|count| count % divisor != 0) {
        parser.report("nanoseconds are rounded down to microseconds");
    }
    let is_local = !matches!(array.data_type(), ArrowType::Timestamp(_, Some(_)));
    let is_in_zone = is_local && parser.given().zone.is_some();
    let read = |count: i64| {
        let out_of_range = || CellError {
            placeholder: match target {
                DataType::String => Value::Bytes(Box::default()),
                _ => Value::String(format!("{count} ({})", array.data_type())),
            },
            reason: cell::format_error(
                &count.to_string(),
                "is out of range for a timestamp; leave it empty",
            ),
        };
        let micros = count
            .checked_mul(multiplier)
            .ok_or_else(out_of_range)?
            .div_euclid(divisor);
        let value = if is_in_zone {
            let local = Time::from_local_micros(micros).ok_or_else(out_of_range)?;
            cell::time_value(local, target, parser.given()).map_err(|reason| {
                let error = CellError::new(
                    timestamp::to_text(micros).trim_end_matches('Z').to_owned(),
                    &reason,
                );
                match target {
                    DataType::String => CellError {
                        reason: error.reason,
                        ..out_of_range()
                    },
                    _ => error,
                }
            })?
        } else {
            Value::Timestamp(Timestamp::from_micros(micros))
        };
        convert(value, target, parser)
    };
    Ok(map(counts.iter(), read))
}

/// Reads lists as lists or vectors.
fn lists(
    item: &Field,
    array: &dyn Array,
    target: DataType,
    parser: &mut ColumnParser<'_>,
) -> Result<Vec<Cell>, ArrowError> {
    let (mut items, ranges) = list_parts(array);
    let element = sequence::item_type(Some(target));
    // Lists of flags are a common encoding of categories.
    let has_integers = matches!(element, DataType::Int32 | DataType::Int64);
    if items.data_type() == &ArrowType::Boolean && has_integers {
        items = cast(&items, &ArrowType::Int64)?;
    }
    let read_items = if has_integers && file_type(item) == Some(DataType::Timestamp) {
        microseconds
    } else {
        read
    };
    let cell_error = |reason: String| CellError::new("(list)".to_owned(), &reason);
    let rows = ranges.iter().enumerate();
    let rows = rows.map(|(row, range)| array.is_valid(row).then(|| range.clone()));
    // Fast path for embeddings: read the floats directly from the buffer.
    if let (DataType::Vector(dimension), ArrowType::Float32 | ArrowType::Float64) =
        (target, items.data_type())
    {
        let numbers = cast(&items, &ArrowType::Float32)?;
        let numbers = numbers.as_primitive::<Float32Type>();
        return Ok(map(rows, |range| {
            let numbers = numbers.slice(range.start, range.len());
            let is_complete = numbers.null_count() == 0 && numbers.len() == usize::from(dimension);
            let vector = if is_complete { Vector::new(numbers.values()) } else { None };
            vector.map(Value::Vector).ok_or_else(|| {
                cell_error(match numbers.len() {
                    count if count == usize::from(dimension) => {
                        format!("has a null or a non-finite number, but the column is {target}")
                    }
                    count => format!("has {count} numbers, but the column is {target}"),
                })
            })
        }));
    }
    let mut values = Vec::new();
    let mut row = |range: Range<usize>| {
        if range.len() > ITEMS_MAX {
            return Ok(Err(cell_error(format!(
                "has {} items; the limit is {ITEMS_MAX}",
                range.len()
            ))));
        }
        let items = items.slice(range.start, range.len());
        values.clear();
        if !append_unconverted(&items, Some(element), parser, &mut values) {
            for cell in read_items(item, &items, Some(element), parser)? {
                match cell {
                    Ok(value) => values.push(value),
                    Err(error) => {
                        return Ok(Err(cell_error(format!("has an invalid item: {}", error.reason))));
                    }
                }
            }
        }
        Ok(sequence::build(&values, target).map_err(cell_error))
    };
    rows.map(|range| range.map_or(Ok(Ok(Value::Null)), &mut row))
        .collect()
}

/// Reads times and dates as integers, in microseconds since 1970.
fn microseconds(
    field: &Field,
    array: &dyn Array,
    target: Option<DataType>,
    parser: &mut ColumnParser<'_>,
) -> Result<Vec<Cell>, ArrowError> {
    let times = read(field, array, Some(DataType::Timestamp), parser)?;
    let count = |cell: Cell| match cell? {
        Value::Timestamp(at) => {
            parser.report(
                "times are read as microseconds since 1970, because the column is a list of integers",
            );
            convert(
                Value::Int64(at.micros()),
                target.unwrap_or(DataType::Int64),
                parser,
            )
        }
        null => Ok(null),
    };
    Ok(times.into_iter().map(count).collect())
}

/// The items of an array of lists, and the range of each row among them. A slice has only its own items.
fn list_parts(array: &dyn Array) -> (ArrayRef, Vec<Range<usize>>) {
    let index = |offset: i64| usize::try_from(offset).unwrap_or(0);
    let (items, offsets): (&ArrayRef, Vec<usize>) = match array.data_type() {
        ArrowType::List(_) => {
            let lists = array.as_list::<i32>();
            (
                lists.values(),
                lists.offsets().iter().map(|it| index((*it).into())).collect(),
            )
        }
        ArrowType::LargeList(_) => {
            let lists = array.as_list::<i64>();
            (
                lists.values(),
                lists.offsets().iter().copied().map(index).collect(),
            )
        }
        _ => {
            let lists = array.as_fixed_size_list();
            let length = index(lists.value_length().into());
            (
                lists.values(),
                (0..=lists.len()).map(|row| row * length).collect(),
            )
        }
    };
    let first = offsets[0];
    let end = offsets[offsets.len() - 1];
    let ranges = offsets.windows(2).map(|ends| ends[0] - first..ends[1] - first);
    (items.slice(first, end - first), ranges.collect())
}
