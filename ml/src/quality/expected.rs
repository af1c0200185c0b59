//! Metrics of rows whose labels are known only as probabilities.
//!
//! A row counts as a positive with its probability, and as a negative with the rest. Order and thresholds follow the model's own score.

use super::classes::THRESHOLD;
use super::labeled_scores::ScoreGroup;
use super::{Metric, none_found};
use crate::error::{Error, Result};
use crate::metrics::row_log_loss;

/// A metric's expected value and its linearization.
pub(super) struct Expected {
    pub(super) value: f64,
    /// For each group, how much the value rises if one of its negatives becomes a positive.
    pub(super) slopes: Vec<f64>,
}

impl Metric {
    /// Checks that the metric can be estimated without labels.
    ///
    /// # Errors
    /// [`Error::Setting`] with the reason.
    pub fn check_estimable(&self) -> Result<()> {
        match self.expected(&[]) {
            Ok(_) | Err(Error::TooFew { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// The metric of groups in ascending order of score.
    pub(super) fn expected(&self, groups: &[ScoreGroup]) -> Result<Expected> {
        let flag = |score: f64, threshold: f64| f64::from(u8::from(score >= threshold));
        let unsupported = |expected| Error::Setting {
            name: "metric",
            value: format!("`{self}`"),
            expected,
        };
        match self {
            Self::Auc => auc(groups),
            Self::AveragePrecision => average_precision(groups),
            Self::RecallAtTop(percent) => recall_at_top(groups, percent / 100.0),
            Self::LogLoss => mean(groups, row_log_loss),
            Self::Brier => mean(groups, |label, score| (label - score) * (label - score)),
            Self::Accuracy => mean(groups, |label, score| {
                1.0 - (label - flag(score, THRESHOLD)).abs()
            }),
            Self::Precision(threshold) => {
                let flagged = Expected::sum(groups, |_, score| flag(score, *threshold));
                Expected::sum(groups, |label, score| label * flag(score, *threshold))
                    .divide(&flagged, "rows for which the class is predicted")
            }
            Self::Recall(threshold) => {
                Expected::sum(groups, |label, score| label * flag(score, *threshold)).per_positive(groups)
            }
            Self::CalibrationError | Self::Bias => Err(unsupported(
                "it needs labels, because an estimate assumes that the calibration is unchanged",
            )),
            Self::MacroF1
            | Self::ClassPrecision(_)
            | Self::ClassRecall(_)
            | Self::Mae
            | Self::Rmse
            | Self::R2
            | Self::Pinball(_)
            | Self::Ndcg(_) => Err(unsupported(
                "only auc, average_precision, log_loss, brier, accuracy, precision and recall can be estimated",
            )),
        }
    }
}

impl Expected {
    /// The variance of the measured value, if labels are independent.
    pub(super) fn variance(&self, groups: &[ScoreGroup]) -> f64 {
        let terms = groups.iter().zip(&self.slopes);
        terms.map(|(group, slope)| slope * slope * group.variance()).sum()
    }

    /// Its third central moment.
    pub(super) fn third_moment(&self, groups: &[ScoreGroup]) -> f64 {
        let term = |(group, slope): (&ScoreGroup, &f64)| {
            slope * slope * slope * group.variance() * (1.0 - 2.0 * group.positives / group.rows)
        };
        groups.iter().zip(&self.slopes).map(term).sum()
    }

    /// The sum of a function of label and score over all rows.
    fn sum(groups: &[ScoreGroup], term: impl Fn(f64, f64) -> f64) -> Self {
        let mut value = 0.0;
        let mut slopes = Vec::with_capacity(groups.len());
        for group in groups {
            let negative = term(0.0, group.score);
            let positive = term(1.0, group.score);
            value += (group.rows - group.positives) * negative + group.positives * positive;
            slopes.push(positive - negative);
        }
        Self { value, slopes }
    }

    fn divide(mut self, count: &Self, counted: &'static str) -> Result<Self> {
        if count.value <= 0.0 {
            return Err(none_found(counted));
        }
        self.value /= count.value;
        for (slope, other) in self.slopes.iter_mut().zip(&count.slopes) {
            *slope = (*slope - self.value * other) / count.value;
        }
        Ok(self)
    }

    fn per_positive(self, groups: &[ScoreGroup]) -> Result<Self> {
        self.per_row_of_class(groups, 1.0)
    }

    /// Divides by the expected rows of a class. Below one row, the measured metric would often be undefined.
    fn per_row_of_class(self, groups: &[ScoreGroup], class: f64) -> Result<Self> {
        let count = Self::sum(groups, |label, _| 1.0 - (label - class).abs());
        let counted = "expected rows of the rarer class";
        if count.value < 1.0 {
            return Err(none_found(counted));
        }
        self.divide(&count, counted)
    }
}

fn mean(groups: &[ScoreGroup], term: impl Fn(f64, f64) -> f64) -> Result<Expected> {
    Expected::sum(groups, term).divide(&Expected::sum(groups, |_, _| 1.0), "rows")
}

/// Counts the ordered pairs from the ranks of the positives, as the Mann-Whitney test does.
fn auc(groups: &[ScoreGroup]) -> Result<Expected> {
    let positives: f64 = groups.iter().map(|group| group.positives).sum();
    let mut value = -positives * positives / 2.0;
    let mut slopes = Vec::new();
    let mut below = 0.0;
    for group in groups {
        let rank = below + group.rows / 2.0;
        value += group.positives * rank;
        slopes.push(rank - positives);
        below += group.rows;
    }
    let pairs = Expected { value, slopes };
    pairs.per_positive(groups)?.per_row_of_class(groups, 0.0)
}

fn average_precision(groups: &[ScoreGroup]) -> Result<Expected> {
    let mut rows: f64 = groups.iter().map(|group| group.rows).sum();
    let mut positives: f64 = groups.iter().map(|group| group.positives).sum();
    let mut value = 0.0;
    let mut slopes = Vec::new();
    let mut gain = 0.0;
    for group in groups {
        // The variance accounts for each positive raising the precision at its own score.
        value += (group.positives * positives + group.variance()) / rows;
        gain += group.positives / rows;
        slopes.push(positives / rows + gain);
        rows -= group.rows;
        positives -= group.positives;
    }
    Expected { value, slopes }.per_positive(groups)
}

fn recall_at_top(groups: &[ScoreGroup], rate: f64) -> Result<Expected> {
    let mut above: f64 = groups.iter().map(|group| group.rows).sum();
    let mut value = 0.0;
    let mut slopes = Vec::new();
    let cutoff = rate * above;
    for group in groups {
        above -= group.rows;
        let flagged = ((cutoff - above) / group.rows).clamp(0.0, 1.0);
        value += group.positives * flagged;
        slopes.push(flagged);
    }
    Expected { value, slopes }.per_positive(groups)
}
