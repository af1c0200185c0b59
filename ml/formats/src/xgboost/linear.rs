//! The booster `gblinear`: each column has a weight for each output. Everything is added as `f32`, column by column.

use std::borrow::Cow;

use covey_ml::forest::transform::Transform;

use super::corrupt;
use super::file::Model;
use crate::error::Result;
use crate::model::PredictionMatrix;

/// A linear model.
#[derive(Debug, Clone)]
pub(crate) struct Linear {
    /// Maps margins to predictions.
    pub(crate) transform: Transform,
    /// The initial value of each output.
    start: Vec<f32>,
    /// The weights of the first column for all outputs, then those of the second, and so on.
    weights: Vec<f32>,
}

impl Linear {
    /// Reads a booster with `columns` inputs and base margins `base`.
    ///
    /// # Errors
    /// [`crate::ImportError::Corrupt`] if a weight is missing or not finite.
    pub(super) fn read(model: Model, columns: usize, base: &[f64], transform: Transform) -> Result<Linear> {
        let mut weights = model.weights;
        let outputs = base.len();
        let count = weights.len();
        if count != (columns + 1) * outputs || !weights.iter().all(|weight| weight.is_finite()) {
            let reason = format!("{count} weights do not fit {columns} columns and {outputs} outputs");
            return Err(corrupt("gradient_booster", reason));
        }
        let biases = weights.split_off(columns * outputs);
        Ok(Linear {
            transform,
            // XGBoost takes the base of the first output for all.
            start: biases.iter().map(|bias| bias + base[0] as f32).collect(),
            weights,
        })
    }

    /// Predicts rows given as columns. Missing values are skipped.
    pub(crate) fn predict(&self, columns: &[Cow<'_, [f64]>], rows: usize) -> PredictionMatrix {
        let width = self.start.len();
        let mut values = Vec::with_capacity(rows * width);
        for row in 0..rows {
            let mut sums = self.start.clone();
            for (column, weights) in columns.iter().zip(self.weights.chunks_exact(width)) {
                let value = column[row] as f32;
                if !value.is_nan() {
                    for (sum, weight) in sums.iter_mut().zip(weights) {
                        *sum += value * weight;
                    }
                }
            }
            let first = values.len();
            values.extend(sums.into_iter().map(f64::from));
            self.transform.apply(&mut values[first..]);
        }
        PredictionMatrix { width, values }
    }
}
