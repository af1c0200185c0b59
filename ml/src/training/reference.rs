//! Selects the rows that a trained model's reference profile describes.
//!
//! Inputs come from the training rows. Predictions come from the held-out rows if there are any, because a model's predictions for
//! its own training rows are more confident than those for new rows. With negative sampling, both are a uniform sample of the original
//! rows.

use std::borrow::Cow;

use super::TrainingSpec;
use super::growing::{PartitionSpan, report_rows};
use crate::error::Result;
use crate::frame::Frame;

impl TrainingSpec {
    /// Whether a dataset of this many rows has test or validation rows.
    pub fn has_held_out_rows(&self, rows: usize) -> bool {
        let share = self.algorithm.held_out_share().unwrap_or(0.0);
        self.algorithm.test_split().is_some() || rows as f64 * share >= 1.0
    }

    /// The rows of a part of the dataset whose inputs the profile counts.
    ///
    /// # Errors
    /// If the rows are not those that the model was trained on.
    pub fn reference_inputs<'a>(&self, part: &'a Frame, span: &PartitionSpan) -> Result<Cow<'a, Frame>> {
        let split = self.algorithm.test_split();
        let is_test = split
            .map(|split| split.excluded_mask(part, span.first))
            .transpose()?;
        let is_training = |row: usize| is_test.as_ref().is_none_or(|is_test| !is_test[row]);
        let (Some(sampling), Some(label)) = (self.algorithm.sampling(), &self.label) else {
            return Ok(self.rows_where(part, is_training)?.frame);
        };
        let labels = self.numeric_labels(part, label)?;
        let is_counted = |row: usize| is_training(row) && sampling.is_uniform(span.first + row, labels[row]);
        Ok(self.rows_where(part, is_counted)?.frame)
    }

    /// The rows of a part of the dataset whose predictions the profile counts.
    ///
    /// # Errors
    /// As [`TrainingSpec::reference_inputs`].
    pub fn reference_predictions<'a>(&self, part: &'a Frame, span: &PartitionSpan) -> Result<Cow<'a, Frame>> {
        let (rows, _) = report_rows(self, part, span)?;
        Ok(match self.uniform_mask(&rows.labels, span) {
            Some(mask) => Cow::Owned(rows.frame.filter(&mask)?.into_owned()),
            None => rows.frame,
        })
    }

    /// Which of a part's report rows, with these labels, the profile counts. `None` if it counts all.
    pub(super) fn uniform_mask(&self, labels: &[f64], span: &PartitionSpan) -> Option<Vec<bool>> {
        let sampling = self.algorithm.sampling()?;
        let rows = labels.iter().zip(span.first..);
        Some(
            rows.map(|(label, row)| sampling.is_uniform(row, *label))
                .collect(),
        )
    }
}
