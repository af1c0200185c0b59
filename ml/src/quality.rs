//! Quality metrics with standard errors and confidence intervals. Live quality, rollout limits, pipeline gates and alert rules
//! share this vocabulary.
//!
//! Every metric is linearized: each row (each query, for NDCG) gets an influence value, which is its first-order contribution to
//! the estimation error. They give its variance, clustered by entity and time, and their differences that of a paired comparison.
//!
//! Invariants: estimates equal scikit-learn's, including ties; errors quote no label, because labels may be PII.

mod calibrator;
mod classes;
mod curve;
mod expected;
mod interval;
mod labeled_scores;
mod means;
mod metric;
mod ordering;
mod queries;

use crate::algorithm::Output;
use crate::dependence::Dependence;
use crate::error::{Error, Result};
use crate::metrics;

pub use calibrator::{CALIBRATION_EVENTS_MIN, CalibratedScores, Calibrator};
pub use labeled_scores::LabeledScores;
pub use metric::{Direction, Metric};
pub use queries::query_numbers;

/// Labeled predictions of one model.
#[derive(Debug, Clone, Copy)]
pub struct Sample<'a> {
    /// How to interpret the predictions.
    pub output: Output,
    /// One label per row: 0 or 1, a class index or a number.
    pub labels: &'a [f64],
    /// One prediction per row: the probability of label 1, a class index or a number.
    pub predictions: &'a [f64],
    /// Row-major class probabilities, or empty. Only the log loss of [`Output::Class`] needs them.
    pub probabilities: &'a [f64],
    /// The query of each row, or empty. Only NDCG needs them.
    pub queries: &'a [u64],
    /// The class names in index order. If empty, a class is named by its index.
    pub classes: &'a [String],
    /// The entity of each row, or empty. Rows of one entity are not independent evidence.
    pub entities: &'a [u64],
    /// The event time of each row in microseconds, or empty. Rows of one period are not independent evidence.
    pub times: &'a [i64],
}

/// A metric's value on a sample, with its uncertainty.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Estimate {
    pub value: f64,
    pub standard_error: f64,
    /// The lower bound of the 95% confidence interval.
    pub lower: f64,
    /// The upper bound of the 95% confidence interval.
    pub upper: f64,
    /// The observations that limit the precision: rows of the rarer class for AUC, positives for recall, queries for NDCG.
    pub events: u64,
}

/// A metric's value and its linearization.
#[derive(Debug, Clone)]
pub(crate) struct Influence {
    pub(crate) value: f64,
    /// The influence value of each row or query, divided by their number. They sum to zero.
    pub(crate) terms: Vec<f64>,
    /// See [`Estimate::events`].
    pub(crate) events: u64,
    /// How far one event of a kind that the sample lacks could move the value; 0 if the metric has no such bound.
    pub(crate) resolution: f64,
    /// How much sampling noise is expected to inflate the value.
    pub(crate) inflation: f64,
}

impl<'a> Sample<'a> {
    /// A sample of independent rows, without class probabilities, queries or class names.
    pub const fn new(output: Output, labels: &'a [f64], predictions: &'a [f64]) -> Self {
        Self {
            output,
            labels,
            predictions,
            probabilities: &[],
            queries: &[],
            classes: &[],
            entities: &[],
            times: &[],
        }
    }

    /// The entities and periods that the rows share.
    ///
    /// # Errors
    /// [`Error::Shape`] if the entities or times do not fit the number of rows.
    pub fn dependence(&self) -> Result<Dependence> {
        Dependence::of_requests(
            self.labels.len(),
            self.entities,
            self.times,
            self.queries,
            self.labels,
        )
    }

    fn rows(&self) -> impl Iterator<Item = (f64, f64)> + use<'a> {
        self.labels.iter().copied().zip(self.predictions.iter().copied())
    }

    fn check(&self) -> Result<()> {
        metrics::check(self.labels, self.predictions)?;
        let is_probability = |value: &f64| (0.0..=1.0).contains(value);
        let is_index = |value: &f64| *value >= 0.0 && value.fract() == 0.0;
        match self.output {
            Output::Probability if !self.predictions.iter().all(is_probability) => Err(not_probability()),
            Output::Probability if !self.labels.iter().all(is_probability) => Err(not_binary()),
            Output::Class if !self.labels.iter().chain(self.predictions).all(is_index) => {
                Err(Error::Setting {
                    name: "a label or prediction",
                    value: "negative or fractional".to_owned(),
                    expected: "the metric needs class indexes",
                })
            }
            Output::Probability | Output::Class | Output::Number | Output::Cluster | Output::Anomaly => {
                Ok(())
            }
        }
    }
}

impl Metric {
    /// The metric's value, standard error and 95% confidence interval.
    ///
    /// # Errors
    /// [`Error::TooFew`] if more rows could define the metric, such as AUC with one class. Any other error means that the metric
    /// does not fit the model or the labels.
    pub fn estimate(&self, sample: &Sample<'_>) -> Result<Estimate> {
        self.estimate_with(sample, &sample.dependence()?)
    }

    /// Like [`Metric::estimate`], for several metrics that share the `dependence` of the sample's rows.
    ///
    /// # Errors
    /// Those of [`Metric::estimate`].
    pub fn estimate_with(&self, sample: &Sample<'_>, dependence: &Dependence) -> Result<Estimate> {
        let influence = self.influence(sample)?;
        let of_queries = self
            .needs_queries()
            .then(|| self.dependence(sample))
            .transpose()?;
        let dependence = of_queries.as_ref().unwrap_or(dependence);
        let spread = dependence.spread_within_window(&influence.terms);
        let (lower, upper) =
            interval::bounds(self, &influence, &spread, dependence.repetition(&influence.terms));
        Ok(Estimate {
            value: influence.value,
            standard_error: spread.variance.sqrt(),
            lower,
            upper,
            events: influence.events,
        })
    }

    /// The metric's value alone.
    ///
    /// # Errors
    /// Those of [`Metric::estimate`].
    pub fn value(&self, sample: &Sample<'_>) -> Result<f64> {
        Ok(self.influence(sample)?.value)
    }

    /// How the metric's influence values depend on each other.
    pub(crate) fn dependence(&self, sample: &Sample<'_>) -> Result<Dependence> {
        if self.needs_queries() {
            Dependence::of_queries(sample.queries, sample.entities, sample.times)
        } else {
            sample.dependence()
        }
    }

    pub(crate) fn influence(&self, sample: &Sample<'_>) -> Result<Influence> {
        self.check_model(sample.output, sample.classes)?;
        sample.check()?;
        let influence = match self {
            Self::Auc => ordering::auc(sample)?,
            Self::AveragePrecision => ordering::average_precision(sample)?,
            Self::RecallAtTop(percent) => ordering::recall_at_top(sample, percent / 100.0)?,
            Self::LogLoss => means::log_loss(sample)?,
            Self::Brier => means::brier(sample),
            Self::CalibrationError => means::calibration_error(sample)?,
            Self::Precision(threshold) => classes::precision(sample, 1, *threshold)?,
            Self::Recall(threshold) => classes::recall(sample, 1, *threshold)?,
            Self::ClassPrecision(name) => {
                classes::precision(sample, classes::index(name, sample.classes)?, classes::THRESHOLD)?
            }
            Self::ClassRecall(name) => {
                classes::recall(sample, classes::index(name, sample.classes)?, classes::THRESHOLD)?
            }
            Self::Accuracy => classes::accuracy(sample)?,
            Self::MacroF1 => classes::macro_f1(sample),
            Self::Mae => means::mae(sample),
            Self::Rmse => means::rmse(sample),
            Self::R2 => means::r2(sample)?,
            Self::Bias => means::bias(sample),
            Self::Pinball(quantile) => means::pinball(sample, *quantile),
            Self::Ndcg(cutoff) => queries::ndcg(sample, *cutoff)?,
        };
        if influence.value.is_finite() && influence.variance().is_finite() {
            return Ok(influence);
        }
        Err(Error::NotFinite { what: "the metric" })
    }
}

impl Influence {
    /// The mean of at least one value.
    fn of_mean(values: impl Iterator<Item = f64>) -> Self {
        let mut terms: Vec<f64> = values.collect();
        let count = terms.len() as f64;
        let value = terms.iter().sum::<f64>() / count;
        for term in &mut terms {
            *term = (*term - value) / count;
        }
        Self {
            value,
            events: terms.len() as u64,
            terms,
            resolution: 0.0,
            inflation: 0.0,
        }
    }

    /// A value in [0, 1] that is an average over `events` observations.
    fn of_rate(value: f64, terms: Vec<f64>, events: u64) -> Self {
        Self {
            value,
            terms,
            events,
            resolution: 1.0 / events as f64,
            inflation: 0.0,
        }
    }

    pub(crate) fn variance(&self) -> f64 {
        self.terms.iter().map(|term| term * term).sum()
    }
}

fn not_probability() -> Error {
    Error::Setting {
        name: "a prediction",
        value: "outside [0, 1]".to_owned(),
        expected: "the metric needs probabilities",
    }
}

fn not_binary() -> Error {
    Error::Setting {
        name: "a label",
        value: "neither 0 nor 1".to_owned(),
        expected: "the metric needs binary labels",
    }
}

/// The error for a sample without any of the rows that a metric averages over.
const fn none_found(what: &'static str) -> Error {
    Error::TooFew {
        what,
        actual: 0,
        needed: 1,
    }
}
