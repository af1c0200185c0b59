//! Waits until leadership or replicas have moved off a node.

use std::time::Duration;

use covey_cli_core::error::CliError;
use covey_cli_core::output::print_notice;
use covey_cli_core::waiting::{PollOutcome, wait_for};
use covey_client::Client;
use covey_proto::v1;
use covey_state::TimeSpan;
use tokio::time::Instant;

use super::{find, move_progress, status};

/// A leadership transfer to the node that began before the drain can still arrive within this time.
const TRANSFER_GRACE_PERIOD: Duration = Duration::from_secs(2);

/// What is moved off the node.
#[derive(Debug, Clone, Copy)]
pub(super) enum Evacuation {
    Leadership,
    Replicas,
}

impl Evacuation {
    const fn label(self) -> &'static str {
        match self {
            Self::Leadership => "leadership",
            Self::Replicas => "replicas",
        }
    }

    const fn count_on(self, node: &v1::Node) -> u64 {
        match self {
            Self::Leadership => node.leaders,
            Self::Replicas => node.replicas,
        }
    }

    /// Describes the remaining work; `None` when it is done. While groups move, one of them may still need this node, even
    /// though the plan gives it no replica.
    fn remaining(self, node: &v1::Node, status: &v1::ClusterStatus) -> Option<String> {
        match (self, node.leaders, node.replicas, status.groups_moving) {
            (Self::Leadership, 0, ..) | (Self::Replicas, _, 0, 0) => None,
            (Self::Leadership, leaders, ..) => Some(format!("it still leads {leaders} groups")),
            (Self::Replicas, _, 0, moving) => Some(format!("{moving} groups are moving")),
            (Self::Replicas, _, replicas, _) => Some(format!("{replicas} replicas are left")),
        }
    }
}

/// Waits until the node has held no leaderships or replicas for `TRANSFER_GRACE_PERIOD`.
pub(super) async fn wait_until_evacuated(
    client: &Client,
    node: &str,
    wait: TimeSpan,
    evacuation: Evacuation,
) -> Result<(), CliError> {
    if wait.micros() == 0 {
        return Ok(());
    }
    let label = evacuation.label();
    // The progress bar measures against the highest number so far, because a node may receive replicas before it gives them up.
    let mut peak = 0;
    let mut free_since = None;
    wait_for(
        &format!("moving {label} off node {node}"),
        wait.duration(),
        async || {
            let current = status(client).await?;
            let found = find(&current, node)?;
            let count = evacuation.count_on(found);
            peak = count.max(peak);
            let remaining = evacuation.remaining(found, &current);
            free_since = match remaining {
                None => free_since.or_else(|| Some(Instant::now())),
                Some(_) => None,
            };
            Ok(match remaining {
                None if free_since.is_some_and(|since| since.elapsed() >= TRANSFER_GRACE_PERIOD) => {
                    PollOutcome::Reached(())
                }
                None => PollOutcome::Pending(
                    "none left; a transfer to the node may still be in flight".to_owned(),
                ),
                Some(_) if count == 0 => move_progress(&current),
                Some(text) => PollOutcome::Partial {
                    done: peak - count,
                    total: peak,
                    text,
                },
            })
        },
    )
    .await?;
    print_notice(&format!("node {node} has given up its {label}"));
    Ok(())
}
