//! Reads CatBoost JSON models and scores rows with categorical features.
//!
//! A numeric model becomes a plain forest. For categorical features, [`Scorer`] computes derived columns that feed the forest.

mod category;
mod city;
mod condition;
mod explanation;
mod file;
mod input;
mod output;
mod scalar;
mod statistic;
mod tree;

use std::ops::Range;

use covey_ml::Frame;
use covey_ml::forest::kernel::Kernel;
use covey_ml::forest::{Forest, Precision};

use crate::error::{ImportError, Result};
use crate::model::{self, Format, ImportedModel, PredictionMatrix};
use category::{Categories, Cells};
use file::File;
use input::Inputs;
use output::OutputSpec;
use scalar::Numbers;

/// Magic bytes of CatBoost's binary format.
const BINARY: &[u8] = b"CBM1";

/// Top-level fields, any of which may come first.
const FIELDS: [&[u8]; 6] = [
    b"\"ctr_data\"",
    b"\"features_info\"",
    b"\"model_info\"",
    b"\"oblivious_trees\"",
    b"\"scale_and_bias\"",
    b"\"trees\"",
];

/// Maximum rows scored per block.
const ROWS_MAX: usize = 1024;
/// Maximum cells per block, which bounds the memory for derived columns in wide forests.
const CELLS_MAX: usize = 1 << 20;

/// A forest with derived categorical columns.
#[derive(Debug, Clone)]
pub(crate) struct Scorer {
    forest: Kernel,
    categories: Categories,
    /// Maps each forest output to its model output index.
    output_indices: Vec<usize>,
    /// The output value for classes not seen in training.
    unseen: f64,
}

impl Scorer {
    /// Switches to returning raw margins.
    pub(crate) fn output_margins(&mut self) {
        self.forest.disable_transform();
        self.unseen = f64::NEG_INFINITY;
    }

    /// Predicts every row.
    ///
    /// # Errors
    /// [`ImportError::Rows`] if the columns do not match the inputs or contain an invalid category.
    pub(crate) fn predict(&self, model: &ImportedModel, frame: &Frame) -> Result<PredictionMatrix> {
        let width = model.outputs.len();
        let mut values = vec![self.unseen; frame.rows() * width];
        for rows in blocks(frame.rows(), self.forest.forest().columns) {
            let predictions = &mut values[rows.start * width..rows.end * width];
            self.score(&self.cells(model, frame, &rows)?, predictions, width);
        }
        Ok(PredictionMatrix { width, values })
    }

    fn cells<'frame>(
        &self,
        model: &ImportedModel,
        frame: &'frame Frame,
        rows: &Range<usize>,
    ) -> Result<Vec<Cells<'frame>>> {
        if frame.columns().len() != model.inputs.len() {
            return Err(ImportError::Rows(covey_ml::Error::Shape {
                what: "inputs of the model",
                expected: model.inputs.len(),
                actual: frame.columns().len(),
            }));
        }
        let columns = frame.columns().iter().enumerate();
        let cells = columns.map(|(input, column)| Ok(self.categories.cells(input, column, rows.clone())?));
        cells.collect()
    }

    /// Calls `read` with the forest's input columns.
    fn with_columns<T>(&self, cells: &[Cells<'_>], rows: usize, read: impl FnOnce(&[&[f64]]) -> T) -> T {
        let computed = self.categories.compute(cells, rows);
        let unused = vec![0.0; rows];
        let inputs = cells.iter().map(|cells| match cells {
            Cells::Numbers(numbers) => *numbers,
            Cells::Categories(_) => unused.as_slice(),
        });
        let columns: Vec<&[f64]> = inputs.chain(computed.iter().map(Vec::as_slice)).collect();
        read(&columns)
    }

    fn score(&self, cells: &[Cells<'_>], predictions: &mut [f64], width: usize) {
        let rows = predictions.len() / width;
        self.with_columns(cells, rows, |columns| {
            let mut scored = vec![0.0; rows * self.forest.outputs()];
            self.forest.predict(columns, &mut scored);
            let scored = scored.chunks_exact(self.forest.outputs());
            for (predictions, scored) in predictions.chunks_exact_mut(width).zip(scored) {
                for (output, index) in scored.iter().zip(&self.output_indices) {
                    predictions[*index] = *output;
                }
            }
        });
    }
}

/// Whether the content looks like a CatBoost model.
pub(crate) fn detect(bytes: &[u8]) -> bool {
    let object = bytes.trim_ascii_start().strip_prefix(b"{");
    let first = object.unwrap_or_default().trim_ascii_start();
    bytes.starts_with(BINARY) || FIELDS.iter().any(|field| first.starts_with(field))
}

/// Reads a model.
///
/// # Errors
/// See [`ImportError`].
pub(crate) fn read(bytes: &[u8]) -> Result<ImportedModel> {
    if bytes.starts_with(BINARY) {
        return Err(unsupported(
            "the binary format (use `save_model` with format=\"json\")",
        ));
    }
    let mut file: File = serde_json::from_slice(bytes).map_err(json_error)?;
    let inputs = Inputs::from_features(&file.features_info, &file.model_info.options)?;
    file.check_tables()?;
    let tables = file.ctr_data.take().unwrap_or_default();
    let (conditions, categories) = condition::read_conditions(&file.features_info, tables, &inputs)?;
    let symmetric = file.oblivious_trees.unwrap_or_default();
    let trees = tree::convert_trees(symmetric, file.trees.unwrap_or_default(), &conditions)?;
    let outputs = trees[0].width as usize;
    let output = OutputSpec::from_model_info(&file.model_info, outputs)?;
    let mut forest = Forest::new(Precision::Mixed, categories.columns(), outputs);
    forest.trees = trees;
    forest.transform = output.transform;
    if let Some((scale, Numbers(bias))) = file.scale_and_bias {
        forest.scale = scale;
        if bias.iter().any(|bias| *bias != 0.0) {
            forest.offset = bias;
        }
    }
    forest
        .check()
        .map_err(|error| corrupt("trees", error.to_string()))?;
    let output_indices = output.indices;
    let scorer = if inputs.categories.is_empty() && output_indices.iter().copied().eq(0..output.names.len()) {
        model::Scorer::Forest(Kernel::new(forest))
    } else {
        model::Scorer::Catboost(Scorer {
            forest: Kernel::new(forest),
            categories,
            output_indices,
            unseen: 0.0,
        })
    };
    Ok(ImportedModel {
        format: Format::Catboost,
        inputs: inputs.all,
        outputs: output.names,
        meaning: output.meaning,
        scorer,
    })
}

/// Splits `rows` rows of `width` cells into blocks of bounded size.
fn blocks(rows: usize, width: usize) -> impl Iterator<Item = Range<usize>> {
    let block = (CELLS_MAX / width.max(1)).clamp(1, ROWS_MAX);
    (0..rows)
        .step_by(block)
        .map(move |first| first..rows.min(first + block))
}

/// The error for a corrupt file.
fn corrupt(location: impl Into<String>, reason: impl Into<String>) -> ImportError {
    ImportError::Corrupt {
        format: Format::Catboost.name(),
        place: location.into(),
        reason: reason.into(),
    }
}

/// The error for an unsupported feature.
fn unsupported(what: impl Into<String>) -> ImportError {
    ImportError::Unsupported {
        format: Format::Catboost.name(),
        what: what.into(),
    }
}

fn json_error(error: serde_json::Error) -> ImportError {
    let location = format!("line {}, column {}", error.line(), error.column());
    let reason = error.to_string();
    // The message repeats the location at its end.
    let reason = reason.split(" at line ").next().unwrap_or(&reason);
    corrupt(location, reason)
}
