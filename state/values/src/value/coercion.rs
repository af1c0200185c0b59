//! Type coercion: lossless conversion, and conversion to a column's storage type.

use super::list::List;
use super::vector::Vector;
use super::{DataType, Value};
use crate::id::Timestamp;
use crate::time_span::DAY;

/// The largest integer up to which every integer has an exact representation as a float: 2^53.
const EXACT_FLOAT_MAX: u64 = 1 << 53;

impl Value {
    /// The value as `target` if that is a wider type and nothing is lost: an integer up to 2^53 becomes a float. Other values are
    /// returned unchanged.
    pub fn widened(&self, target: DataType) -> Self {
        match (self, target) {
            (Self::Int64(number), DataType::Float64) if number.unsigned_abs() <= EXACT_FLOAT_MAX => {
                Self::Float64(*number as f64)
            }
            (Self::Int32(number), DataType::Int64) => Self::Int64((*number).into()),
            (Self::Int32(number), DataType::Float64) => Self::Float64((*number).into()),
            (Self::Float32(number), DataType::Float64) => Self::Float64((*number).into()),
            (other, _) => other.clone(),
        }
    }

    /// Converts to `target` if lossless. This restores the type of a model input (see [`Self::as_input`]).
    pub fn as_type(&self, target: DataType) -> Option<Self> {
        let value = self.widened(target);
        if value.data_type().is_none_or(|found| found == target) {
            return Some(value);
        }
        let Self::Float64(number) = value else {
            return None;
        };
        if target == DataType::Float32 {
            return nearest_f32(number)
                .filter(|single| f64::from(*single) == number)
                .map(Self::Float32);
        }
        let is_integer = number.fract() == 0.0 && number.abs() <= EXACT_FLOAT_MAX as f64;
        if !is_integer {
            return None;
        }
        let integer = number as i64;
        match target {
            DataType::Int64 => Some(Self::Int64(integer)),
            DataType::Timestamp => Some(Self::Timestamp(Timestamp::from_micros(integer))),
            DataType::Bool => matches!(integer, 0 | 1).then_some(Self::Bool(integer == 1)),
            DataType::Int32 => i32::try_from(integer).ok().map(Self::Int32),
            DataType::Date => i32::try_from(integer).ok().map(Self::Date),
            _ => None,
        }
    }

    /// Converts to a column's storage type; `None` if the column cannot hold the value. Numbers are rounded to the column's float
    /// type, as is conventional, but never truncated to integers. -0.0 is normalized.
    #[inline]
    pub fn stored_as(&self, target: DataType) -> Option<Self> {
        match (self, target) {
            (Self::Float64(number), DataType::Float64) => Some(Self::Float64(number + 0.0)),
            _ => self.converted(target),
        }
    }

    /// The value that a float32 column stores for this number, if rounding changes it.
    pub fn inexact_float32(&self) -> Option<f32> {
        let number = self.as_number()?;
        nearest_f32(number).filter(|single| f64::from(*single) != number)
    }

    /// The slow path of [`Self::stored_as`].
    fn converted(&self, target: DataType) -> Option<Self> {
        #[allow(
            clippy::cast_precision_loss,
            reason = "large integers are rounded, as documented"
        )]
        let stored = match (self, target) {
            (Self::Int64(number), DataType::Float64) => Self::Float64(*number as f64),
            (Self::Float32(number), DataType::Float32) => Self::Float32(number + 0.0),
            (Self::Float64(number), DataType::Float32) => Self::Float32(nearest_f32(*number)?),
            (Self::Int64(number), DataType::Float32) => Self::Float32(*number as f32),
            (Self::Int32(number), DataType::Float32) => Self::Float32(*number as f32),
            (Self::Int64(number), DataType::Int32) => Self::Int32(i32::try_from(*number).ok()?),
            (Self::Timestamp(at), DataType::Date) if at.micros().rem_euclid(DAY) == 0 => {
                Self::Date(i32::try_from(at.micros().div_euclid(DAY)).ok()?)
            }
            (Self::List(list), DataType::Vector(dimension)) => {
                let numbers = list
                    .values()
                    .map(|value| match value.stored_as(DataType::Float32) {
                        Some(Self::Float32(number)) => Some(number),
                        _ => None,
                    });
                let vector = Vector::new(&numbers.collect::<Option<Vec<f32>>>()?)?;
                return (vector.dimension() == dimension).then_some(Self::Vector(vector));
            }
            (Self::List(list), DataType::List(element)) => {
                let values = list.values().map(|value| value.stored_as(element.data_type()));
                Self::List(List::new(element, &values.collect::<Option<Vec<_>>>()?)?)
            }
            (value, target) => value.widened(target),
        };
        stored
            .data_type()
            .is_none_or(|found| found == target)
            .then_some(stored)
    }
}

/// The nearest 32-bit float, if the number is in range.
#[allow(
    clippy::cast_possible_truncation,
    reason = "rounding to the nearest float is intended"
)]
fn nearest_f32(number: f64) -> Option<f32> {
    Some(number as f32 + 0.0).filter(|single| single.is_finite())
}

#[cfg(test)]
mod tests {
    use super::super::list::Element;
    use super::*;

    #[test]
    fn column_rounds_floats_but_never_truncates_to_integers() {
        for (value, target, expected) in [
            (Value::Float64(0.1), DataType::Float32, Some(Value::Float32(0.1))),
            (Value::Float64(1e300), DataType::Float32, None),
            (Value::Float64(2.0), DataType::Int32, None),
            (Value::Int64(7), DataType::Int32, Some(Value::Int32(7))),
            (Value::Int64(1 << 40), DataType::Int32, None),
            (Value::Int32(7), DataType::Int64, Some(Value::Int64(7))),
            (
                Value::Timestamp(Timestamp::from_micros(-DAY)),
                DataType::Date,
                Some(Value::Date(-1)),
            ),
            (Value::Timestamp(Timestamp::from_micros(1)), DataType::Date, None),
            (Value::String("7".to_owned()), DataType::Int32, None),
            (Value::Null, DataType::Date, Some(Value::Null)),
        ] {
            assert_eq!(value.stored_as(target), expected, "{value} as {target}");
        }
    }

    #[test]
    fn a_list_of_numbers_fits_a_vector_of_its_length() {
        let integer = Element::new(DataType::Int64).unwrap();
        let list = Value::List(List::new(integer, &[Value::Int64(1), Value::Int64(-2)]).unwrap());
        let vector = Vector::new(&[1.0, -2.0]).map(Value::Vector);
        assert_eq!(list.stored_as(DataType::Vector(2)), vector);
        assert_eq!(list.stored_as(DataType::Vector(3)), None);
        let text = Element::new(DataType::String).unwrap();
        assert_eq!(list.stored_as(DataType::List(text)), None);
        let empty = Value::List(List::new(integer, &[]).unwrap());
        assert_eq!(
            empty.stored_as(DataType::List(text)),
            List::new(text, &[]).map(Value::List)
        );
    }
}
