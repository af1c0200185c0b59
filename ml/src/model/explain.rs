//! Per-feature contributions to a row's margin.
//!
//! A linear model's margin (one per class) is a sum of one term per feature. A feature's SHAP value is its term minus the mean of
//! that term over the reference rows. Natively trained trees have exact values based on node cover, which library-fitted trees do
//! not store.

use crate::error::{Error, Result};
use crate::frame::Frame;
use crate::profile::ReferenceProfile;

use super::Model;
use super::parameters::Parameters;

impl Model {
    /// For each row and margin, returns one value per feature in signature order, followed by the expected margin. These sum to
    /// the margin: the prediction of a linear regression, or the log-odds of a logistic or boosted classifier. An anomaly
    /// score is its own margin, and has a base value per row.
    ///
    /// # Errors
    /// [`Error::Unexplained`] if the model has no exact SHAP values or the profile does not match, otherwise as [`Model::predict`].
    pub fn explain(&self, frame: &Frame, profile: &ReferenceProfile) -> Result<Vec<f64>> {
        let masked = self.masked_frame(frame);
        let frame = masked.as_ref().unwrap_or(frame);
        if let Some(forest) = &self.forest {
            return forest.explain(&self.artifact.features, frame);
        }
        let classes = match &self.artifact.parameters {
            Parameters::Linear(coefficients) | Parameters::Logistic(coefficients) => {
                std::slice::from_ref(coefficients)
            }
            Parameters::Softmax(classes) => classes,
            Parameters::Mixture(mixture) => return mixture.explain(&self.artifact.preprocessor, frame),
            Parameters::Tree(_)
            | Parameters::Forest(_)
            | Parameters::NaiveBayes { .. }
            | Parameters::KMeans { .. }
            | Parameters::Bayes(_)
            | Parameters::Grown(_) => {
                let algorithm = self.artifact.algorithm.info().name;
                let reason =
                    format!("`{algorithm}` models do not store the data needed for exact SHAP values");
                return Err(Error::Unexplained { reason });
            }
        };
        let means = self.encoder.means(profile)?;
        let design = self.encoder.encode(frame)?;
        let width = self.artifact.features.len() + 1;
        let mut dense = vec![0.0; design.columns()];
        let mut values = vec![0.0; design.rows() * width * classes.len()];
        let margins = values.chunks_exact_mut(width).enumerate();
        for (margin, values) in margins {
            let row = margin / classes.len();
            let class = &classes[margin % classes.len()];
            if margin % classes.len() == 0 {
                design.row(row).write_dense(&mut dense);
            }
            let columns = means.iter().zip(&class.weights);
            values[width - 1] = class.intercept
                + columns
                    .clone()
                    .map(|(column, weight)| column.mean * weight)
                    .sum::<f64>();
            for (value, (column, weight)) in dense.iter().zip(columns) {
                values[column.feature] += (value - column.mean) * weight;
            }
        }
        Ok(values)
    }
}
