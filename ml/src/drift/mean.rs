//! Detects a rise in the mean prediction that overfitting does not explain.
//!
//! In-sample predictions are more extreme than those for new rows, so their quantiles can differ severalfold without any drift.
//! Their mean stays near the mean label, and that of new rows is about as large or smaller.
//!
//! Invariant: a window's rows count with the lower edge of their bin, so binning never overstates its mean.

use crate::profile::NumericShape;
use crate::profile::counts::NumericCounts;

/// The smallest ratio of the window's mean to that of the reference that counts as a rise.
const RATIO_MIN: f64 = 1.5;
/// The normal quantile of [`super::score::SIGNIFICANCE_LEVEL`].
const STANDARD_ERRORS: f64 = 2.65;

/// Whether the window's mean is shown to be at least [`RATIO_MIN`] times that of the reference. Never for predictions that can
/// be negative, whose ratio has no meaning.
pub(super) fn has_risen(shape: &NumericShape, reference: &NumericCounts, current: &NumericCounts) -> bool {
    let edges = &shape.edges;
    let (Some(&first), Some(&last)) = (edges.first(), edges.last()) else {
        return false;
    };
    let middles = edges.windows(2).map(|bin| f64::midpoint(bin[0], bin[1]));
    let middles: Vec<f64> = [first].into_iter().chain(middles).chain([last]).collect();
    let lower_edges: Vec<f64> = [0.0].into_iter().chain(edges.iter().copied()).collect();
    let (before, before_variance) = mean(&middles, &reference.present());
    let (after, after_variance) = mean(&lower_edges, &current.present());
    let error = (after_variance + RATIO_MIN * RATIO_MIN * before_variance).sqrt();
    first >= 0.0 && after - RATIO_MIN * before > STANDARD_ERRORS * error
}

/// The mean of values that occur this many times each, and the variance of that mean.
fn mean(values: &[f64], counts: &[u64]) -> (f64, f64) {
    let rows = counts.iter().sum::<u64>().max(1) as f64;
    let shares = || {
        values
            .iter()
            .zip(counts)
            .map(move |(value, count)| (*value, *count as f64 / rows))
    };
    let mean: f64 = shares().map(|(value, share)| value * share).sum();
    let variance: f64 = shares()
        .map(|(value, share)| (value - mean) * (value - mean) * share)
        .sum();
    (mean, variance / rows)
}
