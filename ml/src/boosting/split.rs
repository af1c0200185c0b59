//! Finds the best split of a node from its histogram.
//!
//! Invariant: ties go to the first split, ordered by feature, then by the direction of missing values, then by bin.

use std::ops::Range;

use super::grown::{BinCondition, Left};
use super::histogram::{BINS_MAX, Histogram, Scale, Sums};
use super::settings::{Monotone, Settings};

/// A candidate split.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Candidate {
    /// Twice the second-order estimate of the loss reduction.
    pub(super) gain: f64,
    pub(super) condition: BinCondition,
    /// The sums of the rows that go left.
    pub(super) left: Sums,
    /// The L2 penalty of the child leaves.
    pub(super) l2: f64,
}

/// Columns with at most this many categories use one-vs-rest splits.
const SINGLE_MAX: usize = 4;
/// Maximum number of categories in a set.
const SET_MAX: usize = 32;
/// Categories are sorted by gradient / (curvature + this value), and need at least this many rows.
const SET_SMOOTHING: f64 = 10.0;
/// Extra L2 penalty for set splits, which overfit more easily.
const SET_L2: f64 = 10.0;
/// Rows that a set must gain before it is evaluated again.
const SET_ROWS_MIN: f64 = 100.0;

/// The split search for one node.
pub(super) struct Search<'a> {
    pub(super) settings: &'a Settings,
    pub(super) scale: Scale,
    pub(super) histogram: &'a Histogram,
    pub(super) total: Sums,
    /// Lower and upper bounds on the node's output.
    pub(super) bounds: (f64, f64),
    /// The L2 penalty of the node itself as a leaf.
    pub(super) l2: f64,
}

/// Converts fixed-point sums to regularized leaf values and gains.
#[derive(Debug, Clone, Copy)]
pub(super) struct Weights {
    gradient_unit: f64,
    curvature_unit: f64,
    l1: f64,
    l2: f64,
}

impl Weights {
    pub(super) fn new(scale: Scale, l1: f64, l2: f64) -> Weights {
        Weights {
            gradient_unit: 1.0 / scale.gradient_unit(),
            curvature_unit: 1.0 / scale.hessian_unit(),
            l1,
            l2,
        }
    }

    /// The L1-thresholded gradient and the L2-regularized curvature.
    #[inline(always)]
    fn regularize(&self, sums: Sums) -> (f64, f64) {
        let gradient = sums.gradient as f64 * self.gradient_unit;
        let shrunk = if self.l1 == 0.0 {
            gradient
        } else {
            (gradient.abs() - self.l1).max(0.0).copysign(gradient)
        };
        (shrunk, sums.curvature as f64 * self.curvature_unit + self.l2)
    }

    /// The optimal leaf value for these sums.
    pub(super) fn leaf(&self, sums: Sums) -> f64 {
        let (gradient, curvature) = self.regularize(sums);
        if curvature > 0.0 { -gradient / curvature } else { 0.0 }
    }

    /// The gain of both leaves, given the left sums and the total. Uses a single division and assumes no L1 penalty.
    #[inline(always)]
    fn gain_of_both(&self, left: Sums, total: (f64, f64)) -> f64 {
        let (left, left_curvature) = self.regularize(left);
        let right = total.0 - left;
        let right_curvature = total.1 - left_curvature + self.l2;
        (left * left * right_curvature + right * right * left_curvature) / (left_curvature * right_curvature)
    }

    /// The gain of a leaf with the given output.
    fn gain_of(&self, sums: Sums, output: f64) -> f64 {
        let (gradient, curvature) = self.regularize(sums);
        -(2.0 * gradient * output + curvature * output * output)
    }
}

impl Search<'_> {
    /// Finds the best split among `columns`, each given with its bin range in the histogram.
    pub(super) fn best(
        &self,
        columns: impl Iterator<Item = (usize, Range<usize>, bool)>,
    ) -> Option<Candidate> {
        let curvature_min = self.child_curvature_min()?;
        let weights = Weights::new(self.scale, self.settings.l1, self.settings.l2);
        let own = Weights::new(self.scale, self.settings.l1, self.l2);
        let own_output = own.leaf(self.total).clamp(self.bounds.0, self.bounds.1);
        // Ignore gains that are within rounding error.
        let own_gain = own.gain_of(self.total, own_output) * (1.0 + 1e-12) + self.settings.gain_min;
        let is_unconstrained = self.bounds == (f64::NEG_INFINITY, f64::INFINITY) && self.settings.l1 == 0.0;
        let total = weights.regularize(self.total);
        let mut best: Option<Candidate> = None;
        for (column, range, is_text) in columns {
            let bins = &self.histogram.bins[range];
            let candidate = if is_text {
                self.categorical_split(column, bins, curvature_min)
            } else if is_unconstrained && self.settings.monotone(column) == Monotone::Free {
                self.numeric_split(column, bins, curvature_min, |left, _| {
                    weights.gain_of_both(left, total)
                })
            } else {
                let direction = self.settings.monotone(column);
                self.numeric_split(column, bins, curvature_min, |left, right| {
                    self.bounded_gain(&weights, direction, left, right)
                })
            };
            if let Some(candidate) = candidate
                && candidate.gain > own_gain
                && best.is_none_or(|best| candidate.gain > best.gain)
            {
                best = Some(candidate);
            }
        }
        best.map(|best| Candidate {
            gain: best.gain - own_gain,
            ..best
        })
    }

    /// The minimum curvature sum of a child: the configured minimum or the equivalent of the minimum row count, whichever is
    /// larger.
    fn child_curvature_min(&self) -> Option<i64> {
        let per_row = self.total.curvature as f64 / self.histogram.rows.max(1) as f64;
        let rows = (f64::from(self.settings.leaf_rows_min) * per_row).round();
        let set = (self.settings.leaf_curvature_min * self.scale.hessian_unit()).ceil();
        let curvature_min = (rows.max(set) as i64).max(1);
        (self.total.curvature >= 2 * curvature_min).then_some(curvature_min)
    }

    /// The gain of two leaves clamped to the bounds, or negative infinity if they violate the monotonic constraint.
    fn bounded_gain(&self, weights: &Weights, direction: Monotone, left: Sums, right: Sums) -> f64 {
        let output = |sums| weights.leaf(sums).clamp(self.bounds.0, self.bounds.1);
        let low = output(left);
        let high = output(right);
        let violated = match direction {
            Monotone::Free => false,
            Monotone::Rising => low > high,
            Monotone::Falling => low < high,
        };
        if violated {
            return f64::NEG_INFINITY;
        }
        weights.gain_of(left, low) + weights.gain_of(right, high)
    }

    /// Finds the best threshold for a numeric column.
    #[inline(always)]
    fn numeric_split(
        &self,
        column: usize,
        bins: &[Sums],
        curvature_min: i64,
        gain: impl Fn(Sums, Sums) -> f64,
    ) -> Option<Candidate> {
        let missing = bins[0];
        let has_missing = missing != Sums::default();
        let mut best = (f64::NEG_INFINITY, 0, false, Sums::default());
        for missing_left in [false, true] {
            if missing_left && !has_missing {
                break;
            }
            let mut left = if missing_left { missing } else { Sums::default() };
            // If all values go left, only missing ones go right.
            let end = bins.len() - usize::from(missing_left || !has_missing);
            for (index, sums) in bins[..end].iter().enumerate().skip(1) {
                left = left.plus(*sums);
                let right = self.total.minus(left);
                if left.curvature < curvature_min {
                    continue;
                }
                if right.curvature < curvature_min {
                    break;
                }
                let gain = gain(left, right);
                if gain > best.0 {
                    best = (gain, index, missing_left, left);
                }
            }
        }
        let (gain, bin, missing, left) = best;
        (bin > 0).then_some(Candidate {
            gain,
            condition: BinCondition {
                column: column as u32,
                left: Left::UpTo {
                    bin: bin as u8,
                    missing,
                },
            },
            left,
            l2: self.settings.l2,
        })
    }

    /// Finds the best category set as LightGBM does: one-vs-rest for few categories, otherwise prefixes of the categories in
    /// ascending and descending order of leaf value.
    fn categorical_split(&self, column: usize, bins: &[Sums], curvature_min: i64) -> Option<Candidate> {
        let rows_per_curvature = self.histogram.rows as f64 / self.total.curvature as f64;
        let rows = |sums: Sums| sums.curvature as f64 * rows_per_curvature;
        let single = bins.len() - 1 <= SINGLE_MAX;
        let l2 = self.settings.l2 + if single { 0.0 } else { SET_L2 };
        let weights = Weights::new(self.scale, self.settings.l1, l2);
        let smooth = Weights::new(self.scale, 0.0, SET_SMOOTHING);
        let enough = |bin: &usize| single || rows(bins[*bin]) >= SET_SMOOTHING;
        let mut order: Vec<usize> = (1..bins.len()).filter(enough).collect();
        if !single {
            let mut outputs = [0.0; BINS_MAX];
            order
                .iter()
                .for_each(|bin| outputs[*bin] = smooth.leaf(bins[*bin]));
            order.sort_unstable_by(|one, other| {
                outputs[*one].total_cmp(&outputs[*other]).then(one.cmp(other))
            });
        }
        let set_len_max = if single { 1 } else { SET_MAX.min(order.len().div_ceil(2)) };
        let mut best = (f64::NEG_INFINITY, [0_u64; 4], Sums::default());
        let mut consider = |members: &mut dyn Iterator<Item = usize>| {
            let mut left = Sums::default();
            let mut set = [0_u64; 4];
            let mut added_rows = 0.0;
            for bin in members {
                left = left.plus(bins[bin]);
                set[bin / 64] |= 1 << (bin % 64);
                added_rows += rows(bins[bin]);
                let right = self.total.minus(left);
                if left.curvature < curvature_min || (!single && added_rows < SET_ROWS_MIN) {
                    continue;
                }
                if right.curvature < curvature_min || (!single && rows(right) < SET_ROWS_MIN) {
                    break;
                }
                added_rows = 0.0;
                let gain = self.bounded_gain(&weights, Monotone::Free, left, right);
                if gain > best.0 {
                    best = (gain, set, left);
                }
            }
        };
        if single {
            for bin in &order {
                consider(&mut std::iter::once(*bin));
            }
        } else {
            consider(&mut order.iter().copied().take(set_len_max));
            consider(&mut order.iter().rev().copied().take(set_len_max));
        }
        let (gain, set, left) = best;
        (set != [0; 4]).then_some(Candidate {
            gain,
            condition: BinCondition {
                column: column as u32,
                left: Left::Among(set),
            },
            left,
            l2,
        })
    }
}
