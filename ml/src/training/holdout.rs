//! Selects the held-out rows: the latest by timestamp, with ties broken by row order.
//!
//! Test rows are removed before training sees a partition. Validation rows, for early stopping and calibration, are the latest of
//! the remaining ones.
//!
//! Invariant: they are the last rows after a stable sort by time, so a sorted training set needs no timestamps.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

use super::growing::PartitionSpan;
use crate::algorithm::Algorithm;
use crate::error::{Error, Result};
use crate::frame::Frame;

/// The start of the held-out rows.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct HoldoutBoundary {
    /// The timestamp column.
    column: String,
    /// The timestamp of the first held-out row.
    time: f64,
    /// Its index across all partitions.
    row: u64,
}

impl HoldoutBoundary {
    /// The boundary after the earliest `train_rows` of `times`, which must have more.
    fn after(train_rows: usize, column: &str, times: &[f64]) -> HoldoutBoundary {
        let mut rows: Vec<usize> = (0..times.len()).collect();
        let by_time = |one: &usize, other: &usize| times[*one].total_cmp(&times[*other]).then(one.cmp(other));
        let row = *rows.select_nth_unstable_by(train_rows, by_time).1;
        HoldoutBoundary {
            column: column.to_owned(),
            time: times[row],
            row: row as u64,
        }
    }

    fn holds_out(&self, row: usize, time: f64) -> bool {
        let order = time.total_cmp(&self.time);
        order.then((row as u64).cmp(&self.row)).is_ge()
    }

    /// The number of rows that are not held out in each partition.
    fn kept_sizes(&self, times: &[f64], sizes: &[u64]) -> Vec<usize> {
        let mut rows = times.iter().enumerate();
        let mut kept = Vec::with_capacity(sizes.len());
        for size in sizes {
            let partition = rows.by_ref().take(*size as usize);
            kept.push(
                partition
                    .filter(|(row, time)| !self.holds_out(*row, **time))
                    .count(),
            );
        }
        kept
    }

    /// Whether each row is held out, for a partition that starts at row `first`.
    fn mask(&self, partition: &Frame, first: usize) -> Result<Vec<bool>> {
        let rows = partition.floats(&self.column)?.iter().zip(first..);
        Ok(rows.map(|(time, row)| self.holds_out(row, *time)).collect())
    }
}

/// The validation rows of a forecast, and the rows before them whose labels were not yet known at their start.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ValidationGap {
    /// The start of the validation rows. They include all rows with its timestamp, so row indexes do not matter.
    latest: HoldoutBoundary,
    /// The latest timestamp of a training row.
    training_last: f64,
}

/// Divides a dataset into training rows and the test rows of `holdout_fraction`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct TestSplit {
    boundary: HoldoutBoundary,
    /// The number of rows before the boundary in each partition.
    earlier_sizes: Vec<usize>,
    /// The end of the training rows: the boundary, or the start of a gap before it.
    training_end: HoldoutBoundary,
    /// The number of training rows in each partition.
    training_sizes: Vec<usize>,
}

impl TestSplit {
    /// Holds out the latest `fraction` of the rows. `times` are the values of `column` in partitions of these `sizes`.
    ///
    /// # Errors
    /// As [`TestSplit::test_rows`].
    pub fn new(fraction: f64, column: &str, times: &[f64], sizes: &[u64]) -> Result<TestSplit> {
        let test_rows = TestSplit::test_rows(fraction, times.len() as u64)?;
        let boundary = HoldoutBoundary::after(times.len() - test_rows as usize, column, times);
        let training_sizes = boundary.kept_sizes(times, sizes);
        Ok(TestSplit {
            training_end: boundary.clone(),
            boundary,
            earlier_sizes: training_sizes.clone(),
            training_sizes,
        })
    }

    /// Trains only on rows that are at least `gap` earlier than the first test row. The gap must be positive.
    ///
    /// # Errors
    /// [`Error::Setting`] if there is no such row.
    pub fn with_gap(mut self, gap: f64, times: &[f64], sizes: &[u64]) -> Result<TestSplit> {
        self.training_end.time = self.boundary.time - gap;
        self.training_end.row = u64::MAX;
        self.training_sizes = self.training_end.kept_sizes(times, sizes);
        if self.training_rows() > 0 {
            return Ok(self);
        }
        Err(Error::Setting {
            name: "holdout_fraction",
            value: format!("a split of {} rows", times.len()),
            expected: "must leave a training row whose label is known before the first held-out row",
        })
    }

    /// Whether each row is a test row or in the gap before them, for a partition that starts at row `first`.
    ///
    /// # Errors
    /// If the timestamp column is missing.
    pub fn excluded_mask(&self, partition: &Frame, first: usize) -> Result<Vec<bool>> {
        self.training_end.mask(partition, first)
    }

    /// The number of test rows out of `rows`.
    ///
    /// # Errors
    /// [`Error::Setting`] if either side of the split would be empty.
    pub fn test_rows(fraction: f64, rows: u64) -> Result<u64> {
        let test_rows = (rows as f64 * fraction).round() as u64;
        if (1..rows).contains(&test_rows) {
            return Ok(test_rows);
        }
        Err(Error::Setting {
            name: "holdout_fraction",
            value: format!("{fraction} of {rows} rows"),
            expected: "must be between 0 and 1, and leave at least one training row and one held-out row",
        })
    }

    /// The number of rows to train on.
    pub fn training_rows(&self) -> u64 {
        self.training_sizes.iter().sum::<usize>() as u64
    }

    /// The number of test rows in a partition of `rows` rows.
    pub fn test_rows_in(&self, partition: usize, rows: u64) -> u64 {
        rows.saturating_sub(self.earlier_sizes.get(partition).map_or(0, |rows| *rows as u64))
    }

    /// Whether each row is a test row, for a partition that starts at row `first`.
    ///
    /// # Errors
    /// If the timestamp column is missing.
    pub fn test_mask(&self, partition: &Frame, first: usize) -> Result<Vec<bool>> {
        self.boundary.mask(partition, first)
    }
}

impl Algorithm {
    /// Hides the test rows, if any, from the algorithm. Call this before adding a fold or timestamps.
    pub fn with_test_split(self, split: Option<TestSplit>) -> Algorithm {
        match split {
            Some(split) => Algorithm::Tested {
                algorithm: Box::new(self),
                split,
            },
            None => self,
        }
    }

    /// The split into training and test rows, if there is one.
    pub fn test_split(&self) -> Option<&TestSplit> {
        match self {
            Algorithm::Tested { split, .. } => Some(split),
            Algorithm::Tried { algorithm, .. }
            | Algorithm::Gapped { algorithm, .. }
            | Algorithm::Dated { algorithm, .. } => algorithm.test_split(),
            _ => None,
        }
    }

    /// Removes the test rows from the timestamps of all rows.
    pub fn training_times(&self, times: Vec<f64>) -> Vec<f64> {
        let Some(split) = self.test_split() else {
            return times;
        };
        let rows = times.into_iter().enumerate();
        let training = rows.filter(|(row, time)| !split.training_end.holds_out(*row, *time));
        training.map(|(_, time)| time).collect()
    }

    /// Like [`Algorithm::with_timestamps`], but trees train only on rows that are at least `gap` earlier than the validation rows.
    ///
    /// # Errors
    /// [`Error::Setting`] if there is no such row.
    pub fn with_validation_gap(self, gap: f64, column: &str, times: &[f64]) -> Result<Algorithm> {
        let Some(train_rows) = count_training_rows(&self, times.len()) else {
            return Ok(self);
        };
        let mut latest = HoldoutBoundary::after(train_rows, column, times);
        latest.row = 0;
        let training_last = latest.time - gap;
        if !times.iter().any(|time| *time <= training_last) {
            return Err(Error::Setting {
                name: "validation_fraction",
                value: format!("{} of {} rows", times.len() - train_rows, times.len()),
                expected: "must leave a training row whose label is known before the first validation row",
            });
        }
        Ok(Algorithm::Gapped {
            algorithm: Box::new(self),
            gap: ValidationGap {
                latest,
                training_last,
            },
        })
    }

    /// Sets the start of the validation rows from `times`, the values of `column` in order, without the test rows.
    pub fn with_timestamps(self, column: &str, times: &[f64]) -> Algorithm {
        let is_sorted = times.is_sorted_by(|one, next| one.total_cmp(next).is_le());
        if is_sorted {
            return self;
        }
        let Some(train_rows) = count_training_rows(&self, times.len()) else {
            return self;
        };
        Algorithm::Dated {
            algorithm: Box::new(self),
            latest: HoldoutBoundary::after(train_rows, column, times),
        }
    }
}

/// A partition and its position, as if the dataset had no test rows.
pub(super) fn without_test_rows<'a>(
    algorithm: &Algorithm,
    partition: &'a Frame,
    span: &PartitionSpan,
) -> Result<(Cow<'a, Frame>, PartitionSpan)> {
    let Some(split) = algorithm.test_split() else {
        return Ok((Cow::Borrowed(partition), *span));
    };
    let is_test = split.excluded_mask(partition, span.first)?;
    let is_training: Vec<bool> = is_test.into_iter().map(|is_test| !is_test).collect();
    let training = partition.filter(&is_training)?;
    let span = PartitionSpan {
        first: split.training_sizes.iter().take(span.number).sum(),
        rows: training.rows(),
        total_rows: split.training_sizes.iter().sum(),
        ..*span
    };
    Ok((training, span))
}

/// A partition without the rows between the training and the validation rows.
pub(super) fn without_gap<'a>(algorithm: &Algorithm, partition: &'a Frame) -> Result<Cow<'a, Frame>> {
    let Algorithm::Gapped { gap, .. } = algorithm else {
        return Ok(Cow::Borrowed(partition));
    };
    let is_used = |time: &f64| *time <= gap.training_last || *time >= gap.latest.time;
    let used: Vec<bool> = partition
        .floats(&gap.latest.column)?
        .iter()
        .map(is_used)
        .collect();
    partition.filter(&used)
}

/// Whether each row of a partition is a validation row, or `None` if the dataset has none.
pub(super) fn mask(
    algorithm: &Algorithm,
    partition: &Frame,
    span: &PartitionSpan,
) -> Result<Option<Vec<bool>>> {
    if let Algorithm::Gapped { gap, .. } = algorithm {
        return gap.latest.mask(partition, span.first).map(Some);
    }
    let rows = span.first..span.first + partition.rows();
    let Algorithm::Dated { latest, .. } = algorithm else {
        let train_rows = count_training_rows(algorithm, span.total_rows);
        return Ok(train_rows.map(|train_rows| rows.map(|row| row >= train_rows).collect()));
    };
    latest.mask(partition, span.first).map(Some)
}

/// The number of training rows out of `rows`, or `None` if none are held out.
fn count_training_rows(algorithm: &Algorithm, rows: usize) -> Option<usize> {
    let held_out = (rows as f64 * algorithm.held_out_share()?) as usize;
    (held_out > 0).then(|| rows - held_out)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::Column;

    /// The held-out rows of two partitions with these timestamps.
    fn held_out(parameters: &[(&str, f64)], times: [f64; 8]) -> Option<Vec<usize>> {
        let parameters = parameters
            .iter()
            .map(|(name, value)| ((*name).to_owned(), *value));
        let algorithm = Algorithm::from_name("gradient_boosting", &parameters.collect(), 0).unwrap();
        let algorithm = algorithm.with_timestamps("time", &times);
        let mut all = Vec::new();
        for (times, span) in times.chunks(4).zip(PartitionSpan::from_sizes([4, 4])) {
            let partition = Frame::new(vec![Column::float("time", times.to_vec())]).unwrap();
            all.extend(mask(&algorithm, &partition, &span).unwrap()?);
        }
        Some((0..all.len()).filter(|row| all[*row]).collect())
    }

    #[test]
    fn rows_in_the_gap_are_neither_training_nor_test_rows() {
        let times = [1.0, 2.0, 3.0, 4.0, 5.0, 5.0, 6.0, 7.0];
        let split = TestSplit::new(0.375, "time", &times, &[4, 4]).unwrap();
        assert!(split.clone().with_gap(4.5, &times, &[4, 4]).is_err());
        let split = split.with_gap(2.0, &times, &[4, 4]).unwrap();
        let test_rows = [0, 1].map(|partition| split.test_rows_in(partition, 4));
        assert_eq!((split.training_rows(), test_rows), (3, [0, 3]));
    }

    #[test]
    fn rows_in_the_gap_are_neither_training_nor_validation_rows() {
        let times = [1.0, 2.0, 3.0, 4.0, 5.0, 5.0, 6.0, 7.0];
        let parameters = [("early_stopping_rounds", 5.0), ("validation_fraction", 0.4)];
        let parameters = parameters.map(|(name, value)| (name.to_owned(), value));
        let plain = Algorithm::from_name("gradient_boosting", &parameters.into(), 0).unwrap();
        assert!(plain.clone().with_validation_gap(4.5, "time", &times).is_err());
        let algorithm = plain.with_validation_gap(3.0, "time", &times).unwrap();
        let all = Frame::new(vec![Column::float("time", times.to_vec())]).unwrap();
        let used = without_gap(&algorithm, &all).unwrap();
        assert_eq!(used.floats("time").unwrap(), [1.0, 2.0, 5.0, 5.0, 6.0, 7.0]);
        let is_validation = mask(&algorithm, &used, &PartitionSpan::from_sizes([8])[0]).unwrap();
        assert_eq!(is_validation, Some(vec![false, false, true, true, true, true]));
    }

    #[test]
    fn unsorted_set_holds_out_the_latest_rows_by_timestamp() {
        let early_stopping = [("early_stopping_rounds", 5.0), ("validation_fraction", 0.4)];
        for (times, expected) in [
            ([1.0, 2.0, 3.0, 4.0, 5.0, 5.0, 7.0, 8.0], [5, 6, 7]),
            ([8.0, 7.0, 6.0, 5.0, 4.0, 3.0, 2.0, 1.0], [0, 1, 2]),
            ([9.0, 5.0, 1.0, 5.0, 5.0, 2.0, 5.0, 3.0], [0, 4, 6]),
        ] {
            assert_eq!(
                held_out(&early_stopping, times),
                Some(expected.to_vec()),
                "{times:?}"
            );
            assert_eq!(held_out(&[], times), None);
        }
    }
}
