//! Bootstraps a cluster: the first node is the only voter of every group, and records the cluster in group 0.
//!
//! Every step is idempotent, so the next start completes a bootstrap that a crash interrupted.

use anyhow::Context as _;
use covey_cluster::{Host, Peer};
use covey_membership::node_spec;
use covey_runtime::caller::Caller;
use covey_runtime::config::Config;
use covey_runtime::error::Failure;
use covey_runtime::group_client::GroupClient;
use covey_runtime::identity::{BootstrapSettings, DataDir, Identity};
use covey_state::{Command, GroupId, Rejection, RequestId};
use tokio::time::{Duration, Instant};

/// How long the first election and the first entry may take.
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(60);

/// Gives the node its own replica of every group, with itself as the only voter.
pub(super) async fn create_groups(host: &Host, config: &Config, identity: &Identity) -> anyhow::Result<()> {
    let spec = node_spec(config);
    let local = Peer {
        node: identity.node_id,
        peer_addr: spec.peer_addr,
        api_addr: spec.api_addr,
    };
    for group in (0..=identity.groups).map(GroupId::new) {
        let created = host.bootstrap_group(group, vec![local.clone()]).await;
        created.with_context(|| format!("cannot create group {group}"))?;
    }
    Ok(())
}

/// Records the cluster in group 0, then clears the bootstrap settings from the identity.
pub(super) async fn record_cluster(
    groups: &GroupClient,
    config: &Config,
    data: &DataDir,
    identity: Identity,
) -> anyhow::Result<()> {
    let Some(BootstrapSettings {
        name,
        replication_factor,
    }) = identity.founding.clone()
    else {
        return Ok(());
    };
    let id = identity.cluster_id.as_u128();
    let first = node_spec(config);
    let command = Command::InitCluster {
        id,
        name,
        groups: identity.groups,
        replication_factor,
        first,
    };
    let caller = Caller::new(id, "founding", Instant::now() + BOOTSTRAP_TIMEOUT);
    match groups
        .propose(&caller, GroupId::CONTROL, RequestId::Unique(id, 0), command)
        .await
    {
        Ok(_) | Err(Failure::Rejected(Rejection::Exists { .. })) => {}
        Err(failure) => return Err(failure).context("cannot create the cluster"),
    }
    data.store(&Identity {
        founding: None,
        ..identity
    })
}
