//! `covey predictions`: exports the logged predictions of a deployment.

use std::fs::Permissions;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use covey_cli_core::error::CliError;
use covey_cli_core::output::Card;
use covey_cli_core::progress;
use covey_proto::v1;
use covey_state::Timestamp;

use crate::access::Access;
use crate::cell;

/// Subcommands of `covey predictions`.
#[derive(Debug, clap::Subcommand)]
pub enum Predictions {
    /// Export logged predictions and their labels to a Parquet file
    #[command(after_help = "Examples:\n  \
        covey predictions export flight-delay --file served.parquet\n  \
        covey predictions export flight-delay --from 2013-04-01 --until 2013-05-01 --file april.parquet\n\n\
        Writes one row for each prediction that has an ID, with the ID, event time, model, version,\n\
        prediction, label, request and feature values, and whether the label was reported, corrected or\n\
        the default. Predictions can be exported a few seconds after they are served.")]
    Export {
        /// Name of the deployment
        deployment: String,
        /// Output file
        #[arg(long, value_name = "FILE")]
        file: PathBuf,
        /// Only include predictions with an event time at or after this time
        #[arg(long, value_name = "TIME", value_parser = cell::parse_timestamp)]
        from: Option<Timestamp>,
        /// Only include predictions with an event time before this time
        #[arg(long, value_name = "TIME", value_parser = cell::parse_timestamp)]
        until: Option<Timestamp>,
    },
}

impl Predictions {
    pub(crate) async fn run(self, access: &Access) -> Result<(), CliError> {
        let Self::Export {
            deployment,
            file,
            from,
            until,
        } = self;
        let client = access.connect().await?;
        let request = v1::ExportPredictionsRequest {
            deployment,
            from_micros: from.map(Timestamp::micros),
            until_micros: until.map(Timestamp::micros),
        };
        let chunks = client.monitoring().export_predictions(request).await?;
        let rows = write(chunks.into_inner(), &file).await?;
        Card::default()
            .with("rows", rows)
            .with("file", file.display().to_string())
            .print(access.output);
        Ok(())
    }
}

/// Writes the parts to a temporary file next to `to`, and renames it when it is complete. Returns the number of rows.
async fn write(mut chunks: tonic::Streaming<v1::ExportPredictionsReply>, to: &Path) -> Result<u64, CliError> {
    let write_error = |error: std::io::Error| CliError::file(to, &error);
    let directory = to
        .parent()
        .filter(|directory| !directory.as_os_str().is_empty())
        .unwrap_or(Path::new("."));
    // Temporary files are private to their owner; a file that the user asked for gets the usual permissions.
    let mut file = tempfile::Builder::new()
        .permissions(Permissions::from_mode(0o666))
        .tempfile_in(directory)
        .map_err(write_error)?;
    let bar = progress::counter("predictions");
    let mut rows = 0;
    while let Some(chunk) = chunks.message().await? {
        file.write_all(&chunk.data).map_err(write_error)?;
        rows = chunk.rows;
        bar.set_position(rows);
    }
    bar.finish_and_clear();
    file.persist(to).map_err(|error| write_error(error.error))?;
    Ok(rows)
}
