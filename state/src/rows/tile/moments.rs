//! Skewness and kurtosis, from the sums of the values' first four powers.
//!
//! Invariant: the sums and the central moments are exact, so a large mean cancels without error, and the order of rows does not matter.

use super::{ColumnTile, optional_max};
use crate::exact_sum::ExactSum;

/// The number of column parts.
pub(super) const POWERS: usize = 4;
/// A window with a larger value has no result, because fourth powers could overflow.
const MAGNITUDE_MAX: f64 = 1e60;
/// A smaller value counts as 0, because the last bits of its fourth power would underflow.
const MAGNITUDE_MIN: f64 = 1e-60;

/// Adds a power of a number to its part, whose maximum is the largest magnitude.
pub(super) fn observe(part: &mut ColumnTile, exponent: usize, number: f64) {
    part.count += 1;
    part.max = optional_max(part.max, Some(number.abs()));
    if (MAGNITUDE_MIN..=MAGNITUDE_MAX).contains(&number.abs()) {
        let mut power = ExactSum::default();
        power.add(number);
        for _ in 1..exponent {
            power = power.times(number);
        }
        part.sum.merge(&power);
    }
}

/// The sample skewness, given a window's parts.
pub(super) fn skewness(parts: &[ColumnTile]) -> Option<f64> {
    let (count, spread) = spread(parts).filter(|(count, _)| *count >= 3.0)?;
    let skewness = central(parts, &[2.0, -3.0, 1.0]) / (spread * spread.sqrt());
    Some(skewness * (count * (count - 1.0)).sqrt() / (count - 2.0))
}

/// The sample excess kurtosis.
pub(super) fn kurtosis(parts: &[ColumnTile]) -> Option<f64> {
    let (count, spread) = spread(parts).filter(|(count, _)| *count >= 4.0)?;
    let excess = central(parts, &[-3.0, 6.0, -4.0, 1.0]) / spread / spread - 3.0;
    Some(((count + 1.0) * excess + 6.0) * (count - 1.0) / ((count - 2.0) * (count - 3.0)))
}

/// The count, and the second central moment times its square; `None` if the values are equal or too large.
fn spread(parts: &[ColumnTile]) -> Option<(f64, f64)> {
    let first = parts.get(..POWERS)?.first()?;
    let spread = central(parts, &[-1.0, 1.0]);
    (first.max? <= MAGNITUDE_MAX && spread > 0.0).then_some((first.count as f64, spread))
}

/// The central moment of order `k`, times `count^k`. There are `k` coefficients, and the one at position `i` multiplies
/// `count^i * sum(x^(i + 1)) * sum(x)^(k - 1 - i)`.
fn central(parts: &[ColumnTile], coefficients: &[f64]) -> f64 {
    let first = &parts[0];
    let mut total = ExactSum::default();
    for (position, (coefficient, part)) in coefficients.iter().zip(parts).enumerate() {
        let mut term = part.sum.times(*coefficient);
        for _ in 0..position {
            term = term.times(first.count as f64);
        }
        total = total.times_sum(&first.sum);
        total.merge(&term);
    }
    total.value()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shape(numbers: &[f64]) -> (Option<f64>, Option<f64>) {
        let mut parts = vec![ColumnTile::default(); POWERS];
        for (exponent, part) in (1..).zip(&mut parts) {
            for number in numbers {
                observe(part, exponent, *number);
            }
        }
        (skewness(&parts), kurtosis(&parts))
    }

    #[test]
    fn a_large_mean_does_not_change_the_shape() {
        // The central moments of these values are 10, 36 and 278.8.
        let numbers = [1.0, 2.0, 3.0, 4.0, 10.0];
        let (skewness, kurtosis) = shape(&numbers);
        assert!((skewness.unwrap() - 1.2 * 2.0_f64.sqrt()).abs() < 1e-14);
        assert!((kurtosis.unwrap() - 3.152).abs() < 1e-14);
        assert_eq!(shape(&numbers.map(|it| it + 1e15)), (skewness, kurtosis));
    }

    #[test]
    fn few_equal_or_huge_values_have_no_shape() {
        assert_eq!(shape(&[1.0, 2.0]), (None, None));
        assert_eq!(shape(&[1.0, 2.0, 3.0]), (Some(0.0), None));
        assert_eq!(shape(&[0.1; 9]), (None, None));
        assert_eq!(shape(&[1.0, 2.0, 3.0, 1e61]), (None, None));
    }
}
