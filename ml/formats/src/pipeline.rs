//! Covey's pipeline format: preprocessing, estimators and postprocessing as one list of steps over `f64` columns.
//!
//! The inputs are the first columns, and each step appends its results. The Python client converts model objects to this
//! format, which `docs/reference/file-formats.md` specifies.
//!
//! Invariant: a step reads only earlier columns, so a pipeline that was read scores any frame without panicking.

mod block;
mod compile;
mod estimator;
mod file;
mod function;
mod table;
mod trees;

use std::ops::Range;

use covey_ml::Frame;

use crate::error::{ImportError, Result};
use crate::explanation::Explanation;
use crate::model::{Format, ImportedModel, InputKind, PredictionMatrix};
use block::{Block, Step};

pub(crate) use compile::read;

/// The first line of a file, up to its version.
const MAGIC: &[u8] = b"covey-pipeline ";
/// Maximum rows per block.
const ROWS_MAX: usize = 512;
/// Maximum values per block, and therefore maximum columns.
const CELLS_MAX: usize = 1 << 20;

/// A validated pipeline.
#[derive(Debug, Clone)]
pub(crate) struct Pipeline {
    steps: Vec<Step>,
    /// The inputs that each column depends on.
    origins: Vec<Origin>,
    /// The column of each output.
    outputs: Vec<usize>,
    /// The names of the only estimator's margins. Empty if the pipeline has no explanations.
    pub(crate) margins: Vec<String>,
}

/// The inputs that a column depends on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Origin {
    Constant,
    Input(usize),
    Several,
}

impl Pipeline {
    /// Predicts every row. All outputs of a rejected row are NaN.
    pub(crate) fn predict(&self, model: &ImportedModel, frame: &Frame) -> Result<PredictionMatrix> {
        check_frame(model, frame)?;
        let width = self.outputs.len();
        let mut values = Vec::with_capacity(frame.rows() * width);
        for rows in self.blocks(frame) {
            let block = Block::evaluate(&self.steps, self.origins.len(), frame, rows)?;
            let columns = block.columns();
            for (row, is_rejected) in block.rejected.iter().enumerate() {
                values.extend(
                    self.outputs
                        .iter()
                        .map(|output| if *is_rejected { f64::NAN } else { columns.numbers(*output)[row] }),
                );
            }
        }
        Ok(PredictionMatrix { width, values })
    }

    /// Explains the estimator's margins. An input's contribution is the sum over the columns derived from it.
    pub(crate) fn explain(&self, model: &ImportedModel, frame: &Frame) -> Result<Explanation> {
        let estimator = if self.margins.is_empty() {
            None
        } else {
            self.steps.iter().find_map(Step::estimator)
        };
        let Some(estimator) = estimator else {
            return Err(unexplained(
                "its prediction does not come from a single tree model",
            ));
        };
        let base = model.inputs.len();
        let targets = estimator
            .columns
            .iter()
            .map(|column| match self.origins[*column] {
                Origin::Constant => Ok(base),
                Origin::Input(input) => Ok(input),
                Origin::Several => Err(unexplained(
                    "its preprocessing combines several inputs in one column",
                )),
            });
        let targets: Vec<usize> = targets.chain([Ok(base)]).collect::<Result<_>>()?;
        check_frame(model, frame)?;
        let margins = self.margins.len();
        let mut values = Vec::new();
        for rows in self.blocks(frame) {
            let block = Block::evaluate(&self.steps, self.origins.len(), frame, rows)?;
            let derived = estimator.explain(&block.columns())?;
            for (index, contributions) in derived.values.chunks_exact(targets.len()).enumerate() {
                let first = values.len();
                let initial = if block.rejected[index / margins] { f64::NAN } else { 0.0 };
                values.resize(first + base + 1, initial);
                for (contribution, target) in contributions.iter().zip(&targets) {
                    values[first + target] += contribution;
                }
            }
        }
        Ok(Explanation { margins, values })
    }

    /// The rows of each block. No block is empty.
    fn blocks(&self, frame: &Frame) -> impl Iterator<Item = Range<usize>> {
        let rows = frame.rows();
        let size = (CELLS_MAX / self.origins.len()).clamp(1, ROWS_MAX);
        (0..rows)
            .step_by(size)
            .map(move |first| first..rows.min(first + size))
    }
}

/// Whether the content looks like a pipeline.
pub(crate) fn detect(bytes: &[u8]) -> bool {
    bytes.starts_with(MAGIC)
}

fn check_frame(model: &ImportedModel, frame: &Frame) -> Result<()> {
    if frame.columns().len() != model.inputs.len() {
        return Err(ImportError::Rows(covey_ml::Error::Shape {
            what: "inputs of the model",
            expected: model.inputs.len(),
            actual: frame.columns().len(),
        }));
    }
    for (column, input) in frame.columns().iter().zip(&model.inputs) {
        if input.kind == InputKind::Number {
            column.floats()?;
        } else {
            column.texts()?;
        }
    }
    Ok(())
}

fn unexplained(reason: &str) -> ImportError {
    ImportError::Unexplained {
        format: Format::Pipeline.name(),
        reason: reason.to_owned(),
    }
}
