//! Reads the Parquet files that come with a model, which any library may have written, by the shared value conversion.
//!
//! Invariants: a column that is not selected never causes an error. Errors omit the values, which may be PII.

use std::collections::BTreeMap;

use arrow_array::Array;
use arrow_schema::{Field, Schema};
use bytes::Bytes;
use covey_files::{Converter, check_type, model_input_type, read_parquet_metadata, request_type};
use covey_ml::{Column, ColumnValues};
use covey_runtime::error::BoxError;
use covey_state::registry::{SignatureField, VersionSpec};
use covey_state::value::FeatureKind;
use covey_state::{DataType, Value};
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::{
    ArrowReaderMetadata, ParquetRecordBatchReader, ParquetRecordBatchReaderBuilder,
};

/// The type to read each column as, by its position in the file.
pub(crate) type Selection = BTreeMap<usize, DataType>;

/// A file whose rows have not been read yet.
pub(crate) struct ModelTable {
    bytes: Bytes,
    metadata: ArrowReaderMetadata,
}

impl ModelTable {
    pub(crate) fn open(bytes: Bytes) -> Result<Self, BoxError> {
        let metadata = read_parquet_metadata(&bytes)?;
        Ok(Self { bytes, metadata })
    }

    pub(crate) fn schema(&self) -> &Schema {
        self.metadata.schema()
    }

    /// The type to read the column at `position` as, if it holds this input.
    pub(crate) fn input_type(&self, position: usize, spec: &VersionSpec, input: &SignatureField) -> DataType {
        if input.kind == FeatureKind::Categorical {
            return DataType::String;
        }
        let declared = spec.input_type(input);
        match request_type(self.schema().field(position)) {
            Some(DataType::Timestamp | DataType::Date) if declared != DataType::Float64 => declared,
            // A number is the model's own value, even for a time.
            Some(own) if own.feature_kind() == Some(FeatureKind::Numeric) => own,
            _ => declared,
        }
    }

    /// Reads columns in the file's order. Strings stay strings, and all other types become numbers.
    pub(crate) fn read(&self, selection: &Selection) -> Result<Vec<Column>, BoxError> {
        if selection.is_empty() {
            return Ok(Vec::new());
        }
        let mut fields = Vec::with_capacity(selection.len());
        let mut columns = Vec::with_capacity(selection.len());
        for (position, target) in selection {
            let field = self.schema().field(*position);
            columns.push(empty_column(field, *target)?);
            fields.push((field, *target));
        }
        let mut converter = Converter::new(self.schema())?;
        if !converter.is_surveyed() {
            for batch in self.batches(selection)? {
                let batch = batch?;
                for ((field, target), array) in fields.iter().zip(batch.columns()) {
                    converter.observe(field, array.as_ref(), *target)?;
                }
            }
        }
        for batch in self.batches(selection)? {
            let batch = batch?;
            for (((field, target), array), column) in fields.iter().zip(batch.columns()).zip(&mut columns) {
                append(&mut converter, field, array.as_ref(), *target, &mut column.values)?;
            }
        }
        Ok(columns)
    }

    fn batches(&self, selection: &Selection) -> Result<ParquetRecordBatchReader, BoxError> {
        let mask = ProjectionMask::roots(self.metadata.parquet_schema(), selection.keys().copied());
        let builder =
            ParquetRecordBatchReaderBuilder::new_with_metadata(self.bytes.clone(), self.metadata.clone());
        Ok(builder.with_projection(mask).build()?)
    }
}

/// Rejects a field that a request could not carry as `target` either.
fn empty_column(field: &Field, target: DataType) -> Result<Column, String> {
    check_type(field, Some(target))?;
    let name = field.name();
    let found = model_input_type(field, target);
    if found != target {
        return Err(format!("column `{name}` is {found}; write it as {target}"));
    }
    Ok(if target == DataType::String {
        Column::text(name, Vec::new())
    } else {
        Column::float(name, Vec::new())
    })
}

fn append(
    converter: &mut Converter,
    field: &Field,
    array: &dyn Array,
    target: DataType,
    values: &mut ColumnValues,
) -> Result<(), BoxError> {
    let is_unchanged =
        array.data_type().is_floating() && matches!(target, DataType::Float32 | DataType::Float64);
    if is_unchanged && let ColumnValues::Float(numbers) = values {
        // Unlike a request, training data may contain infinity.
        let floats = covey_files::inputs(array)?;
        numbers.extend(floats.iter().map(|number| number.unwrap_or(f64::NAN)));
        return Ok(());
    }
    let name = field.name();
    for cell in converter.cells(name, field, array, Some(target))? {
        let Ok(value) = cell else {
            let row = values.len();
            return Err(format!(
                "column `{name}` of row {row} cannot be read as {target}; correct or remove the row"
            )
            .into());
        };
        match (&mut *values, &value) {
            (ColumnValues::Float(numbers), _) => numbers.push(value.as_input().unwrap_or(f64::NAN)),
            (ColumnValues::Text(strings), Value::String(text)) => strings.push(Some(text.as_str())),
            (ColumnValues::Text(strings), _) => strings.push(None),
        }
    }
    Ok(())
}
