//! `covey top`: live cluster activity, refreshed every second.

mod queues;
mod screen;
mod stats;
mod traffic;

use std::io::{IsTerminal, stdout};
use std::time::Duration;

use covey_cli_core::error::CliError;
use covey_cli_core::output::Output;
use covey_client::Client;
use covey_proto::v1;
use tokio::time::{Instant, MissedTickBehavior, interval};
use tonic::Status;

use self::screen::Screen;
use self::stats::IntervalStats;
use crate::access::Access;

/// How often the nodes are polled.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// Options of `covey top`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  covey top\n  covey top --output json")]
pub struct Top {}

/// A snapshot of the nodes' status and counters.
#[derive(Debug, Clone)]
struct Sample {
    at: Instant,
    status: v1::ClusterStatus,
    nodes: Vec<v1::NodeActivity>,
    replicas: Vec<v1::list_groups_reply::Replica>,
    deployments: Vec<v1::Deployment>,
}

impl Sample {
    async fn take(client: &Client) -> Result<Self, Status> {
        let mut cluster = client.cluster();
        let mut groups = client.cluster();
        let mut nodes = client.cluster();
        let mut serving = client.serving();
        let (status, replicas, activity, deployments) = tokio::try_join!(
            cluster.get_status(v1::GetStatusRequest {}),
            groups.list_groups(v1::ListGroupsRequest { all_nodes: true }),
            nodes.get_activity(v1::GetActivityRequest::default()),
            serving.list_deployments(v1::ListDeploymentsRequest::default()),
        )?;
        Ok(Self {
            at: Instant::now(),
            status: status.into_inner(),
            nodes: activity.into_inner().nodes,
            replicas: replicas.into_inner().replicas,
            deployments: deployments.into_inner().deployments,
        })
    }
}

impl Top {
    pub(crate) async fn run(self, access: &Access) -> Result<(), CliError> {
        let client = access.connect().await?;
        let mut last = Sample::take(&client).await?;
        let mut ticks = interval(REFRESH_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // The first tick completes immediately.
        ticks.tick().await;
        if access.output == Output::Json || !stdout().is_terminal() {
            ticks.tick().await;
            IntervalStats::between(&last, &Sample::take(&client).await?).print(access.output);
            return Ok(());
        }
        let mut screen = Screen::open();
        loop {
            let next = async {
                ticks.tick().await;
                Sample::take(&client).await
            };
            tokio::select! {
                () = screen.closed() => return Ok(()),
                sample = next => match sample {
                    Ok(now) => {
                        screen.show(&IntervalStats::between(&last, &now).text());
                        last = now;
                    }
                    Err(status) => screen.show(&format!("no response: {}", status.message())),
                },
            }
        }
    }
}
