//! The result of a batch prediction as rows of a feature view.
//!
//! Invariant: the event time of a row follows from the row and the job, so pushing a result again adds nothing.

use std::path::Path;

use covey_cli_core::error::CliError;
use covey_client::Client;
use covey_files::EVENT_TIME;
use covey_proto::v1;
use covey_proto::v1::batch_prediction::AsOf;
use covey_state::Timestamp;

use crate::commands::feature::{self, Push};

/// The result column that the view must have.
const PREDICTION: &str = "prediction";

/// Rejects a view without a prediction column before the job starts.
pub(super) async fn check(client: &Client, view: &str) -> Result<(), CliError> {
    let catalog = feature::catalog(client).await?;
    let (_, declared) = feature::find_view(&catalog, view)?;
    match declared.columns.iter().any(|column| column.name == PREDICTION) {
        true => Ok(()),
        false => Err(CliError::rejected(
            format!("view `{view}` has no column `{PREDICTION}`"),
            "declare it with the type float64, or write a file and push that with --rename",
        )),
    }
}

/// Pushes the result of a job, which is in this file.
pub(super) async fn push(client: &Client, job: &v1::Job, result: &Path, view: &str) -> Result<(), CliError> {
    let batch = job.spec.as_ref().and_then(|spec| spec.batch.as_ref());
    // The fixed timestamp applies only if the result has no timestamp column.
    let (column, event_time) = match batch.and_then(|batch| batch.as_of.clone()) {
        Some(AsOf::AsOfColumn(column)) => (Some(column), job.submitted_at_micros),
        Some(AsOf::AsOfMicros(micros)) => (None, micros),
        None => (None, job.submitted_at_micros),
    };
    let renames = column.map(|column| (column, EVENT_TIME.to_owned()));
    let event_time = Some(Timestamp::from_micros(event_time));
    let push = Push::for_file(view, result.to_owned(), renames.into_iter().collect(), event_time);
    push.run_with_notices(client).await
}
