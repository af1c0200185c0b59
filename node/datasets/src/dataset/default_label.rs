//! Gives the examples from a view that have no label the default of a label policy.

use arrow_array::{Array, ArrayRef, BooleanArray, RecordBatch, Scalar};
use arrow_select::zip::zip;
use covey_features::arrays;
use covey_files::arrow_array;
use covey_runtime::error::Failure;
use covey_state::serving::labels::DefaultLabel;
use covey_state::{DataType, Value};

use super::examples::ExampleSchema;

/// The default in the type of the label column.
pub(super) struct LabelFiller {
    /// The position of the label in a batch.
    column: usize,
    value: Scalar<ArrayRef>,
}

impl LabelFiller {
    /// Fails if the column cannot hold the default.
    pub(super) fn new(schema: &ExampleSchema, label: &str, default: &DefaultLabel) -> Result<Self, Failure> {
        let (column, data_type) = schema.find(label)?;
        let text = match default {
            DefaultLabel::Number(number) => number.to_string(),
            DefaultLabel::Class(name) => name.clone(),
        };
        let value = match (data_type, text.as_str()) {
            (DataType::Bool, "0" | "false") => Some(Value::Bool(false)),
            (DataType::Bool, "1" | "true") => Some(Value::Bool(true)),
            (DataType::Int32, _) => text.parse().ok().map(Value::Int32),
            (DataType::Int64, _) => text.parse().ok().map(Value::Int64),
            (DataType::Float32, _) => text.parse().ok().map(Value::Float32),
            (DataType::Float64, _) => text.parse().ok().map(Value::Float64),
            (DataType::String, _) if matches!(default, DefaultLabel::Class(_)) => {
                Some(Value::String(text.clone()))
            }
            _ => None,
        };
        let Some(value) = value else {
            let reason = format!("`{text}` is not a value of the {data_type} column `{label}`");
            return Err(Failure::invalid("labels.default", reason));
        };
        let value = Scalar::new(arrow_array(label, data_type, &[value])?);
        Ok(Self { column, value })
    }

    pub(super) fn fill(&self, examples: RecordBatch) -> Result<RecordBatch, Failure> {
        let labels = examples.column(self.column);
        let Some(nulls) = labels.nulls() else {
            return Ok(examples);
        };
        let is_labeled = BooleanArray::new(nulls.inner().clone(), None);
        let mut columns = examples.columns().to_vec();
        columns[self.column] = zip(&is_labeled, labels, &self.value).map_err(arrays::failed)?;
        arrays::batch(columns)
    }
}
