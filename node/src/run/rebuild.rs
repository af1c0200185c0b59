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
use covey_cluster::membership::ask_each;
use covey_cluster::{Host, HostConfig, PlanMachine, Stores};
use covey_membership::ask_dismissal;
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
const LET_GO: &str = "let-go";
/// Where the host without groups keeps its empty stores.
const ASIDE: &str = "aside";
/// How often a failed removal request is retried.
const ASK_EVERY: Duration = Duration::from_secs(1);
/// How long a group may take to remove this node.
const DISMISS_LIMIT: Duration = Duration::from_secs(10);
/// The timeout for fetching the number of groups from a node.
const ANSWER_LIMIT: Duration = Duration::from_secs(3);

/// Whether stores could not be opened because of corruption.
pub(super) fn is_damage(failure: &anyhow::Error) -> bool {
    let mut causes = failure.chain();
    causes.any(|cause| {
        let storage = cause.downcast_ref::<covey_storage::Error>();
        storage.is_some_and(covey_storage::Error::is_corruption)
    })
}

/// Runs steps 1 to 3. Waits as long as the groups need, and logs the reason for each delay.
pub(super) async fn begin_anew(config: &Config, identity: &Identity) -> anyhow::Result<()> {
    let aside = config.store_path(ASIDE);
    remove(&aside)?;
    let host = without_groups(config, &aside, identity).await?;
    let groups = groups_of_cluster(config, identity).await;
    let peers = Peers::new(host.clone());
    for group in (0..groups).map(GroupId::new) {
        be_let_go(&peers, identity, group).await;
    }
    host.shutdown().await;
    let mark = config.store_path(LET_GO);
    let made = fs::File::create(&mark).and_then(|file| file.sync_all());
    made.with_context(|| format!("cannot write `{}`", mark.display()))?;
    sync(&config.data_dir)?;
    tracing::warn!(
        groups,
        "all groups have removed this node; restarting with empty stores"
    );
    finish(config)
}

/// Runs step 3, if step 2 was reached.
pub(super) fn finish(config: &Config) -> anyhow::Result<()> {
    let mark = config.store_path(LET_GO);
    if !mark.exists() {
        return Ok(());
    }
    for part in [ASIDE, "state", "snapshots"] {
        remove(&config.store_path(part))?;
    }
    RaftDb::remove(&config.store_path("raft"))?;
    sync(&config.data_dir)?;
    fs::remove_file(&mark).with_context(|| format!("cannot remove `{}`", mark.display()))?;
    sync(&config.data_dir)
}

/// A host without groups, for calls to the other nodes.
async fn without_groups(config: &Config, aside: &Path, identity: &Identity) -> anyhow::Result<Host> {
    let own = covey_cluster::Identity {
        cluster: identity.cluster_id,
        node: identity.node_id,
        incarnation: identity.incarnation,
    };
    let stores = Stores {
        raftdb: RaftDb::open(&aside.join("raft"), RaftDbConfig::default())?,
        statedb: StateDb::open(&aside.join("state"), StateDbConfig::default())?,
        snapshot_dir: aside.join("snapshots"),
    };
    let settings = HostConfig {
        tls: config.tls.clone(),
        ..HostConfig::default()
    };
    let host = Host::start(settings, own, stores, Arc::new(PlanMachine))
        .await
        .context("cannot contact the other nodes")?;
    for seed in &identity.seeds {
        host.knows(seed.clone())?;
    }
    Ok(host)
}

/// The number of groups in the cluster, including the control group, according to the first node that responds.
async fn groups_of_cluster(config: &Config, identity: &Identity) -> u64 {
    let mut told = None;
    loop {
        for seed in &identity.seeds {
            match timeout(ANSWER_LIMIT, ask_groups(config, &seed.peer_addr)).await {
                Ok(Ok(groups)) => return groups,
                Ok(Err(error)) => tell(&mut told, &format!("{}: {error:#}", seed.node)),
                Err(_) => tell(&mut told, &format!("{} did not respond", seed.node)),
            }
        }
        // sleep: no event signals that a node is available.
        sleep(ASK_EVERY).await;
    }
}

/// Uses the peer port, where a node needs no token.
async fn ask_groups(config: &Config, address: &str) -> anyhow::Result<u64> {
    let channel = dial(address, config.tls.as_ref()).await?;
    let status = ClusterClient::new(channel)
        .get_status(v1::GetStatusRequest {})
        .await?;
    Ok(status.into_inner().groups + 1)
}

/// Returns when a group has removed this node.
async fn be_let_go(peers: &Peers, identity: &Identity, group: GroupId) {
    let mut told = None;
    loop {
        let candidates: Vec<NodeId> = identity.seeds.iter().map(|seed| seed.node).collect();
        let asked = ask_each(group, candidates, |leader| {
            ask_dismissal(
                peers,
                leader,
                (group, identity.node_id),
                Instant::now() + DISMISS_LIMIT,
            )
        });
        let Err(obstacle) = asked.await else { return };
        tell(&mut told, &format!("{group}: {}", chain(&obstacle)));
        // sleep: no event signals that the group can remove this node.
        sleep(ASK_EVERY).await;
    }
}

/// Logs why the node has to wait, once for each reason.
fn tell(told: &mut Option<String>, reason: &str) {
    if told.as_deref() != Some(reason) {
        tracing::warn!(reason, "this node cannot be rebuilt yet");
        *told = Some(reason.to_owned());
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
    fn stores_are_removed_only_after_all_groups_have_let_the_node_go_and_then_with_what_a_rewrite_has_left() {
        let directory = tempfile::tempdir().unwrap();
        let config = config(directory.path());
        let parts = ["state", "snapshots", "raft", "raft.new", "aside"];
        for part in parts {
            fs::create_dir_all(config.store_path(part)).unwrap();
        }
        fs::write(config.store_path("raft.rewrite"), "").unwrap();
        finish(&config).unwrap();
        assert!(parts.iter().all(|part| config.store_path(part).exists()));
        fs::write(config.store_path(LET_GO), "").unwrap();
        finish(&config).unwrap();
        let left: Vec<_> = fs::read_dir(directory.path()).unwrap().collect();
        assert!(left.is_empty(), "{left:?}");
    }

    #[test]
    fn only_damage_is_a_reason_to_begin_anew() {
        let damaged = covey_storage::Error::Corrupt {
            place: covey_storage::Place::Database { path: "raft".into() },
            reason: "a checksum does not fit".to_owned(),
        };
        assert!(is_damage(
            &anyhow::Error::new(damaged).context("cannot open the stores")
        ));
        let other = covey_storage::Error::Injected("somewhere");
        assert!(!is_damage(
            &anyhow::Error::new(other).context("cannot open the stores")
        ));
    }
}
