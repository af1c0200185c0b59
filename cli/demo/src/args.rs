//! Command-line options of `covey demo`.

use std::path::PathBuf;

use covey_cli_core::error::CliError;
use futures::future::LocalBoxFuture;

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
    /// Replay only the evening flights of January to May, about a fifth, with the same steps and checks
    #[arg(long, conflicts_with = "full")]
    sample: bool,
    /// Directory for node data and the report. Any previous demo in it is deleted
    #[arg(long, default_value = "covey-demo")]
    dir: PathBuf,
    /// Directory containing the definitions and the `data` and `models` subdirectories
    /// [default: examples/flights, or the bundled copy]
    #[arg(long, value_name = "DIR")]
    definitions: Option<PathBuf>,
}

impl Demo {
    /// Runs the demo. The future is boxed so that its code is compiled in this crate, not in the caller's.
    pub fn run(self) -> LocalBoxFuture<'static, Result<(), CliError>> {
        let options = DemoOptions {
            keep: self.keep,
            full: self.full,
            sample: self.sample,
            dir: self.dir,
            definitions: self.definitions,
        };
        Box::pin(async move {
            run(options).await.map_err(|error| {
                CliError::rejected(
                    format!("{error:#}"),
                    "fix the error and run the demo again; node logs are in its directory",
                )
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use clap::error::ErrorKind;
    use clap::{Args, Command};

    use super::*;

    #[test]
    fn sample_is_off_by_default_and_conflicts_with_full() {
        let parse = |args: &[&str]| Demo::augment_args(Command::new("demo")).try_get_matches_from(args);
        assert!(!parse(&["demo"]).unwrap().get_flag("sample"));
        assert!(parse(&["demo", "--sample"]).unwrap().get_flag("sample"));
        let error = parse(&["demo", "--sample", "--full"]).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::ArgumentConflict);
    }
}
