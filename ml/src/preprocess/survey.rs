//! Per-partition feature statistics collected before tree training: sums and binning summaries.
//!
//! The coordinator holds all partitions' statistics at once, so they are compact. They are merged one feature at a time,
//! retaining only its shape and bins.
//!
//! Invariant: shapes and bins equal those from the merged [`PreprocessSums`] and [`Summary`] of the same partitions.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::sums::{CategoricalSums, DISTINCT_MAX, FeatureSums, NumericSums, PreprocessSums};
use crate::boosting::bins::ColumnBins;
use crate::boosting::message::check_size;
use crate::boosting::summary::{CATEGORIES_MAX, ColumnSummary, Summary, most_frequent, points};
use crate::dictionary::counts;
use crate::error::{Error, Result};
use crate::feature::{FeatureKind, FeatureSpec};
use crate::frame::Frame;
use crate::frame::strings::StringValues;
use crate::profile::FeatureProfile;
use crate::sketch::{Point, QuantileSketch, merge_points};

/// The feature statistics of one partition.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PartitionStats {
    rows: u64,
    columns: Vec<ColumnStats>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
enum ColumnStats {
    Numbers(NumericSums, Vec<Point>),
    /// The distinct strings and their counts, most frequent first.
    Texts {
        names: StringValues,
        counts: Vec<u64>,
        missing: u64,
    },
}

/// The merged statistics of all partitions.
pub(crate) struct MergedStats {
    /// Excludes quantile sketches and category counts.
    pub(crate) sums: PreprocessSums,
    pub(crate) shapes: Vec<FeatureProfile>,
    pub(crate) bins: Vec<ColumnBins>,
    /// Excludes numeric points. Used to decide which categories to pool.
    pub(crate) summary: Summary,
}

impl PartitionStats {
    /// Computes the feature statistics of one partition.
    ///
    /// # Errors
    /// If a feature's column is missing or has the wrong type.
    pub fn of(features: &[FeatureSpec], frame: &Frame) -> Result<PartitionStats> {
        let rows = frame.rows() as u64;
        let column = |(position, spec): (usize, &FeatureSpec)| {
            let column = frame.column_near(&spec.name, position)?;
            Ok(match spec.kind {
                FeatureKind::Numeric => {
                    let (sums, sorted) = NumericSums::with_sorted_values(column.floats()?);
                    ColumnStats::Numbers(sums, points(&sorted))
                }
                FeatureKind::Categorical => {
                    let counts = counts(column.texts()?);
                    let missing = rows - counts.iter().map(|(_, rows)| rows).sum::<u64>();
                    let counts = most_frequent(counts, DISTINCT_MAX);
                    ColumnStats::Texts {
                        names: counts.iter().map(|(name, _)| Some(name)).collect(),
                        counts: counts.iter().map(|(_, rows)| *rows).collect(),
                        missing,
                    }
                }
            })
        };
        let columns = features.iter().enumerate().map(column).collect::<Result<_>>()?;
        Ok(PartitionStats { rows, columns })
    }
}

impl MergedStats {
    /// Merges the statistics of all partitions, given in order.
    pub(crate) fn merge(features: &[FeatureSpec], surveys: Vec<PartitionStats>) -> Result<MergedStats> {
        let rows = surveys.iter().map(|survey| survey.rows).sum();
        let mut partitions = Vec::with_capacity(surveys.len());
        for survey in surveys {
            check_size("survey", features.len(), survey.columns.len())?;
            partitions.push(survey.columns.into_iter());
        }
        let mut all = Vec::new();
        let mut shapes = Vec::new();
        let mut bins = Vec::new();
        let mut columns = Vec::new();
        for feature in features {
            let (mut sums, mut summary) =
                merge_feature(feature, partitions.iter_mut().filter_map(Iterator::next))?;
            shapes.push(FeatureProfile::of(feature, &sums, rows));
            bins.push(ColumnBins::from_summary(&summary));
            match &mut sums {
                FeatureSums::Numeric(sums) => sums.sketch = QuantileSketch::default(),
                FeatureSums::Categorical(sums) => sums.counts.clear(),
            }
            if let ColumnSummary::Numbers(points) = &mut summary {
                *points = Vec::new();
            }
            all.push(sums);
            columns.push(summary);
        }
        Ok(MergedStats {
            sums: PreprocessSums { rows, features: all },
            shapes,
            bins,
            summary: Summary { columns },
        })
    }
}

/// Merges one feature across all partitions.
fn merge_feature(
    feature: &FeatureSpec,
    partitions: impl Iterator<Item = ColumnStats>,
) -> Result<(FeatureSums, ColumnSummary)> {
    let mut numbers = NumericSums::default();
    let mut points = Vec::new();
    let mut texts = CategoricalSums::default();
    let mut frequent = BTreeMap::new();
    for partition in partitions {
        match (feature.kind, partition) {
            (FeatureKind::Numeric, ColumnStats::Numbers(sums, more)) => {
                numbers.merge(&sums);
                merge_points(&mut points, &more);
            }
            (
                FeatureKind::Categorical,
                ColumnStats::Texts {
                    names,
                    counts,
                    missing,
                },
            ) => {
                let counted = names.iter().flatten().zip(counts.iter().copied());
                for (name, rows) in counted.clone().take(CATEGORIES_MAX) {
                    *frequent.entry(name.to_owned()).or_default() += rows;
                }
                texts.add(counted, missing);
            }
            (FeatureKind::Numeric, ColumnStats::Texts { .. })
            | (FeatureKind::Categorical, ColumnStats::Numbers(..)) => {
                return Err(Error::Artifact {
                    what: "survey",
                    reason: format!("`{}` has the wrong kind in a partition", feature.name),
                });
            }
        }
    }
    Ok(match feature.kind {
        FeatureKind::Numeric => (FeatureSums::Numeric(numbers), ColumnSummary::Numbers(points)),
        FeatureKind::Categorical => (FeatureSums::Categorical(texts), ColumnSummary::Texts(frequent)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::Column;
    use crate::profile::shape_features;

    /// Partitions with different values in several numeric columns and one string column.
    fn partitions(count: usize, rows: usize, numbers: usize) -> (Vec<FeatureSpec>, Vec<Frame>) {
        let names: Vec<String> = (0..numbers).map(|column| format!("x{column}")).collect();
        let partition = |partition: usize| {
            let rows = partition * rows..(partition + 1) * rows;
            let number = |row: usize| {
                if row % 9 == 4 { f64::NAN } else { (row * 7_919 % 1_000_003) as f64 }
            };
            let text = |row: usize| (row % 7 != 3).then(|| (row * row % 40_009).to_string());
            let numbers = |name| Column::float(name, rows.clone().map(number).collect());
            let texts = Column::text("town", rows.clone().map(text).collect());
            Frame::new(names.iter().map(numbers).chain([texts]).collect()).unwrap()
        };
        let features = names.iter().map(FeatureSpec::numeric);
        let features = features.chain([FeatureSpec::categorical("town")]).collect();
        (features, (0..count).map(partition).collect())
    }

    fn surveys(features: &[FeatureSpec], frames: &[Frame]) -> Vec<PartitionStats> {
        frames
            .iter()
            .map(|frame| PartitionStats::of(features, frame).unwrap())
            .collect()
    }

    #[test]
    fn shapes_and_bins_match_the_merged_sums_and_summaries() {
        let (features, frames) = partitions(3, 2 * CATEGORIES_MAX, 1);
        let mut sums = PreprocessSums::of(&features, &frames[0]).unwrap();
        let mut summary = Summary::of(&features, &frames[0]).unwrap();
        for frame in &frames[1..] {
            sums.merge(&PreprocessSums::of(&features, frame).unwrap())
                .unwrap();
            summary.add(&Summary::of(&features, frame).unwrap()).unwrap();
        }
        let stats = MergedStats::merge(&features, surveys(&features, &frames)).unwrap();
        assert_eq!(stats.shapes, shape_features(&features, &sums));
        assert_eq!(stats.bins, summary.bins());
        assert_eq!(stats.summary.columns[1], summary.columns[1]);
    }

    #[test]
    fn merging_does_not_double_peak_memory() {
        let (features, frames) = partitions(16, 600, 40);
        let mut all = Vec::new();
        let input_bytes = allocation_counter::measure(|| all = surveys(&features, &frames)).bytes_current;
        let merging = allocation_counter::measure(|| {
            let copy = all.clone();
            MergedStats::merge(&features, copy).unwrap();
        });
        assert!(
            merging.bytes_max < input_bytes as u64 * 5 / 4,
            "{input_bytes}, {merging:?}"
        );
    }
}
