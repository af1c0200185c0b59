//! Compares the share of some rows, such as those in a tail or with a missing value, between two samples.

use std::f64::consts::{LN_2, SQRT_2};

use super::table::Cell;

/// Closer to its expectation than this many standard deviations, a count is far from significant and is not tested exactly.
const EXACT_FROM: f64 = 2.0;
/// The part of a test's error rate that is spent on a rise of the rarer side.
const RISE_WEIGHT: f64 = 0.9;
/// The normal quantile for a one-sided 90% confidence bound.
const CONFIDENCE: f64 = 1.281_552;
/// A test has its full weight once the smaller sample is expected to have this many rows on the rarer side.
const FULL_WEIGHT_ROWS: f64 = 10.0;
/// The weight of a test for which hardly any rows are expected.
const WEIGHT_MIN: f64 = 0.02;

/// Some of the rows of both samples.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Share {
    pub(super) hits: Cell,
    pub(super) rows: Cell,
}

impl Share {
    pub(super) const fn new(hits: Cell, rows: Cell) -> Share {
        Share { hits, rows }
    }

    pub(super) fn reference(self) -> f64 {
        self.hits.reference as f64 / self.rows.reference.max(1) as f64
    }

    pub(super) fn current(self) -> f64 {
        self.hits.current as f64 / self.rows.current.max(1) as f64
    }

    /// The current share minus that of the reference.
    pub(super) fn change(self) -> f64 {
        self.current() - self.reference()
    }

    /// The share in both samples together.
    pub(super) fn pooled(self) -> f64 {
        self.hits.total() as f64 / self.rows.total().max(1) as f64
    }

    /// The remaining rows.
    pub(super) const fn misses(self) -> Cell {
        Cell::new(
            self.rows.reference.saturating_sub(self.hits.reference),
            self.rows.current.saturating_sub(self.hits.current),
        )
    }

    /// These rows or the remaining ones, whichever are fewer.
    pub(super) const fn rarer_side(self) -> Share {
        if self.misses().total() < self.hits.total() {
            Share::new(self.misses(), self.rows)
        } else {
            self
        }
    }

    /// Whether both samples have rows, and these are not all on one side.
    pub(super) const fn is_testable(self) -> bool {
        self.rows.reference > 0 && self.rows.current > 0 && self.rarer_side().hits.total() > 0
    }

    /// How much of a feature's error rate the test deserves, up to 1. It depends on the margins only, so it keeps the test valid.
    pub(super) fn weight(self) -> f64 {
        let smaller = self.rows.reference.min(self.rows.current) as f64;
        let expected = self.rarer_side().pooled() * smaller / FULL_WEIGHT_ROWS;
        (expected * expected + WEIGHT_MIN).min(1.0)
    }

    /// The two-sided p-value of Fisher's exact test, with unequal tails. The share must be testable.
    pub(super) fn p_value(self) -> f64 {
        let rarer = self.rarer_side();
        let Share { hits, rows } = rarer;
        let share = rarer.pooled();
        let current = rows.current as f64;
        let all = rows.total() as f64;
        let variance = share * (1.0 - share) * current * rows.reference as f64 / (all - 1.0);
        let z = (hits.current as f64 - share * current) / variance.sqrt();
        let tail = if z.abs() < EXACT_FROM {
            normal_tail(z.abs())
        } else if z > 0.0 {
            hypergeometric_tail((hits.current, rows.current), (hits.reference, rows.reference))
        } else {
            hypergeometric_tail((hits.reference, rows.reference), (hits.current, rows.current))
        };
        let weight = if z > 0.0 { RISE_WEIGHT } else { 1.0 - RISE_WEIGHT };
        (tail / weight).min(1.0)
    }

    /// Whether the odds have at least doubled or halved, with 90% confidence.
    pub(super) fn differs_twofold(self) -> bool {
        let hits = self.hits;
        let misses = self.misses();
        let counts = [hits.current, misses.reference, hits.reference, misses.current];
        let counts = counts.map(|rows| rows as f64 + 0.5);
        let log_ratio = libm::log(counts[0] * counts[1] / (counts[2] * counts[3]));
        let error = counts.iter().map(|rows| 1.0 / rows).sum::<f64>().sqrt();
        log_ratio.abs() - CONFIDENCE * error >= LN_2
    }
}

/// The probability that a standard normal variable exceeds `z`.
pub(super) fn normal_tail(z: f64) -> f64 {
    libm::erfc(z / SQRT_2) / 2.0
}

/// The probability that at least `hits` of all hits fall into the first sample. `hits` must be above its expectation.
fn hypergeometric_tail((hits, rows): (u64, u64), (other_hits, other_rows): (u64, u64)) -> f64 {
    let log_choose = |rows: u64, hits: u64| {
        let log_factorial = |number: u64| libm::lgamma(number as f64 + 1.0);
        log_factorial(rows) - log_factorial(hits) - log_factorial(rows - hits)
    };
    let log_first = log_choose(rows, hits) + log_choose(other_rows, other_hits)
        - log_choose(rows + other_rows, hits + other_hits);
    let mut term = 1.0;
    let mut sum = 1.0;
    for moved in 0..other_hits.min(rows - hits) {
        let ways = (rows - hits - moved) as f64 * (other_hits - moved) as f64;
        term *= ways / ((hits + moved + 1) as f64 * (other_rows - other_hits + moved + 1) as f64);
        sum += term;
        if term < sum * 1e-12 {
            break;
        }
    }
    libm::exp(log_first) * sum
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected values are from `scipy.stats.fisher_exact` with `alternative="greater"`.
    #[test]
    fn the_exact_tail_matches_scipy() {
        for (first, other, expected) in [
            ((25, 250), (400, 20000), 1.2086295906e-10),
            ((7, 100), (0, 1500), 3.0452550180e-09),
            ((51000, 100000), (9800, 20000), 1.2581246431e-07),
            ((3, 3), (0, 5), 1.7857142857e-02),
        ] {
            let actual = hypergeometric_tail(first, other);
            assert!(
                (actual / expected - 1.0).abs() < 1e-7,
                "{actual} is not {expected}"
            );
        }
    }

    #[test]
    fn a_share_and_its_complement_have_the_same_p_value() {
        let share = Share::new(Cell::new(400, 25), Cell::new(20_000, 250));
        assert_eq!(share.p_value(), Share::new(share.misses(), share.rows).p_value());
        assert!(share.p_value() < 1e-9 && share.differs_twofold());
        assert!(!Share::new(Cell::new(400, 11), share.rows).differs_twofold());
    }
}
