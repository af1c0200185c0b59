//! The cluster under test: processes of the binary, each with a separate data directory, address and log.
//!
//! Invariant: dropping the fleet kills every process and removes every network that was created for it.

pub(crate) mod bit_rot;
mod clocks;
mod delay;
mod disk;
mod network;
mod process;
mod system;
mod volatile;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use covey_proto::v1;
use covey_proto::v1::cluster_client::ClusterClient;
use tokio::sync::{Mutex, MutexGuard};
use tonic::transport::{Channel, Endpoint};

pub(crate) use clocks::{Clocks, DAY, DAYS_MAX};
pub(crate) use disk::Disk;
pub use disk::DiskKind;
pub use network::NetworkKind;
pub(crate) use network::{DropRule, LinkDelay, Network, can_delay, can_partition};
pub(crate) use process::Process;

use crate::bug::PlantedBug;
use crate::waiting::until;

/// Maximum nodes in a fleet, including those that join later.
pub const NODES_MAX: usize = 9;
/// The timeout of a request to a node.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// Time limit for a started node to respond.
const START_TIMEOUT: Duration = Duration::from_secs(90);
/// Time limit for the cluster to settle.
pub(crate) const SETTLE_TIMEOUT: Duration = Duration::from_secs(180);

#[derive(Debug, Clone)]
pub struct FleetConfig {
    /// The binary under test.
    pub covey: PathBuf,
    /// The directory for data and logs.
    pub directory: PathBuf,
    /// The initial number of nodes.
    pub nodes: usize,
    /// The initial number of data groups; a power of two.
    pub groups: u64,
    /// The number of data groups after all splits; a power of two.
    pub groups_max: u64,
    /// The number of log entries between two snapshots of a group.
    pub snapshot_every: u64,
    /// Whether the leader may serve linearizable reads from its lease.
    pub lease_reads: bool,
    /// How the nodes are connected.
    pub network: NetworkKind,
    /// Where the nodes store their data.
    pub disk: DiskKind,
    /// Whether the nodes' clocks can be shifted.
    pub clocks: bool,
    /// The planted bug to enable; the binary must have been built for it.
    pub bug: Option<PlantedBug>,
}

/// The nodes of the cluster, numbered from 1 in the order of creation.
pub struct Fleet {
    config: FleetConfig,
    network: Network,
    clocks: Option<Clocks>,
    nodes: Vec<Mutex<Process>>,
    groups: AtomicU64,
}

impl Fleet {
    /// Starts the nodes and waits until every one of them has a replica of every group.
    pub async fn start(config: FleetConfig) -> Result<Self> {
        std::fs::create_dir_all(&config.directory)
            .with_context(|| format!("cannot create {}", config.directory.display()))?;
        let network = Network::create(config.network, NODES_MAX).await?;
        let clocks = config
            .clocks
            .then(|| Clocks::create(&config.directory, NODES_MAX));
        let nodes = (1..=NODES_MAX).map(|number| Mutex::new(Process::plan(&config, &network, number)));
        let fleet = Self {
            nodes: nodes.collect(),
            clocks: clocks.transpose()?,
            groups: AtomicU64::new(config.groups),
            config,
            network,
        };
        fleet.node(1).await.init(&fleet.config).await?;
        fleet.node(1).await.start(None).await?;
        fleet.wait_until_up(1).await?;
        let first = fleet.api(1);
        for number in 2..=fleet.config.nodes {
            fleet.node(number).await.start(Some(&first)).await?;
        }
        fleet.wait_until_settled(fleet.config.nodes).await?;
        Ok(fleet)
    }

    pub fn config(&self) -> &FleetConfig {
        &self.config
    }

    /// The number of data groups, not counting those of splits in progress. They are numbered from 1.
    pub(crate) fn groups(&self) -> u64 {
        self.groups.load(Ordering::Relaxed)
    }

    /// Records that splits have completed.
    pub(crate) fn set_groups(&self, groups: u64) {
        self.groups.store(groups, Ordering::Relaxed);
    }

    /// The network between the nodes.
    pub(crate) fn network(&self) -> &Network {
        &self.network
    }

    /// The clocks of the nodes; an error if they cannot be shifted.
    pub(crate) fn clocks(&self) -> Result<&Clocks> {
        let clocks = self.clocks.as_ref();
        clocks.context("clock faults are not enabled for this fleet")
    }

    /// The initial number of nodes, which are the ones that clients use.
    pub fn size(&self) -> usize {
        self.config.nodes
    }

    /// Locks the process of a node.
    pub(crate) async fn node(&self, number: usize) -> MutexGuard<'_, Process> {
        self.nodes[number - 1].lock().await
    }

    /// The address of a node's client API.
    pub fn api(&self, number: usize) -> String {
        self.network.api_address(number)
    }

    /// A channel to a node, which connects with its first request.
    pub(crate) fn channel(&self, number: usize) -> Result<Channel> {
        self.channel_with_timeout(number, REQUEST_TIMEOUT)
    }

    /// Like `channel`, with a custom request timeout.
    pub(crate) fn channel_with_timeout(&self, number: usize, timeout: Duration) -> Result<Channel> {
        let endpoint = Endpoint::from_shared(format!("http://{}", self.api(number)))?;
        Ok(endpoint
            .connect_timeout(REQUEST_TIMEOUT)
            .timeout(timeout)
            .connect_lazy())
    }

    /// The state of the cluster as this node reports it; `None` if it does not respond.
    pub(crate) async fn status_of(&self, number: usize) -> Option<v1::ClusterStatus> {
        let mut client = ClusterClient::new(self.channel(number).ok()?);
        let call = client.get_status(v1::GetStatusRequest {});
        let response = tokio::time::timeout(REQUEST_TIMEOUT, call).await;
        Some(response.ok()?.ok()?.into_inner())
    }

    /// The cluster status from the first node that responds.
    pub(crate) async fn status(&self) -> Option<v1::ClusterStatus> {
        for number in 1..=self.size() {
            if let Some(status) = self.status_of(number).await {
                return Some(status);
            }
        }
        None
    }

    /// Waits until a node responds.
    pub(crate) async fn wait_until_up(&self, number: usize) -> Result<()> {
        let condition = format!("node {number} responds");
        until(&condition, START_TIMEOUT, async || {
            let mut client = v1::admin_client::AdminClient::new(self.channel(number).ok()?);
            client.get_node(v1::GetNodeRequest {}).await.ok()
        })
        .await
        .map(|_| ())
    }

    /// Waits until exactly `count` nodes are active and reachable, every group has a leader, and none is moving.
    pub(crate) async fn wait_until_settled(&self, count: usize) -> Result<v1::ClusterStatus> {
        let settled = |status: &v1::ClusterStatus| {
            let present = status
                .nodes
                .iter()
                .filter(|node| node.state() != v1::NodeState::Removed);
            let healthy = present
                .clone()
                .filter(|node| node.state() == v1::NodeState::Active && node.reachable);
            present.count() == count
                && healthy.count() == count
                && status.groups_moving == 0
                && status.groups_without_leader == 0
        };
        let condition = format!("{count} nodes are active and every group is settled");
        let result = until(&condition, SETTLE_TIMEOUT, async || {
            self.status().await.filter(settled)
        })
        .await;
        match result {
            Ok(status) => Ok(status),
            Err(error) => bail!("{error}; last seen: {:?}", self.status().await),
        }
    }

    /// The number of the node with this id in the cluster. It is found by the node's address.
    pub(crate) async fn number_of(&self, id: &str) -> Option<usize> {
        let status = self.status().await?;
        let node = status.nodes.into_iter().find(|node| node.id == id)?;
        (1..=NODES_MAX).find(|number| self.api(*number) == node.api_addr)
    }

    /// The id of a node in the cluster; `None` if it is unknown or was removed.
    pub(crate) async fn id_of(&self, number: usize) -> Option<String> {
        let api = self.api(number);
        let nodes = self.status().await?.nodes;
        let is_match = |node: &v1::Node| node.api_addr == api && node.state() != v1::NodeState::Removed;
        nodes.into_iter().find(is_match).map(|node| node.id)
    }

    /// The node's ID if it is a cluster member, otherwise an empty list. `None` if this is unknown, because the responding nodes
    /// may not have seen it join yet.
    pub(crate) async fn member_at(&self, number: usize) -> Option<Vec<String>> {
        let api = self.api(number);
        let is_match = |node: &v1::Node| node.api_addr == api && node.state() != v1::NodeState::Removed;
        let mut all_responded = true;
        for peer in 1..=self.size() {
            match self.status_of(peer).await {
                Some(status) => {
                    if let Some(node) = status.nodes.into_iter().find(is_match) {
                        return Some(vec![node.id]);
                    }
                }
                None => all_responded = false,
            }
        }
        all_responded.then(Vec::new)
    }

    /// The path of a node's log file.
    pub fn log(&self, number: usize) -> PathBuf {
        log_path(&self.config.directory, number)
    }

    /// Kills all processes.
    pub async fn stop(&self) {
        for node in &self.nodes {
            node.lock().await.kill().await;
        }
    }
}

/// The log file of a node, in the directory of its fleet.
fn log_path(directory: &Path, number: usize) -> PathBuf {
    directory.join(format!("node-{number}.log"))
}
