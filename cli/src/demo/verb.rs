//! Command-line options of `covey demo`.

use std::path::PathBuf;

use super::{DemoOptions, run};
use crate::error::CliError;

/// Options of `covey demo`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  covey demo\n  covey demo --keep --dir flights-demo")]
pub struct Demo {
    /// Keep the cluster running after the demo finishes
    #[arg(long)]
    keep: bool,
    /// Directory for node data and the report. Any previous demo in it is deleted
    #[arg(long, default_value = "covey-demo")]
    dir: PathBuf,
    /// Directory containing the definitions and the `data` and `models` subdirectories
    /// [default: examples/flights, or the bundled copy]
    #[arg(long, value_name = "DIR")]
    definitions: Option<PathBuf>,
}

impl Demo {
    pub(crate) async fn run(self) -> Result<(), CliError> {
        let options = DemoOptions {
            keep: self.keep,
            dir: self.dir,
            definitions: self.definitions,
        };
        run(options).await.map_err(|error| {
            CliError::refused(
                format!("{error:#}"),
                "fix the error and run the demo again; node logs are in its directory",
            )
        })
    }
}
