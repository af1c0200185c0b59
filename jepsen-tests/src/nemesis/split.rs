//! Splits every data group in two, while the faults of the other lanes continue.

use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use covey_proto::v1;
use covey_proto::v1::cluster_client::ClusterClient;
use tokio::time::Instant;

use super::{Effect, GuaranteeViolation};
use crate::fleet::Fleet;
use crate::waiting::{retry_request, until};

/// Time limit for the command to be accepted, and then for the splits to complete, despite other faults.
const SPLIT_TIMEOUT: Duration = Duration::from_secs(300);

/// Doubles the number of data groups, unless it has reached its limit. A split that does not complete fails the run.
pub(super) async fn double(fleet: &Fleet) -> Result<Effect> {
    let before = fleet.groups();
    let started = Instant::now();
    let groups = before * 2;
    if groups > fleet.config().groups_max {
        return Ok(Effect {
            nodes: Vec::new(),
            description: "nothing".to_owned(),
            evidence: format!("skipped: there are {before} data groups already"),
            took_effect: false,
        });
    }
    request_split(fleet, groups).await.context(GuaranteeViolation)?;
    let condition = format!("there are {groups} data groups");
    until(&condition, SPLIT_TIMEOUT, async || {
        fleet.status().await.filter(|status| status.groups >= groups)
    })
    .await
    .context(GuaranteeViolation)?;
    fleet.set_groups(groups);
    Ok(Effect {
        nodes: Vec::new(),
        description: format!("each of {before} data groups is split"),
        evidence: format!("there were {groups} after {} ms", started.elapsed().as_millis()),
        took_effect: true,
    })
}

/// Retries the command, which is idempotent, until a node accepts it.
async fn request_split(fleet: &Fleet, groups: u64) -> Result<v1::SplitNamespaceReply> {
    retry_request("the split is accepted", SPLIT_TIMEOUT, async || {
        let mut errors = Vec::new();
        for number in 1..=fleet.size() {
            let request = v1::SplitNamespaceRequest {
                name: "default".to_owned(),
                groups,
            };
            let mut client = ClusterClient::new(fleet.channel(number)?);
            match client.split_namespace(request).await {
                Ok(response) => return Ok(response),
                Err(status) => errors.push(format!("node {number}: {}", status.message())),
            }
        }
        Err(anyhow!(errors.join("; ")))
    })
    .await
}
