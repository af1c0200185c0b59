//! Hypothesis tests on counts: Pearson's chi-squared and the pooled two-proportion z-test.
//!
//! Invariant: p-values are in [0, 1]. An empty sample is no evidence, so it gives a p-value of 1.

use crate::error::{Error, Result};

/// Enough terms for the incomplete gamma function to converge for every argument in use.
const TERMS_MAX: u32 = 100_000;

/// Chi-squared p-value of the current counts, as `scipy.stats.chisquare` with expected counts `reference · n_current /
/// n_reference` and `categories - 1` degrees of freedom. It is 0 if the current rows have a category that the reference lacks.
pub fn chi_squared_p(reference: &[u64], current: &[u64]) -> Result<f64> {
    if reference.len() != current.len() {
        let expected = reference.len();
        let actual = current.len();
        return Err(Error::Shape {
            what: "list of current counts",
            expected,
            actual,
        });
    }
    let rows = reference.iter().sum::<u64>() as f64;
    let current_rows = current.iter().sum::<u64>() as f64;
    if rows == 0.0 || current_rows == 0.0 {
        return Ok(1.0);
    }
    let mut statistic = 0.0;
    let mut categories = 0_u32;
    for (reference_count, current_count) in reference
        .iter()
        .zip(current)
        .filter(|(reference_count, current_count)| **reference_count + **current_count > 0)
    {
        let expected = *reference_count as f64 * (current_rows / rows);
        let gap = *current_count as f64 - expected;
        statistic += gap * gap / expected;
        categories += 1;
    }
    if categories < 2 {
        return Ok(1.0);
    }
    Ok(chi_squared_survival(categories - 1, statistic))
}

/// The probability that a chi-squared variable with `dof` degrees of freedom is at least `statistic`.
pub fn chi_squared_survival(dof: u32, statistic: f64) -> f64 {
    upper_gamma(f64::from(dof) / 2.0, statistic / 2.0)
}

/// Two-sided p-value of a pooled two-proportion z-test.
pub fn two_proportion_p(hits: u64, rows: u64, other_hits: u64, other_rows: u64) -> f64 {
    let n = rows as f64;
    let m = other_rows as f64;
    let pooled = (hits + other_hits) as f64 / (n + m);
    let std_error = (pooled * (1.0 - pooled) * (1.0 / n + 1.0 / m)).sqrt();
    if rows == 0 || other_rows == 0 || std_error == 0.0 {
        return 1.0;
    }
    let z = (hits as f64 / n - other_hits as f64 / m) / std_error;
    libm::erfc(z.abs() / std::f64::consts::SQRT_2)
}

/// The regularised upper incomplete gamma function Q(a, x): by its series below a + 1, else by Lentz's
/// continued fraction (Press et al., Numerical Recipes, §6.2).
fn upper_gamma(a: f64, x: f64) -> f64 {
    if x <= 0.0 {
        return 1.0;
    }
    if !x.is_finite() {
        return 0.0;
    }
    let prefactor = libm::exp(a * libm::log(x) - x - libm::lgamma(a));
    if x < a + 1.0 {
        let mut term = 1.0 / a;
        let mut sum = 1.0 / a;
        for step in 1..TERMS_MAX {
            term *= x / (a + f64::from(step));
            sum += term;
            if term < sum * f64::EPSILON {
                break;
            }
        }
        return (1.0 - prefactor * sum).clamp(0.0, 1.0);
    }
    let mut b = x + 1.0 - a;
    let mut c = f64::MAX;
    let mut d = 1.0 / b;
    let mut fraction = d;
    for step in 1..TERMS_MAX {
        let i = f64::from(step);
        let factor = i * (a - i);
        b += 2.0;
        d = 1.0 / (factor * d + b);
        c = b + factor / c;
        fraction *= c * d;
        if (c * d - 1.0).abs() < f64::EPSILON {
            break;
        }
    }
    (prefactor * fraction).clamp(0.0, 1.0)
}
