//! `covey predict --record`: the rows are events, which are scored and written.

use covey_cli_core::error::CliError;
use covey_client::Client;
use covey_files::{Batch, ColumnTypes};

use crate::commands::feature::{catalog, event_types};

/// The types of the columns that a stream or view takes.
pub(super) async fn column_types(client: &Client, destination: &str) -> Result<ColumnTypes, CliError> {
    event_types(&catalog(client).await?, destination)
}

/// Fails if a row cannot be read, because the events of a request are recorded all together or not at all.
pub(super) fn reject_invalid_rows(batch: &Batch) -> Result<(), CliError> {
    let error = |row: usize| Some(format!("{}{}", batch.locations[row], batch.row_error(row)?));
    let malformed = batch.bad_rows.first();
    let malformed = malformed.map(|row| format!("{}{}", row.location, row.reason));
    match malformed.or_else(|| (0..batch.rows()).find_map(error)) {
        Some(error) => Err(CliError::rejected(
            error,
            "fix the row; earlier batches were recorded, so rerun with the same --request-id",
        )),
        None => Ok(()),
    }
}

/// The request ID of the batch with this number, counted from 0; empty if the node should generate it.
pub(super) fn request_id(given: Option<&str>, batch: u64) -> String {
    match (given, batch) {
        (None, _) => String::new(),
        (Some(id), 0) => id.to_owned(),
        (Some(id), _) => format!("{id}#{batch}"),
    }
}
