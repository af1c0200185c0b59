//! The hyperparameters and limits of a Gaussian mixture, and the sample that it is fitted to.

use serde::{Deserialize, Serialize};

use crate::algorithm::{ITERATIONS_MAX, check_count};
use crate::boosting::hash::hash;
use crate::boosting::settings::check_range;
use crate::error::{Error, Result};
use crate::feature::{FeatureKind, FeatureSpec};
use crate::training::growing::PartitionSpan;

/// Maximum components of a mixture.
pub const COMPONENTS_MAX: u32 = 32;
/// Maximum numeric inputs. With the default `reg_covar`, linfa's densities overflow from 119 constant columns.
pub const NUMERIC_INPUTS_MAX: usize = 100;
/// Maximum rows of the sample, so that it fits in a message between nodes.
pub const SAMPLE_ROWS_MAX: u32 = 50_000;

/// The hyperparameters of a Gaussian mixture.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct MixtureSettings {
    pub components: u32,
    /// Maximum iterations of expectation maximization.
    pub iterations_max: u32,
    /// Iteration stops when the mean log-likelihood changes by less than this.
    pub tolerance: f64,
    /// Added to the variance of every standardized column in every component.
    pub reg_covar: f64,
    /// Maximum rows to fit.
    pub sample_rows: u32,
    /// Seed for the sample and the initial components.
    pub seed: u64,
}

impl MixtureSettings {
    /// Rejects out-of-range hyperparameters.
    pub(crate) fn check(&self) -> Result<()> {
        check_count("components", self.components, COMPONENTS_MAX)?;
        check_count("iterations_max", self.iterations_max, ITERATIONS_MAX)?;
        check_count("sample_rows", self.sample_rows, SAMPLE_ROWS_MAX)?;
        check_range(
            "tolerance",
            self.tolerance,
            self.tolerance > 0.0,
            "must be above 0",
        )?;
        let expected = "must be above 0, so that no variance is 0";
        check_range("reg_covar", self.reg_covar, self.reg_covar > 0.0, expected)?;
        let is_enough = self.sample_rows >= self.rows_min();
        let expected = "must be at least 2, and at least the number of components";
        check_range("sample_rows", self.sample_rows.into(), is_enough, expected)
    }

    /// Rejects a training set with too few rows.
    pub(crate) fn check_rows(&self, rows: u64) -> Result<()> {
        let needed = u64::from(self.rows_min());
        if rows >= needed {
            return Ok(());
        }
        Err(Error::TooFew {
            what: "training rows for gaussian_mixture",
            actual: rows,
            needed,
        })
    }

    /// Whether each row of a partition is in the sample. The dataset is divided into `sample_rows` equal runs of rows, and one row
    /// is drawn from each, so the sample has an exact size and does not depend on the partitions.
    pub(crate) fn sample_mask(&self, span: &PartitionSpan) -> Vec<bool> {
        let total = span.total_rows as u64;
        let size = total.min(self.sample_rows.into());
        let mut mask = vec![false; span.rows];
        for run in 0..size {
            let start = run * total / size;
            let length = (run + 1) * total / size - start;
            let row = (start + hash(self.seed, 0, run) % length) as usize;
            if let Some(is_sampled) = row.checked_sub(span.first).and_then(|row| mask.get_mut(row)) {
                *is_sampled = true;
            }
        }
        mask
    }

    fn rows_min(&self) -> u32 {
        self.components.max(2)
    }
}

/// Rejects too many numeric features.
pub(crate) fn check_inputs(features: &[FeatureSpec]) -> Result<()> {
    let numeric = features
        .iter()
        .filter(|it| it.kind == FeatureKind::Numeric)
        .count();
    if numeric <= NUMERIC_INPUTS_MAX {
        return Ok(());
    }
    Err(Error::Limit {
        what: "number of numeric inputs of gaussian_mixture".to_owned(),
        actual: numeric as u64,
        limit: NUMERIC_INPUTS_MAX as u64,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sampled(sample_rows: u32, seed: u64, sizes: &[usize]) -> Vec<bool> {
        let settings = MixtureSettings {
            components: 1,
            iterations_max: 1,
            tolerance: 1.0,
            reg_covar: 1.0,
            sample_rows,
            seed,
        };
        let spans = PartitionSpan::from_sizes(sizes.iter().copied());
        spans.iter().flat_map(|span| settings.sample_mask(span)).collect()
    }

    #[test]
    fn the_sample_has_an_exact_size_and_depends_on_the_seed_but_not_on_the_partitions() {
        let whole = sampled(70, 1, &[1_000]);
        assert_eq!(whole.iter().filter(|is_sampled| **is_sampled).count(), 70);
        assert_eq!(whole, sampled(70, 1, &[333, 0, 7, 660]));
        assert_ne!(whole, sampled(70, 2, &[1_000]));
        assert_eq!(sampled(70, 1, &[20, 30]), [true; 50]);
    }
}
