//! Waits until leadership or replicas have moved off a node.

use std::time::Duration;

use covey_cli_core::error::CliError;
use covey_cli_core::output::remark;
use covey_cli_core::waiting::{Look, wait_for};
use covey_client::Client;
use covey_proto::v1;
use covey_state::Length;
use tokio::time::Instant;

use super::{find, moving, status};

/// A leadership transfer to the node that began before the drain can still arrive within this time.
const ARRIVES_WITHIN: Duration = Duration::from_secs(2);

/// What is moved off the node.
#[derive(Debug, Clone, Copy)]
pub(super) enum GivesUp {
    Leadership,
    Replicas,
}

impl GivesUp {
    const fn what(self) -> &'static str {
        match self {
            Self::Leadership => "leadership",
            Self::Replicas => "replicas",
        }
    }

    const fn held(self, node: &v1::Node) -> u64 {
        match self {
            Self::Leadership => node.leaders,
            Self::Replicas => node.replicas,
        }
    }

    /// Describes the remaining work; `None` when it is done. While groups move, one of them may still need this node, even
    /// though the plan gives it no replica.
    fn left(self, node: &v1::Node, status: &v1::ClusterStatus) -> Option<String> {
        match (self, node.leaders, node.replicas, status.groups_moving) {
            (Self::Leadership, 0, ..) | (Self::Replicas, _, 0, 0) => None,
            (Self::Leadership, leaders, ..) => Some(format!("it still leads {leaders} groups")),
            (Self::Replicas, _, 0, moving) => Some(format!("{moving} groups are moving")),
            (Self::Replicas, _, replicas, _) => Some(format!("{replicas} replicas are left")),
        }
    }
}

/// Waits until the node has held no leaderships or replicas for `ARRIVES_WITHIN`.
pub(super) async fn wait_given_up(
    client: &Client,
    node: &str,
    wait: Length,
    gives_up: GivesUp,
) -> Result<(), CliError> {
    if wait.micros() == 0 {
        return Ok(());
    }
    let what = gives_up.what();
    // The progress bar measures against the highest number so far, because a node may receive replicas before it gives them up.
    let mut most = 0;
    let mut free_since = None;
    wait_for(
        &format!("moving {what} off node {node}"),
        wait.duration(),
        async || {
            let now = status(client).await?;
            let found = find(&now, node)?;
            let held = gives_up.held(found);
            most = held.max(most);
            let left = gives_up.left(found, &now);
            free_since = match left {
                None => free_since.or_else(|| Some(Instant::now())),
                Some(_) => None,
            };
            Ok(match left {
                None if free_since.is_some_and(|since| since.elapsed() >= ARRIVES_WITHIN) => {
                    Look::Reached(())
                }
                None => Look::NotYet("none left; a transfer to the node may still be in flight".to_owned()),
                Some(_) if held == 0 => moving(&now),
                Some(text) => Look::Part {
                    done: most - held,
                    total: most,
                    text,
                },
            })
        },
    )
    .await?;
    remark(&format!("node {node} has given up its {what}"));
    Ok(())
}
