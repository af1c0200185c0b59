//! An imported model: its inputs, outputs and scorer.

use std::borrow::Cow;
use std::collections::HashMap;
use std::fmt;

use covey_ml::forest::kernel::Kernel;
use covey_ml::forest::transform::Transform;
use covey_ml::{ColumnValues, Frame};

use crate::error::{ImportError, Result};
use crate::{catboost, lightgbm, onnx, pipeline, xgboost};

/// Maximum model file size.
pub(crate) const FILE_BYTES_MAX: usize = 1 << 30;
/// Up to this many columns are passed to a forest without allocating.
const INLINE_COLUMNS_MAX: usize = 64;

/// The format of a model file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// XGBoost's JSON or UBJSON.
    Xgboost,
    /// LightGBM's text.
    Lightgbm,
    /// CatBoost's JSON.
    Catboost,
    /// ONNX, for example a converted scikit-learn pipeline.
    Onnx,
    /// Covey's format for converted Python models, with their preprocessing and postprocessing.
    Pipeline,
}

impl Format {
    /// The name in the registry and in messages.
    pub fn name(self) -> &'static str {
        match self {
            Format::Xgboost => "xgboost",
            Format::Lightgbm => "lightgbm",
            Format::Catboost => "catboost",
            Format::Onnx => "onnx",
            Format::Pipeline => "pipeline",
        }
    }
}

impl Format {
    /// Looks up a format by name.
    pub fn from_name(name: &str) -> Option<Format> {
        let formats = [
            Format::Xgboost,
            Format::Lightgbm,
            Format::Catboost,
            Format::Onnx,
            Format::Pipeline,
        ];
        formats.into_iter().find(|format| format.name() == name)
    }
}

impl fmt::Display for Format {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

/// One input of a model.
#[derive(Debug, Clone, PartialEq)]
pub struct Input {
    /// Its name in the file; `None` if the file has only positions.
    pub name: Option<String>,
    /// The kind of values it accepts.
    pub kind: InputKind,
}

/// The kind of values an input accepts.
#[derive(Debug, Clone, PartialEq)]
pub enum InputKind {
    /// Numbers, NaN where missing.
    Number,
    /// Strings, encoded by their position in this list. An unknown string is missing, or handled as the library would.
    Category(Vec<String>),
    /// Any string.
    Text,
}

/// Predictions for a batch of rows.
#[derive(Debug, Clone, PartialEq)]
pub struct PredictionMatrix {
    /// Outputs per row.
    pub width: usize,
    /// The outputs in row-major order.
    pub values: Vec<f64>,
}

/// How to interpret a row's outputs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OutputSemantics {
    /// One probability, of the positive class.
    Probability,
    /// One probability for each class.
    Classes,
    /// Numbers on the scale of the label, one for each target.
    Numbers,
}

/// A model's scoring implementation.
#[derive(Debug, Clone)]
pub(crate) enum Scorer {
    /// Trees over the inputs in their order.
    Forest(Kernel),
    /// Trees with some numeric inputs that are categories.
    CodedForest(lightgbm::Codes, Kernel),
    /// XGBoost's linear booster.
    Linear(xgboost::Linear),
    /// CatBoost's trees over features computed from categories.
    Catboost(catboost::Scorer),
    /// A graph of operators.
    Graph(onnx::Graph),
    /// Column steps around other models.
    Pipeline(pipeline::Pipeline),
}

/// A model imported from another library, ready to predict.
#[derive(Debug, Clone)]
pub struct ImportedModel {
    /// The format that it was read from.
    pub format: Format,
    /// The inputs, in order.
    pub inputs: Vec<Input>,
    /// The output names: a classifier's class names from the file, otherwise `prediction`.
    pub outputs: Vec<String>,
    /// How to interpret the outputs.
    pub meaning: OutputSemantics,
    pub(crate) scorer: Scorer,
}

impl ImportedModel {
    /// Reads a model file, detecting its format from the content.
    ///
    /// # Errors
    /// See [`ImportError`].
    pub fn read(bytes: &[u8]) -> Result<ImportedModel> {
        if bytes.len() > FILE_BYTES_MAX {
            return Err(ImportError::Limit {
                what: "bytes",
                actual: bytes.len() as u64,
                limit: FILE_BYTES_MAX as u64,
            });
        }
        let readers = [
            (
                lightgbm::detect as fn(&[u8]) -> bool,
                lightgbm::read as fn(&[u8]) -> Result<ImportedModel>,
            ),
            (pipeline::detect, pipeline::read),
            (xgboost::detect, xgboost::read),
            (catboost::detect, catboost::read),
            (onnx::detect, onnx::read),
        ];
        let found = readers.iter().find(|(detect, _)| detect(bytes));
        let Some((_, read)) = found else {
            let start = &bytes[..bytes.len().min(24)];
            let start = String::from_utf8_lossy(start);
            return Err(ImportError::UnknownFormat(format!("it begins with {start:?}")));
        };
        read(bytes).map_err(ImportError::truncated)
    }

    /// Predicts every row. Columns are matched by position, so they must be in the order of `inputs`.
    ///
    /// # Errors
    /// [`ImportError::Rows`] when the columns do not fit the inputs.
    pub fn predict(&self, frame: &Frame) -> Result<PredictionMatrix> {
        match &self.scorer {
            Scorer::Forest(forest) | Scorer::CodedForest(_, forest) => self.score_forest(forest, frame),
            Scorer::Linear(linear) => Ok(linear.predict(&self.numeric_columns(frame)?, frame.rows())),
            Scorer::Catboost(scorer) => scorer.predict(self, frame),
            Scorer::Graph(graph) => graph.predict(self, frame),
            Scorer::Pipeline(pipeline) => pipeline.predict(self, frame),
        }
    }

    /// The names of the margins that [`ImportedModel::explain`] explains.
    pub fn margin_names(&self) -> &[String] {
        match &self.scorer {
            Scorer::Pipeline(pipeline) if !pipeline.margins.is_empty() => &pipeline.margins,
            _ => &self.outputs,
        }
    }

    /// Makes the model output raw margins: XGBoost's `output_margin`, LightGBM's `raw_score`, CatBoost's `RawFormulaVal`. A
    /// LightGBM random forest returns their average, whereas LightGBM divides later. Graphs and pipelines are unchanged.
    pub fn into_margins(mut self) -> ImportedModel {
        match &mut self.scorer {
            Scorer::Forest(forest) | Scorer::CodedForest(_, forest) => forest.disable_transform(),
            Scorer::Linear(linear) => linear.transform = Transform::Identity,
            Scorer::Catboost(scorer) => scorer.output_margins(),
            Scorer::Graph(_) | Scorer::Pipeline(_) => {}
        }
        self
    }

    /// Converts columns to numbers. Strings become category codes, or NaN if unknown.
    ///
    /// # Errors
    /// [`ImportError::Rows`] when their number or kind does not fit the inputs.
    pub(crate) fn numeric_columns<'frame>(&self, frame: &'frame Frame) -> Result<Vec<Cow<'frame, [f64]>>> {
        if frame.columns().len() != self.inputs.len() {
            return Err(ImportError::Rows(covey_ml::Error::Shape {
                what: "inputs of the model",
                expected: self.inputs.len(),
                actual: frame.columns().len(),
            }));
        }
        let columns = frame.columns().iter().zip(&self.inputs);
        let numbers = columns.map(|(column, input)| match (&column.values, &input.kind) {
            (ColumnValues::Float(values), _) => Ok(Cow::Borrowed(values.as_slice())),
            (ColumnValues::Text(strings), InputKind::Category(categories)) => {
                Ok(Cow::Owned(category_codes(strings, categories)))
            }
            (ColumnValues::Text(_), _) => Err(ImportError::Rows(covey_ml::Error::ColumnKind {
                name: column.name.clone(),
                expected: covey_ml::ValueKind::Float,
                actual: covey_ml::ValueKind::Text,
            })),
        });
        numbers.collect()
    }

    /// The input columns for a forest with no derived columns.
    pub(crate) fn forest_columns<'frame>(&self, frame: &'frame Frame) -> Result<Vec<Cow<'frame, [f64]>>> {
        let mut columns = self.numeric_columns(frame)?;
        if let Scorer::CodedForest(codes, _) = &self.scorer {
            codes.apply(&mut columns);
        }
        Ok(columns)
    }

    /// Borrows the columns into the buffer if they fit and need no conversion. This saves two allocations per call.
    fn borrow_columns<'frame, 'buffer>(
        &self,
        frame: &'frame Frame,
        buffer: &'buffer mut [&'frame [f64]],
    ) -> Option<&'buffer [&'frame [f64]]> {
        let is_plain = matches!(self.scorer, Scorer::Forest(_)) && frame.columns().len() == self.inputs.len();
        if !is_plain {
            return None;
        }
        let buffer = buffer.get_mut(..self.inputs.len())?;
        for (slot, column) in buffer.iter_mut().zip(frame.columns()) {
            let ColumnValues::Float(values) = &column.values else {
                return None;
            };
            *slot = values;
        }
        Some(buffer)
    }

    fn score_forest(&self, forest: &Kernel, frame: &Frame) -> Result<PredictionMatrix> {
        let mut values = vec![0.0; frame.rows() * forest.outputs()];
        let mut buffer = [[].as_slice(); INLINE_COLUMNS_MAX];
        match self.borrow_columns(frame, &mut buffer) {
            Some(columns) => forest.predict(columns, &mut values),
            None => {
                let columns = self.forest_columns(frame)?;
                let columns: Vec<&[f64]> = columns.iter().map(|column| &**column).collect();
                forest.predict(&columns, &mut values);
            }
        }
        Ok(PredictionMatrix {
            width: forest.outputs(),
            values,
        })
    }
}

/// Maps strings to category codes, or NaN if unknown.
fn category_codes(strings: &covey_ml::StringValues, categories: &[String]) -> Vec<f64> {
    let code = |code: Option<usize>| code.map_or(f64::NAN, |code| code as f64);
    // For a few strings, building the index costs more than it saves.
    if strings.len() < 16 {
        let position = |text: &str| categories.iter().position(|category| category == text);
        return strings.iter().map(|text| code(text.and_then(position))).collect();
    }
    let codes = categories.iter().enumerate().rev();
    let index: HashMap<&str, usize> = codes.map(|(code, category)| (category.as_str(), code)).collect();
    let position = |text: &str| index.get(text).copied();
    strings.iter().map(|text| code(text.and_then(position))).collect()
}
