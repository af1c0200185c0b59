//! Arrow arrays as the compact form of many values, in memory and between nodes.

mod builder;

use std::sync::Arc;

use arrow_array::cast::AsArray;
use arrow_array::types::{
    Date32Type, Float32Type, Float64Type, Int32Type, Int64Type, TimestampMicrosecondType,
};
use arrow_array::{Array, ArrayRef, RecordBatch, TimestampMicrosecondArray};
use arrow_ipc::CompressionType;
use arrow_ipc::reader::StreamReader;
use arrow_ipc::writer::{IpcWriteOptions, StreamWriter};
use arrow_schema::{ArrowError, DataType as ArrowType, Field};
use bytes::Bytes;
use covey_files::{arrow_type, cells};
use covey_runtime::error::Failure;
use covey_state::{DataType, Timestamp, Value};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};

pub(crate) use builder::ColumnBuilder;

/// A batch that is serialized as a compressed Arrow IPC stream.
#[derive(Debug, Clone, PartialEq)]
pub struct WireBatch(pub RecordBatch);

impl Serialize for WireBatch {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let encode = || -> Result<Vec<u8>, ArrowError> {
            let options =
                IpcWriteOptions::default().try_with_compression(Some(CompressionType::LZ4_FRAME))?;
            let mut writer = StreamWriter::try_new_with_options(Vec::new(), &self.0.schema(), options)?;
            writer.write(&self.0)?;
            writer.into_inner()
        };
        serializer.serialize_bytes(&encode().map_err(<S::Error as ser::Error>::custom)?)
    }
}

impl<'de> Deserialize<'de> for WireBatch {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let bytes = Bytes::deserialize(deserializer)?;
        let first = StreamReader::try_new(&bytes[..], None).and_then(|mut reader| reader.next().transpose());
        let batch = first.map_err(<D::Error as de::Error>::custom)?;
        batch
            .map(Self)
            .ok_or_else(|| de::Error::custom("the Arrow stream has no batch"))
    }
}

/// Converts the error of an Arrow kernel.
pub fn failed(error: ArrowError) -> Failure {
    Failure::internal("laying out a dataset", error)
}

/// A batch of at least one column, whose columns are known by their positions.
pub fn batch(arrays: Vec<ArrayRef>) -> Result<RecordBatch, Failure> {
    let columns = arrays.into_iter().enumerate();
    RecordBatch::try_from_iter_with_nullable(columns.map(|(index, array)| (index.to_string(), array, true)))
        .map_err(failed)
}

/// A timestamp column.
pub fn timestamps(micros: Vec<i64>) -> ArrayRef {
    Arc::new(TimestampMicrosecondArray::from(micros).with_data_type(arrow_type(DataType::Timestamp)))
}

/// The microseconds of a timestamp column without nulls.
pub fn micros(array: &ArrayRef) -> &[i64] {
    array.as_primitive::<TimestampMicrosecondType>().values()
}

/// The exact inverse of [`covey_files::arrow_array`], which must have built the array with this type.
pub fn values(array: &ArrayRef, data_type: DataType) -> Result<Vec<Value>, Failure> {
    fn all<T>(items: impl Iterator<Item = Option<T>>, value: impl Fn(T) -> Value) -> Vec<Value> {
        items.map(|item| item.map_or(Value::Null, &value)).collect()
    }
    Ok(match data_type {
        DataType::Bool => all(array.as_boolean().iter(), Value::Bool),
        DataType::Int64 => all(array.as_primitive::<Int64Type>().iter(), Value::Int64),
        DataType::Int32 => all(array.as_primitive::<Int32Type>().iter(), Value::Int32),
        DataType::Float64 => all(array.as_primitive::<Float64Type>().iter(), Value::Float64),
        DataType::Float32 => all(array.as_primitive::<Float32Type>().iter(), Value::Float32),
        DataType::Date => all(array.as_primitive::<Date32Type>().iter(), Value::Date),
        DataType::Timestamp => all(array.as_primitive::<TimestampMicrosecondType>().iter(), |at| {
            Value::Timestamp(Timestamp::from_micros(at))
        }),
        DataType::String => all(array.as_string::<i32>().iter(), |text| {
            Value::String(text.to_owned())
        }),
        DataType::Bytes => all(array.as_binary::<i32>().iter(), |bytes| {
            Value::Bytes(bytes.into())
        }),
        DataType::Vector(_) | DataType::List(_) => {
            let field = Field::new("", array.data_type().clone(), true);
            let cells = cells(&field, array.as_ref(), Some(data_type)).map_err(failed)?;
            let values: Result<Vec<Value>, _> = cells.into_iter().collect();
            values.map_err(|error| Failure::internal("reading a list", error.reason))?
        }
    })
}

/// The size of the arrays' values. Unlike their memory, it depends only on these values.
pub fn bytes(arrays: &[ArrayRef]) -> u64 {
    let span = |offsets: &[i32]| {
        (
            offsets[0] as usize,
            (offsets[offsets.len() - 1] - offsets[0]) as usize,
        )
    };
    let size = |array: &ArrayRef| {
        let variable = match array.data_type() {
            ArrowType::Utf8 => span(array.as_string::<i32>().value_offsets()).1 as u64,
            ArrowType::Binary => span(array.as_binary::<i32>().value_offsets()).1 as u64,
            ArrowType::List(_) => {
                let lists = array.as_list::<i32>();
                let (first, count) = span(lists.value_offsets());
                bytes(&[lists.values().slice(first, count)])
            }
            _ => 0,
        };
        variable + (array.len() * array.data_type().primitive_width().unwrap_or(size_of::<i32>())) as u64
    };
    arrays.iter().map(size).sum()
}

#[cfg(test)]
mod tests {
    use covey_files::arrow_array;
    use covey_runtime::group_client::{decode, encode};
    use covey_state::value::vector::Vector;

    use super::*;

    #[test]
    fn values_survive_arrays_and_the_wire() {
        for value in [
            Value::Bool(true),
            Value::Int32(-3),
            Value::Float64(f64::INFINITY),
            Value::Float32(0.1),
            Value::Date(i32::MAX),
            Value::Timestamp(Timestamp::MIN),
            Value::String("JFK".to_owned()),
            Value::Bytes(vec![0xff].into()),
            Value::Vector(Vector::new(&[0.1, 2.0]).unwrap()),
        ] {
            let data_type = value.data_type().unwrap();
            let column = [Value::Null, value];
            let sent = batch(vec![arrow_array("x", data_type, &column).unwrap()]).unwrap();
            let received: WireBatch = decode(&encode(&WireBatch(sent))).unwrap();
            assert_eq!(values(received.0.column(0), data_type).unwrap(), column);
        }
    }

    #[test]
    fn size_counts_only_the_values_of_a_slice() {
        let texts = ["a", "bcd", "ef"].map(|text| Value::String(text.to_owned()));
        let array = arrow_array("x", DataType::String, &texts).unwrap();
        assert_eq!(bytes(&[array.slice(1, 1), timestamps(vec![1])]), 3 + 4 + 8);
    }
}
