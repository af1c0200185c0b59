//! Anomaly scores without labels: a Gaussian mixture over the numeric features, and value frequencies for strings and nulls.
//!
//! A row's score is its negative log-likelihood, so unusual rows score higher. For example, a payment from a country that one in
//! 1,000 training rows has scores ln 1000 on top of the mixture's score of its standardized amount and hour. Strings stay out of
//! the mixture, because its components would collapse onto one-hot columns.
//!
//! linfa fits the mixture to a sample (see [`local`](crate::local)). Scoring needs no library.
//!
//! Invariants: a row's score is the same on every machine, and equals the sum of its contributions and its base value.

pub(crate) mod density;
pub(crate) mod frequencies;
pub mod settings;

use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use crate::frame::Frame;
use crate::preprocess::{FittedFeature, Preprocessor};
use density::{Component, Density};
use frequencies::ValueScores;

/// Standardized values are clamped to this, so that their squares stay finite.
pub(crate) const DEVIATIONS_MAX: f64 = 1e9;

/// The parameters of an anomaly model.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Mixture {
    /// Empty if there is no numeric feature.
    pub(crate) components: Vec<Component>,
    /// One entry per feature, in signature order.
    pub(crate) values: Vec<ValueScores>,
}

impl Mixture {
    /// Checks that the parameters are finite and match the features.
    pub(crate) fn check(&self, preprocessor: &Preprocessor) -> Result<()> {
        if self.values.len() != preprocessor.features.len() {
            return Err(Error::Shape {
                what: "list of value scores",
                expected: preprocessor.features.len(),
                actual: self.values.len(),
            });
        }
        for (values, feature) in self.values.iter().zip(&preprocessor.features) {
            values.check(feature)?;
        }
        let columns = preprocessor.numeric_columns();
        self.components.iter().try_for_each(|it| it.check(columns))
    }

    /// The anomaly score of each row.
    pub(crate) fn predict(&self, preprocessor: &Preprocessor, frame: &Frame) -> Result<Vec<f64>> {
        let inputs = self.read(preprocessor, frame)?;
        let mut density = Density::new(&self.components);
        let score =
            |row: usize| density.score(inputs.point(row)) + inputs.value_scores(row).iter().sum::<f64>();
        Ok((0..frame.rows()).map(score).collect())
    }

    /// For each row, one contribution per feature and then the base value, which is the score without these deviations.
    pub(crate) fn explain(&self, preprocessor: &Preprocessor, frame: &Frame) -> Result<Vec<f64>> {
        let inputs = self.read(preprocessor, frame)?;
        let mut density = Density::new(&self.components);
        let baselines: Vec<f64> = self.values.iter().map(ValueScores::lowest).collect();
        let baseline: f64 = baselines.iter().sum();
        let mut values = Vec::with_capacity(frame.rows() * (inputs.features + 1));
        let mut distances = vec![0.0; inputs.numeric_positions.len()];
        for row in 0..frame.rows() {
            let first = values.len();
            let scores = inputs.value_scores(row).iter().zip(&baselines);
            values.extend(scores.map(|(score, lowest)| score - lowest));
            let base = density.explain(inputs.point(row), &mut distances);
            for (position, distance) in inputs.numeric_positions.iter().zip(&distances) {
                values[first + position] += distance;
            }
            values.push(base + baseline);
        }
        Ok(values)
    }

    fn read(&self, preprocessor: &Preprocessor, frame: &Frame) -> Result<Inputs> {
        let features = preprocessor.features.len();
        let columns = preprocessor.numeric_columns();
        let mut inputs = Inputs {
            features,
            numeric_positions: Vec::with_capacity(columns),
            points: vec![0.0; frame.rows() * columns],
            value_scores: vec![0.0; frame.rows() * features],
        };
        for (position, (feature, scores)) in preprocessor.features.iter().zip(&self.values).enumerate() {
            let column = frame.column_near(feature.name(), position)?;
            match feature {
                FittedFeature::Numeric { mean, scale, .. } => {
                    let index = inputs.numeric_positions.len();
                    inputs.numeric_positions.push(position);
                    for (row, value) in column.floats()?.iter().enumerate() {
                        inputs.value_scores[row * features + position] = scores.of_number(*value);
                        if value.is_finite() {
                            let deviations = (value - mean) / scale;
                            inputs.points[row * columns + index] =
                                deviations.clamp(-DEVIATIONS_MAX, DEVIATIONS_MAX);
                        }
                    }
                }
                FittedFeature::Categorical { categories, .. } => {
                    for (row, value) in column.texts()?.iter().enumerate() {
                        inputs.value_scores[row * features + position] = scores.of_string(categories, value);
                    }
                }
            }
        }
        Ok(inputs)
    }
}

/// A batch of rows, in row-major order.
struct Inputs {
    features: usize,
    /// The position of each numeric feature in the signature.
    numeric_positions: Vec<usize>,
    /// The standardized numbers. A missing one is 0, the mean.
    points: Vec<f64>,
    /// The frequency score of each feature's value.
    value_scores: Vec<f64>,
}

impl Inputs {
    fn point(&self, row: usize) -> &[f64] {
        let columns = self.numeric_positions.len();
        &self.points[row * columns..][..columns]
    }

    fn value_scores(&self, row: usize) -> &[f64] {
        &self.value_scores[row * self.features..][..self.features]
    }
}
