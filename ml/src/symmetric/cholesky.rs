//! Blocked Cholesky factorization and solver.
//!
//! A block of rows is factored, then applied to all later rows while it is in cache. Products are summed in row order, so the
//! result is bit-identical to a naive loop on every machine.
//!
//! Invariant: elements left of the diagonal are never read.

use super::{ALIASED_PIVOT, PackedSymmetric};
use crate::forest::kernel::simd::SimdLevel;

/// Rows per block.
const BLOCK: usize = 32;
/// Number of row elements accumulated at once, in registers.
const TILE: usize = 16;

type Tile = [f64; TILE];

/// The upper factor in row-major order. A linearly dependent row is all zeros.
pub(super) struct CholeskyFactor {
    order: usize,
    /// Tiles in a row.
    width: usize,
    tiles: Vec<Tile>,
}

impl CholeskyFactor {
    pub(super) fn new(matrix: &PackedSymmetric) -> CholeskyFactor {
        let order = matrix.order;
        let width = matrix.order.div_ceil(TILE);
        let mut factor = CholeskyFactor {
            order,
            width,
            // Start from the same value as the standard library's `sum`.
            tiles: vec![[std::iter::empty::<f64>().sum(); TILE]; order * width],
        };
        SimdLevel::detect().run(
            #[inline(always)]
            || {
                for first in (0..order).step_by(BLOCK) {
                    let end = (first + BLOCK).min(order);
                    for row in first..end {
                        factor.factor_row(matrix, first, row);
                    }
                    factor.add_below(first, end);
                }
            },
        );
        factor
    }

    /// Solves for the given right-hand side.
    pub(super) fn solve(&self, rhs: &[f64]) -> Vec<f64> {
        let mut sums: Vec<f64> = vec![std::iter::empty::<f64>().sum(); self.order];
        let mut solution = rhs.to_vec();
        for row in 0..self.order {
            let (pivot, others) = self.row(row);
            solution[row] = if pivot == 0.0 { 0.0 } else { (solution[row] - sums[row]) / pivot };
            for (sum, factor) in sums[row + 1..].iter_mut().zip(others) {
                *sum += factor * solution[row];
            }
        }
        for row in (0..self.order).rev() {
            let (pivot, others) = self.row(row);
            let known = others.iter().zip(&solution[row + 1..]).rev();
            let residual = known.fold(solution[row], |residual, (factor, value)| {
                residual - factor * value
            });
            solution[row] = if pivot == 0.0 { 0.0 } else { residual / pivot };
        }
        solution
    }

    /// The pivot of a row, and the elements after it.
    fn row(&self, row: usize) -> (f64, &[f64]) {
        let line = self.tiles[row * self.width..(row + 1) * self.width].as_flattened();
        (line[row], &line[row + 1..self.order])
    }

    /// Applies the block's earlier rows to `row`, then factors it.
    #[inline(always)]
    fn factor_row(&mut self, matrix: &PackedSymmetric, first: usize, row: usize) {
        let (done, rest) = self.tiles.split_at_mut(row * self.width);
        let line = rest[..self.width].as_flattened_mut();
        for earlier in done[first * self.width..].chunks_exact(self.width) {
            let earlier = earlier.as_flattened();
            let factor = earlier[row];
            for (sum, other) in line[row..].iter_mut().zip(&earlier[row..]) {
                *sum += factor * other;
            }
        }
        let start = matrix.start(row);
        let elements = &matrix.upper[start..start + self.order - row];
        let residual = elements[0] - line[row];
        let pivot = if residual > ALIASED_PIVOT * elements[0] { residual.sqrt() } else { 0.0 };
        for (sum, element) in line[row..].iter_mut().zip(elements) {
            *sum = if pivot == 0.0 { 0.0 } else { (element - *sum) / pivot };
        }
        line[row] = pivot;
    }

    /// Adds the finished rows of a block to the sums of all rows below.
    #[inline(always)]
    fn add_below(&mut self, first: usize, end: usize) {
        let (done, below) = self.tiles.split_at_mut(end * self.width);
        let block = &done[first * self.width..];
        for index in end / TILE..self.width {
            let mut panel = [[0.0; TILE]; BLOCK];
            for (panel, row) in panel.iter_mut().zip(block.chunks_exact(self.width)) {
                *panel = row[index];
            }
            let panel = &panel[..end - first];
            // Rows that begin after this tile have nothing in it.
            let rows = below.chunks_exact_mut(self.width).enumerate();
            for (row, line) in rows.take(((index + 1) * TILE).saturating_sub(end)) {
                let row = end + row;
                let mut sums = line[index];
                for (other, panel) in block.chunks_exact(self.width).zip(panel) {
                    let factor = other[row / TILE][row % TILE];
                    for (sum, other) in sums.iter_mut().zip(panel) {
                        *sum += factor * other;
                    }
                }
                line[index] = sums;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::preprocess::encode::DesignRow;

    /// Naive reference implementation.
    fn solve_naive(matrix: &PackedSymmetric, rhs: &[f64]) -> Vec<f64> {
        let order = matrix.order();
        let mut lower = vec![vec![0.0; order]; order];
        let dot = |one: &[f64], other: &[f64]| one.iter().zip(other).map(|(x, y)| x * y).sum::<f64>();
        for row in 0..order {
            for column in 0..row {
                let pivot = lower[column][column];
                if pivot != 0.0 {
                    let sum = dot(&lower[row][..column], &lower[column]);
                    lower[row][column] = (matrix.get(column, row) - sum) / pivot;
                }
            }
            let residual = matrix.get(row, row) - dot(&lower[row][..row], &lower[row]);
            if residual > ALIASED_PIVOT * matrix.get(row, row) {
                lower[row][row] = residual.sqrt();
            }
        }
        let mut solution = rhs.to_vec();
        let divide = |value: f64, pivot: f64| if pivot == 0.0 { 0.0 } else { value / pivot };
        for row in 0..order {
            let sum = dot(&lower[row][..row], &solution);
            solution[row] = divide(solution[row] - sum, lower[row][row]);
        }
        for row in (0..order).rev() {
            let value = divide(solution[row], lower[row][row]);
            solution[row] = value;
            for column in 0..row {
                solution[column] -= lower[row][column] * value;
            }
        }
        solution
    }

    #[test]
    fn blocked_solver_is_bit_identical_to_the_naive_one() {
        for order in [1, 2, 15, 16, 17, 33, 64, 101] {
            let mut matrix = PackedSymmetric::zero(order);
            let spread = |index: usize| ((index + 1) as f64 * 0.618_033_988).fract() - 0.3;
            for row in 0..3 * order {
                let mut numbers: Vec<f64> = (0..order - 1)
                    .map(|column| spread(row * order + column))
                    .collect();
                if order > 20 {
                    // Two columns are linearly dependent.
                    (numbers[7], numbers[18]) = (numbers[3], 2.0 * numbers[5]);
                }
                let row = DesignRow {
                    numeric: &numbers,
                    set: &[],
                };
                matrix.add_outer(row, 0.5);
            }
            let rhs: Vec<f64> = (0..order).map(|row| spread(row * row)).collect();
            let bits = |values: Vec<f64>| values.into_iter().map(f64::to_bits).collect::<Vec<_>>();
            let actual = CholeskyFactor::new(&matrix).solve(&rhs);
            assert_eq!(bits(actual), bits(solve_naive(&matrix, &rhs)), "order {order}");
        }
    }
}
