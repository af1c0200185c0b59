//! Distributed naive Bayes for any number of classes: each partition sends the counts, means and squared deviations of its
//! classes once.
//!
//! Numbers follow scikit-learn's `GaussianNB`: class frequencies are the priors, and a fraction of the largest variance is added to
//! every variance. Categories and missing-value flags follow its `CategoricalNB` with add-one smoothing. A Gaussian does not suit them:
//! a category that a class never had would get a variance near 0 and outweigh all other features.
//!
//! Invariant: the parameters depend only on the partitions and their order.

use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use crate::linear::check_lengths;
use crate::model::parameters::GaussianClass;
use crate::preprocess::encode::{Design, Indicators};

/// Stands in for log(0), the prior of a class with no rows.
const LOG_ZERO: f64 = -1e300;

/// The moments of the rows of one class, column by column.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
struct Moments {
    rows: u64,
    means: Vec<f64>,
    /// Sums of squared deviations from the means.
    deviations: Vec<f64>,
}

/// The moments of all classes, in their order.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ClassMoments(Vec<Moments>);

impl ClassMoments {
    /// Computes one partition's moments. `labels` are class indices below `classes`.
    ///
    /// # Errors
    /// [`Error::Shape`] if there is not one label for each row.
    pub fn partial(design: &Design, labels: &[f64], classes: usize) -> Result<ClassMoments> {
        check_lengths(design, labels, labels)?;
        let zero = Moments {
            rows: 0,
            means: vec![0.0; design.columns()],
            deviations: vec![0.0; design.columns()],
        };
        let mut moments = vec![zero; classes];
        for (row, label) in labels.iter().enumerate() {
            let class = &mut moments[*label as usize];
            let row = design.row(row);
            class.rows += 1;
            for (sum, value) in class.means.iter_mut().zip(row.numeric) {
                *sum += value;
            }
            for column in row.set {
                class.means[*column as usize] += 1.0;
            }
        }
        let numbers = if design.rows() > 0 { design.row(0).numeric.len() } else { 0 };
        for class in moments.iter_mut().filter(|class| class.rows > 0) {
            let rows = class.rows as f64;
            class.means.iter_mut().for_each(|sum| *sum /= rows);
            // A 0/1 column needs no second pass.
            for (deviation, mean) in class.deviations.iter_mut().zip(&class.means).skip(numbers) {
                *deviation = rows * mean * (1.0 - mean);
            }
        }
        for (row, label) in labels.iter().enumerate() {
            let class = &mut moments[*label as usize];
            let columns = class.deviations.iter_mut().zip(&class.means);
            for ((deviation, mean), value) in columns.zip(design.row(row).numeric) {
                *deviation += (value - mean) * (value - mean);
            }
        }
        Ok(ClassMoments(moments))
    }

    /// Adds the moments of the next partition, in partition order.
    ///
    /// # Errors
    /// [`Error::Shape`] if the classes or columns differ.
    pub fn merge(&mut self, next: &ClassMoments) -> Result<()> {
        let shape = |moments: &ClassMoments| {
            let columns = moments.0.first().map_or(0, |class| class.means.len());
            moments.0.len() * columns
        };
        let expected = shape(self);
        let actual = shape(next);
        if expected != actual {
            return Err(Error::Shape {
                what: "moments of the classes",
                expected,
                actual,
            });
        }
        for (own, other) in self.0.iter_mut().zip(&next.0) {
            own.merge(other);
        }
        Ok(())
    }

    /// The parameters of each class, for a design of `numbers` numeric columns followed by `indicators`.
    pub(crate) fn fit(
        &self,
        variance_smoothing: f64,
        numbers: usize,
        indicators: &[Indicators],
    ) -> Vec<GaussianClass> {
        let mut all = Moments::default();
        self.0.iter().for_each(|class| all.merge(class));
        let rows = all.rows as f64;
        let max_variance = all.deviations[..numbers]
            .iter()
            .map(|sum| sum / rows)
            .fold(0.0, f64::max);
        // Keeps variances positive if no column varies.
        let epsilon = variance_smoothing * if max_variance > 0.0 { max_variance } else { 1.0 };
        let class = |class: &Moments| {
            let variance = |sum: &f64| sum / class.rows.max(1) as f64 + epsilon;
            let mut variances: Vec<f64> = class.deviations[..numbers].iter().map(variance).collect();
            let log_normalizer = |variance: &f64| libm::log(2.0 * std::f64::consts::PI * variance);
            let mut constant = match class.rows {
                0 => LOG_ZERO,
                class_rows => {
                    libm::log(class_rows as f64 / rows)
                        - variances.iter().map(log_normalizer).sum::<f64>() / 2.0
                }
            };
            let mut means = class.means[..numbers].to_vec();
            for [unset, set] in indicators.iter().flat_map(|group| class.log_likelihoods(group)) {
                // The model format, which earlier releases also score, has only Gaussian terms. With this mean and a variance
                // of 1, the term is exactly `unset` at 0 and `set` at 1.
                let mean = set - unset + 0.5;
                constant += unset + mean * mean / 2.0;
                means.push(mean);
                variances.push(1.0);
            }
            GaussianClass {
                constant,
                means,
                variances,
            }
        };
        self.0.iter().map(class).collect()
    }
}

impl Moments {
    /// The log-likelihood that each column of a feature contributes when it is 0 and when it is 1.
    fn log_likelihoods(&self, indicators: &Indicators) -> Vec<[f64; 2]> {
        let rows = self.rows as f64;
        let smoothed =
            |frequency: f64, outcomes: usize| libm::log((frequency * rows + 1.0) / (rows + outcomes as f64));
        match indicators {
            Indicators::Missing(column) => {
                let missing = self.means[*column];
                vec![[smoothed(1.0 - missing, 2), smoothed(missing, 2)]]
            }
            Indicators::OneHot(columns) => {
                let frequencies = self.means[columns.clone()].iter();
                frequencies
                    .map(|frequency| [0.0, smoothed(*frequency, columns.len())])
                    .collect()
            }
        }
    }

    /// The pairwise update of Chan, Golub and LeVeque (1979).
    fn merge(&mut self, next: &Moments) {
        if self.rows == 0 {
            self.clone_from(next);
            return;
        }
        if next.rows == 0 {
            return;
        }
        let own = self.rows as f64;
        let other = next.rows as f64;
        let columns = self.means.iter_mut().zip(&mut self.deviations);
        let others = next.means.iter().zip(&next.deviations);
        for ((mean, deviation), (next_mean, next_deviation)) in columns.zip(others) {
            let shift = next_mean - *mean;
            *mean += shift * (other / (own + other));
            *deviation += next_deviation + shift * shift * (own * other / (own + other));
        }
        self.rows += next.rows;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::preprocess::encode::DesignRow;

    #[test]
    fn merged_partition_moments_match_the_whole() {
        let numbers: Vec<[f64; 1]> = (0..40).map(|row| [f64::from(row * row % 17)]).collect();
        let sets: Vec<Vec<u32>> = (0..40)
            .map(|row| if row % 3 == 0 { vec![1] } else { vec![] })
            .collect();
        let row = |row: usize| DesignRow {
            numeric: &numbers[row],
            set: &sets[row],
        };
        let rows: Vec<DesignRow<'_>> = (0..40).map(row).collect();
        let labels: Vec<f64> = (0..40).map(|row| f64::from(row % 4 % 3)).collect();
        let partial = |range: std::ops::Range<usize>| {
            ClassMoments::partial(&Design::from_rows(2, &rows[range.clone()]), &labels[range], 3).unwrap()
        };
        let mut merged = partial(0..1);
        merged.merge(&partial(1..25)).unwrap();
        merged.merge(&partial(25..40)).unwrap();
        let [merged, whole] =
            [merged, partial(0..40)].map(|moments| moments.fit(1e-9, 1, &[Indicators::Missing(1)]));
        for (merged, whole) in merged.iter().zip(&whole) {
            assert!((merged.constant - whole.constant).abs() < 1e-12);
            for column in 0..2 {
                assert!((merged.means[column] - whole.means[column]).abs() < 1e-12);
                assert!((merged.variances[column] - whole.variances[column]).abs() < 1e-12);
            }
        }
        assert!(merged.len() == 3 && partial(0..1).merge(&ClassMoments(Vec::new())).is_err());
    }
}
