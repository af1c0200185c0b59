//! A tree model inside a pipeline: a `forest` step or an embedded model file.

use std::collections::BTreeMap;

use covey_ml::forest::kernel::Kernel;
use covey_ml::frame::Column;
use covey_ml::{ColumnValues, Frame};

use super::block::Columns;
use super::{file, trees};
use crate::explanation::Explanation;
use crate::model::{Format, ImportedModel, Input, InputKind, OutputSemantics, Scorer};
use crate::{catboost, lightgbm, xgboost};

/// A model and the columns that it reads.
#[derive(Debug, Clone)]
pub(super) struct Estimator {
    pub model: ImportedModel,
    /// One column per input of the model; at least one.
    pub columns: Vec<usize>,
    /// Replacements for missing strings, by position in `columns`.
    pub fill: BTreeMap<usize, String>,
}

impl Estimator {
    pub(super) fn from_forest(step: file::Forest) -> Result<Estimator, String> {
        let columns = step.columns.clone();
        let forest = trees::read(step)?;
        let input = Input {
            name: None,
            kind: InputKind::Number,
        };
        let model = ImportedModel {
            format: Format::Pipeline,
            inputs: vec![input; columns.len()],
            outputs: vec![String::new(); forest.outputs()],
            meaning: OutputSemantics::Numbers,
            scorer: Scorer::Forest(Kernel::new(forest)),
        };
        Ok(Estimator {
            model,
            columns,
            fill: BTreeMap::new(),
        })
    }

    pub(super) fn from_file(step: file::Model, bytes: &[u8]) -> Result<Estimator, String> {
        let model = if lightgbm::detect(bytes) {
            lightgbm::read(bytes)
        } else if xgboost::detect(bytes) {
            xgboost::read(bytes)
        } else if catboost::detect(bytes) {
            catboost::read(bytes)
        } else {
            return Err("the embedded file is not an XGBoost, LightGBM or CatBoost model".to_owned());
        };
        let model = model.map_err(|error| error.to_string())?;
        let inputs = model.inputs.len();
        let outputs = model.outputs.len();
        if inputs != step.columns.len() {
            return Err(format!(
                "`columns` has {} entries, but the model reads {inputs}",
                step.columns.len()
            ));
        }
        if outputs != step.width {
            return Err(format!(
                "`width` is {}, but the model returns {outputs}",
                step.width
            ));
        }
        Ok(Estimator {
            model: if step.raw { model.into_margins() } else { model },
            columns: step.columns,
            fill: step.fill,
        })
    }

    /// The number of result columns.
    pub(super) fn width(&self) -> usize {
        self.model.outputs.len()
    }

    /// Writes the result columns, one after the other.
    pub(super) fn predict(&self, source: &Columns<'_>, results: &mut [f64]) -> crate::Result<()> {
        let is_numeric = || {
            self.columns
                .iter()
                .all(|column| source.strings(*column).is_none())
        };
        let by_row = match &self.model.scorer {
            // Building a frame would allocate twice per column.
            Scorer::Forest(kernel) if is_numeric() => {
                let columns: Vec<&[f64]> = self
                    .columns
                    .iter()
                    .map(|column| source.numbers(*column))
                    .collect();
                let mut by_row = vec![0.0; results.len()];
                kernel.predict(&columns, &mut by_row);
                by_row
            }
            _ => self.model.predict(&self.frame(source)?)?.values,
        };
        let rows = results.len() / self.width();
        for (row, values) in by_row.chunks_exact(self.width()).enumerate() {
            for (output, value) in values.iter().enumerate() {
                results[output * rows + row] = *value;
            }
        }
        Ok(())
    }

    /// The contributions of the estimator's own columns.
    pub(super) fn explain(&self, source: &Columns<'_>) -> crate::Result<Explanation> {
        self.model.explain(&self.frame(source)?)
    }

    fn frame(&self, source: &Columns<'_>) -> crate::Result<Frame> {
        let columns = self.columns.iter().enumerate().map(|(position, column)| {
            let fill = self.fill.get(&position).map(String::as_str);
            let values = match source.strings(*column) {
                Some(strings) => ColumnValues::Text(strings.map(|string| string.or(fill)).collect()),
                None => ColumnValues::Float(source.numbers(*column).to_vec()),
            };
            Column {
                name: position.to_string(),
                values,
            }
        });
        Ok(Frame::new(columns.collect())?)
    }
}
