//! The Arrow streams that a node exchanges with a Python worker; `python/src/covey/runtime/worker.py` is the other side.
//!
//! A request has one column per input, and the parameters last if the model declares any. A response has a fixed-size list with each
//! row's numbers, followed by the typed columns.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow_array::cast::AsArray as _;
use arrow_array::types::{Float32Type, Float64Type};
use arrow_array::{Array, ArrayRef, ArrowPrimitiveType, Float64Array, RecordBatch, StringArray};
use arrow_ipc::reader::StreamReader;
use arrow_ipc::writer::StreamWriter;
use arrow_schema::{ArrowError, Field};
use bytes::Bytes;
use covey_formats::PredictionMatrix;
use covey_ml::{Column, ColumnValues, Frame};
use covey_runtime::error::{BoxError, Failure};
use covey_state::registry::typed::OutputField;
use covey_state::{DataType, Value};

/// The column with the parameters.
const PARAMETERS: &str = "covey:parameters";

/// Adds a request's parameters, each as JSON text, to every row. Requests with different parameters can then share a call.
pub fn with_parameters(inputs: &Frame, parameters: &BTreeMap<&String, &String>) -> Result<Frame, Failure> {
    let text = serde_json::json!(parameters).to_string();
    let mut columns = inputs.columns().to_vec();
    columns.push(Column::text(PARAMETERS, vec![Some(text); inputs.rows()]));
    Frame::new(columns).map_err(|error| Failure::invalid("rows", error.to_string()))
}

/// Encodes the rows of a call.
pub(super) fn encode(rows: &Frame) -> Result<Bytes, ArrowError> {
    let arrays = rows.columns().iter().map(|column| {
        let array: ArrayRef = match &column.values {
            ColumnValues::Float(numbers) => Arc::new(Float64Array::from(numbers.clone())),
            ColumnValues::Text(strings) => Arc::new(strings.iter().collect::<StringArray>()),
        };
        (&column.name, array)
    });
    let batch = RecordBatch::try_from_iter(arrays)?;
    let mut writer = StreamWriter::try_new(Vec::new(), &batch.schema())?;
    writer.write(&batch)?;
    writer.into_inner().map(Bytes::from)
}

/// Decodes the numbers and the typed columns of a response for `rows` rows.
pub(super) fn decode(
    response: &[u8],
    rows: usize,
    declared: &[OutputField],
) -> Result<(PredictionMatrix, Vec<Vec<Value>>), BoxError> {
    let batch = StreamReader::try_new(response, None)?
        .next()
        .ok_or("it is empty")??;
    if (batch.num_rows(), batch.num_columns()) != (rows, declared.len() + 1) {
        let found = batch.num_columns();
        let expected = declared.len() + 1;
        return Err(format!(
            "it has {} rows of {found} columns instead of {rows} of {expected}",
            batch.num_rows()
        )
        .into());
    }
    let lists = batch.column(0).as_fixed_size_list_opt();
    let numbers = lists.and_then(|lists| lists.values().as_primitive_opt::<Float64Type>());
    let values = numbers
        .ok_or("its first column is not a list of numbers")?
        .values()
        .to_vec();
    let width = values.len() / rows.max(1);
    let fields = batch.schema_ref().fields().iter().zip(batch.columns()).skip(1);
    let columns = fields
        .zip(declared)
        .map(|((field, array), it)| column(field, array, it.data_type));
    Ok((
        PredictionMatrix { width, values },
        columns.collect::<Result<_, _>>()?,
    ))
}

/// The values of a typed column. Unlike an input, a float may be infinite.
pub(crate) fn column(field: &Field, array: &dyn Array, data_type: DataType) -> Result<Vec<Value>, BoxError> {
    let name = field.name();
    let cells = covey_files::cells(field, array, Some(data_type))?
        .into_iter()
        .enumerate();
    let value = |(row, cell): (usize, covey_files::Cell)| {
        cell.or_else(|error| match data_type {
            DataType::Float64 => Ok(Value::Float64(number::<Float64Type>(array, row)?)),
            DataType::Float32 => Ok(Value::Float32(number::<Float32Type>(array, row)?)),
            _ => Err(BoxError::from(format!("output `{name}`: {}", error.reason))),
        })
    };
    cells.map(value).collect()
}

fn number<T: ArrowPrimitiveType>(array: &dyn Array, row: usize) -> Result<T::Native, BoxError> {
    let numbers = array.as_primitive_opt::<T>();
    Ok(numbers
        .ok_or("an output does not have its declared type")?
        .value(row))
}
