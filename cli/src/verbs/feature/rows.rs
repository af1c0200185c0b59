//! Rows of keys and request features, given on the command line or in a file.

use std::path::PathBuf;
use std::str::FromStr;

use covey_cli_core::error::CliError;
use covey_cli_core::output::remark;
use covey_files::{Batch, TableFile, Types, Wanted};
use covey_proto::v1;
use covey_state::Timestamp;

use crate::cell;
use crate::consistency::consistency;

/// The maximum number of rows in a file for a single request.
const ROWS_MAX: usize = 1_000;

/// The point in time at which rows are read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum AsOf {
    /// One timestamp for all rows.
    Moment(Timestamp),
    /// Each row's timestamp in this column.
    Column(String),
}

impl FromStr for AsOf {
    type Err = String;

    /// A string that starts with a digit or sign is a timestamp. Anything else is a column name.
    fn from_str(text: &str) -> Result<Self, String> {
        match text.starts_with(|first: char| first.is_ascii_digit() || "+-".contains(first)) {
            true => cell::moment_option(text).map(Self::Moment),
            false if text.is_empty() => Err("expected a timestamp or a column name".to_owned()),
            false => Ok(Self::Column(text.to_owned())),
        }
    }
}

/// Rows given on the command line or in a file.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Rows {
    /// Single input row, as NAME=VALUE pairs
    #[arg(long, visible_alias = "entity", value_name = "NAME=VALUE", num_args = 1.., value_parser = cell::pair)]
    pub(crate) row: Vec<(String, String)>,
    /// File of input rows: .parquet, .csv, .tsv, .json or .jsonl, optionally gzipped
    #[arg(long, conflicts_with = "row", value_name = "FILE")]
    pub(crate) file: Option<PathBuf>,
    /// Read features as of this timestamp, or as of each row's timestamp in this column, instead of now
    #[arg(long, value_name = "TIME_OR_COLUMN")]
    pub(crate) as_of: Option<AsOf>,
    /// Read consistency: linearizable, local, bounded=LENGTH or at-least=GROUP:INDEX,… [default: local]
    #[arg(long, value_name = "HOW", value_parser = consistency)]
    pub(crate) consistency: Option<v1::Consistency>,
}

impl Rows {
    /// Reads all rows with these types. Fails if any value cannot be read.
    pub(crate) fn read(&self, types: Types) -> Result<Batch, CliError> {
        let batch = match &self.file {
            Some(file) => {
                let mut file = TableFile::open(file, Wanted::with_others(types), ROWS_MAX)?;
                let batch = file.next_batch()?;
                let batch = batch
                    .ok_or_else(|| CliError::refused("the file has no rows", "pass a file with at least one row"))?;
                if file.next_batch()?.is_some() {
                    return Err(CliError::refused(
                        format!("the file has more than {ROWS_MAX} rows"),
                        "split it, or build a training set with `covey dataset build`",
                    ));
                }
                file.remarks().iter().for_each(|text| remark(text));
                batch
            }
            None => self.typed(types)?,
        };
        let of_cell = (0..batch.rows()).find_map(|row| Some((batch.places[row], batch.trouble(row)?)));
        let of_row = batch.bad_rows.first().map(|row| (row.place, row.reason.clone()));
        match of_cell.or(of_row) {
            Some((place, reason)) => Err(CliError::refused(
                format!("{place}{reason}"),
                "correct the value and retry",
            )),
            None => Ok(batch),
        }
    }

    /// The as-of timestamp column, if one is given.
    pub(crate) fn time_column(&self) -> Option<&str> {
        match &self.as_of {
            Some(AsOf::Column(name)) => Some(name),
            Some(AsOf::Moment(_)) | None => None,
        }
    }

    /// Reads the row that was given on the command line.
    pub(crate) fn typed(&self, types: Types) -> Result<Batch, CliError> {
        if self.row.is_empty() {
            return Err(CliError::usage(
                "no rows are given",
                "pass --row NAME=VALUE ... or --file FILE",
            ));
        }
        Ok(Batch::of_pairs(&self.row, &Wanted::with_others(types))?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_moment_begins_with_a_digit_and_a_column_does_not() {
        assert_eq!("paid_at".parse(), Ok(AsOf::Column("paid_at".to_owned())));
        assert_eq!(
            "1970-01-01T00:00:01Z".parse(),
            Ok(AsOf::Moment(Timestamp::from_micros(1_000_000)))
        );
        assert!("13 o'clock".parse::<AsOf>().is_err());
        assert!("".parse::<AsOf>().is_err());
    }
}
