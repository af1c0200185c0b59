//! `covey reclaim`: returns the disk space of deleted data now.

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Listing, Output, print_json, print_notice};
use covey_client::with_long_timeout;
use covey_proto::v1;
use serde_json::json;

use crate::access::Access;

/// Options of `covey reclaim`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    covey reclaim --dry-run        show what would be deleted and freed\n  \
    covey reclaim\n\n\
    Deletes the values of dropped columns and aggregates that no service revision reads, so adding one\n\
    again starts empty. Then every node compacts its files and purges its Raft logs. A point-in-time\n\
    restore cannot reach the time between the last backup and that purge.")]
pub struct Reclaim {
    /// Show what would be deleted and freed, without doing it
    #[arg(long)]
    dry_run: bool,
    /// Keep the values of dropped columns and aggregates
    #[arg(long)]
    keep_dropped: bool,
}

impl Reclaim {
    pub(crate) async fn run(self, access: &Access) -> Result<(), CliError> {
        let client = access.connect().await?;
        let Self {
            dry_run,
            keep_dropped,
        } = self;
        // Without a quorum, this fails within --timeout.
        super::node::status(&client).await?;
        let request = with_long_timeout(v1::ReclaimRequest {
            dry_run,
            keep_dropped,
        });
        let reply = client.cluster().reclaim(request).await?.into_inner();
        let mut nodes = Listing::new(&["node", "bytes", "problem"]);
        for node in &reply.nodes {
            nodes.row([
                node.node.clone().into(),
                node.bytes.into(),
                node.problem.clone().into(),
            ]);
        }
        if access.output == Output::Json {
            let dropped = reply
                .dropped
                .iter()
                .map(|it| json!({"view": it.view, "features": it.features}));
            print_json(
                &json!({"dry_run": dry_run, "dropped": Vec::from_iter(dropped), "nodes": nodes.json()}),
            );
        } else {
            nodes.print(access.output);
            let verb = if dry_run { "would delete" } else { "deleted" };
            for dropped in &reply.dropped {
                print_notice(&format!(
                    "{verb} the dropped features of view `{}`: {}",
                    dropped.view,
                    dropped.features.join(", ")
                ));
            }
        }
        match reply.nodes.iter().find(|node| !node.problem.is_empty()) {
            Some(node) if !dry_run => Err(CliError::unavailable(
                format!("node {} has not finished: {}", node.node, node.problem),
                "fix that and repeat the command",
            )),
            _ => Ok(()),
        }
    }
}
