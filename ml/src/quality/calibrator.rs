//! Estimates a binary classifier's quality before its labels arrive.
//!
//! Earlier labels give the probability of label 1 at each score, and so the metrics to expect of new scores. For example, if the
//! scores move towards the middle, the expected AUC falls. A change in the probability at a given score is invisible.
//!
//! The interval predicts the measured value. It covers the noise of the missing labels and of the calibration, and widens by as much
//! as the calibration's own periods deviate beyond their noise. More rows do not average that deviation out, and neither do more
//! days, because consecutive days share their conditions.

use super::curve::Curve;
use super::interval::Z;
use super::labeled_scores::{LabeledScores, Period, ScoreGroup, entity_effect};
use super::{Estimate, Metric, Sample, not_probability};
use crate::dependence::Dependence;
use crate::error::{Error, Result};

/// The minimum number of labels of each class for a calibration.
pub const CALIBRATION_EVENTS_MIN: u64 = 30;
/// The maximum percentage of scores outside the range of the labeled ones.
const UNCOVERED_PERCENT_MAX: usize = 20;
/// The minimum number of periods from which their deviations are measured.
const PERIODS_MIN: f64 = 3.0;
/// About how far a design effect must exceed 1 to be detected in one period.
const DETECTABLE_EFFECT: f64 = 0.1;

/// The probability of label 1 at each score of one model.
#[derive(Debug, Clone)]
pub struct Calibrator {
    curve: Curve,
    /// What sampling has added to the curve's log odds.
    offset: f64,
    /// Each labeled period, with its groups as the curve expects them.
    periods: Vec<(Period, Vec<ScoreGroup>)>,
    /// The mean factor by which repeated entities multiply a variance.
    design_effect: f64,
    /// The same factor for the scores.
    score_repetition: f64,
    events: u64,
}

/// Scores with their probabilities of label 1.
#[derive(Debug, Clone)]
pub struct CalibratedScores<'a> {
    calibrator: &'a Calibrator,
    groups: Vec<ScoreGroup>,
    /// How far their design effect exceeds that of the calibration.
    added_effect: f64,
}

/// How far the labeled periods deviate from the curve beyond their noise, in one metric.
#[derive(Default)]
struct Deviation {
    /// As a multiple of the variance of independent labels.
    ratio: f64,
    /// As the variance between a new period and the mean of the labeled ones.
    variance: f64,
}

impl Calibrator {
    /// Fits the calibration curve.
    ///
    /// # Errors
    /// [`Error::TooFew`] if a class has fewer than [`CALIBRATION_EVENTS_MIN`] rows.
    pub fn fit(labeled: &LabeledScores) -> Result<Self> {
        let events = labeled.events();
        if events < CALIBRATION_EVENTS_MIN {
            return Err(Error::TooFew {
                what: "labels of the rarer class",
                actual: events,
                needed: CALIBRATION_EVENTS_MIN,
            });
        }
        let mut groups: Vec<ScoreGroup> = labeled.groups().copied().collect();
        groups.sort_by(|one, other| one.score.total_cmp(&other.score));
        let offset = libm::log(labeled.oversampling);
        let curve = Curve::fit(&groups, offset)?;
        let mut periods = Vec::new();
        let mut design_effect = 0.0;
        let mut score_repetition = 0.0;
        for period in &labeled.periods {
            let mut expected = period.groups.clone();
            for group in &mut expected {
                group.positives = group.rows * curve.probability(group.score, 0.0);
            }
            design_effect += period.design_effect * period.rows() / labeled.rows() as f64;
            score_repetition += period.score_repetition * period.rows() / labeled.rows() as f64;
            periods.push((period.clone(), expected));
        }
        Ok(Self {
            curve,
            offset,
            periods,
            design_effect,
            score_repetition,
            events,
        })
    }

    /// Fits rows that the model was not trained on.
    ///
    /// # Errors
    /// Those of [`LabeledScores::of`] and [`Calibrator::fit`].
    pub fn of(sample: &Sample<'_>) -> Result<Self> {
        Self::fit(&LabeledScores::of(sample)?)
    }

    /// Calibrates scores, in any order.
    ///
    /// # Errors
    /// [`Error::Setting`] if one is not a probability, or too many are outside the range of the labeled scores.
    pub fn calibrate(&self, scores: &[f64]) -> Result<CalibratedScores<'_>> {
        if !scores.iter().all(|score| (0.0..=1.0).contains(score)) {
            return Err(not_probability());
        }
        let uncovered = scores.iter().filter(|score| !self.curve.covers(**score)).count();
        if 100 * uncovered > UNCOVERED_PERCENT_MAX * scores.len() {
            return Err(Error::Setting {
                name: "the share of scores outside the calibrated range",
                value: format!("{}%", (100 * uncovered).div_ceil(scores.len())),
                expected: "no label shows what such scores mean; check the inputs for drift",
            });
        }
        let mut sorted = scores.to_vec();
        sorted.sort_unstable_by(f64::total_cmp);
        let group = |tie: &[f64]| ScoreGroup {
            score: tie[0],
            rows: tie.len() as f64,
            positives: tie.len() as f64 * self.curve.probability(tie[0], self.offset),
        };
        Ok(CalibratedScores {
            calibrator: self,
            groups: sorted.chunk_by(|one, other| one == other).map(group).collect(),
            added_effect: 0.0,
        })
    }

    /// Like [`Calibrator::calibrate`], with the `entities` and `times` of a [`Sample`]. If entities repeat their scores more than in
    /// the calibration, their errors are assumed to follow: as closely as they did there, or fully if none repeated.
    ///
    /// # Errors
    /// Those of [`Calibrator::calibrate`] and [`Dependence::new`].
    pub fn calibrate_clustered(
        &self,
        scores: &[f64],
        entities: &[u64],
        times: &[i64],
    ) -> Result<CalibratedScores<'_>> {
        let repetition = entity_effect(
            &Dependence::new(scores.len(), entities, times)?,
            scores.iter().copied(),
        );
        // Rounding makes the result independent of the order of the rows.
        let added = ((repetition - self.score_repetition).max(0.0) * 100.0).round() / 100.0;
        let slope = (self.design_effect - 1.0 + DETECTABLE_EFFECT)
            / (self.score_repetition - 1.0 + DETECTABLE_EFFECT);
        Ok(CalibratedScores {
            added_effect: added * slope.min(self.design_effect / self.score_repetition),
            ..self.calibrate(scores)?
        })
    }

    /// Estimates a single metric.
    ///
    /// # Errors
    /// Those of [`Calibrator::calibrate`] and [`CalibratedScores::estimate`].
    pub fn estimate(&self, metric: &Metric, scores: &[f64]) -> Result<Estimate> {
        self.calibrate(scores)?.estimate(metric)
    }

    fn deviation(&self, metric: &Metric) -> Deviation {
        let mut rows = 0.0_f64;
        let mut unsampled_variances = 0.0_f64;
        let mut count = 0.0_f64;
        let mut squared_errors = 0.0_f64;
        let mut variances = 0.0_f64;
        for (period, groups) in &self.periods {
            let all: Vec<ScoreGroup> = groups.iter().map(|group| self.before_sampling(group)).collect();
            let (Ok(expected), Ok(unsampled)) = (metric.expected(groups), metric.expected(&all)) else {
                continue;
            };
            let terms = period.groups.iter().zip(groups).zip(&expected.slopes);
            let error: f64 = terms
                .map(|((seen, group), slope)| slope * (seen.positives - group.positives))
                .sum();
            count += 1.0;
            rows += period.rows();
            unsampled_variances += period.rows() * unsampled.variance(&all);
            squared_errors += period.rows() * error * error;
            variances += period.rows() * expected.variance(groups);
        }
        if count < PERIODS_MIN || variances <= 0.0 {
            return Deviation::default();
        }
        let excess = squared_errors / variances * count / (count - 1.0) - self.design_effect;
        // Approximates Student's t quantile for the part that only the periods show.
        let ratio = excess.max(0.0) * (1.0 + 3.0 / (count - 1.0));
        Deviation {
            ratio,
            variance: ratio * unsampled_variances / rows * (1.0 + 1.0 / count),
        }
    }

    /// A group with the rows that sampling by label has removed.
    fn before_sampling(&self, group: &ScoreGroup) -> ScoreGroup {
        let factor = libm::exp(self.offset);
        let positives = group.positives / factor.min(1.0);
        ScoreGroup {
            score: group.score,
            rows: positives + (group.rows - group.positives) * factor.max(1.0),
            positives,
        }
    }
}

impl CalibratedScores<'_> {
    /// The expected value of a metric, with a 95% prediction interval for its measured value. Its events are the calibration's.
    ///
    /// # Errors
    /// [`Error::TooFew`] if the metric is undefined for these scores, and those of [`Metric::check_estimable`].
    pub fn estimate(&self, metric: &Metric) -> Result<Estimate> {
        let calibrator = self.calibrator;
        let groups = self.groups.as_slice();
        let expected = metric.expected(groups)?;
        let variance =
            expected.variance(groups) + calibrator.curve.squared_error(groups, &expected.slopes)?;
        let added = expected.variance(groups).max(0.0) * self.added_effect;
        let noise = variance.max(0.0);
        let deviation = calibrator.deviation(metric);
        // A window with fewer rows than a period may be a few hours, which deviate more than their day.
        let by_time = (noise * deviation.ratio).max(deviation.variance);
        let standard_error = (noise * calibrator.design_effect + by_time + added).sqrt();
        // The Cornish-Fisher correction extends the interval towards rare events.
        let skew = (Z * Z - 1.0) / 6.0 * expected.third_moment(groups) / variance.max(f64::MIN_POSITIVE);
        let (lowest, highest) = metric.range();
        let value = expected.value.clamp(lowest, highest);
        Ok(Estimate {
            value,
            standard_error,
            lower: (value - Z * standard_error + skew.min(0.0)).max(lowest),
            upper: (value + Z * standard_error + skew.max(0.0)).min(highest),
            events: calibrator.events,
        })
    }
}
