//! Arrow-encoded tables. The API layer converts them to and from value columns, so no other layer handles this format.
//!
//! Invariant: the values of an Arrow request are those that the same table has as a Parquet file.

mod layout;
mod lz4;
pub mod stream;
#[cfg(test)]
mod tests;
mod unpacking;

use std::sync::Arc;

use arrow_array::{ArrayRef, NullArray, RecordBatch, RecordBatchOptions};
use arrow_cast::cast;
use arrow_ipc::writer::StreamWriter;
use arrow_schema::ArrowError;
use arrow_schema::{DataType as ArrowType, Field, Schema};
use covey_proto::convert::table;
use covey_proto::v1;
use covey_runtime::error::Failure;
use covey_runtime::memory::Purpose;
use covey_state::value::Content;
use covey_state::{DataType, Value};

pub use unpacking::{Inference, TableDecoder, Unpacked, unpack};

/// The purpose of the memory that [`packing_bytes`] estimates.
pub const PACKING: Purpose = Purpose {
    what: "writing this response as Arrow",
    hint: "request fewer rows at a time",
};
/// The memory needed to encode one byte of a value: as a list item, in an array and in the output stream.
const PACKING_FACTOR: u64 = 9;

/// The table format of a request and its response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TableFormat {
    /// Protobuf columns.
    Columns,
    /// An Arrow IPC stream.
    Arrow,
}

impl TableFormat {
    /// The format of a request's table.
    pub fn of(table: Option<&v1::Table>) -> Self {
        if table.is_some_and(|table| !table.arrow.is_empty()) {
            Self::Arrow
        } else {
            Self::Columns
        }
    }

    /// Encodes a response table in this format. A column has the type of its values, or `Float64` if they are mixed.
    pub fn encode(self, table: Option<v1::Table>) -> Result<Option<v1::Table>, Failure> {
        match (self, table) {
            (TableFormat::Arrow, Some(table)) => {
                let (names, columns) = table::from_wire_unchecked(table);
                let column = |(name, mut values): (String, Vec<Value>)| {
                    let mut types = values.iter().filter_map(Value::data_type);
                    let first = types.next();
                    if types.all(|other| Some(other) == first) {
                        return (name, first, values);
                    }
                    for value in &mut values {
                        *value = value.as_input().map_or(Value::Null, Value::Float64);
                    }
                    (name, Some(DataType::Float64), values)
                };
                pack(names.into_iter().zip(columns).map(column)).map(Some)
            }
            (TableFormat::Arrow | TableFormat::Columns, table) => Ok(table),
        }
    }
}

/// The extra memory that [`pack`] needs for a column. Null vectors take their full size.
pub fn packing_bytes(data_type: DataType, values: &[Value]) -> u64 {
    let bytes = |value: &Value| match (data_type, value.content()) {
        (DataType::Vector(length), _) => usize::from(length) * size_of::<f32>(),
        (DataType::List(_), Content::Bytes(items)) => items.len(),
        _ => 0,
    };
    PACKING_FACTOR * values.iter().map(bytes).sum::<usize>() as u64
}

/// Encodes named, typed columns as Arrow. An untyped column becomes all nulls.
pub fn pack(
    columns: impl Iterator<Item = (String, Option<DataType>, Vec<Value>)>,
) -> Result<v1::Table, Failure> {
    let mut fields = Vec::new();
    let mut arrays = Vec::new();
    for (name, data_type, values) in columns {
        let array = match data_type {
            Some(data_type) => array(&name, data_type, &values)?,
            None => Arc::new(NullArray::new(values.len())),
        };
        fields.push(Field::new(name, array.data_type().clone(), true));
        arrays.push(array);
    }
    let options =
        RecordBatchOptions::new().with_row_count(Some(arrays.first().map_or(0, |array| array.len())));
    let batch = RecordBatch::try_new_with_options(Arc::new(Schema::new(fields)), arrays, &options);
    let arrow = batch.and_then(|batch| write_ipc(&batch)).map_err(encode_error)?;
    Ok(v1::Table {
        arrow: arrow.into(),
        ..v1::Table::default()
    })
}

/// Lists use Arrow's default list type, and vectors use fixed-size lists.
fn array(name: &str, data_type: DataType, values: &[Value]) -> Result<ArrayRef, Failure> {
    let array = covey_files::arrow_array(name, data_type, values).map_err(encode_error)?;
    let ArrowType::List(item) = array.data_type() else {
        return Ok(array);
    };
    let item = Arc::new(Field::new_list_field(item.data_type().clone(), true));
    let target_type = match data_type {
        DataType::Vector(length) => ArrowType::FixedSizeList(item, length.into()),
        _ => ArrowType::List(item),
    };
    cast(&array, &target_type).map_err(encode_error)
}

fn write_ipc(batch: &RecordBatch) -> Result<Vec<u8>, ArrowError> {
    let mut writer = StreamWriter::try_new(Vec::new(), &batch.schema())?;
    writer.write(batch)?;
    writer.into_inner()
}

fn encode_error(error: impl std::error::Error + Send + Sync + 'static) -> Failure {
    Failure::internal("writing a response as Arrow", error)
}
