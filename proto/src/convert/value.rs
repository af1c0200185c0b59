//! Values, their types, digests and log positions.

mod list;

use covey_state::value::{DataType, Value};
use covey_state::{Digest, GroupId, Position, Timestamp};

use super::InvalidField;
use crate::v1;
use crate::v1::value::Kind;

impl TryFrom<v1::Value> for Value {
    type Error = InvalidField;

    fn try_from(value: v1::Value) -> Result<Self, InvalidField> {
        Ok(match value.kind {
            None => Self::Null,
            Some(Kind::BoolValue(flag)) => Self::Bool(flag),
            Some(Kind::Int64Value(number)) => Self::Int64(number),
            Some(Kind::Float64Value(number)) if !number.is_finite() => return Err(not_finite(number)),
            Some(Kind::Float64Value(number)) => Self::Float64(number),
            Some(Kind::StringValue(text)) => Self::String(text),
            Some(Kind::TimestampMicros(micros)) => Self::Timestamp(Timestamp::from_micros(micros)),
            Some(Kind::Int32Value(number)) => Self::Int32(number),
            Some(Kind::Float32Value(number)) if !number.is_finite() => return Err(not_finite(number)),
            Some(Kind::Float32Value(number)) => Self::Float32(number),
            Some(Kind::BytesValue(bytes)) => Self::Bytes(bytes.value.as_ref().into()),
            Some(Kind::DateDays(days)) => Self::Date(days),
            Some(compound) => return list::from_wire(compound),
        })
    }
}

fn not_finite(number: impl std::fmt::Display) -> InvalidField {
    InvalidField::new(
        "",
        format!("`{number}` is not a finite number; leave it out for null"),
    )
}

/// Converts a value without rejecting non-finite numbers. A list or vector that contains one becomes NaN.
pub fn value_unchecked(value: v1::Value) -> Value {
    match value.kind {
        None => Value::Null,
        Some(Kind::Float64Value(number)) => Value::Float64(number),
        kind => Value::try_from(v1::Value { kind }).unwrap_or(Value::Float64(f64::NAN)),
    }
}

impl From<Value> for v1::Value {
    fn from(value: Value) -> Self {
        let kind = match value {
            Value::Null => None,
            Value::Bool(flag) => Some(Kind::BoolValue(flag)),
            Value::Int64(number) => Some(Kind::Int64Value(number)),
            Value::Float64(number) => Some(Kind::Float64Value(number)),
            Value::String(text) => Some(Kind::StringValue(text)),
            Value::Timestamp(at) => Some(Kind::TimestampMicros(at.micros())),
            Value::Int32(number) => Some(Kind::Int32Value(number)),
            Value::Float32(number) => Some(Kind::Float32Value(number)),
            Value::Bytes(bytes) => {
                let value = Vec::from(bytes).into();
                Some(Kind::BytesValue(Box::new(v1::Binary { value })))
            }
            Value::Date(days) => Some(Kind::DateDays(days)),
            Value::Vector(vector) => {
                let values = vector.numbers().collect();
                Some(Kind::Vector(Box::new(v1::Float32List { values })))
            }
            Value::List(list) => Some(list::to_wire(&list)),
        };
        Self { kind }
    }
}

/// Decodes the scalar type enum value in `field`.
pub fn data_type(number: i32, field: &str) -> Result<DataType, InvalidField> {
    match v1::DataType::try_from(number) {
        Ok(v1::DataType::Unspecified) => Err(InvalidField::new(field, "no type is given")),
        Ok(v1::DataType::Vector | v1::DataType::List) => Err(InvalidField::new(
            field,
            "only view columns and request features can be vectors or lists",
        )),
        Ok(scalar) => {
            let known = DataType::SCALARS.into_iter();
            let mut known = known.filter(|data_type| v1::DataType::from(*data_type) == scalar);
            Ok(known.next().expect("all remaining types are scalar"))
        }
        Err(_) => Err(InvalidField::new(
            field,
            format!("`{number}` is not a known type"),
        )),
    }
}

impl From<DataType> for v1::DataType {
    fn from(data_type: DataType) -> Self {
        match data_type {
            DataType::Bool => Self::Bool,
            DataType::Int64 => Self::Int64,
            DataType::Float64 => Self::Float64,
            DataType::String => Self::String,
            DataType::Timestamp => Self::Timestamp,
            DataType::Int32 => Self::Int32,
            DataType::Float32 => Self::Float32,
            DataType::Bytes => Self::Bytes,
            DataType::Date => Self::Date,
            DataType::Vector(_) => Self::Vector,
            DataType::List(_) => Self::List,
        }
    }
}

/// Parses the hex digest in `field`.
pub fn digest(text: &str, field: &str) -> Result<Digest, InvalidField> {
    text.parse()
        .map_err(|error: covey_state::id::ParseIdError| InvalidField::new(field, error.to_string()))
}

impl From<Position> for v1::LogPosition {
    fn from(position: Position) -> Self {
        Self {
            cluster: 0,
            group: position.group.get(),
            index: position.index,
        }
    }
}

impl From<v1::LogPosition> for Position {
    fn from(position: v1::LogPosition) -> Self {
        Self {
            group: GroupId::new(position.group),
            index: position.index,
        }
    }
}

#[cfg(test)]
mod tests {
    use covey_state::value::list::{Element, List};
    use covey_state::value::vector::Vector;

    use super::*;

    #[test]
    fn wire_value_is_no_larger_than_a_string() {
        assert_eq!(size_of::<v1::Value>(), size_of::<String>());
    }

    #[test]
    fn every_value_round_trips() {
        let values = [
            Value::Null,
            Value::Bool(true),
            Value::Int64(i64::MIN),
            Value::Float64(-0.0),
            Value::String("JFK".to_owned()),
            Value::Timestamp(Timestamp::from_micros(-1)),
            Value::Int32(i32::MIN),
            Value::Float32(0.1),
            Value::Bytes((*b"\xff\0").into()),
            Value::Date(-1),
            Vector::new(&[0.5, -2.0]).map(Value::Vector).unwrap(),
        ];
        let lists = values.iter().filter_map(|value| {
            let element = value.data_type().and_then(Element::new)?;
            List::new(element, &[value.clone(), value.clone()]).map(Value::List)
        });
        let lists: Vec<Value> = lists.collect();
        assert_eq!(lists.len(), DataType::SCALARS.len());
        for value in values.into_iter().chain(lists) {
            let decoded = Value::try_from(v1::Value::from(value.clone())).unwrap();
            assert!(decoded.same_bits(&value), "{value} came back as {decoded}");
        }
    }

    #[test]
    fn non_finite_numbers_are_rejected() {
        for number in [f64::NAN, f64::INFINITY] {
            assert!(
                Value::try_from(v1::Value {
                    kind: Some(Kind::Float64Value(number))
                })
                .is_err()
            );
        }
    }

    #[test]
    fn every_type_round_trips() {
        for scalar in DataType::SCALARS {
            assert_eq!(
                data_type(v1::DataType::from(scalar).into(), "data_type"),
                Ok(scalar)
            );
        }
        assert_eq!(
            data_type(99, "columns[1].data_type").unwrap_err().field,
            "columns[1].data_type"
        );
    }
}
