//! Converts margins to predictions, with the arithmetic of the library that trained the forest.

use super::calibration::Calibration;
use super::exponential::exp;
use super::link::Link;

/// The output transform. Each variant documents the precision that the library uses.
#[derive(Debug, Clone, PartialEq)]
pub enum Transform {
    /// The margins themselves.
    Identity,
    /// An XGBoost link function, in `f32`.
    Single(Link),
    /// `1 / (1 + exp(-steepness * margin))` for each output, in `f64`: LightGBM's binary and one-versus-all objectives.
    Logistic {
        /// LightGBM's `sigmoid`.
        steepness: f64,
    },
    /// The softmax over all outputs, in `f64`: LightGBM's multi-class objective.
    Softmax,
    /// Each margin divided by their sum, for averaged trees whose outputs are approximate probabilities.
    Normalize,
    /// `exp(margin)`, in `f64`: LightGBM's Poisson, gamma and Tweedie objectives.
    Exponential,
    /// `margin * margin` with the sign of the margin: LightGBM's `reg_sqrt`.
    Square,
    /// `log(1 + exp(margin))`, in `f64`: LightGBM's `cross_entropy_lambda`.
    Softplus,
    /// Calibrated probabilities.
    Calibrated(Calibration),
    /// Of two outputs, the first is unchanged and the second becomes `exp(2 * margin)`, in `f64`: CatBoost's mean with its variance.
    Variance,
}

impl Transform {
    /// Converts one row's margins to predictions in place.
    pub fn apply(&self, margins: &mut [f64]) {
        match self {
            Transform::Identity => {}
            Transform::Single(link) => link.apply(margins),
            Transform::Logistic { steepness } => {
                for margin in margins {
                    *margin = 1.0 / (1.0 + exp(-steepness * *margin));
                }
            }
            Transform::Softmax => softmax(margins),
            Transform::Normalize => normalize(margins),
            Transform::Exponential => {
                for margin in margins {
                    *margin = exp(*margin);
                }
            }
            Transform::Square => {
                for margin in margins {
                    *margin *= margin.abs();
                }
            }
            Transform::Softplus => {
                for margin in margins {
                    *margin = libm::log1p(exp(*margin));
                }
            }
            Transform::Calibrated(calibration) => {
                for margin in margins {
                    *margin = calibration.probability(*margin);
                }
            }
            Transform::Variance => margins[1] = exp(2.0 * margins[1]),
        }
    }

    /// Validates the transform for the given number of outputs.
    pub(super) fn check(&self, outputs: usize) -> Result<(), String> {
        match self {
            Transform::Softmax if outputs < 2 => Err(format!("softmax over {outputs} outputs")),
            Transform::Variance if outputs != 2 => {
                Err(format!("mean and variance need 2 outputs, found {outputs}"))
            }
            Transform::Logistic { steepness } if !steepness.is_finite() => {
                Err(format!("logistic steepness {steepness} is not finite"))
            }
            Transform::Identity
            | Transform::Single(_)
            | Transform::Normalize
            | Transform::Logistic { .. }
            | Transform::Softmax
            | Transform::Exponential
            | Transform::Square
            | Transform::Softplus
            | Transform::Calibrated(_)
            | Transform::Variance => Ok(()),
        }
    }
}

/// As LightGBM's `Common::Softmax`.
fn softmax(margins: &mut [f64]) {
    let max = margins.iter().copied().fold(f64::NEG_INFINITY, f64::max);
    let mut sum = 0.0;
    for margin in &mut *margins {
        *margin = exp(*margin - max);
        sum += *margin;
    }
    for margin in margins {
        *margin /= sum;
    }
}

/// Falls back to a uniform distribution if the sum is not positive.
fn normalize(margins: &mut [f64]) {
    let sum: f64 = margins.iter().sum();
    let equal = 1.0 / margins.len() as f64;
    for margin in margins {
        *margin = if sum > 0.0 { *margin / sum } else { equal };
    }
}
