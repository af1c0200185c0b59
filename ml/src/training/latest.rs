//! Selects the held-out rows: the latest by timestamp, with ties broken by row order.
//!
//! Invariant: they are the last rows after a stable sort by time, so a sorted training set needs no timestamps.

use serde::{Deserialize, Serialize};

use super::growing::Place;
use crate::algorithm::Algorithm;
use crate::error::Result;
use crate::frame::Frame;

/// The start of the held-out rows.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Latest {
    /// The timestamp column.
    column: String,
    /// The timestamp of the first held-out row.
    time: f64,
    /// Its index across all partitions.
    row: u64,
}

impl Algorithm {
    /// Sets the holdout boundary from `times`, the values of `column` across all partitions in order.
    pub fn dated(self, column: &str, times: &[f64]) -> Algorithm {
        let is_sorted = times.is_sorted_by(|one, next| one.total_cmp(next).is_le());
        let Some(learnt) = learnt(&self, times.len()).filter(|_| !is_sorted) else {
            return self;
        };
        let mut rows: Vec<usize> = (0..times.len()).collect();
        let by_time = |one: &usize, other: &usize| times[*one].total_cmp(&times[*other]).then(one.cmp(other));
        let row = *rows.select_nth_unstable_by(learnt, by_time).1;
        Algorithm::Dated {
            algorithm: Box::new(self),
            latest: Latest {
                column: column.to_owned(),
                time: times[row],
                row: row as u64,
            },
        }
    }
}

/// Whether each row of a partition is held out, or `None` if the dataset has no held-out rows.
pub(super) fn rows(algorithm: &Algorithm, partition: &Frame, place: &Place) -> Result<Option<Vec<bool>>> {
    let rows = place.first..place.first + partition.rows();
    let Algorithm::Dated { latest, .. } = algorithm else {
        let learnt = learnt(algorithm, place.rows_of_all);
        return Ok(learnt.map(|learnt| rows.map(|row| row >= learnt).collect()));
    };
    let is_latest = |(row, time): (usize, &f64)| {
        let order = time.total_cmp(&latest.time);
        order.then((row as u64).cmp(&latest.row)).is_ge()
    };
    let times = partition.floats(&latest.column)?;
    Ok(Some(rows.zip(times).map(is_latest).collect()))
}

/// The number of training rows out of `rows`, or `None` if none are held out.
fn learnt(algorithm: &Algorithm, rows: usize) -> Option<usize> {
    let held_out = (rows as f64 * algorithm.held_out_share()?) as usize;
    (held_out > 0).then(|| rows - held_out)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::Column;

    /// The held-out rows of two partitions with these timestamps.
    fn held_out(numbers: &[(&str, f64)], times: [f64; 8]) -> Option<Vec<usize>> {
        let numbers = numbers.iter().map(|(name, value)| ((*name).to_owned(), *value));
        let algorithm = Algorithm::named("gradient_boosting", &numbers.collect(), 0).unwrap();
        let algorithm = algorithm.dated("time", &times);
        let mut all = Vec::new();
        for (times, place) in times.chunks(4).zip(Place::of_all([4, 4])) {
            let partition = Frame::new(vec![Column::float("time", times.to_vec())]).unwrap();
            all.extend(rows(&algorithm, &partition, &place).unwrap()?);
        }
        Some((0..all.len()).filter(|row| all[*row]).collect())
    }

    #[test]
    fn the_last_rows_of_a_set_that_is_not_sorted_are_not_taken_for_its_latest() {
        let stops = [("early_stopping_rounds", 5.0), ("validation_fraction", 0.4)];
        for (times, expected) in [
            ([1.0, 2.0, 3.0, 4.0, 5.0, 5.0, 7.0, 8.0], [5, 6, 7]),
            ([8.0, 7.0, 6.0, 5.0, 4.0, 3.0, 2.0, 1.0], [0, 1, 2]),
            ([9.0, 5.0, 1.0, 5.0, 5.0, 2.0, 5.0, 3.0], [0, 4, 6]),
        ] {
            assert_eq!(held_out(&stops, times), Some(expected.to_vec()), "{times:?}");
            assert_eq!(held_out(&[], times), None);
        }
    }
}
