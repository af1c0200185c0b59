//! The normal-mixture confidence sequence (Robbins, 1970), for an estimate that is approximately normal.
//!
//! Invariant: the probability that a bound ever excludes the true value is at most about 0.05 on each side.

use crate::dependence::student_quantile;

/// The two-sided error probability.
const ALPHA: f64 = 0.1;
/// The precision of the mixture, times the squared scale. The sequence is then tightest near the sample size that a fixed-sample
/// test needs for a difference of that scale.
const PRECISION: f64 = 2.0;
/// Multiples of the scale, each with its share of [`ALPHA`]. Those other than 1 let a difference that is far larger than the scale
/// be detected early, and a far smaller one eventually.
const SCALES: [(f64, f64); 7] = [
    (1.0 / 512.0, 0.01),
    (1.0 / 64.0, 0.01),
    (1.0 / 8.0, 0.01),
    (1.0, 0.94),
    (8.0, 0.01),
    (64.0, 0.01),
    (512.0, 0.01),
];

/// The distance from the estimate to each bound, for a sequence that is tuned to differences of `scale`. The variance has
/// `degrees` degrees of freedom.
pub(super) fn radius(variance: f64, scale: f64, degrees: f64) -> f64 {
    if variance == 0.0 {
        return 0.0;
    }
    let standard_errors = SCALES.iter().map(|(multiple, share)| {
        let scale = scale * multiple;
        boundary(PRECISION * variance / (scale * scale), ALPHA * share)
    });
    variance.sqrt() * student_quantile(standard_errors.fold(f64::MAX, f64::min), degrees)
}

/// The radius in standard errors.
fn boundary(ratio: f64, alpha: f64) -> f64 {
    ((1.0 + ratio) * libm::log((1.0 + 1.0 / ratio) / (alpha * alpha))).sqrt()
}
