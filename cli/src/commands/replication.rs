//! `covey replication-factor`: changes how many voters each group has, and waits until they have them.

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Card, print_notice};
use covey_cli_core::waiting::{PollOutcome, wait_for};
use covey_proto::v1;
use covey_state::TimeSpan;

use crate::access::Access;

/// Options of `covey replication-factor`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    covey replication-factor 5            tolerate two failures (requires at least five nodes)\n  \
    covey replication-factor 1 --force    prepare to scale down to one node\n\n\
    The cluster remains available during the change. `covey status` shows the current factor.")]
pub struct Factor {
    /// New replication factor: 1, 3, 5 or 7
    factor: u32,
    /// Allow a replication factor of 1, at which losing any node loses data
    #[arg(long)]
    force: bool,
    /// How long to wait for every group to reach the new factor. Use 0s to return immediately
    #[arg(long, default_value = "10m", value_name = "LENGTH")]
    wait: TimeSpan,
}

impl Factor {
    pub(crate) async fn run(self, access: &Access) -> Result<(), CliError> {
        let client = access.connect().await?;
        let request = v1::SetReplicationFactorRequest {
            replication_factor: self.factor,
            force: self.force,
        };
        let reply = client
            .cluster()
            .set_replication_factor(request)
            .await?
            .into_inner();
        Card::default()
            .with("replication factor", self.factor)
            .with("previous", reply.previous)
            .print(access.output);
        if self.wait.micros() == 0 {
            return Ok(());
        }
        wait_for(
            "waiting for the new replication factor",
            self.wait.duration(),
            async || {
                let status = client
                    .cluster()
                    .get_status(v1::GetStatusRequest {})
                    .await?
                    .into_inner();
                // Also check the voter count, because no group is moving until the new placement is computed.
                let voters: u64 = status.nodes.iter().map(|node| node.replicas).sum();
                Ok(if voters == reply.voters && status.groups_moving == 0 {
                    PollOutcome::Reached(())
                } else {
                    PollOutcome::Pending(format!("{voters} voters, target {}", reply.voters))
                })
            },
        )
        .await?;
        print_notice("every group has reached its desired placement");
        Ok(())
    }
}
