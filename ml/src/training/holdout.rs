//! Selects the held-out rows: the latest by timestamp, with ties broken by row order.
//!
//! Invariant: they are the last rows after a stable sort by time, so a sorted training set needs no timestamps.

use serde::{Deserialize, Serialize};

use super::growing::PartitionSpan;
use crate::algorithm::Algorithm;
use crate::error::Result;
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

impl Algorithm {
    /// Sets the holdout boundary from `times`, the values of `column` across all partitions in order.
    pub fn with_timestamps(self, column: &str, times: &[f64]) -> Algorithm {
        let is_sorted = times.is_sorted_by(|one, next| one.total_cmp(next).is_le());
        let Some(train_rows) = count_training_rows(&self, times.len()).filter(|_| !is_sorted) else {
            return self;
        };
        let mut rows: Vec<usize> = (0..times.len()).collect();
        let by_time = |one: &usize, other: &usize| times[*one].total_cmp(&times[*other]).then(one.cmp(other));
        let row = *rows.select_nth_unstable_by(train_rows, by_time).1;
        Algorithm::Dated {
            algorithm: Box::new(self),
            latest: HoldoutBoundary {
                column: column.to_owned(),
                time: times[row],
                row: row as u64,
            },
        }
    }
}

/// Whether each row of a partition is held out, or `None` if the dataset has no held-out rows.
pub(super) fn mask(
    algorithm: &Algorithm,
    partition: &Frame,
    span: &PartitionSpan,
) -> Result<Option<Vec<bool>>> {
    let rows = span.first..span.first + partition.rows();
    let Algorithm::Dated { latest, .. } = algorithm else {
        let train_rows = count_training_rows(algorithm, span.total_rows);
        return Ok(train_rows.map(|train_rows| rows.map(|row| row >= train_rows).collect()));
    };
    let is_latest = |(row, time): (usize, &f64)| {
        let order = time.total_cmp(&latest.time);
        order.then((row as u64).cmp(&latest.row)).is_ge()
    };
    let times = partition.floats(&latest.column)?;
    Ok(Some(rows.zip(times).map(is_latest).collect()))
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
