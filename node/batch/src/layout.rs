//! The output columns: the input file's columns followed by the predictions.

use std::collections::BTreeSet;
use std::sync::Arc;

use arrow_array::{ArrayRef, Float64Array, Int64Array, RecordBatch, StringArray};
use arrow_schema::{DataType as ArrowType, Field, Schema, SchemaRef};
use covey_files::chunks::ParquetChunkWriter;
use covey_files::{arrow_array, arrow_type};
use covey_registry::scorer::ModelScores;
use covey_runtime::error::Failure;
use covey_serving::Prediction;
use covey_state::registry::embedding;
use covey_state::serving::outputs::OutputColumn;
use covey_state::{DataType, Value};

/// The column for the model's primary output.
pub(super) const PREDICTION: &str = "prediction";
/// The column for the model version number.
pub(super) const VERSION: &str = "model_version";
/// The column with the reason why a row has no prediction.
pub(super) const REASON: &str = "reason";

/// The columns of a result.
#[derive(Debug, Clone)]
pub(super) struct Layout {
    schema: SchemaRef,
    /// The number of additional outputs per row.
    width: usize,
    /// The dimension, if these outputs are one vector.
    dimension: Option<u16>,
    /// The model's typed columns and the deployment's output expressions.
    expressions: Vec<OutputColumn>,
}

/// The predictions for a batch of rows. Rejected rows have a reason, and their values are ignored.
#[derive(Debug, Clone, Default)]
pub(super) struct RowPredictions {
    scores: ModelScores,
    reasons: Vec<String>,
    /// The values of each output expression; empty until a row has them.
    expressions: Vec<Vec<Value>>,
}

impl Layout {
    /// The columns for a file with this schema, a model with these additional outputs, and a deployment with these expressions.
    pub(super) fn new(file: &Schema, outputs: &[String], expressions: &[OutputColumn]) -> Self {
        let dimension = embedding::dimension(outputs);
        let mut additional: Vec<(&str, DataType)> = match dimension {
            Some(dimension) => vec![(embedding::NAME, DataType::Vector(dimension))],
            None => outputs
                .iter()
                .map(|name| (name.as_str(), DataType::Float64))
                .collect(),
        };
        additional.extend(expressions.iter().map(|it| (it.name.as_str(), it.data_type)));
        let added = added_fields(&additional, has_score(expressions));
        let input = file.fields().iter().map(|field| {
            let mut name = field.name().clone();
            while added.iter().any(|added| *added.name() == name)
                || (name != *field.name() && file.column_with_name(&name).is_some())
            {
                name = format!("given_{name}");
            }
            Arc::new(field.as_ref().clone().with_name(name).with_nullable(true))
        });
        Self {
            schema: Arc::new(Schema::new(
                input.chain(added.iter().cloned()).collect::<Vec<_>>(),
            )),
            width: outputs.len(),
            dimension,
            expressions: expressions.to_vec(),
        }
    }

    /// The columns with their types.
    pub(super) fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    /// Rejects a file with a column that cannot be written.
    pub(super) fn check(&self) -> Result<(), Failure> {
        let write_error = |error| {
            let reason = format!("a column cannot be written alongside the predictions: {error}");
            Failure::invalid("batch.file", reason)
        };
        ParquetChunkWriter::new(self.schema())
            .map(drop)
            .map_err(write_error)
    }

    /// Appends the predictions to the input rows.
    pub(super) fn batch(
        &self,
        rows: &RecordBatch,
        RowPredictions {
            scores,
            reasons,
            expressions,
        }: &RowPredictions,
        version: u64,
    ) -> Result<RecordBatch, Failure> {
        let is_predicted = |row: &usize| reasons[*row].is_empty();
        let column = |values: &[f64], index: usize, width: usize| -> ArrayRef {
            let value = |row: usize| is_predicted(&row).then(|| values[row * width + index]);
            Arc::new((0..rows.num_rows()).map(value).collect::<Float64Array>())
        };
        let mut columns = rows.columns().to_vec();
        if has_score(&self.expressions) {
            columns.push(column(&scores.predictions, 0, 1));
        }
        match self.dimension {
            Some(dimension) => {
                let mut vectors = embedding::values(&scores.outputs, dimension);
                let rejected = (0..rows.num_rows()).filter(|row| !is_predicted(row));
                rejected.for_each(|row| vectors[row] = Value::Null);
                columns.push(arrow_array(
                    embedding::NAME,
                    DataType::Vector(dimension),
                    &vectors,
                )?);
            }
            None => columns.extend((0..self.width).map(|index| column(&scores.outputs, index, self.width))),
        }
        let nulls = vec![Value::Null; rows.num_rows()];
        for (index, output) in self.expressions.iter().enumerate() {
            let values = expressions.get(index).unwrap_or(&nulls);
            columns.push(arrow_array(&output.name, output.data_type, values)?);
        }
        let version = i64::try_from(version).unwrap_or(i64::MAX);
        columns.push(Arc::new(Int64Array::from(vec![version; rows.num_rows()])));
        let reasons = reasons
            .iter()
            .map(|reason| (!reason.is_empty()).then_some(reason.as_str()));
        columns.push(Arc::new(reasons.collect::<StringArray>()));
        RecordBatch::try_new(self.schema(), columns)
            .map_err(|error| Failure::internal("laying out predictions", error))
    }
}

/// Whether `prediction` is the score, and not a typed column of the model.
fn has_score(expressions: &[OutputColumn]) -> bool {
    expressions.iter().all(|it| it.name != PREDICTION)
}

/// The prediction columns, with unique names.
fn added_fields(additional: &[(&str, DataType)], has_score: bool) -> Vec<Arc<Field>> {
    let field = |name: &str, data_type: ArrowType| Arc::new(Field::new(name, data_type, true));
    let mut fields = Vec::new();
    let mut taken = BTreeSet::from([VERSION, REASON].map(str::to_owned));
    if has_score {
        fields.push(field(PREDICTION, ArrowType::Float64));
        taken.insert(PREDICTION.to_owned());
    }
    for (name, data_type) in additional {
        let mut name = (*name).to_owned();
        while !taken.insert(name.clone()) {
            name = format!("output_{name}");
        }
        fields.push(field(&name, arrow_type(*data_type)));
    }
    fields.extend([field(VERSION, ArrowType::Int64), field(REASON, ArrowType::Utf8)]);
    fields
}

impl RowPredictions {
    /// Starts with each row's parse error, which is empty for valid rows. Their predictions are added later.
    pub(super) fn new(errors: Vec<String>, width: usize) -> Self {
        Self {
            scores: ModelScores::nan(errors.len(), width),
            reasons: errors,
            expressions: Vec::new(),
        }
    }

    /// Adds the predictions for the rows at these indexes.
    pub(super) fn add(&mut self, rows: &[usize], mut prediction: Prediction) {
        let columns = prediction.take_columns();
        self.scores
            .put(rows, &prediction.scores, prediction.outputs.len());
        if let Some(outputs) = columns {
            let count = self.reasons.len();
            self.expressions
                .resize_with(outputs.values.len(), || vec![Value::Null; count]);
            for (column, values) in self.expressions.iter_mut().zip(outputs.values) {
                rows.iter()
                    .zip(values)
                    .for_each(|(to, value)| column[*to] = value);
            }
        }
        for (reason, to) in prediction.reasons.into_iter().zip(rows) {
            self.reasons[*to] = reason;
        }
    }

    /// The number of rows without a prediction.
    pub(super) fn rejected_rows(&self) -> u64 {
        self.reasons.iter().filter(|reason| !reason.is_empty()).count() as u64
    }
}

#[cfg(test)]
mod tests {
    use arrow_array::Array as _;
    use arrow_array::cast::AsArray as _;
    use arrow_array::types::Float64Type;

    use super::*;

    fn rows() -> RecordBatch {
        let numbers: ArrayRef = Arc::new(Int64Array::from(vec![1, 2, 3]));
        RecordBatch::try_from_iter([("id", Arc::clone(&numbers)), ("reason", numbers)]).unwrap()
    }

    fn outputs(names: &[&str]) -> Vec<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn prediction_columns_are_appended_with_unique_names() {
        let columns = |names: &[&str]| {
            let layout = Layout::new(&rows().schema(), &outputs(names), &[]);
            layout.check().unwrap();
            let fields = layout.schema.fields().iter();
            fields
                .map(|field| format!("{} {}", field.name(), field.data_type()))
                .collect::<Vec<_>>()
        };
        let input = ["id Int64", "given_reason Int64", "prediction Float64"];
        let last = ["model_version Int64", "reason Utf8"];
        assert_eq!(columns(&[]), [&input[..], &last].concat());
        let additional = ["cat Float64", "output_reason Float64"];
        assert_eq!(
            columns(&["cat", "reason"]),
            [&input[..], &additional, &last].concat()
        );
    }

    #[test]
    fn rejected_row_has_a_reason_and_no_predictions() {
        let layout = Layout::new(&rows().schema(), &outputs(&["cat", "dog"]), &[]);
        let errors = vec![String::new(), "it is no number".to_owned(), String::new()];
        let mut results = RowPredictions::new(errors, 2);
        results.scores = ModelScores {
            predictions: vec![0.5, f64::NAN, f64::NAN],
            outputs: vec![0.5, 0.25, f64::NAN, f64::NAN, 0.0, 1.0],
            columns: Vec::new(),
        };
        assert_eq!(results.rejected_rows(), 1);
        let batch = layout.batch(&rows(), &results, 7).unwrap();
        let numbers = |name: &str| {
            batch
                .column_by_name(name)
                .unwrap()
                .as_primitive::<Float64Type>()
                .clone()
        };
        let predictions = numbers("prediction");
        assert!(predictions.value(0) == 0.5 && predictions.is_null(1));
        assert!(
            predictions.is_valid(2) && predictions.value(2).is_nan(),
            "a NaN prediction is not null"
        );
        let dogs = numbers("dog");
        assert!(dogs.value(0) == 0.25 && dogs.is_null(1) && dogs.value(2) == 1.0);
        let reasons = batch.column_by_name("reason").unwrap();
        assert!(reasons.is_null(0) && reasons.as_string::<i32>().value(1) == "it is no number");
    }
}
