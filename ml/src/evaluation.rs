//! Evaluation metrics as per-partition sums that a coordinator can merge.
//!
//! `metrics` computes exact values over collected rows. Here, only ROC AUC is approximate: scores in the same one of 4,096 bins
//! count as ties, so the error is at most the fraction of such pairs.
//!
//! Invariant: merging in partition order is bit-identical for any number of workers.

pub mod classes;
mod sampled;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::algorithm::Output;
use crate::error::{Error, Result};
use crate::metrics;
use crate::model::ModelOutputs;
use crate::preprocess::sums::NumericSums;
use crate::sampling::original_rows;
use classes::{ClassRows, ClassSums};
use sampled::SampledSums;

/// Number of score bins for ROC AUC.
const SCORE_BINS: usize = 4_096;
/// The reported percentiles of anomaly scores, from which users choose thresholds.
const PERCENTILES: [(&str, usize); 3] = [("score_p50", 50), ("score_p95", 95), ("score_p99", 99)];

/// Sums for binary classification metrics.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ProbabilitySums {
    rows: u64,
    positives: u64,
    correct: u64,
    loss: f64,
    squared_error: f64,
    negatives_by_score: Vec<u64>,
    positives_by_score: Vec<u64>,
}

/// Sums for regression metrics.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RegressionSums {
    squared_error: f64,
    absolute_error: f64,
    labels: NumericSums,
}

/// Sums of one kind of output.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum EvaluationSums {
    /// Binary classification.
    Probability(ProbabilitySums),
    /// Regression.
    Number(RegressionSums),
    /// Clustering: rows per cluster.
    Cluster(BTreeMap<u64, u64>),
    /// Multiclass classification.
    Class(ClassSums),
    /// Binary classification with named classes.
    Two(ProbabilitySums, ClassSums),
    /// Any of these for a training set with negative sampling.
    Sampled(SampledSums),
    /// Anomaly detection: the distribution of scores.
    Anomaly(NumericSums),
}

impl EvaluationSums {
    /// The sums of one partition. An unsupervised model needs no labels.
    pub fn of(output: Output, labels: &[f64], outputs: &ModelOutputs) -> Result<EvaluationSums> {
        let predictions = &outputs.predictions;
        if output.is_supervised() && labels.len() != predictions.len() {
            let expected = predictions.len();
            let actual = labels.len();
            return Err(Error::Shape {
                what: "label vector",
                expected,
                actual,
            });
        }
        Ok(match output {
            // An unknown class is neither positive nor negative.
            Output::Probability
                if !outputs.probabilities.is_empty() && labels.iter().any(|label| *label > 1.0) =>
            {
                EvaluationSums::Class(ClassSums::of(labels, &outputs.probabilities))
            }
            Output::Probability if !outputs.probabilities.is_empty() => EvaluationSums::Two(
                ProbabilitySums::of(labels, predictions),
                ClassSums::of(labels, &outputs.probabilities),
            ),
            Output::Probability => EvaluationSums::Probability(ProbabilitySums::of(labels, predictions)),
            Output::Number => {
                let errors = || {
                    labels
                        .iter()
                        .zip(predictions)
                        .map(|(label, prediction)| label - prediction)
                };
                EvaluationSums::Number(RegressionSums {
                    squared_error: errors().map(|error| error * error).sum(),
                    absolute_error: errors().map(f64::abs).sum(),
                    labels: NumericSums::of(labels),
                })
            }
            Output::Cluster => {
                let mut rows = BTreeMap::new();
                for cluster in predictions {
                    *rows.entry(*cluster as u64).or_default() += 1;
                }
                EvaluationSums::Cluster(rows)
            }
            Output::Class => EvaluationSums::Class(ClassSums::of(labels, &outputs.probabilities)),
            Output::Anomaly => EvaluationSums::Anomaly(NumericSums::of(predictions)),
        })
    }

    /// Adds the sums of the next partition, in partition order.
    pub fn merge(&mut self, next: &EvaluationSums) -> Result<()> {
        // An empty partition does not know the number of classes.
        if next.is_empty() {
            return Ok(());
        }
        if self.is_empty() {
            self.clone_from(next);
            return Ok(());
        }
        match (self, next) {
            (EvaluationSums::Probability(own), EvaluationSums::Probability(other)) => own.merge(other),
            (EvaluationSums::Number(own), EvaluationSums::Number(other)) => {
                own.squared_error += other.squared_error;
                own.absolute_error += other.absolute_error;
                own.labels.merge(&other.labels);
            }
            (EvaluationSums::Cluster(own), EvaluationSums::Cluster(other)) => {
                for (cluster, rows) in other {
                    *own.entry(*cluster).or_default() += rows;
                }
            }
            (EvaluationSums::Class(own), EvaluationSums::Class(other)) => own.merge(other),
            (EvaluationSums::Anomaly(own), EvaluationSums::Anomaly(other)) => own.merge(other),
            (EvaluationSums::Two(own, own_classes), EvaluationSums::Two(other, other_classes)) => {
                own.merge(other);
                own_classes.merge(other_classes);
            }
            (EvaluationSums::Sampled(own), EvaluationSums::Sampled(other)) => {
                own.rows += other.rows;
                own.weighted.merge(&other.weighted)?;
            }
            (
                EvaluationSums::Probability(_)
                | EvaluationSums::Sampled(_)
                | EvaluationSums::Number(_)
                | EvaluationSums::Cluster(_)
                | EvaluationSums::Class(_)
                | EvaluationSums::Anomaly(_)
                | EvaluationSums::Two(..),
                _,
            ) => {
                let reason = "partitions report different outputs".to_owned();
                return Err(Error::Artifact {
                    what: "evaluation sums",
                    reason,
                });
            }
        }
        Ok(())
    }

    fn is_empty(&self) -> bool {
        match self {
            EvaluationSums::Probability(sums) | EvaluationSums::Two(sums, _) => sums.rows == 0,
            EvaluationSums::Number(sums) => sums.labels.count == 0,
            EvaluationSums::Cluster(rows) => rows.is_empty(),
            EvaluationSums::Anomaly(scores) => scores.count == 0,
            EvaluationSums::Class(sums) => sums.is_empty(),
            EvaluationSums::Sampled(sums) => sums.rows == 0,
        }
    }

    /// Whether the predictions are numbers on the label's scale.
    pub(crate) fn is_regression(&self) -> bool {
        match self {
            EvaluationSums::Sampled(sums) => sums.weighted.is_regression(),
            other => matches!(other, EvaluationSums::Number(_)),
        }
    }

    /// The metrics by name. Undefined metrics (no rows, one class) are omitted.
    pub fn metrics(&self) -> BTreeMap<String, f64> {
        let mut entries: Vec<(&str, f64)> = Vec::new();
        match self {
            EvaluationSums::Probability(sums) | EvaluationSums::Two(sums, _) => {
                sums.push_metrics(&mut entries)
            }
            EvaluationSums::Number(sums) => {
                let rows = sums.labels.count as f64;
                entries.push(("rows", rows));
                entries.push(("rmse", (sums.squared_error / rows).sqrt()));
                entries.push(("mae", sums.absolute_error / rows));
                entries.push(("r2", 1.0 - sums.squared_error / sums.labels.squared_deviations));
            }
            EvaluationSums::Cluster(rows) => {
                entries.push(("rows", rows.values().sum::<u64>() as f64));
                entries.push(("clusters_used", rows.len() as f64));
            }
            EvaluationSums::Class(sums) => sums.push_metrics(&mut entries),
            EvaluationSums::Anomaly(scores) => {
                entries.push(("rows", scores.count as f64));
                if scores.count > 0 {
                    entries.push(("score_mean", scores.mean));
                    entries.extend(
                        PERCENTILES.map(|(name, percent)| (name, scores.sketch.quantile(percent, 100))),
                    );
                }
            }
            EvaluationSums::Sampled(sums) => {
                let mut metrics = sums.weighted.metrics();
                metrics.insert("rows".to_owned(), sums.rows as f64);
                return metrics;
            }
        }
        let finite = entries.into_iter().filter(|(_, value)| value.is_finite());
        finite.map(|(name, value)| (name.to_owned(), value)).collect()
    }

    /// Per-class metrics for named classes.
    pub fn class_metrics(&self, names: &[String]) -> BTreeMap<String, f64> {
        match self {
            EvaluationSums::Class(sums) | EvaluationSums::Two(_, sums) => sums.by_name(names),
            EvaluationSums::Sampled(sums) => sums.weighted.class_metrics(names),
            EvaluationSums::Probability(_)
            | EvaluationSums::Number(_)
            | EvaluationSums::Cluster(_)
            | EvaluationSums::Anomaly(_) => BTreeMap::new(),
        }
    }

    /// Row counts per class. Empty for regression and clustering. Binary classifiers use a threshold of 0.5.
    pub fn classes(&self) -> Vec<ClassRows> {
        match self {
            EvaluationSums::Class(sums) | EvaluationSums::Two(_, sums) => sums.classes().to_vec(),
            EvaluationSums::Probability(sums) => sums.classes().to_vec(),
            EvaluationSums::Number(_) | EvaluationSums::Cluster(_) | EvaluationSums::Anomaly(_) => Vec::new(),
            EvaluationSums::Sampled(sums) => {
                let estimate = |class: ClassRows| ClassRows {
                    rows: original_rows(class.rows),
                    predicted: original_rows(class.predicted),
                    hits: original_rows(class.hits),
                };
                sums.weighted.classes().into_iter().map(estimate).collect()
            }
        }
    }
}

impl ProbabilitySums {
    fn of(labels: &[f64], predictions: &[f64]) -> ProbabilitySums {
        let mut sums = ProbabilitySums {
            rows: labels.len() as u64,
            positives: 0,
            correct: 0,
            loss: 0.0,
            squared_error: 0.0,
            negatives_by_score: vec![0; SCORE_BINS],
            positives_by_score: vec![0; SCORE_BINS],
        };
        for (label, prediction) in labels.iter().zip(predictions) {
            let positive = *label > 0.5;
            let bin = ((prediction * SCORE_BINS as f64) as usize).min(SCORE_BINS - 1);
            if positive {
                sums.positives += 1;
                sums.positives_by_score[bin] += 1;
            } else {
                sums.negatives_by_score[bin] += 1;
            }
            sums.correct += u64::from(positive == (*prediction >= 0.5));
            sums.loss += metrics::row_log_loss(*label, *prediction);
            sums.squared_error += (prediction - label) * (prediction - label);
        }
        sums
    }

    fn merge(&mut self, next: &ProbabilitySums) {
        self.rows += next.rows;
        self.positives += next.positives;
        self.correct += next.correct;
        self.loss += next.loss;
        self.squared_error += next.squared_error;
        for (own, other) in self.negatives_by_score.iter_mut().zip(&next.negatives_by_score) {
            *own += other;
        }
        for (own, other) in self.positives_by_score.iter_mut().zip(&next.positives_by_score) {
            *own += other;
        }
    }

    fn push_metrics(&self, entries: &mut Vec<(&str, f64)>) {
        let rows = self.rows as f64;
        entries.push(("rows", rows));
        entries.push(("positive_share", self.positives as f64 / rows));
        entries.push(("accuracy", self.correct as f64 / rows));
        entries.push(("log_loss", self.loss / rows));
        entries.push(("brier", self.squared_error / rows));
        entries.push(("auc_binned", self.auc()));
    }

    /// Row counts for labels 0 and 1. A probability of at least 0.5 predicts 1.
    fn classes(&self) -> [ClassRows; 2] {
        let above = |by_score: &[u64]| by_score[SCORE_BINS / 2..].iter().sum::<u64>();
        let false_positives = above(&self.negatives_by_score);
        let true_positives = above(&self.positives_by_score);
        let negatives = self.rows - self.positives;
        [
            ClassRows {
                rows: negatives,
                predicted: self.rows - false_positives - true_positives,
                hits: negatives - false_positives,
            },
            ClassRows {
                rows: self.positives,
                predicted: false_positives + true_positives,
                hits: true_positives,
            },
        ]
    }

    /// The fraction of correctly ranked (positive, negative) pairs, counting ties as half. NaN with one class.
    fn auc(&self) -> f64 {
        let mut negatives_below: u128 = 0;
        let mut twice_ordered: u128 = 0;
        for (negatives, positives) in self.negatives_by_score.iter().zip(&self.positives_by_score) {
            let negatives = u128::from(*negatives);
            let positives = u128::from(*positives);
            twice_ordered += positives * (2 * negatives_below + negatives);
            negatives_below += negatives;
        }
        twice_ordered as f64 / 2.0 / (self.positives as f64 * negatives_below as f64)
    }
}
