//! Reads the file with a version's example rows and their expected outputs.

use arrow_array::RecordBatch;
use bytes::Bytes;
use covey_datasets::frames::DatasetFile;
use covey_ml::{Column, Frame};
use covey_runtime::error::{BoxError, Failure};
use covey_runtime::rows::TableRows;
use covey_state::registry::VersionSpec;
use covey_state::{DataType, Value};
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;

use super::{check_size, invalid};
use crate::external::typed_column;
use crate::inputs;
use crate::model_table::{ModelTable, Selection};

/// Rows with the outputs that the original model has for them.
#[derive(Debug)]
pub struct ExpectedRows {
    /// The inputs in order.
    pub inputs: Frame,
    /// The numeric outputs.
    pub(super) outputs: Frame,
    /// The typed columns.
    pub(super) columns: Vec<Vec<Value>>,
}

impl ExpectedRows {
    /// Reads a Parquet file with the inputs, the numeric outputs and the typed columns.
    pub(super) fn read(bytes: Bytes, spec: &VersionSpec) -> Result<Self, Failure> {
        let unreadable = |_: Failure| invalid("the rows are not a Parquet file of numbers and strings");
        let file = DatasetFile::open(bytes.clone()).map_err(unreadable)?;
        check_size(file.memory_bytes())?;
        if spec.typed.is_some() {
            let batch = read_batch(bytes).map_err(invalid)?;
            check_shape(batch.num_rows(), batch.num_columns(), spec)?;
            return Self::convert(&batch, spec);
        }
        let frame = read_untyped(bytes, spec).map_err(invalid)?;
        check_shape(frame.rows(), frame.columns().len(), spec)?;
        let mut columns = Vec::from(frame);
        let outputs = Frame::new(columns.split_off(spec.signature.len())).map_err(invalid)?;
        Ok(Self {
            inputs: Frame::new(columns).map_err(invalid)?,
            outputs,
            columns: Vec::new(),
        })
    }

    fn convert(batch: &RecordBatch, spec: &VersionSpec) -> Result<Self, Failure> {
        let mut arrays = batch.schema_ref().fields().iter().zip(batch.columns());
        let mut names = Vec::new();
        let mut values = Vec::new();
        for (input, (field, array)) in spec.signature.iter().zip(&mut arrays) {
            let target = covey_files::model_input_type(field, spec.input_type(input));
            let cells = covey_files::cells(field, array, Some(target)).map_err(invalid)?;
            let rejected = |_| {
                invalid(format!(
                    "a request cannot carry the example's values of `{}`",
                    input.name
                ))
            };
            values.push(cells.into_iter().collect::<Result<_, _>>().map_err(rejected)?);
            names.push(input.name.clone());
        }
        let inputs = inputs::frame_in_order(spec, &TableRows::new(super::FIELD, names, values)?)?;
        let mut outputs = Vec::new();
        let width = arrays.len() - spec.columns().len();
        for (field, array) in arrays.by_ref().take(width) {
            let values = typed_column(field, array, DataType::Float64).map_err(invalid)?;
            let numbers = values.iter().map(|value| value.as_number().unwrap_or(f64::NAN));
            outputs.push(Column::float(field.name(), numbers.collect()));
        }
        let columns = arrays.zip(spec.columns());
        let columns = columns.map(|((field, array), it)| typed_column(field, array, it.data_type));
        Ok(Self {
            inputs,
            outputs: Frame::new(outputs).map_err(invalid)?,
            columns: columns.collect::<Result<_, _>>().map_err(invalid)?,
        })
    }
}

/// Reads the inputs and the numeric outputs of a version without a typed signature.
fn read_untyped(bytes: Bytes, spec: &VersionSpec) -> Result<Frame, BoxError> {
    let table = ModelTable::open(bytes)?;
    let mut selection = Selection::new();
    for position in 0..table.schema().fields().len() {
        let input = spec.signature.get(position);
        let target = input.map_or(DataType::Float64, |input| table.input_type(position, spec, input));
        selection.insert(position, target);
    }
    Ok(Frame::new(table.read(&selection)?)?)
}

fn read_batch(bytes: Bytes) -> Result<RecordBatch, BoxError> {
    let builder = ParquetRecordBatchReaderBuilder::try_new(bytes)?;
    let rows = usize::try_from(builder.metadata().file_metadata().num_rows())?;
    Ok(builder
        .with_batch_size(rows)
        .build()?
        .next()
        .ok_or("there are no rows")??)
}

fn check_shape(rows: usize, width: usize, spec: &VersionSpec) -> Result<(), Failure> {
    let inputs = spec.signature.len();
    if rows == 0 || width <= inputs + spec.columns().len() {
        Err(invalid(format!(
            "{rows} rows of {width} columns do not hold {inputs} inputs and an output"
        )))
    } else {
        Ok(())
    }
}
