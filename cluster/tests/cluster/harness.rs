//! Test nodes that can be stopped and started again, and functions that wait for an expected state.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use covey_cluster::{Committed, Consistency, GroupStatus, Host, HostConfig, Identity, Peer, Role, Stores};
use covey_state::{Change, GroupId, Key, NodeId, Record, StateReader as _};
use covey_storage::{RaftDb, RaftDbConfig, StateDb, StateDbConfig};
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use uuid::Uuid;

use crate::cluster::numbers::Numbers;

pub(crate) const GROUP: GroupId = GroupId::new(1);

/// An address at which no process listens.
const UNREACHABLE_ADDRESS: &str = "127.0.0.1:1";

/// How long anything may take before a test gives up.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The deadline for a test operation.
pub(crate) fn deadline() -> Instant {
    Instant::now() + TIMEOUT
}

/// Waits until `check` returns a value, and returns it.
pub(crate) async fn eventually<T>(what: &str, mut check: impl FnMut() -> Option<T>) -> T {
    let mut ticks = tokio::time::interval(Duration::from_millis(10));
    let waiting = async {
        loop {
            ticks.tick().await;
            if let Some(value) = check() {
                return value;
            }
        }
    };
    tokio::time::timeout(TIMEOUT, waiting)
        .await
        .unwrap_or_else(|_| panic!("timed out waiting for: {what}"))
}

/// Timers for a busy test machine, and snapshots after a few entries.
pub(crate) fn config() -> HostConfig {
    HostConfig {
        heartbeat: Duration::from_millis(100),
        election_min: Duration::from_millis(500),
        election_max: Duration::from_millis(1_000),
        snapshot_every: Some(50),
        logs_kept: 10,
        purge_batch: 1,
        snapshot_chunk_bytes: 1_000,
        promote_lag_max: 10,
        ..HostConfig::default()
    }
}

struct RunningNode {
    host: Host,
    registry: prometheus::Registry,
    raftdb: RaftDb,
    statedb: StateDb,
    stop: oneshot::Sender<()>,
    server: JoinHandle<()>,
}

/// A node, running or not.
pub(crate) struct TestNode {
    pub(crate) peer: Peer,
    pub(crate) cluster: Uuid,
    config: HostConfig,
    dir: PathBuf,
    incarnation: u64,
    running: Option<RunningNode>,
}

impl TestNode {
    pub(crate) fn host(&self) -> &Host {
        &self.running.as_ref().unwrap().host
    }

    pub(crate) fn status(&self) -> GroupStatus {
        self.host().group(GROUP).unwrap()
    }

    /// The value of a counter of this node, summed over all its labels.
    pub(crate) fn count(&self, name: &str) -> u64 {
        let families = self.running.as_ref().unwrap().registry.gather();
        // A labeled counter does not exist until it is first used.
        let family = families.iter().filter(|family| family.name() == name);
        let metrics = family.flat_map(|family| family.get_metric());
        metrics
            .map(|metric| metric.get_counter().get_value())
            .sum::<f64>() as u64
    }

    /// Reads a number from the local state, however stale.
    pub(crate) fn number(&self, name: &str) -> Option<u64> {
        let view = self.running.as_ref().unwrap().statedb.group(GROUP).read();
        match view.get(&Key::ProducerFloor(name.to_owned())) {
            Ok(Some(Record::Number(number))) => Some(number),
            Ok(_) => None,
            // The state cannot be read while a snapshot is installed.
            Err(fault) => {
                let error = fault.0.downcast::<covey_storage::Error>().unwrap();
                assert!(
                    matches!(*error, covey_storage::Error::InstallUnfinished { .. }),
                    "{error}"
                );
                None
            }
        }
    }

    /// Changes this node's state directly, without an entry in the log. The group must be idle.
    pub(crate) fn tamper(&self, change: Change) {
        let group = self.running.as_ref().unwrap().statedb.group(GROUP);
        let applied = group.applied().unwrap().unwrap();
        let mut batch = group.batch();
        batch.stage(change);
        batch.commit(applied).unwrap();
    }

    /// The local state of a group.
    pub(crate) fn state(&self, group: GroupId) -> covey_storage::GroupState {
        self.running.as_ref().unwrap().statedb.group(group)
    }

    /// The state database directory.
    pub(crate) fn state_dir(&self) -> PathBuf {
        self.dir.join("state").join("db")
    }

    /// Opens and closes a stopped node's state.
    pub(crate) async fn open_and_close_state(&self) {
        drop(self.open_state().await);
    }

    /// Opens and closes a stopped node's log.
    pub(crate) async fn open_and_close_log(&self) {
        drop(self.open_log().await);
    }

    /// The log database directory.
    pub(crate) fn log_dir(&self) -> PathBuf {
        self.dir.join("raft")
    }

    /// The first entry that the log of the group still has on this node.
    pub(crate) fn first_log_index(&self) -> u64 {
        let log = self.running.as_ref().unwrap().raftdb.group(GROUP);
        log.bounds().unwrap().first_index
    }

    /// Bytes that the log of the group takes on this node.
    pub(crate) fn log_bytes(&self) -> u64 {
        self.running.as_ref().unwrap().raftdb.group(GROUP).bytes()
    }

    /// Empties the state of a stopped node, as if its files had not been written.
    pub(crate) async fn lose_state(&self) {
        self.open_state().await.group(GROUP).clear().unwrap();
    }

    /// The snapshot directory.
    pub(crate) fn snapshot_dir(&self) -> PathBuf {
        self.dir.join("snapshots")
    }

    pub(crate) async fn put(&self, name: &str, number: u64) -> Committed {
        let entry = Bytes::from(format!("{name}={number}"));
        self.host().propose(GROUP, entry, deadline()).await.unwrap()
    }

    /// Reads a number linearizably.
    pub(crate) async fn read(&self, name: &str) -> Option<u64> {
        self.host()
            .read(GROUP, Consistency::Linearizable, deadline())
            .await
            .unwrap();
        self.number(name)
    }

    /// Starts the node on the address it had before, if it had one.
    pub(crate) async fn start(&mut self) {
        self.incarnation += 1;
        let address = if self.peer.peer_addr.is_empty() {
            &covey_testkit::nodes::free_address()
        } else {
            &self.peer.peer_addr
        };
        let listener = listen(address).await;
        self.peer.peer_addr = listener.local_addr().unwrap().to_string();
        let statedb = self.open_state().await;
        let raftdb = self.open_log().await;
        let stores = Stores {
            raftdb: raftdb.clone(),
            statedb: statedb.clone(),
            snapshot_dir: self.dir.join("snapshots"),
        };
        let identity = Identity {
            cluster: self.cluster,
            node: self.peer.node,
            incarnation: self.incarnation,
        };
        let machine = Arc::new(Numbers { node: self.peer.node });
        let registry = prometheus::Registry::new();
        let config = HostConfig {
            registry: Some(registry.clone()),
            ..self.config.clone()
        };
        let host = Host::start(config, identity, stores, machine).await.unwrap();
        let (stop, stopped) = oneshot::channel::<()>();
        let served = Server::builder()
            .initial_stream_window_size(covey_cluster::STREAM_WINDOW)
            .initial_connection_window_size(covey_cluster::CONNECTION_WINDOW)
            .add_service(host.peer_service())
            .serve_with_incoming_shutdown(TcpIncoming::from(listener).with_nodelay(Some(true)), async {
                drop(stopped.await)
            });
        let server = tokio::spawn(async move { served.await.unwrap() });
        self.running = Some(RunningNode {
            host,
            registry,
            raftdb,
            statedb,
            stop,
            server,
        });
    }

    /// Stops the node and keeps its data.
    pub(crate) async fn stop(&mut self) {
        let RunningNode {
            host,
            registry: _,
            raftdb,
            statedb,
            stop,
            server,
        } = self.running.take().unwrap();
        host.shutdown().await;
        drop((raftdb, statedb));
        // Graceful shutdown waits for peer streams, which must have ended with the host.
        stop.send(()).unwrap();
        tokio::time::timeout(TIMEOUT, server).await.unwrap().unwrap();
    }

    // The tasks of the groups that were stopped may hold the databases a little longer.
    async fn open_log(&self) -> RaftDb {
        let path = self.dir.join("raft");
        eventually("the log database is free", || {
            RaftDb::open(&path, RaftDbConfig::default()).ok()
        })
        .await
    }

    async fn open_state(&self) -> StateDb {
        let path = self.dir.join("state");
        eventually("the state database is free", || {
            StateDb::open(&path, StateDbConfig::default()).ok()
        })
        .await
    }
}

async fn listen(address: &str) -> TcpListener {
    let address: SocketAddr = address.parse().unwrap();
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind(address).unwrap();
    socket.listen(64).unwrap()
}

/// Nodes of one cluster, numbered from 1.
pub(crate) struct Cluster {
    pub(crate) nodes: Vec<TestNode>,
    /// The data directory, deleted with the cluster; `None` if it belongs to the caller.
    _dir: Option<TempDir>,
}

impl Cluster {
    /// Starts connected nodes without any groups.
    pub(crate) async fn start(count: u64, config: HostConfig) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut cluster = Self::start_in(dir.path(), count, config).await;
        cluster._dir = Some(dir);
        cluster
    }

    /// Like [`Self::start`], in a directory that may already contain data.
    pub(crate) async fn start_in(dir: &Path, count: u64, config: HostConfig) -> Self {
        let cluster = Uuid::new_v4();
        let mut nodes = Vec::new();
        for number in 1..=count {
            let node = NodeId::new(number);
            let mut node = TestNode {
                peer: Peer {
                    node,
                    peer_addr: String::new(),
                    api_addr: format!("api-{number}"),
                },
                cluster,
                config: config.clone(),
                dir: dir.join(number.to_string()),
                incarnation: 0,
                running: None,
            };
            node.start().await;
            nodes.push(node);
        }
        let cluster = Self { nodes, _dir: None };
        cluster.introduce();
        cluster
    }

    /// Nodes that are all voters of the group, with a leader.
    pub(crate) async fn voting(count: u64, config: HostConfig) -> Self {
        let cluster = Self::start(count, config).await;
        for node in &cluster.nodes[1..] {
            node.host().open_group(GROUP).await.unwrap();
        }
        let peers = cluster.nodes.iter().map(|node| node.peer.clone()).collect();
        cluster.nodes[0]
            .host()
            .bootstrap_group(GROUP, peers)
            .await
            .unwrap();
        cluster.wait_for_first_entry(GROUP).await;
        cluster
    }

    /// Waits until a leader has replicated the group's first entry to all members. A node that restarts before then has no replica.
    async fn wait_for_first_entry(&self, group: GroupId) {
        eventually("the first entry on every member", || {
            let mut replicas = self.nodes.iter().filter_map(|node| node.host().group(group));
            replicas.find(|status| {
                status.role == Role::Leader && status.replication.iter().all(|(_, matched)| matched.is_some())
            })
        })
        .await;
    }

    /// Tells every running node the addresses of the others.
    pub(crate) fn introduce(&self) {
        for node in self.nodes.iter().filter(|node| node.running.is_some()) {
            for other in &self.nodes {
                node.host().upsert_peer(other.peer.clone()).unwrap();
            }
        }
    }

    /// Partitions two nodes until they are introduced again.
    pub(crate) fn partition(&self, one: usize, other: usize) {
        for (from, to) in [(one, other), (other, one)] {
            if self.nodes[from].running.is_some() {
                let peer = Peer {
                    peer_addr: UNREACHABLE_ADDRESS.to_owned(),
                    ..self.nodes[to].peer.clone()
                };
                self.nodes[from].host().upsert_peer(peer).unwrap();
            }
        }
    }

    /// Waits for a leader and returns its index.
    pub(crate) async fn leader(&self) -> usize {
        eventually("a leader", || {
            self.nodes.iter().position(|node| {
                node.running.is_some()
                    && node
                        .host()
                        .group(GROUP)
                        .is_some_and(|status| status.role == Role::Leader)
            })
        })
        .await
    }

    /// The index of a running non-leader.
    pub(crate) async fn follower(&self) -> usize {
        let leader = self.leader().await;
        (0..self.nodes.len())
            .find(|index| *index != leader && self.nodes[*index].running.is_some())
            .unwrap()
    }
}

pub(crate) fn ids(numbers: impl IntoIterator<Item = u64>) -> BTreeSet<NodeId> {
    numbers.into_iter().map(NodeId::new).collect()
}
