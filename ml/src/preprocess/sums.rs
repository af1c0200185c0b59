//! Per-partition statistics for fitting the preprocessor: counts, means and squared deviations.
//!
//! Invariants: a partition's sums depend on its rows alone; merging is done in partition order, so the result
//! is the same for any number of workers. Counts are exact; means use the pairwise update of Chan, Golub and
//! LeVeque (1979).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::dictionary::counts;
use crate::error::{Error, Result};
use crate::feature::{FeatureKind, FeatureSpec};
use crate::frame::Frame;
use crate::frame::strings::StringValues;
use crate::sketch::{QuantileSketch, finite, sort};

/// Maximum distinct categories counted per feature. If there are more, the rarest of each partition, and then of the merged
/// partitions, are dropped. Their rows are still accounted for, because the total row count is known.
pub const DISTINCT_MAX: usize = 100_000;

/// Sums of one numeric feature over its finite values.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct NumericSums {
    /// Finite values.
    pub count: u64,
    /// Values that are NaN or infinite.
    pub missing: u64,
    /// Mean of the values; 0 when there are none.
    pub mean: f64,
    /// Sum of squared deviations from the mean.
    pub squared_deviations: f64,
    /// Minimum value; 0 when there are none.
    pub min: f64,
    /// Maximum value; 0 when there are none.
    pub max: f64,
    /// Approximate quantiles, from which the bins of the reference profile are cut.
    pub sketch: QuantileSketch,
}

impl NumericSums {
    /// Sums of a column of numbers.
    pub fn of(values: &[f64]) -> NumericSums {
        NumericSums::with_sorted_values(values).0
    }

    /// Like `of`, but also returns the sorted finite values.
    pub(super) fn with_sorted_values(values: &[f64]) -> (NumericSums, Vec<f64>) {
        let mut finite = finite(values);
        let missing = (values.len() - finite.len()) as u64;
        if finite.is_empty() {
            let empty = NumericSums {
                missing,
                ..NumericSums::default()
            };
            return (empty, finite);
        }
        let count = finite.len() as f64;
        let mean = finite.iter().sum::<f64>() / count;
        let squared_deviations = finite.iter().map(|value| (value - mean) * (value - mean)).sum();
        sort(&mut finite);
        let sums = NumericSums {
            count: finite.len() as u64,
            missing,
            mean,
            squared_deviations,
            min: finite[0],
            max: finite[finite.len() - 1],
            sketch: QuantileSketch::from_sorted(&finite),
        };
        (sums, finite)
    }

    /// Population variance; 0 when there are no values.
    pub fn variance(&self) -> f64 {
        if self.count == 0 { 0.0 } else { self.squared_deviations / self.count as f64 }
    }

    /// Adds the sums of the next partition.
    pub fn merge(&mut self, next: &NumericSums) {
        let missing = self.missing + next.missing;
        if self.count == 0 {
            *self = next.clone();
        } else if next.count > 0 {
            let own = self.count as f64;
            let other = next.count as f64;
            let shift = next.mean - self.mean;
            self.mean += shift * (other / (own + other));
            self.squared_deviations +=
                next.squared_deviations + shift * shift * (own * other / (own + other));
            self.count += next.count;
            self.min = self.min.min(next.min);
            self.max = self.max.max(next.max);
            self.sketch.merge(&next.sketch);
        }
        self.missing = missing;
    }
}

/// Counts of one categorical feature.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct CategoricalSums {
    /// Rows per category.
    pub counts: BTreeMap<String, u64>,
    /// Rows without a value.
    pub missing: u64,
}

impl CategoricalSums {
    /// Counts the values of a string column.
    pub fn of(values: &StringValues) -> CategoricalSums {
        let counts = counts(values);
        let present = counts.iter().map(|(_, rows)| rows).sum::<u64>();
        let mut sums = CategoricalSums::default();
        sums.add(counts.into_iter(), values.len() as u64 - present);
        sums
    }

    /// Adds the counts of the next partition, in partition order.
    pub fn merge(&mut self, next: &CategoricalSums) {
        let counts = next.counts.iter().map(|(name, rows)| (name.as_str(), *rows));
        self.add(counts, next.missing);
    }

    /// Adds (category, count) pairs and a count of missing values.
    pub(super) fn add<'a>(&mut self, counts: impl Iterator<Item = (&'a str, u64)>, missing: u64) {
        for (category, count) in counts {
            *self.counts.entry(category.to_owned()).or_default() += count;
        }
        self.missing += missing;
        self.drop_rarest();
    }

    /// The `limit` most frequent categories (ties broken by byte order).
    pub fn most_frequent(&self, limit: usize) -> BTreeMap<String, u64> {
        if self.counts.len() <= limit {
            return self.counts.clone();
        }
        let mut ranked: Vec<(&String, u64)> =
            self.counts.iter().map(|(name, count)| (name, *count)).collect();
        ranked.sort_by(|left, right| right.1.cmp(&left.1).then(left.0.cmp(right.0)));
        let retained = ranked
            .into_iter()
            .take(limit)
            .map(|(name, count)| (name.clone(), count));
        retained.collect()
    }

    /// The number of rows, out of `rows`, whose category is not in `retained`.
    pub fn others(&self, retained: &BTreeMap<String, u64>, rows: u64) -> u64 {
        rows.saturating_sub(self.missing + retained.values().sum::<u64>())
    }

    fn drop_rarest(&mut self) {
        if self.counts.len() > DISTINCT_MAX {
            self.counts = self.most_frequent(DISTINCT_MAX);
        }
    }
}

/// Sums of one feature.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum FeatureSums {
    Numeric(NumericSums),
    Categorical(CategoricalSums),
}

/// Sums of every feature over the rows of some partitions.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PreprocessSums {
    /// Rows seen.
    pub rows: u64,
    /// One entry per feature, in signature order.
    pub features: Vec<FeatureSums>,
}

impl PreprocessSums {
    /// Sums of one partition.
    pub fn of(features: &[FeatureSpec], frame: &Frame) -> Result<PreprocessSums> {
        let sum = |(position, spec): (usize, &FeatureSpec)| {
            let column = frame.column_near(&spec.name, position)?;
            Ok(match spec.kind {
                FeatureKind::Numeric => FeatureSums::Numeric(NumericSums::of(column.floats()?)),
                FeatureKind::Categorical => FeatureSums::Categorical(CategoricalSums::of(column.texts()?)),
            })
        };
        let features = features.iter().enumerate().map(sum).collect::<Result<_>>()?;
        Ok(PreprocessSums {
            rows: frame.rows() as u64,
            features,
        })
    }

    /// Adds the sums of the next partition, in partition order.
    pub fn merge(&mut self, next: &PreprocessSums) -> Result<()> {
        let expected = self.features.len();
        let actual = next.features.len();
        if expected != actual {
            return Err(Error::Shape {
                what: "preprocessing sums",
                expected,
                actual,
            });
        }
        self.rows += next.rows;
        for (position, (own, other)) in self.features.iter_mut().zip(&next.features).enumerate() {
            match (own, other) {
                (FeatureSums::Numeric(own), FeatureSums::Numeric(other)) => own.merge(other),
                (FeatureSums::Categorical(own), FeatureSums::Categorical(other)) => own.merge(other),
                (FeatureSums::Numeric(_), FeatureSums::Categorical(_))
                | (FeatureSums::Categorical(_), FeatureSums::Numeric(_)) => {
                    let reason = format!("feature {position} has different kinds across partitions");
                    return Err(Error::Artifact {
                        what: "preprocessing sums",
                        reason,
                    });
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merged_moments_match_the_whole() {
        let values: Vec<f64> = (0..100).map(|i| f64::from(i * i % 37) - 5.0).collect();
        let whole = NumericSums::of(&values);
        let mut merged = NumericSums::of(&values[..13]);
        merged.merge(&NumericSums::of(&[f64::NAN]));
        merged.merge(&NumericSums::of(&values[13..]));
        assert!((whole.mean - merged.mean).abs() < 1e-12);
        assert!((whole.variance() - merged.variance()).abs() < 1e-11);
        assert_eq!(
            (merged.count, merged.missing, merged.min, merged.max),
            (100, 1, whole.min, whole.max)
        );
    }

    #[test]
    fn the_rarest_categories_become_other() {
        let column: StringValues = ["b", "a", "b", "c", "a", "d"]
            .iter()
            .map(|c| Some((*c).to_owned()))
            .collect();
        let sums = CategoricalSums::of(&column);
        let retained = sums.most_frequent(3);
        assert_eq!(sums.others(&retained, 6), 1);
        assert_eq!(retained.into_keys().collect::<Vec<_>>(), ["a", "b", "c"]);
    }

    #[test]
    fn exceeding_the_distinct_limit_drops_the_rarest_ids() {
        let ids = |from: usize| -> StringValues {
            let id = |number: usize| if number.is_multiple_of(1_000) { 7 } else { number };
            (from..from + DISTINCT_MAX + 500)
                .map(|number| Some(format!("{:07}", id(number))))
                .collect()
        };
        let mut sums = CategoricalSums::of(&ids(0));
        sums.merge(&CategoricalSums::of(&ids(200_000)));
        assert_eq!(sums.counts.len(), DISTINCT_MAX);
        let retained = sums.most_frequent(1);
        assert_eq!(retained.keys().collect::<Vec<_>>(), ["0000007"]);
        let rows = 2 * (DISTINCT_MAX as u64 + 500);
        assert_eq!(sums.others(&retained, rows), rows - retained["0000007"]);
    }
}
