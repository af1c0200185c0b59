//! Rebuilds a node whose stores are too corrupt to open: it restarts with empty stores, which its peers repopulate.
//!
//! Because of the corruption, the node cannot know in which groups it has acknowledged entries. So no group is opened, and none may
//! rely on this node's vote or entries any more:
//!
//! 1. A host without any group asks the leader of every group to remove this node. A leader does so when a majority of the voters
//!    is intact without it, and commits a membership without it. Until all have done so, the corrupt stores are untouched.
//! 2. A marker file records that all have done so. No leader can admit this node in the meantime, because it serves no port.
//! 3. The stores are removed, and then the marker.
//!
//! The node then starts empty: its groups find it missing and admit it on probation, as after any repair. After a crash before
//! step 2, the next start begins again; after a later crash, it resumes at step 3.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use covey_cluster::membership::try_each_candidate;
use covey_cluster::{Host, HostConfig, PlanMachine, Stores};
use covey_membership::request_dismissal;
use covey_proto::retry::RetryPolicy;
use covey_proto::v1;
use covey_proto::v1::cluster_client::ClusterClient;
use covey_runtime::config::Config;
use covey_runtime::error::chain;
use covey_runtime::identity::Identity;
use covey_runtime::peers::{Peers, dial};
use covey_state::{GroupId, NodeId};
use covey_storage::{RaftDb, RaftDbConfig, StateDb, StateDbConfig};
use tokio::time::{Instant, sleep, timeout};

/// The marker file of step 2.
const REMOVED_MARKER: &str = "let-go";
/// Where the host without groups keeps its empty stores.
const SCRATCH_DIR: &str = "aside";
/// How often a failed removal request is retried.
const RETRY: RetryPolicy = RetryPolicy::constant(Duration::from_secs(1));
/// How long a group may take to remove this node.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for fetching the list of groups from a node.
const STATUS_TIMEOUT: Duration = Duration::from_secs(3);

/// Whether stores could not be opened because of corruption.
pub(super) fn is_corruption(failure: &anyhow::Error) -> bool {
    let mut causes = failure.chain();
    causes.any(|cause| {
        let storage = cause.downcast_ref::<covey_storage::Error>();
        storage.is_some_and(covey_storage::Error::is_corruption)
    })
}

/// Runs steps 1 to 3. Waits as long as the groups need, and logs the reason for each delay.
pub(super) async fn leave_and_erase(config: &Config, identity: &Identity) -> anyhow::Result<()> {
    let scratch = config.store_path(SCRATCH_DIR);
    remove(&scratch)?;
    let host = start_empty_host(config, &scratch, identity).await?;
    let groups = wait_for_groups(config, identity).await;
    let peers = Peers::new(host.clone());
    // A group that is split off in the meantime is left later, like any group that has no replica here.
    for group in &groups {
        leave_group(&peers, identity, GroupId::new(*group)).await;
    }
    host.shutdown().await;
    let marker = config.store_path(REMOVED_MARKER);
    let created = fs::File::create(&marker).and_then(|file| file.sync_all());
    created.with_context(|| format!("cannot write `{}`", marker.display()))?;
    sync(&config.data_dir)?;
    tracing::warn!(
        groups = groups.len(),
        "all groups have removed this node; restarting with empty stores"
    );
    finish(config)
}

/// Runs step 3, if step 2 was reached.
pub(super) fn finish(config: &Config) -> anyhow::Result<()> {
    let marker = config.store_path(REMOVED_MARKER);
    if !marker.exists() {
        return Ok(());
    }
    for part in [SCRATCH_DIR, "state", "snapshots"] {
        remove(&config.store_path(part))?;
    }
    RaftDb::remove(&config.store_path("raft"))?;
    sync(&config.data_dir)?;
    fs::remove_file(&marker).with_context(|| format!("cannot remove `{}`", marker.display()))?;
    sync(&config.data_dir)
}

/// A host without groups, for calls to the other nodes.
async fn start_empty_host(config: &Config, scratch: &Path, identity: &Identity) -> anyhow::Result<Host> {
    let local = covey_cluster::Identity {
        cluster: identity.cluster_id,
        node: identity.node_id,
        incarnation: identity.incarnation,
    };
    let stores = Stores {
        raftdb: RaftDb::open(&scratch.join("raft"), RaftDbConfig::default())?,
        statedb: StateDb::open(&scratch.join("state"), StateDbConfig::default())?,
        snapshot_dir: scratch.join("snapshots"),
    };
    let settings = HostConfig {
        tls: config.tls.clone(),
        ..HostConfig::default()
    };
    let machine = Arc::new(PlanMachine::new(covey_plan::plan));
    let host = Host::start(settings, local, stores, machine)
        .await
        .context("cannot contact the other nodes")?;
    for seed in &identity.seeds {
        host.upsert_peer(seed.clone())?;
    }
    Ok(host)
}

/// The groups of the cluster, including the control group, according to the first node that responds.
async fn wait_for_groups(config: &Config, identity: &Identity) -> Vec<u64> {
    let mut last_reason = None;
    let mut backoff = RETRY.backoff();
    loop {
        for seed in &identity.seeds {
            match timeout(STATUS_TIMEOUT, fetch_groups(config, &seed.peer_addr)).await {
                Ok(Ok(groups)) => return groups,
                Ok(Err(error)) => log_wait_reason(&mut last_reason, &format!("{}: {error:#}", seed.node)),
                Err(_) => log_wait_reason(&mut last_reason, &format!("{} did not respond", seed.node)),
            }
        }
        // sleep: no event signals that a node is available.
        sleep(backoff.next_delay()).await;
    }
}

/// Uses the peer port, where a node needs no token.
async fn fetch_groups(config: &Config, address: &str) -> anyhow::Result<Vec<u64>> {
    let channel = dial(address, config.tls.as_ref()).await?;
    let status = ClusterClient::new(channel)
        .get_status(v1::GetStatusRequest {})
        .await?;
    let status = status.into_inner();
    Ok(if status.group_ids.is_empty() {
        // Earlier releases report only the number.
        (0..=status.groups).collect()
    } else {
        status.group_ids
    })
}

/// Returns when a group has removed this node.
async fn leave_group(peers: &Peers, identity: &Identity, group: GroupId) {
    let mut last_reason = None;
    let mut backoff = RETRY.backoff();
    loop {
        let candidates: Vec<NodeId> = identity.seeds.iter().map(|seed| seed.node).collect();
        let removal = try_each_candidate(group, candidates, |leader| {
            request_dismissal(
                peers,
                leader,
                group,
                identity.node_id,
                Instant::now() + REMOVAL_TIMEOUT,
            )
        });
        let Err(obstacle) = removal.await else { return };
        log_wait_reason(&mut last_reason, &format!("{group}: {}", chain(&obstacle)));
        // sleep: no event signals that the group can remove this node.
        sleep(backoff.next_delay()).await;
    }
}

/// Logs why the node has to wait, once for each reason.
fn log_wait_reason(last_reason: &mut Option<String>, reason: &str) {
    if last_reason.as_deref() != Some(reason) {
        tracing::warn!(reason, "this node cannot be rebuilt yet");
        *last_reason = Some(reason.to_owned());
    }
}

fn remove(path: &Path) -> anyhow::Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(error).with_context(|| format!("cannot remove `{}`", path.display()))
        }
        _ => Ok(()),
    }
}

fn sync(directory: &Path) -> anyhow::Result<()> {
    let synced = fs::File::open(directory).and_then(|directory| directory.sync_all());
    synced.with_context(|| format!("cannot sync `{}`", directory.display()))
}

#[cfg(test)]
mod tests {
    use covey_runtime::config::Options;

    use super::*;

    fn config(directory: &Path) -> Config {
        let options = Options {
            data_dir: Some(directory.to_owned()),
            ..Options::default()
        };
        Config::resolve(options).unwrap()
    }

    #[test]
    fn stores_and_rewrite_leftovers_are_removed_only_after_leaving_all_groups() {
        let directory = tempfile::tempdir().unwrap();
        let config = config(directory.path());
        let parts = ["state", "snapshots", "raft", "raft.new", "aside"];
        for part in parts {
            fs::create_dir_all(config.store_path(part)).unwrap();
        }
        fs::write(config.store_path("raft.rewrite"), "").unwrap();
        finish(&config).unwrap();
        assert!(parts.iter().all(|part| config.store_path(part).exists()));
        fs::write(config.store_path(REMOVED_MARKER), "").unwrap();
        finish(&config).unwrap();
        let remaining: Vec<_> = fs::read_dir(directory.path()).unwrap().collect();
        assert!(remaining.is_empty(), "{remaining:?}");
    }

    #[test]
    fn only_corruption_triggers_a_rebuild() {
        let corrupt = covey_storage::Error::Corrupt {
            location: covey_storage::DataLocation::Database { path: "raft".into() },
            reason: "a checksum does not fit".to_owned(),
        };
        assert!(is_corruption(
            &anyhow::Error::new(corrupt).context("cannot open the stores")
        ));
        let other = covey_storage::Error::Injected("somewhere");
        assert!(!is_corruption(
            &anyhow::Error::new(other).context("cannot open the stores")
        ));
    }
}
