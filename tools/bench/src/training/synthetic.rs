//! Synthetic data sets, each with one difficulty. Most inputs are noise, and labels are sampled from a function of the rest.

use std::f64::consts::{PI, TAU};

use rand::{Rng as _, SeedableRng as _, rngs::SmallRng};

use super::rows::{INPUTS, Rows};

/// Training rows.
pub(super) const ROWS: usize = 327_000;
/// One in this many rows is held out for testing.
const TEST_ROW_INTERVAL: usize = 5;
/// Categories per column. A few are frequent and most are rare.
const CATEGORIES_MAX: f64 = 2_000.0;
/// The power-law exponent: categories from the n-th on have a total probability of `n^(-1 / STEEPNESS)`.
const STEEPNESS: f64 = 1.0 / 0.3;

/// A data set generator.
pub(super) struct DatasetGenerator {
    /// The number of leading columns that are categorical.
    pub(super) categories: usize,
    /// The fraction of positive labels.
    positive_rate: f64,
    /// Transforms normally distributed inputs and returns the log odds of a positive label, up to a constant.
    transform: fn(&mut SmallRng, &mut [f64; INPUTS]) -> f64,
}

pub(super) const RARE: DatasetGenerator = DatasetGenerator {
    categories: 0,
    positive_rate: 0.03,
    transform: |_, x| 1.2 * nonlinear(x),
};

pub(super) const RAREST: DatasetGenerator = DatasetGenerator {
    categories: 0,
    positive_rate: 0.003,
    transform: |_, x| 1.5 * nonlinear(x),
};

pub(super) const CATEGORIES: DatasetGenerator = DatasetGenerator {
    categories: 8,
    positive_rate: 0.2,
    transform: |random, x| {
        let mut score = x[8];
        for (column, value) in x.iter_mut().take(8).enumerate() {
            let draw: f64 = random.gen_range(1e-4..1.0);
            *value = draw.powf(-STEEPNESS).floor() % CATEGORIES_MAX;
            // Each category has a fixed effect.
            let mut own = SmallRng::seed_from_u64(value.to_bits() ^ column as u64);
            score += 0.5 * normal(&mut own);
        }
        score
    },
};

pub(super) const TAILS: DatasetGenerator = DatasetGenerator {
    categories: 0,
    positive_rate: 0.3,
    transform: |random, x| {
        for value in &mut *x {
            // The third power of a Cauchy distribution.
            *value = (PI * (random.gen_range(0.0..1.0) - 0.5)).tan().powi(3);
        }
        0.3 * x[0].signum() * x[0].abs().ln_1p() + (x[1] * x[2]).signum()
    },
};

pub(super) const MISSING: DatasetGenerator = DatasetGenerator {
    categories: 0,
    positive_rate: 0.3,
    transform: |random, x| {
        let score = x[0] + x[1] * x[2] + x[3];
        for value in &mut *x {
            if random.gen_bool(0.4) {
                *value = f64::NAN;
            }
        }
        // Missingness is informative too.
        x[5] = if logistic(random) < score { f64::NAN } else { 1.0 };
        score
    },
};

impl DatasetGenerator {
    /// Generates `train_rows` training rows and a quarter as many test rows.
    pub(super) fn rows(&self, train_rows: usize) -> [Rows; 2] {
        self.draw(train_rows, 0)
    }

    /// Like `rows`, with a different sample for each `number`.
    pub(super) fn draw(&self, train_rows: usize, number: u64) -> [Rows; 2] {
        let count = train_rows * TEST_ROW_INTERVAL / (TEST_ROW_INTERVAL - 1);
        let mut rng = SmallRng::seed_from_u64(7 + number);
        let mut columns = vec![Vec::new(); INPUTS];
        let mut scores = Vec::with_capacity(count);
        for _ in 0..count {
            let mut inputs = std::array::from_fn(|_| normal(&mut rng));
            scores.push((self.transform)(&mut rng, &mut inputs) + logistic(&mut rng));
            for (column, value) in columns.iter_mut().zip(inputs) {
                column.push(value);
            }
        }
        let mut sorted = scores.clone();
        sorted.sort_unstable_by(f64::total_cmp);
        #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)]
        let first_positive = sorted[(count as f64 * (1.0 - self.positive_rate)) as usize];
        let labels = scores
            .iter()
            .map(|score| f64::from(u8::from(*score >= first_positive)));
        columns.push(labels.collect());
        Rows(columns).split(|row| row % TEST_ROW_INTERVAL != 0)
    }
}

/// A nonlinear function with product, absolute value and sine terms.
fn nonlinear(x: &[f64; INPUTS]) -> f64 {
    x[0] * x[1] + x[2] - x[3].abs() + 0.5 * (3.0 * x[4]).sin()
}

/// Samples the normal distribution with the Box-Muller transform.
fn normal(rng: &mut SmallRng) -> f64 {
    let length: f64 = rng.gen_range(f64::MIN_POSITIVE..1.0);
    let angle: f64 = rng.gen_range(0.0..TAU);
    (-2.0 * length.ln()).sqrt() * angle.cos()
}

/// Samples the logistic distribution, so that a score is the log odds of a sample falling below it.
fn logistic(rng: &mut SmallRng) -> f64 {
    let probability: f64 = rng.gen_range(f64::EPSILON..1.0);
    (probability / (1.0 - probability)).ln()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_have_the_configured_positive_rate() {
        for generator in [RARE, RAREST, CATEGORIES, TAILS, MISSING] {
            let [train, test] = generator.rows(40_000);
            assert_eq!((train.0[INPUTS].len(), test.0[INPUTS].len()), (40_000, 10_000));
            let positives: f64 = train.0[INPUTS].iter().chain(&test.0[INPUTS]).sum();
            assert!(
                (positives / 50_000.0 - generator.positive_rate).abs() < 1e-4,
                "{positives}"
            );
        }
    }
}
