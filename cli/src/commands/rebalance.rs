//! `covey rebalance`: computes a new placement of the groups, and prints which replicas move and why.

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Listing, print_notice};
use covey_proto::v1;
use covey_state::TimeSpan;

use super::node::wait_for_moves;
use crate::access::Access;

/// Options of `covey rebalance`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    covey rebalance --dry-run      show the planned moves and their reasons\n  \
    covey rebalance                perform the moves\n\n\
    The cluster rebalances automatically. A manual rebalance clears the pins set by `covey group move`\n\
    and `covey group transfer-leader`, and uses the current load and data sizes even if they have\n\
    changed only slightly.")]
pub struct Rebalance {
    /// Show the planned moves without performing them
    #[arg(long)]
    dry_run: bool,
    /// How long to wait for the moves. Use 0s to return immediately
    #[arg(long, default_value = "10m", value_name = "LENGTH")]
    wait: TimeSpan,
}

impl Rebalance {
    pub(crate) async fn run(self, access: &Access) -> Result<(), CliError> {
        let client = access.connect().await?;
        let request = v1::RebalanceRequest {
            dry_run: self.dry_run,
        };
        let reply = client.cluster().rebalance(request).await?.into_inner();
        let mut listing = Listing::new(&["group", "what", "from", "to", "why"]);
        for each in &reply.moves {
            listing.row([
                each.group.into(),
                each.what.clone().into(),
                each.from.clone().into(),
                each.to.clone().into(),
                each.why.clone().into(),
            ]);
        }
        listing.print(access.output);
        match (self.dry_run, reply.moves.len()) {
            (_, 0) => print_notice("nothing to move"),
            (true, _) => print_notice("this was a dry run; omit --dry-run to perform the moves"),
            (false, _) => wait_for_moves(&client, "moving", self.wait).await?,
        }
        Ok(())
    }
}
