//! Sums of values and of their squares, from which the variance is computed.
//!
//! Invariant: both sums are exact, so the variance is a function of the set of values: its numerator is rounded once, and then divided.

use serde::{Deserialize, Serialize};

use crate::catalog::window::SQUARED_MAGNITUDE_MAX;
use crate::exact_sum::ExactSum;

const SQUARED_MAGNITUDE_MIN: f64 = 1e-140;

/// The variance state for one column in a tile.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct Squares {
    count: u64,
    sum: ExactSum,
    squares: ExactSum,
}

impl Squares {
    /// Adds a value, clamped to [`SQUARED_MAGNITUDE_MAX`]. Rows that predate the window's declaration may exceed it.
    pub(super) fn add(&mut self, number: f64) {
        let number = if number.abs() < SQUARED_MAGNITUDE_MIN {
            0.0
        } else {
            number.clamp(-SQUARED_MAGNITUDE_MAX, SQUARED_MAGNITUDE_MAX)
        };
        self.count += 1;
        self.sum.add(number);
        self.squares.add_product(number, number);
    }

    /// Merges the sums of `other`.
    pub(super) fn merge(&mut self, other: &Self) {
        self.count += other.count;
        self.sum.merge(&other.sum);
        self.squares.merge(&other.squares);
    }

    /// The sample variance: the squared distances from the mean, divided by one less than the count. `None` for fewer than two values.
    pub fn variance(&self) -> Option<f64> {
        if self.count < 2 {
            return None;
        }
        // A log cannot hold 2^53 rows.
        #[allow(clippy::cast_precision_loss)]
        let count = self.count as f64;
        let numerator = self.squares.times(count).minus_square_of(&self.sum);
        Some(numerator.value() / (count * (count - 1.0)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn squares_of(numbers: &[f64]) -> Squares {
        let mut squares = Squares::default();
        numbers.iter().for_each(|number| squares.add(*number));
        squares
    }

    #[test]
    fn variance_matches_known_values() {
        assert_eq!(
            squares_of(&[2.0, 4.0, 4.0, 4.0, 5.0, 5.0, 7.0, 9.0]).variance(),
            Some(32.0 / 7.0)
        );
        assert_eq!(
            squares_of(&[1e9 + 4.0, 1e9 + 7.0, 1e9 + 13.0, 1e9 + 16.0]).variance(),
            Some(30.0)
        );
        assert_eq!(
            squares_of(&[0.1; 1_000]).variance(),
            Some(0.0),
            "equal values do not vary at all"
        );
        assert_eq!(
            (squares_of(&[]).variance(), squares_of(&[3.0]).variance()),
            (None, None)
        );
    }

    #[test]
    fn variance_of_extreme_values_is_finite_and_order_independent() {
        let numbers = [1e290, -1e290, 1e-300, 1e-139, 3.0, -1e140, 0.1, 1e-100];
        let forwards = squares_of(&numbers).variance().unwrap();
        let mut backwards = numbers;
        backwards.reverse();
        assert!(forwards.is_finite());
        assert_eq!(
            squares_of(&backwards).variance().map(f64::to_bits),
            Some(forwards.to_bits())
        );
    }
}
