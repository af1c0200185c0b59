//! SHAP values for models with categorical features, matching CatBoost's `ShapValues`.
//!
//! All columns that derive from the same group of inputs count as one feature, whose value is divided equally among those
//! inputs. As in CatBoost, numeric and one-hot conditions within a combination are not part of its group.

use std::collections::BTreeMap;

use covey_ml::forest::explain::Explainer;
use covey_ml::{Error, Frame};

use super::{Scorer, blocks};
use crate::error::{ImportError, Result};
use crate::explanation::Explanation;
use crate::model::{Format, ImportedModel};

impl Scorer {
    /// Computes each input's contribution to the margins.
    ///
    /// # Errors
    /// [`ImportError::Unexplained`] if the model cannot be explained; otherwise as [`Scorer::predict`].
    pub(crate) fn explain(&self, model: &ImportedModel, frame: &Frame) -> Result<Explanation> {
        if !self.output_indices.iter().copied().eq(0..model.outputs.len()) {
            return Err(unexplained("it has classes that training never saw"));
        }
        let forest = self.forest.forest();
        let inputs = model.inputs.len();
        let (groups, column_groups) = group_columns(inputs, self.categories.sources());
        if groups.iter().any(Vec::is_empty) {
            return Err(unexplained("it has a CTR without a categorical feature"));
        }
        let explainer = Explainer::with_inputs(forest, groups.len(), column_groups);
        let explainer = explainer.map_err(|error| match error {
            Error::Unexplained { reason } => unexplained(reason),
            other => unexplained(other.to_string()),
        })?;
        let margins = forest.outputs();
        let mut values = Vec::with_capacity(frame.rows() * margins * (inputs + 1));
        for rows in blocks(frame.rows(), forest.columns + explainer.width()) {
            let cells = self.cells(model, frame, &rows)?;
            let mut grouped = vec![0.0; rows.len() * explainer.width()];
            self.with_columns(&cells, rows.len(), |columns| {
                explainer.explain(columns, &mut grouped)
            });
            for margin in grouped.chunks_exact(groups.len() + 1) {
                let first = values.len();
                values.resize(first + inputs, 0.0);
                for (group, value) in groups.iter().zip(margin) {
                    for input in group {
                        values[first + *input as usize] += value / group.len() as f64;
                    }
                }
                values.push(margin[groups.len()]);
            }
        }
        Ok(Explanation { margins, values })
    }
}

/// Returns the distinct groups of inputs, and the group of each forest column. `derived` has the inputs of each derived column.
fn group_columns(inputs: usize, derived: Vec<Vec<u32>>) -> (Vec<Vec<u32>>, Vec<u32>) {
    let mut indices: BTreeMap<Vec<u32>, u32> = BTreeMap::new();
    let mut groups = Vec::new();
    let mut column_groups = Vec::new();
    for group in (0..inputs as u32).map(|input| vec![input]).chain(derived) {
        let index = indices.entry(group).or_insert_with_key(|group| {
            groups.push(group.clone());
            groups.len() as u32 - 1
        });
        column_groups.push(*index);
    }
    (groups, column_groups)
}

fn unexplained(reason: impl Into<String>) -> ImportError {
    ImportError::Unexplained {
        format: Format::Catboost.name(),
        reason: reason.into(),
    }
}
