//! Corrects for negative sampling: a training set that has all its positive rows, and a fraction of those with the label 0.
//!
//! Training and metrics weight each negative row by the inverse of that fraction. The drift reference instead samples the positive
//! rows at the same rate, because its tests need the counts of a uniform sample.

use serde::{Deserialize, Serialize};

use crate::algorithm::Algorithm;
use crate::boosting::hash::{hash, is_sampled};
use crate::boosting::settings::check_range;
use crate::error::Result;

/// The weight of a positive row in weighted counts, which are integers.
pub(crate) const UNIT: u64 = 1 << 20;

/// How the negative rows of a training set were sampled.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Sampling {
    /// The fraction of negative rows that was kept.
    pub fraction: f64,
}

impl Sampling {
    /// The number of original rows that a row with this label stands for.
    pub fn weight(self, label: f64) -> f64 {
        if label == 0.0 { 1.0 / self.fraction } else { 1.0 }
    }

    /// [`Sampling::weight`] in multiples of [`UNIT`].
    pub(crate) fn units(self, label: f64) -> u64 {
        (self.weight(label) * UNIT as f64).round() as u64
    }

    /// Whether a row belongs to the uniform sample of the original rows.
    pub(crate) fn is_uniform(self, row: usize, label: f64) -> bool {
        label == 0.0 || is_sampled(hash(0, 0, row as u64), self.fraction)
    }

    pub(crate) fn check(self) -> Result<()> {
        let is_valid = (1e-9..=1.0).contains(&self.fraction);
        check_range(
            "negative sampling fraction",
            self.fraction,
            is_valid,
            "must be from 1e-9 to 1",
        )
    }
}

/// Converts a weighted count to an estimated number of original rows.
pub(crate) fn original_rows(units: u64) -> u64 {
    units.saturating_add(UNIT / 2) / UNIT
}

impl Algorithm {
    /// Corrects for the sampling, if any. Call this before adding a test split, a fold or timestamps.
    pub fn with_sampling(self, sampling: Option<Sampling>) -> Algorithm {
        match sampling {
            Some(sampling) => Algorithm::Sampled {
                algorithm: Box::new(self),
                sampling,
            },
            None => self,
        }
    }

    /// How the training set was sampled, if it was.
    pub fn sampling(&self) -> Option<Sampling> {
        match self {
            Algorithm::Sampled { sampling, .. } => Some(*sampling),
            Algorithm::Tried { algorithm, .. }
            | Algorithm::Gapped { algorithm, .. }
            | Algorithm::Dated { algorithm, .. }
            | Algorithm::Tested { algorithm, .. } => algorithm.sampling(),
            _ => None,
        }
    }
}

/// Weighted rows with binary labels, by descending score.
#[derive(Debug)]
pub struct WeightedRanking {
    /// The weight of all rows and of the positive rows at each distinct score.
    ties: Vec<(f64, f64)>,
    total: (f64, f64),
}

impl WeightedRanking {
    /// Ranks rows that each have a label of 0 or 1, a score and a weight above 0.
    pub fn new(labels: &[f64], scores: &[f64], weights: &[f64]) -> WeightedRanking {
        let mut order: Vec<usize> = (0..scores.len()).collect();
        order.sort_by(|one, other| scores[*other].total_cmp(&scores[*one]));
        let add = |sum: (f64, f64), next: (f64, f64)| (sum.0 + next.0, sum.1 + next.1);
        let weight = |row: &usize| (weights[*row], weights[*row] * labels[*row]);
        let ties = order.chunk_by(|one, other| scores[*one] == scores[*other]);
        let ties: Vec<_> = ties
            .map(|rows| rows.iter().map(weight).fold((0.0, 0.0), add))
            .collect();
        WeightedRanking {
            total: ties.iter().copied().fold((0.0, 0.0), add),
            ties,
        }
    }

    /// As [`crate::metrics::average_precision`]; NaN without positive rows.
    pub fn average_precision(&self) -> f64 {
        let mut above = 0.0;
        let mut found = 0.0;
        let mut sum = 0.0;
        for (all, positive) in &self.ties {
            above += all;
            found += positive;
            sum += positive * found / above;
        }
        sum / self.total.1
    }

    /// As [`crate::metrics::recall_at`]; NaN without positive rows.
    pub fn recall_at(&self, rate: f64) -> f64 {
        let mut remaining = rate * self.total.0;
        let mut found = 0.0;
        for (all, positive) in &self.ties {
            found += positive * (remaining / all).clamp(0.0, 1.0);
            remaining -= all;
        }
        found / self.total.1
    }
}
