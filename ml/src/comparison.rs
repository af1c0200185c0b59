//! Compares a candidate model with a baseline. Shadow, canary and blue/green rollouts and pipeline gates all use this procedure.
//!
//! The improvement of the candidate gets confidence bounds: a sequence if it is checked repeatedly, and a t-interval if it is
//! checked once. The candidate passes if both bounds are above the tolerated loss, and fails if both are below.
//!
//! Invariant: the standard error is never less than the effect of one more event, so a sample that has not yet shown a rare
//! failure cannot prove its absence.

mod fixed_sample;
mod sequence;

use crate::error::{Error, Result};
use crate::quality::{Direction, Influence, Metric, Sample};

/// The minimum number of events, such as positives for AUC, below which the variance cannot be estimated.
pub const EVENTS_MIN: u64 = 10;
/// The largest multiple of the current rows for which the number of missing rows is estimated.
const GROWTH_MAX: f64 = 1e6;
/// The ratio between the sample sizes that this estimate tries.
const GROWTH_STEP: f64 = 1.05;
/// The distance from zero, in standard errors, from which one look establishes the sign of a bias.
const KNOWN_SIGN_ERRORS: f64 = 3.0;

/// What a candidate must achieve.
#[derive(Debug, Clone, PartialEq)]
pub struct Criterion {
    /// The compared metric.
    pub metric: Metric,
    /// How much worse the candidate may be, in the metric's unit. A negative value requires an improvement.
    pub tolerance: f64,
    /// How often the comparison is made.
    pub looks: Looks,
}

/// How often a comparison is made. This determines the test; both have an error rate of about 0.05 on each side.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Looks {
    /// Again and again on a growing sample. The bounds are tightest when they can resolve the tolerance.
    Repeated,
    /// Once on a fixed sample. The bounds are narrower, but not valid for a second look.
    Once,
}

/// The outcome of a comparison.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The candidate is shown to be within the tolerance.
    Pass,
    /// The candidate is shown to be outside it.
    Fail,
    /// The rows show neither.
    Insufficient,
}

/// The result of a comparison.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Comparison {
    pub outcome: Outcome,
    /// The number of labeled rows per model; the smaller one if they differ.
    pub rows: u64,
    /// The candidate's metric.
    pub candidate: f64,
    /// The baseline's metric.
    pub baseline: f64,
    /// How much better the candidate is; negative if it is worse.
    pub improvement: f64,
    /// The standard error of the improvement, as observed.
    pub standard_error: f64,
    /// The lower confidence bound of the improvement.
    pub lower: f64,
    /// Its upper confidence bound.
    pub upper: f64,
    /// About how many more rows a decision needs if the improvement stays the same. `None` after a decision, and if the
    /// improvement is too close to the tolerance for an estimate.
    pub rows_needed: Option<u64>,
}

/// The estimated improvement and its sources of uncertainty.
struct Difference {
    improvement: f64,
    variance: f64,
    resolution: f64,
    /// How much noise is expected to inflate the losses of the candidate and of the baseline.
    inflation: (f64, f64),
    events: u64,
    /// The improvement that the confidence sequence is tuned to resolve.
    scale: f64,
}

impl Criterion {
    /// Compares two models on the same rows, in the same order.
    ///
    /// # Errors
    /// [`Error::Shape`] if the samples differ in size, and those of [`Metric::estimate`].
    pub fn paired(&self, candidate: &Sample<'_>, baseline: &Sample<'_>) -> Result<Comparison> {
        let (new, old) = (
            self.metric.influence(candidate)?,
            self.metric.influence(baseline)?,
        );
        if new.terms.len() != old.terms.len() {
            return Err(Error::Shape {
                what: "the candidate's sample",
                expected: old.terms.len(),
                actual: new.terms.len(),
            });
        }
        let has_known_sign = |it: &Influence| it.value.abs() > KNOWN_SIGN_ERRORS * it.variance().sqrt();
        let paired_variance = |sign: f64| -> f64 {
            let differences = new
                .terms
                .iter()
                .zip(&old.terms)
                .map(|(new, old)| new - sign * old);
            differences.map(|difference| difference * difference).sum()
        };
        let variance = if !matches!(self.metric, Metric::Bias | Metric::CalibrationError) {
            paired_variance(1.0)
        } else if self.metric == Metric::Bias
            && self.looks == Looks::Once
            && has_known_sign(&new)
            && has_known_sign(&old)
        {
            paired_variance(new.value.signum() * old.value.signum())
        } else {
            // These take absolute values, and the noise of both models cancels only if their unknown signs agree.
            let deviation = new.variance().sqrt() + old.variance().sqrt();
            deviation * deviation
        };
        Ok(self.decide(&new, &old, variance, candidate.labels.len()))
    }

    /// Compares two models on separate rows from the same population. This needs more rows than [`Criterion::paired`].
    ///
    /// # Errors
    /// Those of [`Metric::estimate`].
    pub fn separate(&self, candidate: &Sample<'_>, baseline: &Sample<'_>) -> Result<Comparison> {
        let (new, old) = (
            self.metric.influence(candidate)?,
            self.metric.influence(baseline)?,
        );
        let rows = candidate.labels.len().min(baseline.labels.len());
        Ok(self.decide(&new, &old, new.variance() + old.variance(), rows))
    }

    /// Explains a result in one sentence.
    pub fn describe(&self, comparison: &Comparison) -> String {
        let requirement = if self.tolerance > 0.0 {
            format!("the tolerated loss of {}", self.tolerance)
        } else {
            format!("the required improvement of {}", self.tolerance.abs())
        };
        let verdict = match (comparison.outcome, comparison.rows_needed) {
            (Outcome::Pass, _) => format!("passes {requirement}"),
            (Outcome::Fail, _) => format!("fails {requirement}"),
            (Outcome::Insufficient, Some(rows)) => {
                format!("needs about {rows} more labels for a decision on {requirement}")
            }
            (Outcome::Insufficient, None) => format!("is too close to {requirement} for labels to decide"),
        };
        format!(
            "`{}` {verdict}: it is {} against {} on {} labels, and the improvement is between {} and {}",
            self.metric,
            rounded(comparison.candidate),
            rounded(comparison.baseline),
            comparison.rows,
            rounded(comparison.lower),
            rounded(comparison.upper),
        )
    }

    fn decide(&self, new: &Influence, old: &Influence, variance: f64, rows: usize) -> Comparison {
        let scales = [self.tolerance.abs(), old.value.abs() / 100.0];
        let difference = Difference {
            improvement: match self.metric.direction() {
                Direction::Higher => new.value - old.value,
                Direction::Lower | Direction::Zero => old.value.abs() - new.value.abs(),
            },
            variance,
            resolution: new.resolution.max(old.resolution),
            inflation: (new.inflation, old.inflation),
            events: new.events.min(old.events),
            scale: scales.into_iter().find(|scale| *scale > 0.0).unwrap_or(0.01),
        };
        let (outcome, (lower, upper)) = (self.outcome(&difference, 1.0), self.bounds(&difference, 1.0));
        let growths = std::iter::successors(Some(GROWTH_STEP), |growth| Some(growth * GROWTH_STEP));
        let growth = growths
            .take_while(|growth| outcome == Outcome::Insufficient && *growth <= GROWTH_MAX)
            .find(|growth| self.outcome(&difference, *growth) != Outcome::Insufficient);
        Comparison {
            outcome,
            rows: rows as u64,
            candidate: new.value,
            baseline: old.value,
            improvement: difference.improvement,
            standard_error: variance.sqrt(),
            lower,
            upper,
            rows_needed: growth.map(|growth| (rows as f64 * (growth - 1.0)).ceil() as u64),
        }
    }

    /// The outcome if the same difference were observed on `growth` times as many rows.
    fn outcome(&self, difference: &Difference, growth: f64) -> Outcome {
        if self.tolerance >= self.span() {
            return Outcome::Pass;
        }
        if difference.events as f64 * growth < EVENTS_MIN as f64 {
            return Outcome::Insufficient;
        }
        let (lower, upper) = self.bounds(difference, growth);
        if lower > -self.tolerance {
            Outcome::Pass
        } else if upper < -self.tolerance {
            Outcome::Fail
        } else {
            Outcome::Insufficient
        }
    }

    fn bounds(&self, difference: &Difference, growth: f64) -> (f64, f64) {
        let resolution = difference.resolution / growth;
        let variance = (difference.variance / growth).max(resolution * resolution);
        let radius = match self.looks {
            Looks::Repeated => sequence::radius(variance, difference.scale),
            Looks::Once => fixed_sample::radius(variance, difference.events as f64 * growth),
        };
        let (new, old) = difference.inflation;
        (
            (difference.improvement - radius - old / growth.sqrt()).max(-self.span()),
            (difference.improvement + radius + new / growth.sqrt()).min(self.span()),
        )
    }

    /// The largest possible difference between two values of the metric.
    fn span(&self) -> f64 {
        let (lowest, highest) = self.metric.range();
        highest - lowest
    }
}

/// Rounds to four significant digits.
fn rounded(value: f64) -> f64 {
    format!("{value:.3e}").parse().unwrap_or(value)
}
