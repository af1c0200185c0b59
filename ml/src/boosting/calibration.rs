//! Calibrates probabilities on held-out rows.
//!
//! Rows are counted by margin, quantized to twelve bits of precision. Workers send only these counts, which bounds the message
//! size.
//!
//! Invariant: the fit depends only on integers, so it is the same for any number of workers.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::message::{fixed, ratio};
use super::partition::{ascending, descended};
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
const CUT: u32 = 12;
/// Maximum steps of Newton's method, which needs about ten.
const STEPS_MAX: usize = 100;

/// Total and positive row weight per quantized margin.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Margins(BTreeMap<u32, (i128, i128)>);

impl Margins {
    pub(super) fn count(&mut self, margin: f64, label: f64, weight: f64) {
        let (all, positive) = self.0.entry(ascending(margin) >> CUT).or_default();
        *all += fixed(weight);
        *positive += fixed(weight * label);
    }

    pub(super) fn add(&mut self, other: &Margins) {
        for (key, (more, more_positive)) in &other.0 {
            let (all, positive) = self.0.entry(*key).or_default();
            *all += more;
            *positive += more_positive;
        }
    }

    /// Bucket midpoints in ascending order, with total and positive weights.
    fn points(&self) -> impl Iterator<Item = (f64, i128, i128)> {
        let middle = |key: u32| descended(key << CUT | 1 << (CUT - 1));
        let counted = self.0.iter().filter(|(_, (all, _))| *all > 0);
        counted.map(move |(key, (all, positive))| (middle(*key), *all, *positive))
    }

    /// Fits the calibration function.
    pub(super) fn fit(&self, method: Method) -> Result<Calibration> {
        let sum = self
            .points()
            .fold((0, 0), |sum, (_, all, positive)| (sum.0 + all, sum.1 + positive));
        if sum.0 == 0 {
            return Err(Error::TooFew {
                what: "rows held out to calibrate on",
                actual: 0,
                needed: 2,
            });
        }
        if sum.1 == 0 || sum.1 == sum.0 {
            return Err(Error::OneClass {
                rows: ratio(sum.0, fixed(1.0)) as u64,
                label: u32::from(sum.1 > 0).to_string(),
                algorithm: "their calibration",
            });
        }
        Ok(match method {
            Method::Sigmoid => self.sigmoid(sum),
            Method::Isotonic => self.isotonic(ratio(sum.0, fixed(1.0))),
        })
    }

    /// Newton's method on the log loss, with smoothed targets (Lin, Lin and Weng, 2007).
    fn sigmoid(&self, (all, positive): (i128, i128)) -> Calibration {
        let (positives, negatives) = (ratio(positive, fixed(1.0)), ratio(all - positive, fixed(1.0)));
        let (high, low) = ((positives + 1.0) / (positives + 2.0), 1.0 / (negatives + 2.0));
        let rows: Vec<(f64, f64, f64)> = self
            .points()
            .map(|(margin, all, positive)| {
                let (all, positive) = (ratio(all, fixed(1.0)), ratio(positive, fixed(1.0)));
                (margin, all, positive * high + (all - positive) * low)
            })
            .collect();
        let loss = |(slope, intercept): (f64, f64)| -> f64 {
            let of = |(margin, all, wanted): &(f64, f64, f64)| {
                let score = slope * margin + intercept;
                // total · ln(1 + exp(score)) − target · score, without overflow.
                all * (libm::log1p(libm::exp(-score.abs())) + score.max(0.0)) - wanted * score
            };
            rows.iter().map(of).sum()
        };
        let mut here = (0.0, libm::log((positives + 1.0) / (negatives + 1.0)));
        let mut least = loss(here);
        for _ in 0..STEPS_MAX {
            let (mut gradient, mut curvature) = ((0.0, 0.0), (1e-12, 0.0, 1e-12));
            for (margin, all, wanted) in &rows {
                let share = probability(here.0 * margin + here.1);
                let (error, weight) = (all * share - wanted, all * share * (1.0 - share));
                gradient = (gradient.0 + error * margin, gradient.1 + error);
                curvature.0 += weight * margin * margin;
                curvature.1 += weight * margin;
                curvature.2 += weight;
            }
            let determinant = curvature.0 * curvature.2 - curvature.1 * curvature.1;
            let step = (
                (curvature.2 * gradient.0 - curvature.1 * gradient.1) / determinant,
                (curvature.0 * gradient.1 - curvature.1 * gradient.0) / determinant,
            );
            // Backtracking line search: halve the step until the loss decreases.
            let next = (0..30).map(|half| libm::scalbn(1.0, -half)).find_map(|part| {
                let next = (here.0 - part * step.0, here.1 - part * step.1);
                let loss = loss(next);
                (loss < least).then_some((next, loss))
            });
            let Some((next, loss)) = next else { break };
            let gained = least - loss;
            (here, least) = (next, loss);
            if gained <= 1e-12 * least.abs() {
                break;
            }
        }
        // Calibration never reverses the ranking. For a model that ranks worse than chance, the best fit is the base rate.
        let base_rate = (positives * high + negatives * low) / (positives + negatives);
        let (slope, intercept) = match here.0 < 0.0 {
            true => (0.0, libm::log(base_rate / (1.0 - base_rate))),
            false => here,
        };
        Calibration::Sigmoid { slope, intercept }
    }

    /// Pool adjacent violators: merges neighbors until the positive rate never decreases, and keeps each pool's endpoints. A
    /// finite sample cannot rule out an outcome, so rates stay at least `1 / (rows + 2)` from 0 and 1.
    fn isotonic(&self, rows: f64) -> Calibration {
        /// Adjacent points with a common positive rate.
        struct Pool {
            ends: (f64, f64),
            all: i128,
            positive: i128,
        }
        let mut pools: Vec<Pool> = Vec::new();
        for (margin, all, positive) in self.points() {
            let mut pool = Pool {
                ends: (margin, margin),
                all,
                positive,
            };
            while let Some(before) = pools.last()
                && ratio(before.positive, before.all) >= ratio(pool.positive, pool.all)
            {
                pool.ends.0 = before.ends.0;
                pool.all += before.all;
                pool.positive += before.positive;
                pools.pop();
            }
            pools.push(pool);
        }
        let least = 1.0 / (rows + 2.0);
        let (mut margins, mut shares) = (Vec::new(), Vec::new());
        for pool in pools {
            let (start, end) = pool.ends;
            for margin in [Some(start), (start < end).then_some(end)].into_iter().flatten() {
                margins.push(margin);
                shares.push(ratio(pool.positive, pool.all).clamp(least, 1.0 - least));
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
            let share = probability(2.0 * margin - 1.0);
            margins.count(margin, 1.0, share);
            margins.count(margin, 0.0, 1.0 - share);
        }
        margins
    }

    #[test]
    fn probabilities_are_found_again() {
        for method in [Method::Sigmoid, Method::Isotonic] {
            let found = margins().fit(method).unwrap();
            found.check().unwrap();
            for margin in [-3.0, -1.0, 0.0, 0.5, 1.5] {
                let (found, wanted) = (found.share(margin), probability(2.0 * margin - 1.0));
                assert!(
                    (found - wanted).abs() < 0.01,
                    "{method:?}: {found} is not {wanted}"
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
        let probability = margins.fit(Method::Sigmoid).unwrap().share(2.5);
        assert!((probability - 0.25).abs() < 1e-3, "{probability}");
    }

    #[test]
    fn neighbours_that_fall_are_joined() {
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
                .all(|(found, wanted)| (found - wanted).abs() < 1e-3)
        );
    }

    #[test]
    fn one_class_is_refused() {
        let mut margins = Margins::default();
        margins.count(0.3, 1.0, 1.0);
        let refused = margins.fit(Method::Sigmoid).unwrap_err().to_string();
        assert!(refused.contains("all 1 rows have the label 1"), "{refused}");
    }
}
