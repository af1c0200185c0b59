//! Rows of keys and request features, given on the command line or in a file.

use std::path::PathBuf;
use std::str::FromStr;

use covey_cli_core::error::CliError;
use covey_cli_core::output::print_notice;
use covey_files::{Batch, ColumnSelection, ColumnTypes, ReadOptions};
use covey_proto::v1;
use covey_state::Timestamp;

use crate::cell;
use crate::commands::input::FormatFlags;
use crate::consistency::consistency;

/// The maximum number of rows in a file for a single request.
const ROWS_MAX: usize = 1_000;
/// The maximum size of their strings and lists.
const BYTES_MAX: usize = 64 << 20;

/// The point in time at which rows are read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum AsOf {
    /// One timestamp for all rows.
    Fixed(Timestamp),
    /// Each row's timestamp in this column.
    Column(String),
}

impl FromStr for AsOf {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        covey_definitions::parse_as_of(text).map(Self::from)
    }
}

impl From<covey_proto::v1::batch_prediction::AsOf> for AsOf {
    fn from(wire: covey_proto::v1::batch_prediction::AsOf) -> Self {
        use covey_proto::v1::batch_prediction::AsOf::{AsOfColumn, AsOfMicros};
        match wire {
            AsOfColumn(name) => Self::Column(name),
            AsOfMicros(micros) => Self::Fixed(Timestamp::from_micros(micros)),
        }
    }
}

/// Rows given on the command line or in a file.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Rows {
    /// Single input row, as NAME=VALUE pairs
    #[arg(long, visible_alias = "entity", value_name = "NAME=VALUE", num_args = 1.., value_parser = cell::parse_pair)]
    pub(crate) row: Vec<(String, String)>,
    /// File of input rows (Parquet, CSV, JSON or .xlsx), or `-` for standard input
    #[arg(long, conflicts_with = "row", value_name = "FILE")]
    pub(crate) file: Option<PathBuf>,
    /// Read features as of this timestamp, or as of each row's timestamp in this column, instead of now
    #[arg(long, value_name = "TIME_OR_COLUMN")]
    pub(crate) as_of: Option<AsOf>,
    /// Read consistency: linearizable, local, bounded=LENGTH or at-least=GROUP:INDEX,… [default: local]
    #[arg(long, value_name = "HOW", value_parser = consistency)]
    pub(crate) consistency: Option<v1::Consistency>,
    #[command(flatten)]
    pub(crate) format: FormatFlags,
}

impl Rows {
    /// Like [`Self::read_any`], for a command that needs at least one row.
    pub(crate) fn read(&self, types: ColumnTypes) -> Result<Batch, CliError> {
        let batch = self.read_any(types)?;
        match batch.rows() {
            0 => Err(CliError::rejected(
                "the file has no rows",
                "pass a file with at least one row",
            )),
            _ => Ok(batch),
        }
    }

    /// Reads all rows with these types. Fails if any value cannot be read.
    pub(crate) fn read_any(&self, types: ColumnTypes) -> Result<Batch, CliError> {
        let batch = match &self.file {
            Some(file) => {
                let options = ReadOptions {
                    batch_bytes: BYTES_MAX,
                    ..ReadOptions::new(ROWS_MAX)
                };
                let mut file = self
                    .format
                    .read(file, ColumnSelection::with_undeclared(types), options)?;
                let batch = file.next_batch()?.unwrap_or_default();
                if file.next_batch()?.is_some() {
                    return Err(CliError::rejected(
                        format!("the file has more than {ROWS_MAX} rows or {BYTES_MAX} bytes"),
                        "split it, or build a training set with `covey dataset build`",
                    ));
                }
                file.notes().iter().for_each(|text| print_notice(text));
                batch
            }
            None => self.parse_inline(types)?,
        };
        let cell_error =
            (0..batch.rows()).find_map(|row| Some((batch.locations[row], batch.row_error(row)?)));
        let row_error = batch
            .bad_rows
            .first()
            .map(|row| (row.location, row.reason.clone()));
        match cell_error.or(row_error) {
            Some((position, reason)) => Err(CliError::rejected(
                format!("{position}{reason}"),
                "correct the value and retry",
            )),
            None => Ok(batch),
        }
    }

    /// The as-of timestamp column, if one is given.
    pub(crate) fn time_column(&self) -> Option<&str> {
        match &self.as_of {
            Some(AsOf::Column(name)) => Some(name),
            Some(AsOf::Fixed(_)) | None => None,
        }
    }

    /// Reads the row that was given on the command line.
    pub(crate) fn parse_inline(&self, types: ColumnTypes) -> Result<Batch, CliError> {
        if self.row.is_empty() {
            return Err(CliError::usage(
                "no rows are given",
                "pass --row NAME=VALUE ... or --file FILE",
            ));
        }
        Ok(Batch::from_pairs(
            &self.row,
            &ColumnSelection::with_undeclared(types),
            &self.format.options()?,
        )?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leading_digit_distinguishes_timestamps_from_columns() {
        assert_eq!("paid_at".parse(), Ok(AsOf::Column("paid_at".to_owned())));
        assert_eq!(
            "1970-01-01T00:00:01Z".parse(),
            Ok(AsOf::Fixed(Timestamp::from_micros(1_000_000)))
        );
        assert!("13 o'clock".parse::<AsOf>().is_err());
        assert!("".parse::<AsOf>().is_err());
    }
}
