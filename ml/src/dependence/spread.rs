//! A clustered variance, and the Student quantiles that allow for its own uncertainty.

use super::partition::Excess;

/// Below this, quantiles are so large that even an inverted model could not be told from a good one.
const DEGREES_MIN: f64 = 3.0;

/// The variance of an estimate, with its sources.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Spread {
    pub variance: f64,
    /// The part that independent rows would have.
    pub independent: f64,
    /// The part that comes from differences between entities.
    pub by_entity: f64,
    /// The part that comes from differences between hours or days.
    pub by_time: f64,
    /// Satterthwaite's degrees of freedom; infinite if clustering adds nothing.
    pub degrees: f64,
}

impl Spread {
    pub(super) fn new(independent: f64, entity: Excess, time: Excess) -> Self {
        let variance = independent + entity.variance + time.variance;
        let noise = |excess: Excess| {
            let share = if variance > 0.0 { excess.variance / variance } else { 0.0 };
            share * share / excess.degrees
        };
        Self {
            variance,
            independent,
            by_entity: entity.variance,
            by_time: time.variance,
            degrees: (noise(entity) + noise(time)).recip().max(DEGREES_MIN),
        }
    }

    /// The spread of the sum or difference of two independent estimates.
    pub(crate) fn plus(&self, other: &Self) -> Self {
        Self {
            variance: self.variance + other.variance,
            independent: self.independent + other.independent,
            by_entity: self.by_entity + other.by_entity,
            by_time: self.by_time + other.by_time,
            degrees: self.degrees.min(other.degrees),
        }
    }

    /// How many rows are worth one independent row; at least 1.
    pub fn design_effect(&self) -> f64 {
        if self.independent > 0.0 { self.variance / self.independent } else { 1.0 }
    }

    /// The number of standard errors that replaces the normal quantile `z`.
    pub fn quantile(&self, z: f64) -> f64 {
        student_quantile(z, self.degrees)
    }
}

/// The quantile of Student's t distribution with the tail probability of the normal quantile `z`, by the Cornish-Fisher expansion.
pub(crate) fn student_quantile(z: f64, degrees: f64) -> f64 {
    if degrees.is_infinite() {
        return z;
    }
    let square = z * z;
    let first = (square + 1.0) / 4.0;
    let second = ((5.0 * square + 16.0) * square + 3.0) / 96.0;
    let third = (((3.0 * square + 19.0) * square + 17.0) * square - 15.0) / 384.0;
    let fourth =
        ((((79.0 * square + 776.0) * square + 1_482.0) * square - 1_920.0) * square - 945.0) / 92_160.0;
    z * (1.0 + (first + (second + (third + fourth / degrees) / degrees) / degrees) / degrees)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_equal_those_of_scipy() {
        for (degrees, expected) in [(9.0, 1.833_113), (29.0, 1.699_127), (999.0, 1.646_380)] {
            assert!(
                (student_quantile(1.644_853_627, degrees) - expected).abs() < 1e-4,
                "{degrees}"
            );
        }
        // The 99.5th percentile.
        for (degrees, expected) in [(3.0, 5.840_909), (6.0, 3.707_428)] {
            assert!(
                (student_quantile(2.575_829_304, degrees) / expected - 1.0).abs() < 0.01,
                "{degrees}"
            );
        }
    }
}
