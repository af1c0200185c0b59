//! Training objectives: per-row gradients, Hessians and losses.
//!
//! The gradient is the derivative of a row's loss with respect to its score. The Hessian is the second derivative or its usual
//! substitute.
//!
//! Invariant: only exactly specified operations are used (no C library calls), so gradients are identical on every machine.

use serde::{Deserialize, Serialize};

use super::settings::{CLASSES_MAX, check_range};
use crate::algorithm::Output;
use crate::error::{Error, Result};
use crate::forest::transform::Transform;

/// A loss. The scores of the first two are log odds, those of `Poisson` and `Tweedie` logarithms.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub enum Objective {
    /// Log loss of labels 0 and 1.
    Logistic,
    /// Log loss of the labels 0, 1, … below `classes`.
    Softmax { classes: u32 },
    /// Squared error, which fits the mean.
    Squared,
    /// Absolute error, which fits the median.
    Absolute,
    /// Pinball loss, which fits a quantile.
    Quantile {
        /// The fraction of labels below the prediction.
        share: f64,
    },
    /// Counts and other non-negative labels whose variance equals their mean.
    Poisson,
    /// Non-negative labels with many zeros, whose variance is their mean to this power.
    Tweedie {
        /// Between 1 and 2.
        power: f64,
    },
    /// Ranks the rows of a query by non-negative relevance labels, highest first. See `ranking`.
    Ranked,
}

impl Objective {
    /// The number of scores of a row.
    pub fn outputs(self) -> usize {
        match self {
            Objective::Softmax { classes } => classes as usize,
            _ => 1,
        }
    }

    /// The number of classes, 0 if labels are numbers.
    pub fn classes(self) -> u32 {
        match self {
            Objective::Logistic => 2,
            Objective::Softmax { classes } => classes,
            _ => 0,
        }
    }

    /// How to interpret a prediction.
    pub fn output(self) -> Output {
        match (self.classes(), self.outputs()) {
            (0, _) => Output::Number,
            (_, 1) => Output::Probability,
            _ => Output::Class,
        }
    }

    /// Rejects parameters outside their range.
    pub(super) fn check(self) -> Result<()> {
        match self {
            Objective::Softmax { classes } if !(2..=CLASSES_MAX).contains(&classes) => Err(Error::Setting {
                name: "classes",
                value: classes.to_string(),
                expected: "must be from 2 to 1000",
            }),
            Objective::Quantile { share } => check_range(
                "quantile",
                share,
                share > 0.0 && share < 1.0,
                "must be between 0 and 1",
            ),
            Objective::Tweedie { power } => {
                let inside = power > 1.0 && power < 2.0;
                check_range("tweedie_variance_power", power, inside, "must be between 1 and 2")
            }
            _ => Ok(()),
        }
    }

    /// Returns the reason if `label` is invalid for this objective.
    pub(crate) fn label_error(self, label: f64) -> Option<&'static str> {
        let (allowed, expected) = match self {
            Objective::Logistic => (label == 0.0 || label == 1.0, "a label must be 0 or 1"),
            Objective::Softmax { classes } => (
                label >= 0.0 && label < f64::from(classes) && label.fract() == 0.0,
                "a label must be an integer from 0 to below the number of classes",
            ),
            Objective::Squared | Objective::Absolute | Objective::Quantile { .. } => {
                (label.abs() <= LABEL_MAX, "a label must be a number up to 1e30")
            }
            Objective::Poisson | Objective::Tweedie { .. } => (
                (0.0..=LABEL_MAX).contains(&label),
                "a label must be a number from 0 to 1e30",
            ),
            Objective::Ranked => (
                (0.0..=RELEVANCE_MAX).contains(&label) && label.fract() == 0.0,
                "a label must be an integer from 0 to 30",
            ),
        };
        (!allowed).then_some(expected)
    }

    /// The transform from scores to predictions.
    pub(super) fn transform(self) -> Transform {
        match self {
            Objective::Logistic => Transform::Logistic { steepness: 1.0 },
            Objective::Softmax { .. } => Transform::Softmax,
            Objective::Squared | Objective::Absolute | Objective::Quantile { .. } | Objective::Ranked => {
                Transform::Identity
            }
            Objective::Poisson | Objective::Tweedie { .. } => Transform::Exponential,
        }
    }

    /// The maximum gradient and Hessian of a unit-weight row, if they are bounded.
    pub(super) fn bounds(self) -> Option<(f64, f64)> {
        match self {
            Objective::Logistic => Some((1.0, 0.25)),
            Objective::Softmax { classes } => Some((1.0, 0.25 * softmax_factor(classes))),
            Objective::Absolute | Objective::Quantile { .. } => Some((1.0, 1.0)),
            Objective::Squared | Objective::Poisson | Objective::Tweedie { .. } | Objective::Ranked => None,
        }
    }

    /// Whether every unit-weight row has a Hessian of 1.
    pub(super) fn has_unit_hessian(self) -> bool {
        matches!(
            self,
            Objective::Squared | Objective::Absolute | Objective::Quantile { .. }
        )
    }

    /// The residual quantile that a leaf predicts, unless it predicts a weighted mean.
    pub(super) fn quantile(self) -> Option<f64> {
        match self {
            Objective::Absolute => Some(0.5),
            Objective::Quantile { share } => Some(share),
            _ => None,
        }
    }

    /// An output's target where scores are means: the label, or 1 for rows of its class.
    #[inline(always)]
    pub(super) fn target(self, label: f64, output: usize) -> f64 {
        match self {
            Objective::Softmax { .. } => f64::from(u8::from(label == output as f64)),
            _ => label,
        }
    }

    /// An output's base score, given the weighted mean of its target.
    pub(super) fn base_score(self, mean: f64) -> f64 {
        match self {
            Objective::Logistic => libm::log(mean / (1.0 - mean)),
            Objective::Softmax { .. } | Objective::Poisson | Objective::Tweedie { .. } => {
                libm::log(mean.max(MEAN_MIN))
            }
            Objective::Squared => mean,
            Objective::Absolute | Objective::Quantile { .. } | Objective::Ranked => 0.0,
        }
    }

    /// The gradient and Hessian of one output; `scores` are all scores of the row.
    #[inline(always)]
    pub(super) fn derivatives(self, label: f64, scores: &[f64], output: usize) -> (f64, f64) {
        let score = scores[output];
        match self {
            Objective::Logistic => logistic(label, score),
            Objective::Softmax { .. } => {
                let mut probabilities = scores.to_vec();
                self.softmax(&mut probabilities);
                self.softmax_derivatives(probabilities[output], self.target(label, output))
            }
            Objective::Squared => (score - label, 1.0),
            Objective::Absolute => (f64::from(i8::from(score > label) - i8::from(score < label)), 1.0),
            Objective::Quantile { share } => (if score >= label { 1.0 - share } else { -share }, 1.0),
            Objective::Poisson => {
                let mean = exp(score);
                (mean - label, mean * POISSON_GROWTH)
            }
            Objective::Tweedie { power } => {
                let low = label * exp((1.0 - power) * score);
                let high = exp((2.0 - power) * score);
                (high - low, (2.0 - power) * high - (1.0 - power) * low)
            }
            Objective::Ranked => unreachable!("ranking gradients are computed per query"),
        }
    }

    /// Converts class scores to probabilities in place.
    pub(super) fn softmax(self, scores: &mut [f64]) {
        let max = scores.iter().copied().fold(f64::NEG_INFINITY, f64::max);
        let mut sum = 0.0;
        for score in &mut *scores {
            *score = exp(*score - max);
            sum += *score;
        }
        for score in scores {
            *score /= sum;
        }
    }

    /// The gradient and Hessian for a class probability. `target` is 1 for the row's class, else 0.
    pub(super) fn softmax_derivatives(self, probability: f64, target: f64) -> (f64, f64) {
        (
            probability - target,
            softmax_factor(self.classes()) * probability * (1.0 - probability),
        )
    }

    /// The loss of a row, up to a constant that depends on its label alone.
    pub(super) fn loss(self, label: f64, scores: &[f64]) -> f64 {
        let score = scores[0];
        match self {
            Objective::Logistic => {
                let margin = if label == 1.0 { score } else { -score };
                libm::log1p(libm::exp(-margin.abs())) + (-margin).max(0.0)
            }
            Objective::Softmax { .. } => {
                let max = scores.iter().copied().fold(f64::NEG_INFINITY, f64::max);
                let sum: f64 = scores.iter().map(|score| exp(score - max)).sum();
                libm::log(sum) + max - scores[label as usize]
            }
            Objective::Squared => (score - label) * (score - label),
            Objective::Absolute => (score - label).abs(),
            Objective::Quantile { share } => {
                let error = label - score;
                if error >= 0.0 { share * error } else { (share - 1.0) * error }
            }
            Objective::Poisson => exp(score) - label * score,
            Objective::Tweedie { power } => {
                exp((2.0 - power) * score) / (2.0 - power)
                    - label * exp((1.0 - power) * score) / (1.0 - power)
            }
            Objective::Ranked => unreachable!("ranking loss is computed per query"),
        }
    }
}

/// Maximum label, so that squares and sums stay finite.
const LABEL_MAX: f64 = 1e30;
/// Maximum relevance label. Each level doubles the gain.
const RELEVANCE_MAX: f64 = 30.0;
/// Replaces a mean of 0 before taking its logarithm.
const MEAN_MIN: f64 = 1e-15;
/// `exp(0.7)`: inflates Poisson Hessians to keep steps small, as LightGBM does.
const POISSON_GROWTH: f64 = 2.013_752_707_470_476_6;

/// Friedman's factor on the Hessian: classes are not independent of each other.
fn softmax_factor(classes: u32) -> f64 {
    f64::from(classes) / f64::from(classes - 1)
}

/// Gradient and Hessian of the log loss.
#[inline(always)]
pub(super) fn logistic(label: f64, score: f64) -> (f64, f64) {
    let probability = 1.0 / (1.0 + exp(-score));
    (probability - label, probability * (1.0 - probability))
}

/// Added to a number below 2^51, it leaves the nearest integer in the low bits of the sum.
const ROUND: f64 = 6_755_399_441_055_744.0;

/// Rounds to the nearest integer, with ties to even.
#[inline(always)]
pub(crate) fn round_to_i64(value: f64) -> i64 {
    (value + ROUND).to_bits() as i64 - ROUND.to_bits() as i64
}

/// `exp(x)` to eleven digits, for `x` from -700 to 700. Has no tables or branches, so the compiler can vectorize it.
#[inline(always)]
pub(super) fn exp(x: f64) -> f64 {
    const LN_2: (f64, f64) = (0.693_147_180_369_123_8, 1.908_214_929_270_587_7e-10);
    let x = x.clamp(-700.0, 700.0);
    let shifted = x * std::f64::consts::LOG2_E + ROUND;
    let rounded = shifted - ROUND;
    let rest = x - rounded * LN_2.0 - rounded * LN_2.1;
    let square = rest * rest;
    let low = 1.0 + rest + square * (0.5 + rest * (1.0 / 6.0));
    let middle = 1.0 / 24.0 + rest * (1.0 / 120.0) + square * (1.0 / 720.0 + rest * (1.0 / 5_040.0));
    let high = 1.0 / 40_320.0 + rest * (1.0 / 362_880.0);
    let fourth = square * square;
    let power = shifted.to_bits().wrapping_sub(ROUND.to_bits()).wrapping_add(1023) << 52;
    (low + fourth * (middle + fourth * high)) * f64::from_bits(power)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_exponential_has_eleven_digits_everywhere() {
        for step in -7000..=7000 {
            let x = f64::from(step) / 10.0 + 0.0123;
            let x = x.clamp(-700.0, 700.0);
            let actual = exp(x);
            let expected = libm::exp(x);
            assert!(
                (actual / expected - 1.0).abs() < 1e-10,
                "exp({x}) is {expected}, not {actual}"
            );
        }
        assert_eq!(exp(0.0), 1.0);
        assert!(exp(-1e300) > 0.0 && exp(1e300).is_finite());
        assert!((POISSON_GROWTH - libm::exp(0.7)).abs() < 1e-15);
    }

    #[test]
    fn rounding_is_to_nearest_even() {
        let values = [
            -2.6,
            -2.5,
            -0.5,
            0.0,
            0.4,
            1.5,
            17_179_869_184.4,
            -17_179_869_183.9,
        ];
        let expected = [-3, -2, 0, 0, 0, 2, 17_179_869_184, -17_179_869_184];
        assert_eq!(values.map(round_to_i64), expected);
    }

    #[test]
    fn gradients_are_the_slopes_of_the_losses() {
        let three = Objective::Softmax { classes: 3 };
        let cases = [
            (Objective::Logistic, 1.0, vec![0.3], 1.0),
            (Objective::Logistic, 0.0, vec![-2.0], 1.0),
            (three, 2.0, vec![0.3, -1.0, 0.5], 1.0),
            (Objective::Squared, 4.0, vec![1.5], 2.0),
            (Objective::Absolute, 4.0, vec![1.5], 1.0),
            (Objective::Quantile { share: 0.9 }, 4.0, vec![7.5], 1.0),
            (Objective::Poisson, 3.0, vec![0.7], 1.0),
            (Objective::Tweedie { power: 1.5 }, 3.0, vec![0.7], 1.0),
        ];
        for (objective, label, scores, factor) in cases {
            for output in 0..scores.len() {
                let at = |step: f64| {
                    let mut moved = scores.clone();
                    moved[output] += step;
                    objective.loss(label, &moved)
                };
                let slope = (at(1e-5) - at(-1e-5)) / 2e-5;
                let (gradient, hessian) = objective.derivatives(label, &scores, output);
                assert!(
                    (gradient * factor - slope).abs() < 1e-5,
                    "{objective:?}: {gradient} {slope}"
                );
                assert!(hessian > 0.0);
            }
        }
    }
}
