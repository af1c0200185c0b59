//! Gauss-Legendre quadrature over the probability `t` that an input is known. `n` points are exact for polynomials of degree
//! below `2n`.
//!
//! A row passes an input's splits with probability `1 - t` times their cover fraction, plus `t` if it satisfies them. Its *gain*
//! is the difference between the known and unknown cases, divided by that probability.

use std::f64::consts::PI;

/// A quadrature point.
#[derive(Debug, Clone, Copy)]
pub(super) struct Point {
    /// The probability that an input is known.
    known: f64,
    /// The quadrature weight. The weights sum to 1.
    weight: f64,
}

impl Point {
    /// The probability that a row passes splits that it satisfies.
    pub(super) fn on_path(&self, fraction: f64) -> f64 {
        self.off_path(fraction) + self.known
    }

    /// The probability that a row passes splits that it does not satisfy.
    pub(super) fn off_path(&self, fraction: f64) -> f64 {
        fraction * (1.0 - self.known)
    }

    /// The weighted gain of a row that satisfies the splits.
    pub(super) fn gain_on_path(&self, fraction: f64) -> f64 {
        self.weight * (1.0 - fraction) / self.on_path(fraction)
    }

    /// The weighted gain of a row that does not, which is independent of the cover.
    pub(super) fn gain_off_path(&self) -> f64 {
        -self.weight / (1.0 - self.known)
    }
}

/// The quadrature points for outputs that depend on at most `inputs` inputs.
pub(super) fn gauss_legendre(inputs: usize) -> Vec<Point> {
    // The integral for one input has a factor for each other one.
    let count = inputs.div_ceil(2).max(1);
    let point = |index: usize| {
        // Newton's method for a root of the Legendre polynomial, from a good guess.
        let mut root = libm::cos(PI * (index as f64 + 0.75) / (count as f64 + 0.5));
        for _ in 0..8 {
            let (value, slope) = legendre(count, root);
            root -= value / slope;
        }
        let (_, slope) = legendre(count, root);
        Point {
            known: (1.0 + root) / 2.0,
            weight: 1.0 / ((1.0 - root * root) * slope * slope),
        }
    };
    (0..count).map(point).collect()
}

/// Evaluates a Legendre polynomial and its derivative at a point in (-1, 1).
fn legendre(degree: usize, at: f64) -> (f64, f64) {
    let mut previous = 1.0;
    let mut value = at;
    for degree in 2..=degree {
        let degree = degree as f64;
        let next = ((2.0 * degree - 1.0) * at * value - (degree - 1.0) * previous) / degree;
        previous = value;
        value = next;
    }
    (value, degree as f64 * (at * value - previous) / (at * at - 1.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn polynomials_are_integrated_exactly() {
        for inputs in [1, 2, 5, 16, 63, 512] {
            let points = gauss_legendre(inputs);
            let mut terms: Vec<f64> = points.iter().map(|point| point.weight).collect();
            for degree in 0..inputs {
                let sum: f64 = terms.iter().sum();
                let expected = 1.0 / (degree + 1) as f64;
                assert!(
                    (sum - expected).abs() < 1e-13,
                    "t^{degree} with {inputs} inputs is {sum}, not {expected}"
                );
                for (term, point) in terms.iter_mut().zip(&points) {
                    *term *= point.known;
                }
            }
        }
    }
}
