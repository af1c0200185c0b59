//! 95% confidence intervals from influence values.
//!
//! They are score intervals: a bound is the value from which the estimate is 1.96 standard errors away, using the standard error
//! at that value. Unlike estimate ± 1.96 standard errors, they do not collapse when a sample has few or no events.

use super::{Influence, Metric};

/// The 97.5th percentile of the standard normal distribution.
const Z: f64 = 1.959_963_984_540_054;

/// The lower and upper bound.
pub(super) fn bounds(metric: &Metric, influence: &Influence) -> (f64, f64) {
    let (lowest, highest) = metric.range();
    let (lower, upper) = match metric {
        Metric::Precision(_)
        | Metric::Recall(_)
        | Metric::ClassPrecision(_)
        | Metric::ClassRecall(_)
        | Metric::Accuracy => wilson(influence.value, influence.events as f64),
        // An unseen positive can have any rank, so on average it moves these half as far as it could.
        Metric::Auc | Metric::AveragePrecision => {
            skewed(influence, influence.value / 2.0, (1.0 - influence.value) / 2.0)
        }
        Metric::RecallAtTop(_)
        | Metric::MacroF1
        | Metric::Ndcg(_)
        | Metric::Brier
        | Metric::CalibrationError => skewed(influence, influence.value, 1.0 - influence.value),
        Metric::LogLoss | Metric::Mae | Metric::Rmse | Metric::Pinball(_) => skewed(influence, 0.0, 1.0),
        Metric::R2 | Metric::Bias => skewed(influence, 1.0, 1.0),
    };
    (
        lower.max(lowest).min(influence.value),
        upper.min(highest).max(influence.value),
    )
}

fn wilson(value: f64, events: f64) -> (f64, f64) {
    let weight = Z * Z / events;
    let center = (value + weight / 2.0) / (1.0 + weight);
    let radius = (weight * value * (1.0 - value) + weight * weight / 4.0).sqrt() / (1.0 + weight);
    (center - radius, center + radius)
}

/// Lets the variance grow linearly towards each bound. The slope is the size of the events that would move the value there:
/// that of the observed ones, or the resolution times `below` or `above` if that is larger.
fn skewed(influence: &Influence, below: f64, above: f64) -> (f64, f64) {
    let count = influence.terms.len() as f64;
    if count < 2.0 {
        return (f64::NEG_INFINITY, f64::INFINITY);
    }
    let variance = influence.variance();
    let weighted = influence.terms.iter().map(|term| term * (term * term / variance));
    let skew: f64 = if variance > 0.0 { weighted.sum() } else { 0.0 };
    // Approximates Student's t quantile and the unbiased variance.
    let squared = Z * Z * (1.0 + 4.0 / (count - 1.0));
    let distance = |slope: f64| {
        let shift = squared * slope / 2.0;
        shift + (shift * shift + squared * variance).sqrt()
    };
    (
        influence.value - influence.inflation - distance((-skew).max(influence.resolution * below)),
        influence.value + distance(skew.max(influence.resolution * above)),
    )
}
