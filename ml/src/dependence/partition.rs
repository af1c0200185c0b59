//! A division of rows into clusters, and the variance that it adds.

use super::sum_of_squares;

#[derive(Debug, Clone)]
pub(crate) struct Partition {
    /// The cluster of each row, numbered from 0.
    clusters: Vec<u32>,
    count: usize,
    /// The number of equally large clusters that would be as informative; at least 2.
    effective: f64,
}

/// The variance that one kind of cluster adds, and the degrees of freedom of that estimate.
#[derive(Debug, Clone, Copy)]
pub(super) struct Excess {
    pub(super) variance: f64,
    pub(super) degrees: f64,
}

impl Excess {
    pub(super) const NONE: Self = Self {
        variance: 0.0,
        degrees: f64::INFINITY,
    };
}

impl Partition {
    /// Rows with equal values form a cluster.
    pub(crate) fn by<T: Ord>(values: impl Iterator<Item = T>) -> Self {
        let mut sorted: Vec<(T, usize)> = values.zip(0_usize..).collect();
        sorted.sort_unstable();
        let mut clusters = vec![0_u32; sorted.len()];
        let mut count = 0_usize;
        let mut concentration = 0.0_f64;
        for cluster in sorted.chunk_by(|one, other| one.0 == other.0) {
            for (_, row) in cluster {
                clusters[*row] = count as u32;
            }
            let share = cluster.len() as f64 / sorted.len() as f64;
            concentration += share * share;
            count += 1;
        }
        Self {
            clusters,
            count,
            effective: concentration.recip().max(2.0),
        }
    }

    /// The clusters of rows that are together in both partitions.
    pub(super) fn intersect(&self, other: &Self) -> Self {
        Self::by(self.clusters.iter().copied().zip(other.clusters.iter().copied()))
    }

    pub(super) const fn count(&self) -> usize {
        self.count
    }

    /// The cluster of each row.
    pub(crate) fn clusters(&self) -> impl Iterator<Item = usize> {
        self.clusters.iter().map(|cluster| *cluster as usize)
    }

    /// Whether each row's value differs from the first one in its cluster.
    pub(super) fn differs_from_first(&self, values: &[f64]) -> Vec<bool> {
        let mut firsts: Vec<Option<f64>> = vec![None; self.count];
        let rows = self.clusters.iter().zip(values);
        rows.map(|(cluster, value)| *firsts[*cluster as usize].get_or_insert(*value) != *value)
            .collect()
    }

    /// The sum of each cluster's values.
    pub(crate) fn sums(&self, values: impl Iterator<Item = f64>) -> Vec<f64> {
        let mut sums = vec![0.0; self.count];
        for (cluster, value) in self.clusters.iter().zip(values) {
            sums[*cluster as usize] += value;
        }
        sums
    }

    pub(super) fn sum_of_squares(&self, terms: &[f64]) -> f64 {
        sum_of_squares(&self.sums(terms.iter().copied()))
    }

    /// How far the clustered variance exceeds `counted`, if it does so by this many standard errors.
    pub(super) fn excess(&self, terms: &[f64], counted: f64, errors: f64) -> Excess {
        // The terms of a constant loss are rounding errors with one sign, which would look like perfect correlation.
        let mean = terms.iter().sum::<f64>() / terms.len() as f64;
        let squares = sum_of_squares(&self.sums(terms.iter().map(|term| term - mean)));
        let degrees = self.effective - 1.0;
        let variance = squares * self.effective / degrees - counted;
        if variance > counted * (chance_ratio(errors, degrees) - 1.0).max(0.0) {
            Excess { variance, degrees }
        } else {
            Excess::NONE
        }
    }
}

/// The ratio of clustered to plain variance that independent rows exceed as rarely as a normal value exceeds `z`. It is a
/// chi-squared quantile per degree of freedom, by the Wilson-Hilferty approximation.
fn chance_ratio(z: f64, degrees: f64) -> f64 {
    let variance = 2.0 / (9.0 * degrees);
    let root = 1.0 - variance + z * variance.sqrt();
    root * root * root
}
