//! `covey run-external`: supervises an external model's process for the node. Users do not run it, so it is hidden.

use covey_cli_core::error::CliError;
use covey_cli_core::output::print_notice;
use covey_registry::external;

/// Options of `covey run-external`.
#[derive(Debug, clap::Args)]
pub(super) struct RunExternal {
    /// Memory limit for the process, in bytes
    #[arg(long)]
    memory: u64,
    /// Number of CPUs that the job may use
    #[arg(long)]
    processors: Option<usize>,
    /// Name of the container that the command starts
    #[arg(long)]
    container: Option<String>,
    /// Command to run, with its arguments
    #[arg(last = true, required = true)]
    command: Vec<String>,
}

impl RunExternal {
    /// Runs the command, and reports its own exit or its launch error on standard error, which the node reads.
    pub(super) async fn run(self) -> Result<(), CliError> {
        let result = external::guard(
            self.memory,
            self.processors,
            self.container.as_deref(),
            &self.command,
        )
        .await;
        if let Some(outcome) = result.unwrap_or_else(|error| Some(error.to_string())) {
            print_notice(&outcome);
        }
        Ok(())
    }
}
