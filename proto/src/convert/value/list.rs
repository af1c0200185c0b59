//! Lists and vectors, whose values are one field of a message.

use covey_state::Timestamp;
use covey_state::value::list::{Element, List};
use covey_state::value::vector::{DIMENSION_MAX, Vector};
use covey_state::value::{DataType, Value};

use super::InvalidField;
use crate::v1;
use crate::v1::value::Kind;

/// Decodes a list or vector.
pub(super) fn from_wire(kind: Kind) -> Result<Value, InvalidField> {
    match kind {
        Kind::Vector(vector) => Vector::new(&vector.values).map(Value::Vector).ok_or_else(|| {
            let reason = format!("a vector must have 1 to {DIMENSION_MAX} finite numbers");
            InvalidField::new("", reason)
        }),
        Kind::BoolList(list) => build_list(DataType::Bool, list.values, Value::Bool),
        Kind::Int64List(list) => build_list(DataType::Int64, list.values, Value::Int64),
        Kind::Float64List(list) => build_list(DataType::Float64, list.values, Value::Float64),
        Kind::StringList(list) => build_list(DataType::String, list.values, Value::String),
        Kind::TimestampList(list) => build_list(DataType::Timestamp, list.values, |micros| {
            Value::Timestamp(Timestamp::from_micros(micros))
        }),
        Kind::Int32List(list) => build_list(DataType::Int32, list.values, Value::Int32),
        Kind::Float32List(list) => build_list(DataType::Float32, list.values, Value::Float32),
        Kind::BytesList(list) => build_list(DataType::Bytes, list.values, |bytes| {
            Value::Bytes(bytes.as_ref().into())
        }),
        Kind::DateList(list) => build_list(DataType::Date, list.values, Value::Date),
        _ => Err(InvalidField::new("", "expected a list")),
    }
}

fn build_list<T>(data_type: DataType, values: Vec<T>, value: fn(T) -> Value) -> Result<Value, InvalidField> {
    let element = Element::new(data_type).expect("the element type is scalar");
    let values: Vec<Value> = values.into_iter().map(value).collect();
    let list = List::new(element, &values).map(Value::List);
    list.ok_or_else(|| InvalidField::new("", "a list may contain only finite numbers"))
}

/// The list as a message.
pub(super) fn to_wire(list: &List) -> Kind {
    match list.element().data_type() {
        DataType::Bool => Kind::BoolList(Box::new(v1::BoolList {
            values: collect_values(list, |value| match value {
                Value::Bool(flag) => Some(flag),
                _ => None,
            }),
        })),
        DataType::Int64 => Kind::Int64List(longs(list)),
        DataType::Timestamp => Kind::TimestampList(longs(list)),
        DataType::Float64 => Kind::Float64List(Box::new(v1::Float64List {
            values: collect_values(list, |value| value.as_number()),
        })),
        DataType::String => Kind::StringList(Box::new(v1::StringList {
            values: collect_values(list, |value| match value {
                Value::String(text) => Some(text),
                _ => None,
            }),
        })),
        DataType::Int32 => Kind::Int32List(ints(list)),
        DataType::Date => Kind::DateList(ints(list)),
        DataType::Float32 => Kind::Float32List(Box::new(v1::Float32List {
            values: collect_values(list, |value| match value {
                Value::Float32(number) => Some(number),
                _ => None,
            }),
        })),
        DataType::Bytes | DataType::Vector(_) | DataType::List(_) => {
            Kind::BytesList(Box::new(v1::BytesList {
                values: collect_values(list, |value| match value {
                    Value::Bytes(bytes) => Some(Vec::from(bytes).into()),
                    _ => None,
                }),
            }))
        }
    }
}

fn collect_values<T>(list: &List, read: fn(Value) -> Option<T>) -> Vec<T> {
    list.values().filter_map(read).collect()
}

fn longs(list: &List) -> Box<v1::Int64List> {
    let values = collect_values(list, |value| match value {
        Value::Int64(number) => Some(number),
        Value::Timestamp(at) => Some(at.micros()),
        _ => None,
    });
    Box::new(v1::Int64List { values })
}

fn ints(list: &List) -> Box<v1::Int32List> {
    let values = collect_values(list, |value| match value {
        Value::Int32(number) | Value::Date(number) => Some(number),
        _ => None,
    });
    Box::new(v1::Int32List { values })
}
