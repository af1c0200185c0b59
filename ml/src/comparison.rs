//! Compares a candidate model with a baseline. Shadow, canary and blue/green rollouts and pipeline gates all use this procedure.
//!
//! The improvement of the candidate gets confidence bounds: a sequence if it is checked repeatedly, and a t-interval if it is
//! checked once. The candidate passes if both bounds are above the tolerated loss, and fails if both are below. The variance is
//! clustered by entity and by time; see [`crate::dependence`]. A t-interval caps the gains and losses that would only widen it.
//!
//! Invariant: the standard error is never less than the effect of one more event, so a sample that has not yet shown a rare
//! failure cannot prove its absence. With `days_min`, the same holds for one more day.

mod capping;
mod description;
mod fixed_sample;
pub mod retests;
mod sequence;

use crate::dependence::{Coverage, Dependence, Spread};
use crate::error::{Error, Result};
use crate::quality::{Direction, Influence, Metric, Sample};

/// The minimum number of events, such as positives for AUC, below which the variance cannot be estimated.
pub const EVENTS_MIN: u64 = 10;
/// The [`Criterion::days_min`] that covers a weekly cycle.
pub const DAYS_RECOMMENDED: u32 = 7;
/// The loss on an unusual day, such as a storm or a sale, as a multiple of the tolerance. One such day uses up a week's.
const UNUSUAL_DAY_TOLERANCES: f64 = 7.0;
/// The smallest loss that fails before `days_min`, as a multiple of the tolerance.
const GROSS_LOSS_TOLERANCES: f64 = 5.0;
/// The same, as a share of the baseline's metric.
const GROSS_LOSS_SHARE: f64 = 0.1;
/// The share of the variance from which days or entities are reported as missing.
const LIMITING_SHARE: f64 = 0.25;
/// The largest multiple of the current rows for which the number of missing rows is estimated.
const GROWTH_MAX: f64 = 1e6;
/// The ratio between the sample sizes that this estimate tries.
const GROWTH_STEP: f64 = 1.05;
/// The distance from zero, in standard errors, from which one look establishes the sign of a bias.
const KNOWN_SIGN_ERRORS: f64 = 3.0;
/// The days from which a t-interval always allows for their differences. Capping would otherwise hide these from the test for
/// clustering.
const SAMPLE_DAYS_MIN: u64 = 5;

/// What a candidate must achieve.
#[derive(Debug, Clone, PartialEq)]
pub struct Criterion {
    /// The compared metric.
    pub metric: Metric,
    /// How much worse the candidate may be, in the metric's unit. A negative value requires an improvement.
    pub tolerance: f64,
    /// How often the comparison is made.
    pub looks: Looks,
    /// The days that the rows must cover, or 0. Until they do, nothing passes, and only a gross loss fails.
    pub days_min: u32,
}

/// How often a comparison is made. This determines the test; each kind has an error rate of about 0.05 on each side.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Looks {
    /// Again and again on a growing sample. The bounds are tightest when they can resolve the tolerance.
    Repeated,
    /// Once on a fixed sample. The bounds are narrower, but not valid for a second look.
    Once,
    /// One of the few further looks after an undecided [`Self::Once`]; see [`retests`].
    Retest,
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
    /// About how many more rows a decision needs if the improvement stays the same. `None` if the bounds suffice, and if the
    /// improvement is too close to the tolerance for an estimate.
    pub rows_needed: Option<u64>,
    /// The days and entities of the candidate's rows.
    pub coverage: Coverage,
    /// About how many more days a decision needs, if more rows from the same days would not do.
    pub days_needed: Option<u64>,
    /// The same for entities.
    pub entities_needed: Option<u64>,
}

/// One model's metric on clustered rows.
struct Measured {
    influence: Influence,
    spread: Spread,
    /// See [`Dependence::repetition`].
    repetition: f64,
}

/// The estimated improvement and its sources of uncertainty.
struct Difference {
    improvement: f64,
    spread: Spread,
    resolution: f64,
    /// How far one unusual day that the sample lacks could lower the improvement.
    day_resolution: f64,
    /// How much noise is expected to inflate the losses of the candidate and of the baseline.
    inflation: (f64, f64),
    /// The number of independent events.
    events: f64,
    /// The improvement that the confidence sequence is tuned to resolve.
    scale: f64,
    /// The factors by which capping shortens the distances to the lower and the upper bound.
    capping: (f64, f64),
}

impl Measured {
    fn new(influence: Influence, labels: &[f64], dependence: &Dependence) -> Self {
        let mut repetition = dependence.repetition(&influence.terms);
        // The influence values of a model that is right about a handful of entities are all 0, but its labels still repeat.
        if labels.len() == influence.terms.len() {
            let mean = labels.iter().sum::<f64>() / labels.len() as f64;
            let deviations: Vec<f64> = labels.iter().map(|label| label - mean).collect();
            repetition = repetition.max(dependence.repetition(&deviations));
        }
        Self {
            spread: dependence.spread(&influence.terms),
            repetition,
            influence,
        }
    }

    fn has_known_sign(&self) -> bool {
        self.influence.value.abs() > KNOWN_SIGN_ERRORS * self.spread.variance.sqrt()
    }

    fn events(&self) -> f64 {
        self.influence.events as f64 / self.repetition
    }

    fn resolution(&self) -> f64 {
        self.influence.resolution * self.repetition
    }

    fn inflation(&self) -> f64 {
        self.influence.inflation * self.spread.design_effect().sqrt()
    }
}

impl Criterion {
    /// Compares two models on the same rows, in the same order. The entities and times are those of `candidate`.
    ///
    /// # Errors
    /// [`Error::Shape`] if the samples differ in size, and those of [`Metric::estimate`].
    pub fn paired(&self, candidate: &Sample<'_>, baseline: &Sample<'_>) -> Result<Comparison> {
        let new = self.metric.influence(candidate)?;
        let old = self.metric.influence(baseline)?;
        if new.terms.len() != old.terms.len() {
            return Err(Error::Shape {
                what: "the candidate's sample",
                expected: old.terms.len(),
                actual: new.terms.len(),
            });
        }
        let dependence = self.metric.dependence(candidate)?;
        let new = Measured::new(new, candidate.labels, &dependence);
        let old = Measured::new(old, baseline.labels, &dependence);
        let gains = self.gains(&new, &old);
        let spread = match &gains {
            Some(gains) => self.spread(&dependence, gains),
            None => {
                let deviation = new.spread.variance.sqrt() + old.spread.variance.sqrt();
                Spread {
                    variance: deviation * deviation,
                    ..new.spread.plus(&old.spread)
                }
            }
        };
        let coverage = dependence.coverage();
        let mut difference = self.difference(&new, &old, spread, coverage);
        if let Some(gains) = gains
            && self.looks != Looks::Repeated
        {
            difference.capping = self.capping(&difference, &dependence, gains);
        }
        Ok(self.decide(&new, &old, &difference, candidate.labels.len(), coverage))
    }

    /// Compares two models on separate rows from the same population. This needs more rows than [`Criterion::paired`].
    ///
    /// # Errors
    /// Those of [`Metric::estimate`].
    pub fn separate(&self, candidate: &Sample<'_>, baseline: &Sample<'_>) -> Result<Comparison> {
        let new = self.metric.influence(candidate)?;
        let old = self.metric.influence(baseline)?;
        let dependence = self.metric.dependence(candidate)?;
        let new = Measured::new(new, candidate.labels, &dependence);
        let old = Measured::new(old, baseline.labels, &self.metric.dependence(baseline)?);
        let rows = candidate.labels.len().min(baseline.labels.len());
        let coverage = dependence.coverage();
        let difference = self.difference(&new, &old, new.spread.plus(&old.spread), coverage);
        Ok(self.decide(&new, &old, &difference, rows, coverage))
    }

    /// How many days rows with this coverage are short of `days_min`, if any.
    pub fn days_missing(&self, coverage: Coverage) -> Option<u64> {
        let missing = u64::from(self.days_min).saturating_sub(coverage.days.unwrap_or(0));
        (missing > 0).then_some(missing)
    }

    /// The influence values of the improvement. `None` for a metric with absolute values, in which the noise of both models
    /// cancels only if their unknown signs agree.
    fn gains(&self, new: &Measured, old: &Measured) -> Option<Vec<f64>> {
        let has_known_signs = self.looks != Looks::Repeated && new.has_known_sign() && old.has_known_sign();
        if self.metric == Metric::CalibrationError || (self.metric == Metric::Bias && !has_known_signs) {
            return None;
        }
        let sign = |model: &Measured| match self.metric.direction() {
            Direction::Higher => 1.0,
            Direction::Lower => -1.0,
            Direction::Zero => -model.influence.value.signum(),
        };
        let new_sign = sign(new);
        let old_sign = sign(old);
        let pairs = new.influence.terms.iter().zip(&old.influence.terms);
        Some(pairs.map(|(new, old)| new_sign * new - old_sign * old).collect())
    }

    fn spread(&self, dependence: &Dependence, gains: &[f64]) -> Spread {
        let days = dependence.coverage().days.unwrap_or(0);
        if self.days_min > 0 || (self.looks != Looks::Repeated && days >= SAMPLE_DAYS_MIN) {
            dependence.spread_across_days(gains)
        } else {
            dependence.spread(gains)
        }
    }

    /// See [`Difference::capping`].
    fn capping(&self, difference: &Difference, dependence: &Dependence, gains: Vec<f64>) -> (f64, f64) {
        let uncapped = self.radius(difference, &difference.spread, 1.0);
        if uncapped == 0.0 {
            return difference.capping;
        }
        let bound = capping::Bound {
            dependence,
            spread: &|gains| self.spread(dependence, gains),
            radius: &|spread| self.radius(difference, spread, 1.0),
        };
        let below = bound.capped_radius(&gains);
        let losses: Vec<f64> = gains.into_iter().map(|gain| -gain).collect();
        let above = bound.capped_radius(&losses);
        (below / uncapped, above / uncapped)
    }

    fn difference(&self, new: &Measured, old: &Measured, spread: Spread, coverage: Coverage) -> Difference {
        let candidate = new.influence.value;
        let baseline = old.influence.value;
        let scales = [self.tolerance.abs(), baseline.abs() / 100.0];
        Difference {
            improvement: match self.metric.direction() {
                Direction::Higher => candidate - baseline,
                Direction::Lower | Direction::Zero => baseline.abs() - candidate.abs(),
            },
            spread,
            resolution: new.resolution().max(old.resolution()),
            day_resolution: self.unusual_day_loss(new, &spread) / coverage.days.unwrap_or(1) as f64,
            inflation: (new.inflation(), old.inflation()),
            events: new.events().min(old.events()),
            scale: scales.into_iter().find(|scale| *scale > 0.0).unwrap_or(0.01),
            capping: (1.0, 1.0),
        }
    }

    fn decide(
        &self,
        new: &Measured,
        old: &Measured,
        difference: &Difference,
        rows: usize,
        coverage: Coverage,
    ) -> Comparison {
        let candidate = new.influence.value;
        let baseline = old.influence.value;
        let spread = difference.spread;
        let outcome = self.outcome(difference, 1.0);
        let (lower, upper) = self.bounds(difference, 1.0);
        let growths = std::iter::successors(Some(GROWTH_STEP), |growth| Some(growth * GROWTH_STEP));
        let growth = growths
            .take_while(|growth| outcome == Outcome::Insufficient && *growth <= GROWTH_MAX)
            .find(|growth| self.outcome(difference, *growth) != Outcome::Insufficient);
        let more = |count: u64| growth.map(|growth| (count as f64 * (growth - 1.0)).ceil() as u64);
        let gross_loss =
            (GROSS_LOSS_TOLERANCES * self.tolerance.abs()).max(GROSS_LOSS_SHARE * baseline.abs());
        let is_gross = outcome == Outcome::Fail && upper < -self.tolerance - gross_loss;
        let days_missing = if is_gross { None } else { self.days_missing(coverage) };
        let lacks_days = spread.by_time > LIMITING_SHARE * spread.variance || difference.day_resolution > 0.0;
        let lacks_entities = spread.by_entity > LIMITING_SHARE * spread.variance
            || 1.0 - old.repetition.recip() > LIMITING_SHARE;
        Comparison {
            outcome: if days_missing.is_some() { Outcome::Insufficient } else { outcome },
            rows: rows as u64,
            candidate,
            baseline,
            improvement: difference.improvement,
            standard_error: spread.variance.sqrt(),
            lower,
            upper,
            rows_needed: more(rows as u64),
            coverage,
            days_needed: if lacks_days {
                coverage.days.and_then(more).max(days_missing)
            } else {
                days_missing
            },
            entities_needed: if lacks_entities { coverage.entities.and_then(more) } else { None },
        }
    }

    /// The loss on an unseen day that repeated looks allow for, because they would otherwise stop after any calm week. It applies
    /// even if all days so far are alike, as those of a calm week are. It is at most the typical difference on one row, so that a
    /// copy need not wait.
    fn unusual_day_loss(&self, new: &Measured, spread: &Spread) -> f64 {
        if self.days_min == 0 || self.looks != Looks::Repeated {
            return 0.0;
        }
        let row_difference = (spread.independent * new.influence.terms.len() as f64).sqrt();
        row_difference.min(UNUSUAL_DAY_TOLERANCES * self.tolerance.abs())
    }

    /// The outcome if the same difference were observed on `growth` times as many rows, entities and days.
    fn outcome(&self, difference: &Difference, growth: f64) -> Outcome {
        if self.tolerance >= self.span() {
            return Outcome::Pass;
        }
        if difference.events * growth < EVENTS_MIN as f64 {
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

    /// The distance from the estimate to each bound without capping, if the improvement had this spread.
    fn radius(&self, difference: &Difference, spread: &Spread, growth: f64) -> f64 {
        let resolution = difference.resolution / growth;
        let variance = (spread.variance / growth).max(resolution * resolution);
        let degrees = spread.degrees * growth;
        let events = difference.events * growth;
        match self.looks {
            Looks::Repeated => sequence::radius(variance, difference.scale, degrees),
            Looks::Once => fixed_sample::radius(fixed_sample::Z_ONCE, variance, events, degrees),
            Looks::Retest => fixed_sample::radius(fixed_sample::Z_RETEST, variance, events, degrees),
        }
    }

    fn bounds(&self, difference: &Difference, growth: f64) -> (f64, f64) {
        let radius = self.radius(difference, &difference.spread, growth);
        let below = radius * difference.capping.0;
        let above = radius * difference.capping.1;
        let day = difference.day_resolution / growth;
        let below = below.max(sequence::radius(day * day, difference.scale, f64::INFINITY));
        let (new, old) = difference.inflation;
        (
            (difference.improvement - below - old / growth.sqrt()).max(-self.span()),
            (difference.improvement + above + new / growth.sqrt()).min(self.span()),
        )
    }

    /// The largest possible difference between two values of the metric.
    fn span(&self) -> f64 {
        let (lowest, highest) = self.metric.range();
        highest - lowest
    }
}
