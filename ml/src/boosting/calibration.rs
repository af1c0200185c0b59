//! Calibrates probabilities on held-out rows.
//!
//! Rows are counted by margin, quantized to twelve bits of precision. Workers send only these counts, which bounds the message
//! size.
//!
//! Invariant: the fit depends only on integers, so it is the same for any number of workers.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::message::{ratio, to_fixed};
use super::partition::{from_sort_key, to_sort_key};
use crate::error::{Error, Result};
use crate::forest::calibration::Calibration;
use crate::logistic::probability;

/// The calibration method.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Method {
    /// Platt scaling: two parameters, for any number of rows.
    Sigmoid,
    /// Isotonic regression, for a thousand rows or more.
    Isotonic,
}

/// Low bits dropped from a margin.
const DROPPED_BITS: u32 = 12;
/// Maximum steps of Newton's method, which needs about ten.
const STEPS_MAX: usize = 100;

/// Total and positive row weight per quantized margin.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Margins(BTreeMap<u32, (i128, i128)>);

impl Margins {
    pub(super) fn count(&mut self, margin: f64, label: f64, weight: f64) {
        let (total, positive) = self.0.entry(to_sort_key(margin) >> DROPPED_BITS).or_default();
        *total += to_fixed(weight);
        *positive += to_fixed(weight * label);
    }

    pub(super) fn add(&mut self, other: &Margins) {
        for (key, (more, more_positive)) in &other.0 {
            let (total, positive) = self.0.entry(*key).or_default();
            *total += more;
            *positive += more_positive;
        }
    }

    /// Bucket midpoints in ascending order, with total and positive weights.
    fn points(&self) -> impl Iterator<Item = (f64, i128, i128)> {
        let middle = |key: u32| from_sort_key(key << DROPPED_BITS | 1 << (DROPPED_BITS - 1));
        let counted = self.0.iter().filter(|(_, (total, _))| *total > 0);
        counted.map(move |(key, (total, positive))| (middle(*key), *total, *positive))
    }

    /// Fits the calibration function.
    pub(super) fn fit(&self, method: Method) -> Result<Calibration> {
        let sum = self.points().fold((0, 0), |sum, (_, total, positive)| {
            (sum.0 + total, sum.1 + positive)
        });
        if sum.0 == 0 {
            return Err(Error::TooFew {
                what: "rows held out to calibrate on",
                actual: 0,
                needed: 2,
            });
        }
        if sum.1 == 0 || sum.1 == sum.0 {
            return Err(Error::OneClass {
                rows: ratio(sum.0, to_fixed(1.0)) as u64,
                label: u32::from(sum.1 > 0).to_string(),
                algorithm: "their calibration",
            });
        }
        Ok(match method {
            Method::Sigmoid => self.sigmoid(sum),
            Method::Isotonic => self.isotonic(ratio(sum.0, to_fixed(1.0))),
        })
    }

    /// Newton's method on the log loss, with smoothed targets (Lin, Lin and Weng, 2007).
    fn sigmoid(&self, (total, positive): (i128, i128)) -> Calibration {
        let positives = ratio(positive, to_fixed(1.0));
        let negatives = ratio(total - positive, to_fixed(1.0));
        let high = (positives + 1.0) / (positives + 2.0);
        let low = 1.0 / (negatives + 2.0);
        let rows: Vec<(f64, f64, f64)> = self
            .points()
            .map(|(margin, total, positive)| {
                let total = ratio(total, to_fixed(1.0));
                let positive = ratio(positive, to_fixed(1.0));
                (margin, total, positive * high + (total - positive) * low)
            })
            .collect();
        let loss = |(slope, intercept): (f64, f64)| -> f64 {
            let point_loss = |(margin, total, target): &(f64, f64, f64)| {
                let score = slope * margin + intercept;
                // total · ln(1 + exp(score)) − target · score, without overflow.
                total * (libm::log1p(libm::exp(-score.abs())) + score.max(0.0)) - target * score
            };
            rows.iter().map(point_loss).sum()
        };
        let mut current = (0.0, libm::log((positives + 1.0) / (negatives + 1.0)));
        let mut best_loss = loss(current);
        for _ in 0..STEPS_MAX {
            let mut gradient = (0.0, 0.0);
            let mut hessian = (1e-12, 0.0, 1e-12);
            for (margin, total, target) in &rows {
                let predicted = probability(current.0 * margin + current.1);
                let error = total * predicted - target;
                let weight = total * predicted * (1.0 - predicted);
                gradient = (gradient.0 + error * margin, gradient.1 + error);
                hessian.0 += weight * margin * margin;
                hessian.1 += weight * margin;
                hessian.2 += weight;
            }
            let determinant = hessian.0 * hessian.2 - hessian.1 * hessian.1;
            let step = (
                (hessian.2 * gradient.0 - hessian.1 * gradient.1) / determinant,
                (hessian.0 * gradient.1 - hessian.1 * gradient.0) / determinant,
            );
            // Backtracking line search: halve the step until the loss decreases.
            let next = (0..30).map(|half| libm::scalbn(1.0, -half)).find_map(|part| {
                let next = (current.0 - part * step.0, current.1 - part * step.1);
                let loss = loss(next);
                (loss < best_loss).then_some((next, loss))
            });
            let Some((next, loss)) = next else { break };
            let improvement = best_loss - loss;
            current = next;
            best_loss = loss;
            if improvement <= 1e-12 * best_loss.abs() {
                break;
            }
        }
        // Calibration never reverses the ranking. For a model that ranks worse than chance, the best fit is the base rate.
        let base_rate = (positives * high + negatives * low) / (positives + negatives);
        let (slope, intercept) = if current.0 < 0.0 {
            (0.0, libm::log(base_rate / (1.0 - base_rate)))
        } else {
            current
        };
        Calibration::Sigmoid { slope, intercept }
    }

    /// Pool adjacent violators: merges neighbors until the positive rate never decreases, and keeps each pool's endpoints. A
    /// finite sample cannot rule out an outcome, so rates stay at least `1 / (rows + 2)` from 0 and 1.
    fn isotonic(&self, rows: f64) -> Calibration {
        /// Adjacent points with a common positive rate.
        struct Pool {
            ends: (f64, f64),
            total: i128,
            positive: i128,
        }
        let mut pools: Vec<Pool> = Vec::new();
        for (margin, total, positive) in self.points() {
            let mut pool = Pool {
                ends: (margin, margin),
                total,
                positive,
            };
            while let Some(previous) = pools.last()
                && ratio(previous.positive, previous.total) >= ratio(pool.positive, pool.total)
            {
                pool.ends.0 = previous.ends.0;
                pool.total += previous.total;
                pool.positive += previous.positive;
                pools.pop();
            }
            pools.push(pool);
        }
        let floor = 1.0 / (rows + 2.0);
        let mut margins = Vec::new();
        let mut shares = Vec::new();
        for pool in pools {
            let (start, end) = pool.ends;
            let share = ratio(pool.positive, pool.total).clamp(floor, 1.0 - floor);
            margins.push(start);
            shares.push(share);
            if start < end {
                margins.push(end);
                shares.push(share);
            }
        }
        Calibration::Isotonic { margins, shares }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Rows whose probability is the logistic function of twice their margin less 1.
    fn margins() -> Margins {
        let mut margins = Margins::default();
        for step in 0..4_000_u32 {
            let margin = f64::from(step) / 500.0 - 4.0;
            let predicted = probability(2.0 * margin - 1.0);
            margins.count(margin, 1.0, predicted);
            margins.count(margin, 0.0, 1.0 - predicted);
        }
        margins
    }

    #[test]
    fn true_probabilities_are_recovered() {
        for method in [Method::Sigmoid, Method::Isotonic] {
            let fitted = margins().fit(method).unwrap();
            fitted.check().unwrap();
            for margin in [-3.0, -1.0, 0.0, 0.5, 1.5] {
                let fitted = fitted.probability(margin);
                let target = probability(2.0 * margin - 1.0);
                assert!(
                    (fitted - target).abs() < 0.01,
                    "{method:?}: {fitted} is not {target}"
                );
            }
        }
    }

    #[test]
    fn a_reversed_ranking_is_calibrated_to_the_base_rate() {
        let mut margins = Margins::default();
        for (margin, positives) in [(2.0, 400.0), (3.0, 100.0)] {
            margins.count(margin, 1.0, positives);
            margins.count(margin, 0.0, 1_000.0 - positives);
        }
        let probability = margins.fit(Method::Sigmoid).unwrap().probability(2.5);
        assert!((probability - 0.25).abs() < 1e-3, "{probability}");
    }

    #[test]
    fn adjacent_violators_are_pooled() {
        let mut margins = Margins::default();
        for (margin, label) in [(0.0, 0.0), (1.0, 1.0), (2.0, 0.0), (3.0, 1.0)] {
            margins.count(margin, label, 1.0);
        }
        let Calibration::Isotonic { margins, shares } = margins.fit(Method::Isotonic).unwrap() else {
            unreachable!("the method is isotonic");
        };
        assert_eq!(shares, [1.0 / 6.0, 0.5, 0.5, 5.0 / 6.0]);
        assert!(
            margins
                .iter()
                .zip([0.0, 1.0, 2.0, 3.0])
                .all(|(fitted, target)| (fitted - target).abs() < 1e-3)
        );
    }

    #[test]
    fn single_class_is_rejected() {
        let mut margins = Margins::default();
        margins.count(0.3, 1.0, 1.0);
        let error = margins.fit(Method::Sigmoid).unwrap_err().to_string();
        assert!(error.contains("all 1 rows have the label 1"), "{error}");
    }
}
