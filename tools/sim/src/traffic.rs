//! Measures the messages and bytes between nodes per operation, for a cluster of any size.
//!
//! The production hosts run on one paused clock, without faults. The layout is that of a real cluster: every node follows the
//! control group, and there is one data group of three voters per node. Counts include the heartbeats sent during an operation.

mod meter;

use std::convert::Infallible;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::ensure;
use bytes::Bytes;
use covey_cluster::{Consistency, Host, HostConfig, Identity, LogPosition, Peer, StateMachine, Stores};
use covey_state::{GroupId, NodeId};
use covey_storage::{Committer, GroupBatch, RaftDb, RaftDbConfig, StateDb, StateDbConfig};
use futures::future::try_join_all;
use tokio::time::Instant;
use uuid::Uuid;

use crate::entropy;
use crate::node::address_of;
use meter::Meter;

/// The number of voters in a group, and so the smallest cluster.
const VOTERS: usize = 3;
/// The largest cluster. Each node opens two databases.
const NODES_MAX: usize = 256;
/// The operations per client in one measurement.
const REPETITIONS: usize = 50;
/// The entry of every write.
static ENTRY: [u8; 256] = [7; 256];
/// How long to wait for the messages that follow an operation, such as the commit index.
const SETTLE_TIME: Duration = Duration::from_millis(200);
/// How long the idle cluster settles, and then how long it is measured.
const IDLE_TIME: Duration = Duration::from_secs(6);
/// The timeout of one operation, in simulated time.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The size of each memtable and cache.
const BUFFER_BYTES: usize = 1 << 20;

/// The average traffic that one operation causes in the whole cluster.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Cost {
    /// The name of the operation.
    pub operation: &'static str,
    /// gRPC messages, in both directions. One may carry requests of several groups.
    pub messages: f64,
    /// Their size, without HTTP/2, TLS and TCP framing.
    pub bytes: f64,
}

/// Simulates a cluster of this many nodes and returns the cost of each operation.
///
/// # Errors
/// If `nodes` is out of range, a store cannot be opened, or an operation fails.
pub fn measure(nodes: usize) -> anyhow::Result<Vec<Cost>> {
    ensure!(
        (VOTERS..=NODES_MAX).contains(&nodes),
        "nodes = {nodes}, it must be from {VOTERS} to {NODES_MAX}"
    );
    let result = entropy::seeded(1, move || simulate(nodes));
    result.unwrap_or_else(|_| Err(anyhow::anyhow!("the simulation panicked")))
}

fn simulate(nodes: usize) -> anyhow::Result<Vec<Cost>> {
    let root = tempfile::Builder::new().prefix("covey-sim-").tempdir()?;
    let opened = (0..nodes).map(|node| open_stores(&root.path().join(node.to_string())));
    let opened: Vec<(Stores, Committer)> = opened.collect::<anyhow::Result<_>>()?;
    let (stores, committers): (Vec<Stores>, Vec<Committer>) = opened.into_iter().unzip();
    let meter = Meter::default();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()?;
    runtime.block_on(async {
        let run = async { Cluster::form(stores, meter.clone()).await?.costs().await };
        let costs = tokio::select! {
            biased;
            costs = run => costs,
            never = commit(&committers) => match never {},
        };
        meter.close();
        costs
    })
}

fn open_stores(directory: &Path) -> anyhow::Result<(Stores, Committer)> {
    let log_config = RaftDbConfig {
        memtable_bytes: BUFFER_BYTES,
        ..RaftDbConfig::default()
    };
    let state_config = StateDbConfig {
        memtable_bytes: BUFFER_BYTES,
        block_cache_bytes: BUFFER_BYTES,
        hot_bytes: BUFFER_BYTES,
        ..StateDbConfig::default()
    };
    let (raftdb, committer) = RaftDb::open_manual(&directory.join("raft"), log_config)?;
    let stores = Stores {
        raftdb,
        statedb: StateDb::open(&directory.join("state"), state_config)?,
        snapshot_dir: directory.join("snapshots"),
    };
    Ok((stores, committer))
}

/// Syncs the log of every node once per millisecond.
async fn commit(committers: &[Committer]) -> Infallible {
    loop {
        for written in committers.iter().filter_map(Committer::write) {
            written.sync();
        }
        pass(Duration::from_millis(1)).await;
    }
}

async fn pass(time: Duration) {
    // sleep: this advances the paused clock.
    tokio::time::sleep(time).await;
}

fn deadline() -> Instant {
    Instant::now() + TIMEOUT
}

/// A state machine without state, because entries are opaque to the transport.
struct Discard;

impl StateMachine for Discard {
    fn apply(&self, _: LogPosition, _: &[u8], _: &mut GroupBatch) -> Result<Bytes, covey_storage::Error> {
        Ok(Bytes::new())
    }
}

/// The hosts. Positions wrap around, and the data group at a position has its voters there and at the next two.
struct Cluster {
    hosts: Vec<Host>,
    meter: Meter,
}

impl Cluster {
    async fn form(stores: Vec<Stores>, meter: Meter) -> anyhow::Result<Self> {
        let mut hosts = Vec::new();
        for (number, stores) in (1..).zip(stores) {
            let identity = Identity {
                cluster: Uuid::from_u128(1),
                node: NodeId::new(number),
                incarnation: 1,
            };
            let config = HostConfig {
                carrier: Some(Arc::new(meter.clone())),
                ..HostConfig::default()
            };
            let host = Host::start(config, identity, stores, Arc::new(Discard)).await?;
            meter.open(identity.node, host.peer_service());
            hosts.push(host);
        }
        let cluster = Self { hosts, meter };
        let positions = 0..cluster.hosts.len();
        for host in &cluster.hosts {
            for position in positions.clone() {
                host.upsert_peer(cluster.peer(position))?;
            }
        }
        cluster.create(GroupId::CONTROL, 0).await?;
        for position in positions.clone().skip(VOTERS) {
            cluster.host(position).open_group(GroupId::CONTROL).await?;
            let learner = cluster.peer(position);
            cluster
                .host(0)
                .add_learner(GroupId::CONTROL, learner, deadline())
                .await?;
        }
        try_join_all(positions.map(|position| cluster.create(cluster.group(position), position))).await?;
        Ok(cluster)
    }

    /// Creates a group whose leader is at `first`.
    async fn create(&self, group: GroupId, first: usize) -> anyhow::Result<()> {
        for position in first + 1..first + VOTERS {
            self.host(position).open_group(group).await?;
        }
        let voters = (first..first + VOTERS).map(|position| self.peer(position));
        self.host(first).bootstrap_group(group, voters.collect()).await?;
        self.write(first, group, 1).await
    }

    /// Every node is a client, except for catalog changes. A write is always forwarded, and a read is served by a follower.
    async fn costs(&self) -> anyhow::Result<Vec<Cost>> {
        let nodes = self.hosts.len();
        pass(IDLE_TIME).await;
        self.meter.take();
        pass(IDLE_TIME).await;
        let node_seconds = nodes as f64 * IDLE_TIME.as_secs_f64();
        let mut costs = vec![self.cost("idle-node-second", node_seconds)];
        for (operation, count) in [("first-write", 1), ("write", REPETITIONS)] {
            let write = |client: usize| self.write(client, self.group(client + nodes / 2), count);
            try_join_all((0..nodes).map(write)).await?;
            pass(SETTLE_TIME).await;
            costs.push(self.cost(operation, (nodes * count) as f64));
        }
        try_join_all((0..nodes).map(|leader| self.read(leader + 1, self.group(leader)))).await?;
        costs.push(self.cost("linearizable-read", (nodes * REPETITIONS) as f64));
        self.write(0, GroupId::CONTROL, REPETITIONS).await?;
        pass(SETTLE_TIME).await;
        costs.push(self.cost("catalog-change", REPETITIONS as f64));
        Ok(costs)
    }

    async fn write(&self, client: usize, group: GroupId, count: usize) -> anyhow::Result<()> {
        for _ in 0..count {
            let entry = Bytes::from_static(&ENTRY);
            self.host(client).propose(group, entry, deadline()).await?;
        }
        Ok(())
    }

    async fn read(&self, client: usize, group: GroupId) -> anyhow::Result<()> {
        for _ in 0..REPETITIONS {
            self.host(client)
                .read(group, Consistency::Linearizable, deadline())
                .await?;
        }
        Ok(())
    }

    /// Divides the traffic since the previous measurement among the operations.
    fn cost(&self, operation: &'static str, operations: f64) -> Cost {
        let (messages, bytes) = self.meter.take();
        Cost {
            operation,
            messages: messages as f64 / operations,
            bytes: bytes as f64 / operations,
        }
    }

    fn host(&self, position: usize) -> &Host {
        &self.hosts[position % self.hosts.len()]
    }

    fn peer(&self, position: usize) -> Peer {
        address_of(self.host(position).identity().node)
    }

    fn group(&self, position: usize) -> GroupId {
        GroupId::new((position % self.hosts.len()) as u64 + 1)
    }
}
