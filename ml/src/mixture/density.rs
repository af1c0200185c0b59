//! The negative log density of a Gaussian mixture, as scikit-learn's `-score_samples`, and its split among the columns.
//!
//! Invariant: components that passed `check` for a number of columns score every point with that many.

use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use crate::model::parameters::check_vector;

/// One Gaussian with a full covariance matrix.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Component {
    /// Its share of the rows, above 0.
    pub(crate) weight: f64,
    pub(crate) mean: Vec<f64>,
    /// The rows of the inverse of the covariance's lower Cholesky factor, each up to its diagonal. This is the transpose of
    /// scikit-learn's `precisions_cholesky_`.
    pub(crate) whitening: Vec<Vec<f64>>,
}

impl Component {
    pub(crate) fn check(&self, columns: usize) -> Result<()> {
        check_vector("component mean", &self.mean, columns)?;
        if self.whitening.len() != columns {
            return Err(Error::Shape {
                what: "whitening matrix",
                expected: columns,
                actual: self.whitening.len(),
            });
        }
        for (index, row) in self.whitening.iter().enumerate() {
            check_vector("row of a whitening matrix", row, index + 1)?;
        }
        check_vector("peak density of a component", &[self.log_peak()], 1)
    }

    /// The logarithm of the weighted density at the mean.
    fn log_peak(&self) -> f64 {
        let diagonal = self.whitening.iter().filter_map(|row| row.last());
        let log_determinant: f64 = diagonal.map(|value| libm::log(*value)).sum();
        let normalizer = self.mean.len() as f64 * libm::log(std::f64::consts::TAU) / 2.0;
        libm::log(self.weight) + log_determinant - normalizer
    }
}

/// Scores points one at a time, and reuses its buffers.
pub(crate) struct Density<'a> {
    components: &'a [Component],
    log_peaks: Vec<f64>,
    /// The logarithm of each component's weighted density at the last point.
    log_densities: Vec<f64>,
    centered: Vec<f64>,
    whitened: Vec<f64>,
}

impl<'a> Density<'a> {
    pub(crate) fn new(components: &'a [Component]) -> Density<'a> {
        Density {
            components,
            log_peaks: components.iter().map(Component::log_peak).collect(),
            log_densities: vec![0.0; components.len()],
            centered: Vec::new(),
            whitened: Vec::new(),
        }
    }

    /// The negative log density; 0 without components.
    pub(crate) fn score(&mut self, point: &[f64]) -> f64 {
        let components = self.components;
        if components.is_empty() {
            return 0.0;
        }
        for (index, component) in components.iter().enumerate() {
            self.whiten(component, point);
            let distance: f64 = self.whitened.iter().map(|value| value * value).sum();
            self.log_densities[index] = self.log_peaks[index] - distance / 2.0;
        }
        let highest = self
            .log_densities
            .iter()
            .copied()
            .fold(f64::NEG_INFINITY, f64::max);
        let relative: f64 = self.log_densities.iter().map(|it| libm::exp(it - highest)).sum();
        -(highest + libm::log(relative))
    }

    /// Writes each column's contribution to the score, and returns the rest of the score.
    ///
    /// For one component, these are the Shapley values of half the squared Mahalanobis distance, with its mean as the baseline.
    /// Components are averaged by their posterior probabilities.
    pub(crate) fn explain(&mut self, point: &[f64], contributions: &mut [f64]) -> f64 {
        let components = self.components;
        let score = self.score(point);
        contributions.fill(0.0);
        let mut base = 0.0;
        for (index, component) in components.iter().enumerate() {
            let log_posterior = self.log_densities[index] + score;
            let posterior = libm::exp(log_posterior);
            if posterior == 0.0 {
                continue;
            }
            base += posterior * (log_posterior - self.log_peaks[index]);
            self.whiten(component, point);
            for (row, whitened) in component.whitening.iter().zip(&self.whitened) {
                let factor = posterior * whitened / 2.0;
                for ((sum, weight), centered) in contributions.iter_mut().zip(row).zip(&self.centered) {
                    *sum += factor * weight * centered;
                }
            }
        }
        base
    }

    fn whiten(&mut self, component: &Component, point: &[f64]) {
        self.centered.clear();
        self.centered.extend(
            point
                .iter()
                .zip(&component.mean)
                .map(|(value, mean)| value - mean),
        );
        self.whitened.clear();
        for row in &component.whitening {
            let products = row
                .iter()
                .zip(&self.centered)
                .map(|(weight, value)| weight * value);
            self.whitened.push(products.sum());
        }
    }
}
