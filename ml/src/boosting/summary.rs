//! Per-partition column summaries, which the coordinator merges to choose bins.
//!
//! Invariant: summaries can be merged in any order, because merging only adds counts and truncation happens once, per partition.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::bins::ColumnBins;
use crate::dictionary::counts;
use crate::error::{Error, Result};
use crate::feature::FeatureSpec;
use crate::frame::{ColumnValues, Frame};
use crate::sketch::{Point, finite, merge_points, sort, summarize_sorted};

/// Maximum points per partition for a numeric column.
pub const POINTS_MAX: usize = 512;
/// Maximum categories per partition for a string column. The most frequent are retained.
pub const CATEGORIES_MAX: usize = 10_000;

/// The distribution of one column.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum ColumnSummary {
    /// Points that summarize the finite values, in ascending order.
    Numbers(Vec<Point>),
    /// The count of each string.
    Texts(BTreeMap<String, u64>),
}

impl ColumnSummary {
    fn of(values: &ColumnValues) -> ColumnSummary {
        match values {
            ColumnValues::Float(values) => {
                let mut finite = finite(values);
                sort(&mut finite);
                ColumnSummary::Numbers(points(&finite))
            }
            ColumnValues::Text(values) => {
                let frequent = most_frequent(counts(values), CATEGORIES_MAX).into_iter();
                ColumnSummary::Texts(frequent.map(|(name, count)| (name.to_owned(), count)).collect())
            }
        }
    }
}

/// Summarizes a partition's sorted finite values.
pub(crate) fn points(sorted: &[f64]) -> Vec<Point> {
    let mut points = summarize_sorted(sorted, POINTS_MAX);
    // Normalize -0.0 to 0.0.
    points.iter_mut().for_each(|point| point.value += 0.0);
    points
}

/// The `limit` most frequent strings, by descending count. Ties are broken by byte order.
pub(crate) fn most_frequent(mut counts: Vec<(&str, u64)>, limit: usize) -> Vec<(&str, u64)> {
    counts.sort_by(|one, other| other.1.cmp(&one.1).then(one.0.cmp(other.0)));
    counts.truncate(limit);
    counts
}

/// Sorts strings by descending count. Ties are broken by byte order.
pub(super) fn by_frequency(counts: &BTreeMap<String, u64>) -> Vec<&String> {
    let mut ranked: Vec<(&String, &u64)> = counts.iter().collect();
    ranked.sort_by(|one, other| other.1.cmp(one.1));
    ranked.into_iter().map(|(name, _)| name).collect()
}

/// The distributions of all features in one or more partitions.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Summary {
    /// One per feature.
    pub columns: Vec<ColumnSummary>,
}

impl Summary {
    /// Summarises the features of one partition.
    ///
    /// # Errors
    /// If a feature's column is missing or has the wrong type.
    pub fn of(features: &[FeatureSpec], frame: &Frame) -> Result<Summary> {
        let column = |(position, feature): (usize, &FeatureSpec)| {
            let column = frame.column_near(&feature.name, position)?;
            column.check_kind(feature.kind.values())?;
            Ok(ColumnSummary::of(&column.values))
        };
        let columns = features.iter().enumerate().map(column);
        Ok(Summary {
            columns: columns.collect::<Result<_>>()?,
        })
    }

    /// Adds the summary of other partitions.
    ///
    /// # Errors
    /// [`Error::Shape`] if the features differ.
    pub fn add(&mut self, other: &Summary) -> Result<()> {
        let mismatch = || Error::Shape {
            what: "summary",
            expected: self.columns.len(),
            actual: other.columns.len(),
        };
        if self.columns.len() != other.columns.len() {
            return Err(mismatch());
        }
        for (column, more) in self.columns.iter_mut().zip(&other.columns) {
            match (column, more) {
                (ColumnSummary::Numbers(points), ColumnSummary::Numbers(more)) => merge_points(points, more),
                (ColumnSummary::Texts(counts), ColumnSummary::Texts(more)) => {
                    for (name, count) in more {
                        *counts.entry(name.clone()).or_default() += count;
                    }
                }
                (ColumnSummary::Numbers(_), ColumnSummary::Texts(_))
                | (ColumnSummary::Texts(_), ColumnSummary::Numbers(_)) => {
                    return Err(Error::Shape {
                        what: "summary",
                        expected: 0,
                        actual: 1,
                    });
                }
            }
        }
        Ok(())
    }

    /// The bins of every feature.
    pub fn bins(&self) -> Vec<ColumnBins> {
        self.columns.iter().map(ColumnBins::from_summary).collect()
    }
}
