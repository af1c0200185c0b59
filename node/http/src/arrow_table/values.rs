//! Converts Arrow columns to API values.
//!
//! Invariant: values are preserved, except that nanoseconds are truncated to microseconds.

use std::sync::Arc;

use arrow_array::cast::AsArray as _;
use arrow_array::types::{
    Date32Type, Float32Type, Float64Type, Int32Type, Int64Type, TimestampMicrosecondType,
};
use arrow_array::{Array, ArrayRef, ArrowPrimitiveType};
use arrow_cast::{CastOptions, cast_with_options};
use arrow_schema::{DataType as ArrowType, Field, TimeUnit};
use bytes::Bytes;
use covey_proto::v1;
use covey_proto::v1::value::Kind;

/// Rejects a column with an unsupported type.
pub(super) fn check(field: &Field) -> Result<(), String> {
    if canonical_type(field.data_type()).is_some() {
        return Ok(());
    }
    Err(format!(
        "column `{}` is {}; cast it to numbers, strings, bytes, timestamps, booleans or lists of these",
        field.name(),
        field.data_type()
    ))
}

/// The type that a column is cast to before conversion.
fn canonical_type(data_type: &ArrowType) -> Option<ArrowType> {
    Some(match data_type {
        ArrowType::FixedSizeList(item, length) if item.data_type().is_floating() && *length > 0 => {
            ArrowType::new_fixed_size_list(ArrowType::Float32, *length, true)
        }
        ArrowType::List(item) | ArrowType::LargeList(item) => {
            let item = canonical_scalar_type(item.data_type()).filter(|item| !item.is_null())?;
            ArrowType::new_list(item, true)
        }
        other => canonical_scalar_type(other)?,
    })
}

fn canonical_scalar_type(data_type: &ArrowType) -> Option<ArrowType> {
    Some(match data_type {
        ArrowType::Null | ArrowType::Boolean | ArrowType::Int32 | ArrowType::Date32 => data_type.clone(),
        ArrowType::Float16 | ArrowType::Float32 => ArrowType::Float32,
        ArrowType::Float64 => ArrowType::Float64,
        ArrowType::Utf8 | ArrowType::LargeUtf8 | ArrowType::Utf8View => ArrowType::Utf8,
        ArrowType::Binary | ArrowType::LargeBinary | ArrowType::BinaryView => ArrowType::Binary,
        ArrowType::Dictionary(_, values) => canonical_scalar_type(values)?,
        ArrowType::Timestamp(_, zone) => ArrowType::Timestamp(TimeUnit::Microsecond, zone.clone()),
        integer if integer.is_integer() => ArrowType::Int64,
        _ => return None,
    })
}

/// A field with binary views in place of its string views.
pub(super) fn with_binary_views(field: &Field) -> Field {
    fn convert(data_type: &ArrowType) -> ArrowType {
        match data_type {
            ArrowType::Utf8View => ArrowType::BinaryView,
            ArrowType::Dictionary(keys, values) => {
                ArrowType::Dictionary(keys.clone(), Box::new(convert(values)))
            }
            other => other.clone(),
        }
    }
    field
        .clone()
        .with_data_type(map_scalar_type(field.data_type(), convert))
}

/// Changes the type of a column, or of its list items.
fn map_scalar_type(data_type: &ArrowType, change: fn(&ArrowType) -> ArrowType) -> ArrowType {
    let changed = |item: &Field| Arc::new(item.clone().with_data_type(change(item.data_type())));
    match data_type {
        ArrowType::List(item) => ArrowType::List(changed(item)),
        ArrowType::LargeList(item) => ArrowType::LargeList(changed(item)),
        scalar => change(scalar),
    }
}

/// The size of the strings and bytes that an array's dictionary keys and views refer to.
pub(super) fn referenced_bytes(array: &dyn Array) -> u64 {
    match array.data_type() {
        ArrowType::List(_) => referenced_bytes(array.as_list::<i32>().values()),
        ArrowType::LargeList(_) => referenced_bytes(array.as_list::<i64>().values()),
        ArrowType::Dictionary(..) | ArrowType::BinaryView => {
            let payloads = covey_files::row_payloads(array).unwrap_or_default();
            payloads.into_iter().map(|bytes| bytes as u64).sum()
        }
        _ => 0,
    }
}

/// Adds the values of an array, whose `field` has passed [`check`], to those of its column.
pub(super) fn append(field: &Field, array: &ArrayRef, values: &mut Vec<v1::Value>) -> Result<(), String> {
    let exact = CastOptions {
        safe: false,
        ..CastOptions::default()
    };
    let canonical = canonical_type(field.data_type()).ok_or("unsupported type")?;
    // Unpack dictionaries first, because a direct cast would convert their unused values too.
    let unpacked = map_scalar_type(array.data_type(), |scalar| match scalar {
        ArrowType::Dictionary(_, values) => values.as_ref().clone(),
        other => other.clone(),
    });
    let array = cast_with_options(array, &unpacked, &exact)
        .and_then(|array| cast_with_options(&array, &canonical, &exact))
        .map_err(|error| error.to_string())?;
    values.reserve(array.len());
    let mut add = |kind: &dyn Fn(usize) -> Option<Kind>| {
        for row in 0..array.len() {
            let is_missing = canonical.is_null() || array.is_null(row);
            let kind = match is_missing {
                true => None,
                false => {
                    Some(kind(row).ok_or_else(|| format!("the list in row {} has a null", values.len()))?)
                }
            };
            values.push(v1::Value { kind });
        }
        Ok(())
    };
    match &canonical {
        ArrowType::List(_) => add(&|row| list(&array.as_list::<i32>().value(row))),
        ArrowType::FixedSizeList(..) => add(&|row| match list(&array.as_fixed_size_list().value(row))? {
            Kind::Float32List(numbers) => Some(Kind::Vector(numbers)),
            other => Some(other),
        }),
        ArrowType::Boolean => scalars(array.as_boolean().iter(), Kind::BoolValue, values),
        ArrowType::Int32 => scalars(array.as_primitive::<Int32Type>().iter(), Kind::Int32Value, values),
        ArrowType::Int64 => scalars(array.as_primitive::<Int64Type>().iter(), Kind::Int64Value, values),
        ArrowType::Float32 => scalars(
            array.as_primitive::<Float32Type>().iter(),
            Kind::Float32Value,
            values,
        ),
        ArrowType::Float64 => scalars(
            array.as_primitive::<Float64Type>().iter(),
            Kind::Float64Value,
            values,
        ),
        ArrowType::Date32 => scalars(array.as_primitive::<Date32Type>().iter(), Kind::DateDays, values),
        ArrowType::Timestamp(..) => {
            let times = array.as_primitive::<TimestampMicrosecondType>();
            scalars(times.iter(), Kind::TimestampMicros, values)
        }
        ArrowType::Utf8 => {
            add(&|row| Some(Kind::StringValue(array.as_string::<i32>().value(row).to_owned())))
        }
        ArrowType::Binary => add(&|row| {
            let value = Bytes::copy_from_slice(array.as_binary::<i32>().value(row));
            Some(Kind::BytesValue(Box::new(v1::Binary { value })))
        }),
        _ => add(&|_| None),
    }
}

/// Appends fixed-size values, which cannot be invalid.
fn scalars<T>(
    scalars: impl Iterator<Item = Option<T>>,
    kind: impl Fn(T) -> Kind,
    values: &mut Vec<v1::Value>,
) -> Result<(), String> {
    values.extend(scalars.map(|scalar| v1::Value {
        kind: scalar.map(&kind),
    }));
    Ok(())
}

/// Converts the items to a list, or returns `None` if any is null.
fn list(items: &ArrayRef) -> Option<Kind> {
    fn all<T: ArrowPrimitiveType>(items: &ArrayRef) -> Vec<T::Native> {
        items.as_primitive::<T>().values().to_vec()
    }
    if items.null_count() > 0 {
        return None;
    }
    let (int32, int64) = (
        |values| Box::new(v1::Int32List { values }),
        |values| Box::new(v1::Int64List { values }),
    );
    Some(match items.data_type() {
        ArrowType::Int32 => Kind::Int32List(int32(all::<Int32Type>(items))),
        ArrowType::Date32 => Kind::DateList(int32(all::<Date32Type>(items))),
        ArrowType::Int64 => Kind::Int64List(int64(all::<Int64Type>(items))),
        ArrowType::Timestamp(..) => Kind::TimestampList(int64(all::<TimestampMicrosecondType>(items))),
        ArrowType::Float32 => Kind::Float32List(Box::new(v1::Float32List {
            values: all::<Float32Type>(items),
        })),
        ArrowType::Float64 => Kind::Float64List(Box::new(v1::Float64List {
            values: all::<Float64Type>(items),
        })),
        ArrowType::Boolean => Kind::BoolList(Box::new(v1::BoolList {
            values: items.as_boolean().values().iter().collect(),
        })),
        ArrowType::Utf8 => Kind::StringList(Box::new(v1::StringList {
            values: items
                .as_string::<i32>()
                .iter()
                .flatten()
                .map(str::to_owned)
                .collect(),
        })),
        ArrowType::Binary => Kind::BytesList(Box::new(v1::BytesList {
            values: items
                .as_binary::<i32>()
                .iter()
                .flatten()
                .map(Bytes::copy_from_slice)
                .collect(),
        })),
        _ => return None,
    })
}
