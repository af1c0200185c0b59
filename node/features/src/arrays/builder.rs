//! Appends borrowed values to an Arrow column.

use std::sync::Arc;

use arrow_array::ArrayRef;
use arrow_array::builder::{
    BooleanBuilder, Float64Builder, Int64Builder, StringBuilder, TimestampMicrosecondBuilder,
};
use covey_files::{arrow_array, arrow_type};
use covey_runtime::error::Failure;
use covey_state::{DataType, Value};

/// Builds the same array as [`arrow_array()`], without copying values of the common types first.
pub(crate) struct ColumnBuilder {
    data_type: DataType,
    buffer: Buffer,
    /// All values of another type; for a common type, the mistyped ones.
    others: Vec<Value>,
}

enum Buffer {
    Bool(BooleanBuilder),
    Int64(Int64Builder),
    Float64(Float64Builder),
    Timestamp(TimestampMicrosecondBuilder),
    String(StringBuilder),
    Other,
}

impl ColumnBuilder {
    pub(crate) fn new(data_type: DataType, capacity: usize) -> Self {
        let buffer = match data_type {
            DataType::Bool => Buffer::Bool(BooleanBuilder::with_capacity(capacity)),
            DataType::Int64 => Buffer::Int64(Int64Builder::with_capacity(capacity)),
            DataType::Float64 => Buffer::Float64(Float64Builder::with_capacity(capacity)),
            DataType::Timestamp => Buffer::Timestamp(
                TimestampMicrosecondBuilder::with_capacity(capacity).with_data_type(arrow_type(data_type)),
            ),
            DataType::String => Buffer::String(StringBuilder::with_capacity(capacity, capacity)),
            DataType::Int32
            | DataType::Float32
            | DataType::Date
            | DataType::Bytes
            | DataType::Vector(_)
            | DataType::List(_) => Buffer::Other,
        };
        Self {
            data_type,
            buffer,
            others: Vec::new(),
        }
    }

    /// Appends a stored value, [read as](Value::read_as) the column's type.
    #[inline]
    pub(crate) fn push(&mut self, value: &Value) {
        if !self.buffer.try_push(value) {
            self.push_converted(value);
        }
    }

    #[inline(never)]
    fn push_converted(&mut self, value: &Value) {
        let value = value.clone().read_as(self.data_type);
        if !self.buffer.try_push(&value) {
            self.others.push(value);
        }
    }

    /// Fails if a value had another type. `name` is for that error.
    pub(crate) fn finish(self, name: &str) -> Result<ArrayRef, Failure> {
        let others = arrow_array(name, self.data_type, &self.others)?;
        Ok(match self.buffer {
            Buffer::Bool(mut buffer) => Arc::new(buffer.finish()),
            Buffer::Int64(mut buffer) => Arc::new(buffer.finish()),
            Buffer::Float64(mut buffer) => Arc::new(buffer.finish()),
            Buffer::Timestamp(mut buffer) => Arc::new(buffer.finish()),
            Buffer::String(mut buffer) => Arc::new(buffer.finish()),
            Buffer::Other => others,
        })
    }
}

impl Buffer {
    /// Returns whether the value is null or of the buffer's type.
    #[inline(always)]
    fn try_push(&mut self, value: &Value) -> bool {
        match (self, value) {
            (Self::Bool(buffer), Value::Bool(flag)) => buffer.append_value(*flag),
            (Self::Int64(buffer), Value::Int64(number)) => buffer.append_value(*number),
            (Self::Float64(buffer), Value::Float64(number)) => buffer.append_value(*number),
            (Self::Timestamp(buffer), Value::Timestamp(at)) => buffer.append_value(at.micros()),
            (Self::String(buffer), Value::String(text)) => buffer.append_value(text),
            (Self::Bool(buffer), Value::Null) => buffer.append_null(),
            (Self::Int64(buffer), Value::Null) => buffer.append_null(),
            (Self::Float64(buffer), Value::Null) => buffer.append_null(),
            (Self::Timestamp(buffer), Value::Null) => buffer.append_null(),
            (Self::String(buffer), Value::Null) => buffer.append_null(),
            _ => return false,
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::arrays::values;

    #[test]
    fn narrower_values_are_widened_and_other_types_are_rejected() {
        let build = |pushed: &[Value]| {
            let mut column = ColumnBuilder::new(DataType::Int64, 0);
            pushed.iter().for_each(|value| column.push(value));
            values(&column.finish("x")?, DataType::Int64)
        };
        let built = build(&[Value::Int32(1), Value::Null, Value::Int64(2)]);
        assert_eq!(built.unwrap(), [Value::Int64(1), Value::Null, Value::Int64(2)]);
        assert!(build(&[Value::Int64(2), Value::Bool(true)]).is_err());
    }
}
