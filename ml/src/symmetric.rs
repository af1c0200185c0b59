//! A symmetric matrix stored as its packed upper triangle, filled by sparse rows and solved by Cholesky.
//!
//! Implemented here, without threads or BLAS, so that operations run in a fixed order and are bit-identical on every machine.
//!
//! Invariant: element (i, j), i ≤ j, is stored at `start(i) + j - i`; the last row and column belong to the
//! intercept.

mod cholesky;

use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use crate::preprocess::encode::DesignRow;
use cholesky::CholeskyFactor;

/// A pivot below this fraction of its diagonal element marks a column as linearly dependent on earlier ones.
const ALIASED_PIVOT: f64 = 1e-11;

/// A symmetric matrix of sums over rows.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PackedSymmetric {
    order: usize,
    upper: Vec<f64>,
}

impl PackedSymmetric {
    /// The zero matrix.
    pub fn zero(order: usize) -> PackedSymmetric {
        PackedSymmetric {
            order,
            upper: vec![0.0; order * (order + 1) / 2],
        }
    }

    /// Number of rows, which is the number of columns.
    pub fn order(&self) -> usize {
        self.order
    }

    /// The element (row, column) with row ≤ column.
    pub fn get(&self, row: usize, column: usize) -> f64 {
        self.upper[self.start(row) + column - row]
    }

    fn start(&self, row: usize) -> usize {
        row * self.order - row * row.saturating_sub(1) / 2
    }

    /// Adds `weight · x xᵀ`, where x is the row followed by a 1 for the intercept.
    pub fn add_outer(&mut self, row: DesignRow<'_>, weight: f64) {
        let intercept = self.order - 1;
        for (first, value) in row.numeric.iter().enumerate() {
            let scaled = weight * value;
            let start = self.start(first);
            let line = &mut self.upper[start..start + self.order - first];
            for (sum, other) in line.iter_mut().zip(&row.numeric[first..]) {
                *sum += scaled * other;
            }
            for column in row.set {
                line[*column as usize - first] += scaled;
            }
            line[intercept - first] += scaled;
        }
        for (position, first) in row.set.iter().enumerate() {
            let first = *first as usize;
            let start = self.start(first);
            let line = &mut self.upper[start..start + self.order - first];
            for column in &row.set[position..] {
                line[*column as usize - first] += weight;
            }
            line[intercept - first] += weight;
        }
        let last = self.upper.len() - 1;
        self.upper[last] += weight;
    }

    /// Adds `weight · x xᵀ`, without an intercept, to the block at row `first` and column `second`. A diagonal block has only its
    /// upper triangle.
    pub(crate) fn add_block(&mut self, row: DesignRow<'_>, first: usize, second: usize, weight: f64) {
        let numbers = row.numeric.iter().copied().enumerate();
        let set = row.set.iter().map(|column| (*column as usize, 1.0));
        for (index, (line, value)) in numbers.chain(set).enumerate() {
            // A row's elements are in column order.
            let from = if first == second { index } else { 0 };
            let scaled = weight * value;
            let start = self.start(first + line) + second - first - line;
            let numbers = row.numeric.len();
            let elements = &mut self.upper[start..];
            for (column, other) in row.numeric.iter().enumerate().skip(from) {
                elements[column] += scaled * other;
            }
            for column in &row.set[from.saturating_sub(numbers)..] {
                elements[*column as usize] += scaled;
            }
        }
    }

    /// Adds `weight · x` to a column, starting at row `first`. The column index must exceed all affected rows.
    pub(crate) fn add_to_column(&mut self, row: DesignRow<'_>, first: usize, column: usize, weight: f64) {
        for (line, value) in row.numeric.iter().enumerate() {
            self.add_at(first + line, column, weight * value);
        }
        for line in row.set {
            self.add_at(first + *line as usize, column, weight);
        }
    }

    /// Adds a number to the element (row, column) with row ≤ column.
    pub(crate) fn add_at(&mut self, row: usize, column: usize, number: f64) {
        let index = self.start(row) + column - row;
        self.upper[index] += number;
    }

    /// Adds another matrix of the same order.
    pub fn add(&mut self, other: &PackedSymmetric) -> Result<()> {
        if other.upper.len() != self.upper.len() {
            return Err(Error::Shape {
                what: "matrix",
                expected: self.order,
                actual: other.order,
            });
        }
        for (own, more) in self.upper.iter_mut().zip(&other.upper) {
            *own += more;
        }
        Ok(())
    }

    /// Multiplies every element.
    pub fn scale(&mut self, factor: f64) {
        for element in &mut self.upper {
            *element *= factor;
        }
    }

    /// Adds a penalty to the diagonal, except for the last `intercepts` elements.
    pub fn penalise(&mut self, penalty: f64, intercepts: usize) {
        for row in 0..self.order - intercepts {
            let start = self.start(row);
            self.upper[start] += penalty;
        }
    }

    /// Solves `A x = b` for a positive semidefinite matrix.
    ///
    /// A linearly dependent column (its pivot vanishes) gets the coefficient 0, as R does for aliased
    /// terms, so least squares with a full one-hot encoding and no penalty still has a well-defined solution.
    pub fn solve(&self, rhs: &[f64]) -> Result<Vec<f64>> {
        if rhs.len() != self.order {
            return Err(Error::Shape {
                what: "right-hand side",
                expected: self.order,
                actual: rhs.len(),
            });
        }
        let solution = CholeskyFactor::new(self).solve(rhs);
        if solution.iter().all(|value| value.is_finite()) {
            return Ok(solution);
        }
        Err(Error::NotFinite {
            what: "the solution of the normal equations",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sparse_rows_add_up_and_solve() {
        let mut matrix = PackedSymmetric::zero(4);
        let mut moment = vec![0.0; 4];
        let rows: [(&[f64], &[u32], f64); 4] = [
            (&[1.0], &[1], 3.0),
            (&[2.0], &[2], 1.0),
            (&[-1.0], &[], 4.0),
            (&[0.5], &[1, 2], 2.0),
        ];
        let truth = [2.0, -1.0, 0.5, 3.0];
        for (numeric, set, weight) in rows {
            let row = DesignRow { numeric, set };
            matrix.add_outer(row, weight);
            let label = row.dot(&truth) + truth[3];
            moment[0] += weight * numeric[0] * label;
            for column in set {
                moment[*column as usize] += weight * label;
            }
            moment[3] += weight * label;
        }
        assert_eq!(matrix.get(3, 3), 10.0);
        assert_eq!(matrix.get(1, 2), 2.0);
        let solved = matrix.solve(&moment).unwrap();
        assert!(
            solved
                .iter()
                .zip(&truth)
                .all(|(actual, expected)| (actual - expected).abs() < 1e-12)
        );
    }

    #[test]
    fn linearly_dependent_column_gets_coefficient_zero() {
        let mut matrix = PackedSymmetric::zero(3);
        matrix.add_outer(
            DesignRow {
                numeric: &[],
                set: &[0],
            },
            1.0,
        );
        matrix.add_outer(
            DesignRow {
                numeric: &[],
                set: &[1],
            },
            1.0,
        );
        assert_eq!(matrix.solve(&[5.0, 7.0, 12.0]).unwrap(), [5.0, 7.0, 0.0]);
    }
}
