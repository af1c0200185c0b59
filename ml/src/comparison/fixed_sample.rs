//! The paired t-test, for a comparison that is made once.
//!
//! Invariant: for an approximately normal estimate, the probability that a bound excludes the true value is 0.05 on each side.

use crate::dependence::student_quantile;

/// The 95th percentile of the standard normal distribution.
const Z: f64 = 1.644_853_626_951_472_2;

/// The distance from the estimate to each bound. `variance` is the plug-in estimate from `events` observations, and its clusters
/// leave `cluster_degrees` degrees of freedom.
pub(super) fn radius(variance: f64, events: f64, cluster_degrees: f64) -> f64 {
    let degrees = (events - 1.0).max(1.0);
    student_quantile(Z, degrees.min(cluster_degrees)) * (variance * (degrees + 1.0) / degrees).sqrt()
}
