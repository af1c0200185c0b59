//! The assignment of rows to their nearest centres.
//!
//! A row is compared with all centres only if another centre may have become closer (Hamerly, 2010).
//!
//! Invariant: cached bounds affect only speed, never the assignment.

use super::centres::{Centres, square};
use crate::forest::kernel::simd::SimdLevel;
use crate::preprocess::encode::{Design, DesignRow};

/// Safety factor for comparing distance bounds.
const SAFETY_FACTOR: f64 = 1.0 + 1e-9;
/// Comparing a row with up to this many centres is as fast as with one.
const FULL_SCAN_CLUSTERS_MAX: usize = 8;

/// The squared distance between two rows, summed in column order.
pub(crate) fn squared_row_distance(one: DesignRow<'_>, other: DesignRow<'_>) -> f64 {
    let numbers = one.numeric.iter().zip(other.numeric);
    let mut sum: f64 = numbers.map(|(left, right)| (left - right) * (left - right)).sum();
    // Each column that is set in only one row adds 1. Both lists are sorted.
    let mut left = one.set;
    let mut right = other.set;
    while let ([first, rest @ ..], [second, others @ ..]) = (left, right) {
        if first <= second {
            left = rest;
        }
        if second <= first {
            right = others;
        }
        if first != second {
            sum += 1.0;
        }
    }
    (0..left.len() + right.len()).fold(sum, |sum, _| sum + 1.0)
}

/// The squared distance of a dense row from a centre, summed in column order.
pub(crate) fn squared_distance(centre: &[f64], dense: &[f64]) -> f64 {
    centre.iter().zip(dense).map(|(c, x)| (c - x) * (c - x)).sum()
}

/// Each row's centre and distance bounds.
#[derive(Debug)]
pub(crate) struct Members {
    /// The position of the centre of each row.
    nearest: Vec<u32>,
    /// Upper bound on each row's distance to its centre.
    upper: Vec<f64>,
    /// Lower bound on each row's distance to any other centre.
    lower: Vec<f64>,
    /// The squared length of each row.
    squares: Vec<f64>,
    clusters: usize,
}

impl Members {
    /// Creates the initial state, with no distance bounds.
    pub(crate) fn new(design: &Design, clusters: usize) -> Members {
        let rows = design.rows();
        Members {
            nearest: vec![0; rows],
            // Nothing is known yet.
            upper: vec![f64::INFINITY; rows],
            lower: vec![0.0; rows],
            squares: (0..rows).map(|row| square(design.row(row))).collect(),
            clusters,
        }
    }

    /// The number of centres.
    pub(super) fn clusters(&self) -> usize {
        self.clusters
    }

    /// The position of the centre of each row.
    pub(crate) fn nearest(&self) -> &[u32] {
        &self.nearest
    }

    /// The sum of the squared lengths of all rows.
    pub(super) fn squares(&self) -> f64 {
        self.squares.iter().sum()
    }

    /// Assigns every row to its nearest centre, the first on a tie. Calls `on_move` with the row, old centre and new centre for
    /// each change.
    pub(crate) fn assign(
        &mut self,
        design: &Design,
        centres: &[Vec<f64>],
        mut on_move: impl FnMut(usize, usize, usize),
    ) {
        let centres = Centres::new(centres);
        SimdLevel::detect().run(
            #[inline(always)]
            || {
                for row in 0..design.rows() {
                    if self.upper[row] * SAFETY_FACTOR < self.lower[row] {
                        continue;
                    }
                    let point = (design.row(row), self.squares[row]);
                    let current = self.nearest[row] as usize;
                    // Tightening the upper bound is often enough.
                    if self.clusters > FULL_SCAN_CLUSTERS_MAX {
                        self.upper[row] = centres.upper(point, current);
                        if self.upper[row] * SAFETY_FACTOR < self.lower[row] {
                            continue;
                        }
                    }
                    let found = centres.nearest(point);
                    if found.centre != current {
                        self.nearest[row] = found.centre as u32;
                        on_move(row, current, found.centre);
                    }
                    (self.upper[row], self.lower[row]) = (found.upper, found.lower);
                }
            },
        );
    }

    /// Updates the distance bounds after the centres have moved.
    pub(crate) fn update_bounds(&mut self, old: &[Vec<f64>], new: &[Vec<f64>]) {
        let centres = old.iter().zip(new);
        let shifts: Vec<f64> = centres
            .map(|(old, new)| squared_distance(old, new).sqrt() * SAFETY_FACTOR)
            .collect();
        let farthest = |excluded: usize| {
            let others = shifts
                .iter()
                .enumerate()
                .filter(|(centre, _)| *centre != excluded);
            others.map(|(_, shift)| *shift).fold(0.0, f64::max)
        };
        let others: Vec<f64> = (0..shifts.len()).map(farthest).collect();
        let rows = self
            .nearest
            .iter()
            .zip(self.upper.iter_mut().zip(&mut self.lower));
        for (nearest, (upper, lower)) in rows {
            *upper += shifts[*nearest as usize];
            *lower -= others[*nearest as usize];
        }
    }
}
