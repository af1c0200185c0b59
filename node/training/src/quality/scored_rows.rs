//! A model's predictions for the labeled rows of a dataset. Pure.

use std::ops::Range;

use covey_ml::Output;
use covey_ml::quality::Sample;
use covey_state::Timestamp;

use crate::training_data::row_origins::RowOrigins;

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

/// Keeps the marked rows of a row-major table, which may have no columns.
fn retain_rows<T>(values: &mut Vec<T>, is_kept: &[bool]) {
    let width = values.len() / is_kept.len();
    let mut marks = is_kept.iter().flat_map(|mark| std::iter::repeat_n(*mark, width));
    values.retain(|_| marks.next() == Some(true));
}

impl ScoredRows {
    /// Removes the rows in these ascending periods, and returns their number.
    pub(crate) fn remove_periods(&mut self, periods: &[Range<Timestamp>]) -> usize {
        let is_outside = |time: &i64| {
            let next = periods.partition_point(|period| period.end.micros() <= *time);
            periods
                .get(next)
                .is_none_or(|period| *time < period.start.micros())
        };
        let is_kept: Vec<bool> = self.origins.times.iter().map(is_outside).collect();
        let removed = is_kept.iter().filter(|is_kept| !**is_kept).count();
        if removed > 0 {
            retain_rows(&mut self.labels, &is_kept);
            retain_rows(&mut self.predictions, &is_kept);
            retain_rows(&mut self.probabilities, &is_kept);
            retain_rows(&mut self.queries, &is_kept);
            retain_rows(&mut self.origins.entities, &is_kept);
            retain_rows(&mut self.origins.times, &is_kept);
        }
        removed
    }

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
