//! `covey version`: the version of this binary.

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Card, Output, print_line};

/// Options of `covey version`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  covey version\n  covey version --output json")]
pub struct Version {}

impl Version {
    #[allow(clippy::unnecessary_wraps)] // All subcommands return the same type.
    pub(crate) fn run(self, output: Output) -> Result<(), CliError> {
        let version = env!("CARGO_PKG_VERSION");
        match output {
            Output::Table => print_line(&format!("covey {version}")),
            Output::Json => Card::default().with("version", version).print(output),
        }
        Ok(())
    }
}
