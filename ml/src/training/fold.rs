//! Train/validation splits for search trials.
//!
//! Invariant: each row has exactly one role, which depends only on its values and its index in the partition.

use serde::{Deserialize, Serialize};

use crate::boosting::hash::{hash, is_sampled};
use crate::error::{Error, Result};
use crate::frame::{ColumnValues, Frame};

/// A cross-validation fold.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Fold {
    /// How the rows are split.
    pub split: Split,
    /// The fraction of training rows to sample.
    pub share: f64,
    /// The sampling seed.
    pub seed: u64,
}

/// How rows are split into training and validation sets.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Split {
    /// Trains on rows before `from` and validates on `from..until`. Later rows are unused.
    Time {
        /// The timestamp column.
        column: String,
        /// The inclusive start of the validation period.
        from: f64,
        /// The exclusive end of the validation period.
        until: f64,
    },
    /// Group k-fold: rows with the same value in a column stay together.
    Group {
        column: String,
        /// The number of folds.
        parts: u32,
        /// The validation fold.
        part: u32,
    },
    /// Like [`Split::Time`], but the last rows before `from` are unused too. Requires cluster version 3.
    Gapped {
        /// The timestamp column.
        column: String,
        /// The latest timestamp of a training row.
        training_last: f64,
        /// The inclusive start of the validation period.
        from: f64,
        /// The exclusive end of the validation period.
        until: f64,
    },
}

/// Maximum number of folds.
const FOLDS_MAX: u32 = 20;

impl Split {
    /// Time-series splits: consecutive blocks of equal size, each validating a model trained on the earlier rows.
    ///
    /// # Errors
    /// If there are too many folds or too few distinct timestamps.
    pub fn by_time(column: &str, mut times: Vec<f64>, folds: u32) -> Result<Vec<Split>> {
        check(folds)?;
        times.retain(|time| time.is_finite());
        times.sort_unstable_by(f64::total_cmp);
        let parts = folds as usize + 1;
        let mut starts: Vec<f64> = (0..parts)
            .filter_map(|part| times.get(times.len() * part / parts).copied())
            .collect();
        starts.dedup();
        if starts.len() < parts {
            return Err(Error::TooFew {
                what: "distinct timestamps at fold boundaries",
                actual: starts.len() as u64,
                needed: parts as u64,
            });
        }
        let ends = starts.iter().skip(2).copied().chain([f64::MAX]);
        let split = |(from, until): (&f64, f64)| Split::Time {
            column: column.to_owned(),
            from: *from,
            until,
        };
        Ok(starts.iter().skip(1).zip(ends).map(split).collect())
    }

    /// Like [`Split::by_time`], but trains only on rows that are at least `gap` earlier than the validation rows.
    ///
    /// # Errors
    /// Also if a fold has no such row.
    pub fn by_time_with_gap(column: &str, times: Vec<f64>, folds: u32, gap: f64) -> Result<Vec<Split>> {
        let earliest = times.iter().copied().fold(f64::MAX, f64::min);
        let gapped = |split: Split| match split {
            Split::Time { column, from, until } if earliest <= from - gap => Ok(Split::Gapped {
                column,
                training_last: from - gap,
                from,
                until,
            }),
            _ => Err(Error::Setting {
                name: "folds",
                value: folds.to_string(),
                expected: "must leave a training row whose label is known before the first validation row",
            }),
        };
        Split::by_time(column, times, folds)?
            .into_iter()
            .map(gapped)
            .collect()
    }

    /// Group k-fold splits on a column.
    ///
    /// # Errors
    /// If there are too many folds, or only one.
    pub fn by_group(column: &str, parts: u32) -> Result<Vec<Split>> {
        check(parts)?;
        if parts == 1 {
            return Err(Error::TooFew {
                what: "group folds",
                actual: 1,
                needed: 2,
            });
        }
        let part = |part| Split::Group {
            column: column.to_owned(),
            parts,
            part,
        };
        Ok((0..parts).map(part).collect())
    }
}

/// Validates the number of folds.
///
/// # Errors
/// [`Error::Setting`].
pub fn check(folds: u32) -> Result<()> {
    if (1..=FOLDS_MAX).contains(&folds) {
        return Ok(());
    }
    Err(Error::Setting {
        name: "folds",
        value: folds.to_string(),
        expected: "must be from 1 to 20",
    })
}

/// A row's role in a trial.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RowRole {
    Train,
    Validation,
    Unused,
}

impl Fold {
    /// The role of each row of a partition.
    pub(crate) fn row_roles(&self, partition: &Frame) -> Result<Vec<RowRole>> {
        let roles: Vec<RowRole> = match &self.split {
            Split::Time { column, from, until } => {
                let role = |time: &f64| match time {
                    time if time < from => RowRole::Train,
                    time if time < until => RowRole::Validation,
                    _ => RowRole::Unused,
                };
                partition.floats(column)?.iter().map(role).collect()
            }
            Split::Gapped {
                column,
                training_last,
                from,
                until,
            } => {
                let role = |time: &f64| match time {
                    time if time <= training_last => RowRole::Train,
                    time if from <= time && time < until => RowRole::Validation,
                    _ => RowRole::Unused,
                };
                partition.floats(column)?.iter().map(role).collect()
            }
            Split::Group { column, parts, part } => {
                let missing = || Error::MissingColumn { name: column.clone() };
                let values = &partition.column(column).ok_or_else(missing)?.values;
                let role = |row| match hash(self.seed, u32::MAX, key(values, row)) % u64::from(*parts) {
                    bucket if bucket == u64::from(*part) => RowRole::Validation,
                    _ => RowRole::Train,
                };
                (0..partition.rows()).map(role).collect()
            }
        };
        let subsample = |(row, role): (usize, RowRole)| match role {
            RowRole::Train if !is_sampled(hash(self.seed, 0, row as u64), self.share) => RowRole::Unused,
            role => role,
        };
        Ok(roles.into_iter().enumerate().map(subsample).collect())
    }
}

/// A hash key for a row's value. Equal values have equal keys, as do missing ones.
fn key(values: &ColumnValues, row: usize) -> u64 {
    match values {
        ColumnValues::Float(numbers) => (numbers[row] + 0.0).to_bits(),
        ColumnValues::Text(texts) => {
            let bytes = texts.at(row).unwrap_or_default().bytes();
            bytes.fold(0, |key, byte| hash(key, 0, byte.into()))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame::Column;

    fn rows() -> Frame {
        let users = (0..900).map(|row| Some(format!("user {}", row % 90))).collect();
        let times = (0..900).map(f64::from).collect();
        Frame::new(vec![Column::text("user", users), Column::float("time", times)]).unwrap()
    }

    #[test]
    fn time_split_trains_on_the_past_and_validates_on_the_future() {
        let column = "time".to_owned();
        let from = 300.0;
        let until = 600.0;
        let fold = Fold {
            split: Split::Time { column, from, until },
            share: 0.5,
            seed: 1,
        };
        let roles = fold.row_roles(&rows()).unwrap();
        let train_rows = roles[..300]
            .iter()
            .filter(|role| **role == RowRole::Train)
            .count();
        assert!(
            (120..180).contains(&train_rows),
            "expected half of the earlier rows to be sampled, got {train_rows}"
        );
        assert!(roles[300..600].iter().all(|role| *role == RowRole::Validation));
        assert!(roles[600..].iter().all(|role| *role == RowRole::Unused));
    }

    #[test]
    fn rows_in_the_gap_before_a_fold_are_unused() {
        let folds = |gap| Split::by_time_with_gap("time", (0..900).map(f64::from).collect(), 2, gap);
        assert!(folds(301.0).is_err());
        let fold = Fold {
            split: folds(100.0).unwrap().remove(0),
            share: 1.0,
            seed: 1,
        };
        let expected = [
            vec![RowRole::Train; 201],
            vec![RowRole::Unused; 99],
            vec![RowRole::Validation; 300],
            vec![RowRole::Unused; 300],
        ];
        assert_eq!(fold.row_roles(&rows()).unwrap(), expected.concat());
    }

    #[test]
    fn time_folds_are_consecutive_and_need_distinct_timestamps() {
        let times = (0..100).rev().map(f64::from).collect();
        let folds = Split::by_time("time", times, 3).unwrap();
        let ends: Vec<(f64, f64)> = folds
            .iter()
            .map(|fold| match fold {
                Split::Time { from, until, .. } => (*from, *until),
                Split::Group { .. } | Split::Gapped { .. } => unreachable!("expected a time split"),
            })
            .collect();
        assert_eq!(ends, [(25.0, 50.0), (50.0, 75.0), (75.0, f64::MAX)]);
        let error = Split::by_time("time", vec![5.0; 100], 3).unwrap_err().to_string();
        assert!(error.contains("1 found, at least 4 needed"), "{error}");
        assert!(
            Split::by_group("user", 21)
                .unwrap_err()
                .to_string()
                .starts_with("folds is 21")
        );
    }

    #[test]
    fn each_group_stays_together_and_is_validated_once() {
        let mut validations = vec![0; 900];
        for part in 0..3 {
            let fold = Fold {
                split: Split::Group {
                    column: "user".to_owned(),
                    parts: 3,
                    part,
                },
                share: 1.0,
                seed: 5,
            };
            let roles = fold.row_roles(&rows()).unwrap();
            for (row, role) in roles.iter().enumerate() {
                assert_eq!(*role, roles[row % 90]);
                validations[row] += usize::from(*role == RowRole::Validation);
            }
        }
        assert_eq!(validations, [1; 900]);
    }
}
