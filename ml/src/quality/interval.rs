//! 95% confidence intervals from influence values.
//!
//! They are score intervals: a bound is the value from which the estimate is 1.96 standard errors away, using the standard error
//! at that value. Unlike estimate ± 1.96 standard errors, they do not collapse when a sample has few or no events.

use super::{Influence, Metric};
use crate::dependence::Spread;

/// The 97.5th percentile of the standard normal distribution.
pub(super) const Z: f64 = 1.959_963_984_540_054;

/// The lower and upper bound. `repetition` is the number of rows that count as one event.
pub(super) fn bounds(metric: &Metric, influence: &Influence, spread: &Spread, repetition: f64) -> (f64, f64) {
    let skewed = |below: f64, above: f64| skewed(influence, spread, below * repetition, above * repetition);
    let (lowest, highest) = metric.range();
    let (lower, upper) = match metric {
        Metric::Precision(_)
        | Metric::Recall(_)
        | Metric::ClassPrecision(_)
        | Metric::ClassRecall(_)
        | Metric::Accuracy => {
            let events = influence.events as f64 / spread.design_effect().max(repetition);
            wilson(influence.value, events, spread.quantile(Z))
        }
        // An unseen positive can have any rank, so on average it moves these half as far as it could.
        Metric::Auc | Metric::AveragePrecision => {
            skewed(influence.value / 2.0, (1.0 - influence.value) / 2.0)
        }
        Metric::RecallAtTop(_)
        | Metric::MacroF1
        | Metric::Ndcg(_)
        | Metric::Brier
        | Metric::CalibrationError => skewed(influence.value, 1.0 - influence.value),
        Metric::LogLoss | Metric::Mae | Metric::Rmse | Metric::Pinball(_) => skewed(0.0, 1.0),
        Metric::R2 | Metric::Bias => skewed(1.0, 1.0),
    };
    (
        lower.max(lowest).min(influence.value),
        upper.min(highest).max(influence.value),
    )
}

fn wilson(value: f64, events: f64, quantile: f64) -> (f64, f64) {
    let weight = quantile * quantile / events;
    let center = (value + weight / 2.0) / (1.0 + weight);
    let radius = (weight * value * (1.0 - value) + weight * weight / 4.0).sqrt() / (1.0 + weight);
    (center - radius, center + radius)
}

/// Lets the variance grow linearly towards each bound. The slope is the size of the events that would move the value there:
/// that of the observed ones, or the resolution times `below` or `above` if that is larger.
fn skewed(influence: &Influence, spread: &Spread, below: f64, above: f64) -> (f64, f64) {
    let count = influence.terms.len() as f64;
    if count < 2.0 {
        return (f64::NEG_INFINITY, f64::INFINITY);
    }
    let variance = influence.variance();
    let weighted = influence.terms.iter().map(|term| term * (term * term / variance));
    let skew: f64 = if variance > 0.0 { weighted.sum() } else { 0.0 };
    let skew = skew * spread.design_effect();
    let quantile = spread.quantile(Z);
    let inflation = influence.inflation * spread.design_effect().sqrt();
    // Approximates Student's t quantile and the unbiased variance.
    let squared = (Z * Z * (1.0 + 4.0 / (count - 1.0))).max(quantile * quantile);
    let distance = |slope: f64| {
        let shift = squared * slope / 2.0;
        shift + (shift * shift + squared * spread.variance).sqrt()
    };
    (
        influence.value - inflation - distance((-skew).max(influence.resolution * below)),
        influence.value + distance(skew.max(influence.resolution * above)),
    )
}
