//! Fits probabilities to the labels of rows that were held out.
//!
//! Rows are counted by their margins to twelve bits. That is all that leaves a worker, and a bound on it.
//!
//! Invariant: the function depends on whole numbers alone, so it is the same for any number of workers.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::message::{fixed, ratio};
use super::partition::{ascending, descended};
use crate::error::{Error, Result};
use crate::forest::calibration::Calibration;
use crate::logistic::probability;

/// How probabilities are corrected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Method {
    /// With two numbers, for any number of rows.
    Sigmoid,
    /// With as many as the rows support, for a thousand rows and more.
    Isotonic,
}

/// Bits of a margin that do not count.
const CUT: u32 = 12;
/// Steps of Newton's method, which needs about ten.
const STEPS_MAX: usize = 100;

/// The weights of rows by their margins: those of both labels, and those of label 1.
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

    /// Margins in the middle of what counts as one, ascending, with both weights.
    fn points(&self) -> impl Iterator<Item = (f64, i128, i128)> {
        let middle = |key: u32| descended(key << CUT | 1 << (CUT - 1));
        let counted = self.0.iter().filter(|(_, (all, _))| *all > 0);
        counted.map(move |(key, (all, positive))| (middle(*key), *all, *positive))
    }

    /// The function that fits best.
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

    /// Newton's method on the log loss, against labels that are a little short of 0 and 1 (Lin, Lin and Weng, 2007).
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
                // all · ln(1 + exp(score)) − wanted · score, without an overflow.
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
            // Half of a step that leads too far, and so on.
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

    /// Neighbours whose shares fall are joined until none does (pool adjacent violators). Of those joined, the ends remain. So many rows
    /// cannot tell that something never happens, so no share is nearer to 0 or 1 than one row in two more.
    fn isotonic(&self, rows: f64) -> Calibration {
        /// Neighbours with one share.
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
            unreachable!("it was asked for");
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
