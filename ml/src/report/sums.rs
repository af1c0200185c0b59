//! Per-partition sums for a model's evaluation report.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::SLICE_ROWS_MIN;
use crate::algorithm::Output;
use crate::error::{Error, Result};
use crate::evaluation::EvaluationSums;
use crate::frame::Frame;
use crate::metrics;
use crate::metrics::calibration::{CALIBRATION_BINS, CalibrationBin};
use crate::model::{Model, ModelOutputs};
use crate::profile::{FeatureShape, ReferenceProfile};
use crate::sampling::{Sampling, original_rows};
use crate::training::{TrainingRows, TrainingSpec};

/// Maximum rows explained across all partitions.
const EXPLAINED_MAX: usize = 2_000;

/// Sums over the rows of some partitions. With negative sampling, the rows of bins and slices are weighted counts.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ReportSums {
    pub(super) rows: u64,
    pub(super) held_out: bool,
    pub(super) evaluation: EvaluationSums,
    /// Calibration bins: for the positive class, for each of several classes, or for a regression value.
    pub(super) bins: Vec<Vec<Bin>>,
    /// For each categorical feature, one slice per profile category and one for missing values.
    pub(super) slices: Vec<Vec<SliceSums>>,
    /// Sums of absolute SHAP values, by margin and then feature. Empty if the model cannot be explained.
    pub(super) amounts: Vec<f64>,
    pub(super) explained: u64,
}

/// Rows with similar predictions.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub(super) struct Bin {
    rows: u64,
    predicted: f64,
    observed: f64,
}

impl Bin {
    /// Returns `None` if there are no rows.
    pub(super) fn mean(&self) -> Option<CalibrationBin> {
        let rows = self.rows as f64;
        (self.rows > 0).then(|| CalibrationBin {
            rows: self.rows,
            predicted: self.predicted / rows,
            observed: self.observed / rows,
        })
    }
}

/// Sums over the rows in which a feature has a given value.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub(super) struct SliceSums {
    pub(super) rows: u64,
    /// Log losses, or squared errors.
    loss: f64,
    /// Correct predictions, or absolute errors.
    hits: f64,
    predicted: f64,
    observed: f64,
}

impl SliceSums {
    pub(super) fn mean_loss(&self) -> f64 {
        self.loss / self.rows.max(1) as f64
    }

    /// The metrics of the slice. `predicted` and `observed` are mean values, or positive rates for two classes.
    pub(super) fn metrics(&self, is_regression: bool) -> BTreeMap<String, f64> {
        let rows = self.rows.max(1) as f64;
        let (loss, hits) = if is_regression {
            (("rmse", self.mean_loss().sqrt()), "mae")
        } else {
            (("log_loss", self.mean_loss()), "accuracy")
        };
        let mut metrics = vec![loss, (hits, self.hits / rows)];
        if self.predicted != 0.0 || self.observed != 0.0 {
            metrics.push(("predicted", self.predicted / rows));
            metrics.push(("observed", self.observed / rows));
        }
        metrics
            .into_iter()
            .map(|(name, value)| (name.to_owned(), value))
            .collect()
    }

    fn merge(&mut self, next: &SliceSums) {
        self.rows += next.rows;
        self.loss += next.loss;
        self.hits += next.hits;
        self.predicted += next.predicted;
        self.observed += next.observed;
    }
}

impl ReportSums {
    /// Computes the sums over one partition's evaluation rows. `partitions` is the total partition count.
    pub(crate) fn partial(
        spec: &TrainingSpec,
        (rows, held_out): &(TrainingRows<'_>, bool),
        model: &Model,
        profile: &ReferenceProfile,
        outputs: &ModelOutputs,
        partitions: usize,
    ) -> Result<ReportSums> {
        let frame = &*rows.frame;
        let labels = rows.labels.as_slice();
        let output = spec.algorithm.output();
        let sampling = spec.algorithm.sampling();
        let (amounts, explained) = sum_contributions(model, profile, frame, partitions, labels, sampling)?;
        let (bins, slices) = match output {
            Output::Cluster | Output::Anomaly => (Vec::new(), Vec::new()),
            Output::Probability | Output::Number | Output::Class => (
                bins(output, profile, labels, sampling, outputs),
                slices(output, profile, frame, labels, sampling, outputs)?,
            ),
        };
        Ok(ReportSums {
            rows: frame.rows() as u64,
            held_out: *held_out,
            evaluation: EvaluationSums::of_sample(output, (labels, labels), outputs, sampling)?,
            bins,
            slices,
            amounts,
            explained,
        })
    }

    /// The number of rows, before any sampling, that the count of a bin or slice stands for.
    pub(super) fn original_rows(&self, count: u64) -> u64 {
        match self.evaluation {
            EvaluationSums::Sampled(_) => original_rows(count),
            _ => count,
        }
    }

    /// The count from which a slice has at least [`SLICE_ROWS_MIN`] rows.
    pub(super) fn slice_rows_min(&self) -> u64 {
        match &self.evaluation {
            EvaluationSums::Sampled(sums) => SLICE_ROWS_MIN * sums.negative_units,
            _ => SLICE_ROWS_MIN,
        }
    }

    /// Adds the sums of the next partition, in partition order.
    ///
    /// # Errors
    /// If they belong to another model.
    pub fn merge(&mut self, next: &ReportSums) -> Result<()> {
        self.evaluation.merge(&next.evaluation)?;
        self.rows += next.rows;
        self.explained += next.explained;
        // These vectors are empty if no row was explained or no class has a row.
        self.amounts
            .resize(self.amounts.len().max(next.amounts.len()), 0.0);
        for (own, other) in self.amounts.iter_mut().zip(&next.amounts) {
            *own += other;
        }
        self.bins.resize(
            self.bins.len().max(next.bins.len()),
            vec![Bin::default(); CALIBRATION_BINS],
        );
        for (own, other) in self.bins.iter_mut().flatten().zip(next.bins.iter().flatten()) {
            own.rows += other.rows;
            own.predicted += other.predicted;
            own.observed += other.observed;
        }
        for (own, other) in self.slices.iter_mut().flatten().zip(next.slices.iter().flatten()) {
            own.merge(other);
        }
        Ok(())
    }
}

/// What a row adds to a count.
fn count(label: f64, sampling: Option<Sampling>) -> u64 {
    sampling.map_or(1, |sampling| sampling.units(label))
}

/// Sums absolute SHAP values over evenly spaced rows. Empty if the model cannot be explained.
fn sum_contributions(
    model: &Model,
    profile: &ReferenceProfile,
    frame: &Frame,
    partitions: usize,
    labels: &[f64],
    sampling: Option<Sampling>,
) -> Result<(Vec<f64>, u64)> {
    let sample_size = (EXPLAINED_MAX / partitions.max(1)).max(1);
    let step = frame.rows().div_ceil(sample_size).max(1);
    let mask: Vec<bool> = (0..frame.rows()).map(|row| row % step == 0).collect();
    let sample = frame.filter(&mask)?;
    let values = match model.explain(&sample, profile) {
        Err(Error::Unexplained { .. }) => return Ok((Vec::new(), 0)),
        values => values?,
    };
    let features = model.artifact().features.len();
    let rows = sample.rows();
    let margins = values.len() / (rows * (features + 1)).max(1);
    let mut amounts = vec![0.0; margins * features];
    // An unsupervised model has no labels.
    let count = |index: usize| {
        labels
            .get(index * step)
            .map_or(1, |label| count(*label, sampling))
    };
    for (index, row) in values.chunks_exact((margins * (features + 1)).max(1)).enumerate() {
        let contributions = row
            .chunks_exact(features + 1)
            .flat_map(|margin| &margin[..features]);
        for (sum, value) in amounts.iter_mut().zip(contributions) {
            *sum += value.abs() * count(index) as f64;
        }
    }
    Ok((amounts, (0..rows).map(count).sum()))
}

/// Bins predictions: ten equal-width bins for probabilities, and deciles of the profile's predictions for regression.
fn bins(
    output: Output,
    profile: &ReferenceProfile,
    labels: &[f64],
    sampling: Option<Sampling>,
    outputs: &ModelOutputs,
) -> Vec<Vec<Bin>> {
    let add = |bins: &mut Vec<Bin>, index: usize, (predicted, observed): (f64, f64), label: f64| {
        let rows = count(label, sampling);
        let bin = &mut bins[index.min(CALIBRATION_BINS - 1)];
        bin.rows += rows;
        bin.predicted += predicted * rows as f64;
        bin.observed += observed * rows as f64;
    };
    let uniform_bin = |probability: f64| (probability * CALIBRATION_BINS as f64) as usize;
    let empty_bins = || vec![Bin::default(); CALIBRATION_BINS];
    if output == Output::Class {
        let classes = outputs.probabilities.len() / labels.len().max(1);
        let mut bins = vec![empty_bins(); classes];
        for (label, probabilities) in labels
            .iter()
            .zip(outputs.probabilities.chunks_exact(classes.max(1)))
        {
            for (class, (bins, probability)) in bins.iter_mut().zip(probabilities).enumerate() {
                let observed = f64::from(u8::from(*label as usize == class));
                add(bins, uniform_bin(*probability), (*probability, observed), *label);
            }
        }
        return bins;
    }
    let edges = &profile.prediction.edges;
    let counts = &profile.reference.prediction.bins;
    let total = counts.iter().sum::<u64>().max(1);
    let mut before = 0_u64;
    let decile = |rows: &u64| {
        before += rows;
        ((before - rows.div_ceil(2)) * CALIBRATION_BINS as u64 / total) as usize
    };
    let deciles: Vec<usize> = counts.iter().map(decile).collect();
    let mut bins = empty_bins();
    for (label, prediction) in labels.iter().zip(&outputs.predictions) {
        let index = match output {
            Output::Probability => uniform_bin(*prediction),
            _ => {
                let below = edges.partition_point(|edge| edge <= prediction).saturating_sub(1);
                deciles.get(below).or(deciles.last()).copied().unwrap_or(0)
            }
        };
        add(&mut bins, index, (*prediction, *label), *label);
    }
    vec![bins]
}

/// Computes the sums for each category of each feature, skipping categories outside the profile.
fn slices(
    output: Output,
    profile: &ReferenceProfile,
    frame: &Frame,
    labels: &[f64],
    sampling: Option<Sampling>,
    outputs: &ModelOutputs,
) -> Result<Vec<Vec<SliceSums>>> {
    let width = outputs.probabilities.len() / labels.len().max(1);
    let row_sums = |row: usize| {
        let label = labels[row];
        let prediction = outputs.predictions[row];
        let (loss, hits, means) = match output {
            Output::Number | Output::Cluster | Output::Anomaly => {
                let error = prediction - label;
                (error * error, error.abs(), (prediction, label))
            }
            Output::Probability => {
                let is_correct = (label > 0.5) == (prediction >= 0.5);
                let loss = metrics::row_log_loss(label, prediction);
                (loss, f64::from(u8::from(is_correct)), (prediction, label))
            }
            Output::Class => {
                let probability = class_probability(&outputs.probabilities, width, row, label as usize);
                let loss = metrics::row_log_loss(1.0, probability);
                (loss, f64::from(u8::from(label == prediction)), (0.0, 0.0))
            }
        };
        let rows = count(label, sampling);
        SliceSums {
            rows,
            loss: loss * rows as f64,
            hits: hits * rows as f64,
            predicted: means.0 * rows as f64,
            observed: means.1 * rows as f64,
        }
    };
    let mut rows: Vec<SliceSums> = Vec::new();
    let mut slices = Vec::with_capacity(profile.features.len());
    for feature in &profile.features {
        let FeatureShape::Categorical(shape) = &feature.shape else {
            slices.push(Vec::new());
            continue;
        };
        if rows.is_empty() {
            rows.extend((0..frame.rows()).map(row_sums));
        }
        let mut feature_slices = vec![SliceSums::default(); shape.categories.len() + 1];
        for (row, value) in rows.iter().zip(frame.texts(&feature.name)?.iter()) {
            let index = match value {
                None => Ok(shape.categories.len()),
                Some(value) => shape.categories.binary_search_by(|name| name.as_str().cmp(value)),
            };
            if let Ok(index) = index {
                feature_slices[index].merge(row);
            }
        }
        slices.push(feature_slices);
    }
    Ok(slices)
}

/// The probability of `class` in a row of `width` classes. A class that the model does not know has probability 0.
fn class_probability(probabilities: &[f64], width: usize, row: usize, class: usize) -> f64 {
    let row = &probabilities[row * width..][..width];
    row.get(class).copied().unwrap_or(0.0)
}

#[cfg(test)]
mod tests {
    use super::class_probability;

    #[test]
    fn an_unknown_class_does_not_read_the_next_row() {
        let probabilities = [0.25, 0.75, 0.5, 0.5];
        assert_eq!(class_probability(&probabilities, 2, 0, 1), 0.75);
        assert_eq!(class_probability(&probabilities, 2, 0, 2), 0.0);
    }
}
