//! `covey fit`: trains a model with a library in a separate process, which the node can kill. Users do not run it, so it is
//! hidden.

use crate::training;
use covey_cli::error::CliError;

/// `covey fit` has no options: it reads its task from standard input.
#[derive(Debug, clap::Args)]
pub(super) struct Fit {}

impl Fit {
    pub(super) fn run(self) -> Result<(), CliError> {
        training::serve_fit()
            .map_err(|error| CliError::refused(format!("cannot fit: {error}"), "see `covey train --help`"))
    }
}
