//! Command-line options of `covey demo`.

use std::path::PathBuf;

use covey_cli_core::error::CliError;

use super::{DemoOptions, run};

/// Options of `covey demo`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  covey demo\n  covey demo --keep --dir flights-demo")]
pub struct Demo {
    /// Keep the cluster running after the demo finishes
    #[arg(long)]
    keep: bool,
    /// Replay all of 2013 instead of January to May
    #[arg(long)]
    full: bool,
    /// Directory for node data and the report. Any previous demo in it is deleted
    #[arg(long, default_value = "covey-demo")]
    dir: PathBuf,
    /// Directory containing the definitions and the `data` and `models` subdirectories
    /// [default: examples/flights, or the bundled copy]
    #[arg(long, value_name = "DIR")]
    definitions: Option<PathBuf>,
}

impl Demo {
    /// Runs the demo.
    pub async fn run(self) -> Result<(), CliError> {
        let options = DemoOptions {
            keep: self.keep,
            full: self.full,
            dir: self.dir,
            definitions: self.definitions,
        };
        run(options).await.map_err(|error| {
            CliError::rejected(
                format!("{error:#}"),
                "fix the error and run the demo again; node logs are in its directory",
            )
        })
    }
}
