//! `covey init`: creates a cluster by writing the identity of its first node.

use std::path::PathBuf;

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Card, Output, print_notice};

use crate::run::{self, NewCluster};

/// Options of `covey init`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    covey init --data-dir n1\n  \
    covey init --data-dir /var/lib/covey --name fraud --groups 32 --replication-factor 3")]
pub(super) struct Init {
    /// Directory for the node's persistent data
    #[arg(
        long,
        env = "COVEY_DATA_DIR",
        default_value = "covey-data",
        value_name = "DIR"
    )]
    data_dir: PathBuf,
    /// Name of the cluster
    #[arg(long, default_value = "covey")]
    name: String,
    /// Number of Raft groups to partition the data across. Must be a power of two. `covey namespace split` adds more later
    #[arg(long, default_value_t = NewCluster::GROUPS, value_name = "NUMBER")]
    groups: u64,
    /// Number of replicas per Raft group once enough nodes have joined. Must be odd
    #[arg(long, default_value_t = NewCluster::REPLICATION_FACTOR, value_name = "NUMBER")]
    replication_factor: u32,
}

impl Init {
    pub(super) fn run(self, output: Output) -> Result<(), CliError> {
        let data_dir = self.data_dir.display().to_string();
        let new = NewCluster {
            name: self.name,
            groups: self.groups,
            replication_factor: self.replication_factor,
        };
        let identity = run::init(&self.data_dir, new).map_err(|error| {
            CliError::rejected(
                format!("{error:#}"),
                "run the existing node with `covey start`, or choose another --data-dir",
            )
        })?;
        Card::default()
            .with("cluster", identity.cluster_id.to_string())
            .with("node", identity.node_id.to_string())
            .with("groups", identity.groups)
            .with("data dir", data_dir.clone())
            .print(output);
        print_notice(&format!("next: covey start --data-dir {data_dir}"));
        Ok(())
    }
}
