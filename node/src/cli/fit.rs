//! `covey fit`: trains a model with a library in a separate process, which the node can kill. Users do not run it, so it is
//! hidden.

use covey_cli_core::error::CliError;

/// `covey fit` has no options: it reads its task from standard input.
#[derive(Debug, clap::Args)]
pub(super) struct Fit {}

impl Fit {
    pub(super) fn run(self) -> Result<(), CliError> {
        covey_training::serve_fit()
            .map_err(|error| CliError::rejected(format!("cannot fit: {error}"), "see `covey train --help`"))
    }
}
