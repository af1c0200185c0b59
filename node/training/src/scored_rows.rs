//! A model's predictions for the labeled rows of a dataset. Pure.

use covey_ml::Output;
use covey_ml::quality::Sample;

use super::row_origins::RowOrigins;

/// Labeled predictions, in the row order of their dataset.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct ScoredRows {
    pub(crate) output: Output,
    pub(crate) labels: Vec<f64>,
    pub(crate) predictions: Vec<f64>,
    /// Row-major class probabilities, if the model returns them.
    pub(crate) probabilities: Vec<f64>,
    /// The query of each row, if the model has a query column.
    pub(crate) queries: Vec<u64>,
    pub(crate) classes: Vec<String>,
    pub(crate) origins: RowOrigins,
}

impl ScoredRows {
    /// Treats a binary classifier as a multiclass one if a label is a third class, so that such rows count as errors.
    pub(crate) fn allow_unseen_classes(mut self) -> Self {
        if self.output == Output::Probability && self.labels.iter().any(|label| *label > 1.0) {
            self.output = Output::Class;
            for prediction in &mut self.predictions {
                *prediction = f64::from(u8::from(*prediction > 0.5));
            }
        }
        self
    }

    /// The rows as the metrics read them.
    pub(crate) fn sample(&self) -> Sample<'_> {
        Sample {
            output: self.output,
            labels: &self.labels,
            predictions: &self.predictions,
            probabilities: &self.probabilities,
            queries: &self.queries,
            classes: &self.classes,
            entities: &self.origins.entities,
            times: &self.origins.times,
        }
    }
}
