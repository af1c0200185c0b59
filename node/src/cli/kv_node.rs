//! `covey kv-node`: a node of the consensus benchmark. Users do not run it, so it is hidden.

use covey_bench::kv_node::{self, KvNodeOptions};
use covey_cli_core::error::CliError;

/// Options of `covey kv-node`.
#[derive(Debug, clap::Args)]
pub(super) struct KvNode {
    #[command(flatten)]
    options: KvNodeOptions,
}

impl KvNode {
    pub(super) async fn run(self) -> Result<(), CliError> {
        kv_node::run(self.options)
            .await
            .map_err(|error| CliError::rejected(format!("{error:#}"), "see `covey bench --help`"))
    }
}
