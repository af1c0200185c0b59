//! The result of a batch prediction as rows of a feature view.
//!
//! Invariant: the event time of a row follows from the row and the job, so pushing a result again adds nothing.

use std::fs::File;
use std::path::Path;

use covey_cli_core::error::CliError;
use covey_client::Client;
use covey_files::{ColumnTypes, Converter, EVENT_TIME, FormatOptions};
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
    if declared.columns.iter().any(|column| column.name == PREDICTION) {
        Ok(())
    } else {
        Err(CliError::rejected(
            format!("view `{view}` has no column `{PREDICTION}`"),
            "declare it with the type float64, or write a file and push that with --rename",
        ))
    }
}

/// Pushes the result of a job, which is in this file. It has the input columns as they were uploaded, so they are converted as they
/// were for scoring: `input` is the uploaded file, with the types that its columns were read as.
pub(super) async fn push(
    client: &Client,
    job: &v1::Job,
    input: Option<(&Path, &ColumnTypes)>,
    result: &Path,
    view: &str,
) -> Result<(), CliError> {
    let batch = job.spec.as_ref().and_then(|spec| spec.batch.as_ref());
    // The fixed timestamp applies only if the result has no timestamp column.
    let (column, event_time) = match batch.and_then(|batch| batch.as_of.clone()) {
        Some(AsOf::AsOfColumn(column)) => (Some(column), job.submitted_at_micros),
        Some(AsOf::AsOfMicros(micros)) => (None, micros),
        None => (None, job.submitted_at_micros),
    };
    let conventions = input.map(|(file, types)| conventions(file, types, column.as_deref()));
    let conventions = conventions.transpose()?.unwrap_or_default();
    let renames = column.map(|column| (column, EVENT_TIME.to_owned()));
    let event_time = Some(Timestamp::from_micros(event_time));
    let push = Push::for_file(
        view,
        result.to_owned(),
        renames.into_iter().collect(),
        event_time,
        conventions,
    );
    push.run_with_notices(client).await
}

/// The options in the metadata of an uploaded file, and its numeric columns, which show each other's decimal separator. The options
/// of the column `as_of` become those of the event time.
fn conventions(
    file: &Path,
    types: &ColumnTypes,
    as_of: Option<&str>,
) -> Result<(FormatOptions, ColumnTypes), CliError> {
    let invalid = |reason| CliError::rejected(reason, "correct the file's schema metadata");
    let opened = File::open(file).map_err(|error| CliError::file(file, &error))?;
    let head = covey_files::read_parquet_metadata(&opened).map_err(|error| CliError::file(file, &error))?;
    let converter = Converter::new(head.schema()).map_err(invalid)?;
    let pairs = converter.options().value_pairs().iter();
    let pairs = pairs.filter_map(|(name, value)| match (name.split_once('.'), as_of) {
        (Some((option, column)), Some(as_of)) if column == as_of => {
            Some((format!("{option}.{EVENT_TIME}"), value))
        }
        (Some((_, EVENT_TIME)), Some(_)) => None,
        _ => Some((name.clone(), value)),
    });
    let mut numbers = types.clone();
    numbers.retain(|_, data_type| data_type.is_number());
    Ok((FormatOptions::parse(pairs).map_err(invalid)?, numbers))
}
