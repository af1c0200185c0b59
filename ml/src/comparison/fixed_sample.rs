//! The paired t-test, for a comparison that is made once or a few times.
//!
//! Invariant: for an approximately normal estimate, the probability that a bound excludes the true value is that of the
//! given normal quantile on each side.

use crate::dependence::student_quantile;

/// The 95th percentile of the standard normal distribution.
pub(super) const Z_ONCE: f64 = 1.644_853_626_951_472_2;
/// Its 98.75th percentile: the four retests of a candidate share an error rate of 0.05.
pub(super) const Z_RETEST: f64 = 2.241_402_727_604_947;

/// The distance from the estimate to each bound. `variance` is the plug-in estimate from `events` observations, and its clusters
/// leave `cluster_degrees` degrees of freedom.
pub(super) fn radius(z: f64, variance: f64, events: f64, cluster_degrees: f64) -> f64 {
    let degrees = (events - 1.0).max(1.0);
    student_quantile(z, degrees.min(cluster_degrees)) * (variance * (degrees + 1.0) / degrees).sqrt()
}
