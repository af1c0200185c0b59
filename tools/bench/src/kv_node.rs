//! A key-value store on the Raft host with the etcd API. The consensus benchmark runs three of them.
//!
//! It has all consensus parts of a node (log, state, transport, quorum reads) and none of the layers above.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use axum::routing::get;
use bytes::Bytes;
use covey_cluster::{
    Consistency, Host, HostConfig, Identity, LogPosition, Peer, SlotMap, StateMachine, Stores, slot_of,
};
use covey_http::{Audience, serve};
use covey_proto::etcd::kv_server::{Kv, KvServer};
use covey_proto::etcd::{KeyValue, PutRequest, PutResponse, RangeRequest, RangeResponse};
use covey_state::{Change, GroupId, Key, NodeId, Record, StateReader as _};
use covey_storage::{self as storage, GroupBatch, RaftDb, RaftDbConfig, StateDb, StateDbConfig};
use futures::future::LocalBoxFuture;
use prometheus::{Registry, TextEncoder};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic::{Request, Response, Status};
use uuid::Uuid;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// How often the simulated slow disk checks for new entries.
const IDLE_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// What one node is started with.
#[derive(Debug, Clone, clap::Args)]
pub struct KvNodeOptions {
    /// Directory for the node's persistent data
    #[arg(long, value_name = "DIR")]
    pub data_dir: PathBuf,
    /// Position of this node in --peers and --clients, starting at 1
    #[arg(long)]
    pub node: u64,
    /// Number of Raft groups to partition the keys across. Must be a power of two
    #[arg(long)]
    pub groups: u64,
    /// Peer addresses of all nodes
    #[arg(long, value_delimiter = ',')]
    pub peers: Vec<String>,
    /// Client addresses of all nodes
    #[arg(long, value_delimiter = ',')]
    pub clients: Vec<String>,
    /// Cluster ID. Use the same value on every node
    #[arg(long)]
    pub cluster: Uuid,
    /// Minimum duration of each log fsync in milliseconds, to simulate a slow disk
    #[arg(long, default_value_t = 0)]
    pub(crate) sync_takes_ms: u64,
}

/// Runs a node until it receives a signal to stop. Its client port also serves `/metrics`.
pub fn run(options: KvNodeOptions) -> LocalBoxFuture<'static, Result<()>> {
    Box::pin(async move {
        let index = usize::try_from(options.node).unwrap_or(0).wrapping_sub(1);
        ensure!(
            options.peers.len() == options.clients.len() && index < options.peers.len(),
            "--node {} is out of range for {} peers and {} clients",
            options.node,
            options.peers.len(),
            options.clients.len()
        );
        let peer_port = TcpListener::bind(&options.peers[index]).await?;
        let client_port = TcpListener::bind(&options.clients[index]).await?;
        let registry = Registry::new();
        let (host, statedb) = open(&options, &registry).await?;
        let stop = CancellationToken::new();
        let peers = Routes::new(host.peer_service());
        let peer_server = tokio::spawn(serve((peer_port, None), Audience::Peers, peers, stop.clone()));
        open_groups(&host, &options).await?;
        let service = KvService {
            host: host.clone(),
            statedb,
            slots: SlotMap::new(options.groups)?,
        };
        let pages = axum::Router::new().route("/metrics", get(async move || metrics_page(&registry)));
        let clients = Routes::new(KvServer::new(service))
            .into_axum_router()
            .merge(pages);
        let client_server = tokio::spawn(serve(
            (client_port, None),
            Audience::Clients,
            Routes::from(clients),
            stop.clone(),
        ));
        let mut sigterm = signal(SignalKind::terminate())?;
        tokio::select! {
            _ = sigterm.recv() => {}
            result = peer_server => result??,
            result = client_server => result??,
        }
        host.shutdown().await;
        stop.cancel();
        Ok(())
    })
}

fn metrics_page(registry: &Registry) -> String {
    TextEncoder::new()
        .encode_to_string(&registry.gather())
        .unwrap_or_default()
}

async fn open(options: &KvNodeOptions, registry: &Registry) -> Result<(Host, StateDb)> {
    let dir = &options.data_dir;
    let raftdb = open_log(&dir.join("raft"), Duration::from_millis(options.sync_takes_ms))?;
    raftdb.metrics().register(registry)?;
    let statedb = StateDb::open(&dir.join("state"), StateDbConfig::default())?;
    let identity = Identity {
        cluster: options.cluster,
        node: NodeId::new(options.node),
        incarnation: 1,
    };
    let config = HostConfig {
        registry: Some(registry.clone()),
        ..HostConfig::default()
    };
    let stores = Stores {
        raftdb,
        statedb: statedb.clone(),
        snapshot_dir: dir.join("snapshots"),
    };
    let host = Host::start(config, identity, stores, Arc::new(KvStateMachine)).await?;
    for peer in members(options) {
        host.upsert_peer(peer)?;
    }
    Ok((host, statedb))
}

/// Opens the log; with a delay, on a simulated disk whose syncs take that long.
fn open_log(path: &Path, sync_delay: Duration) -> Result<RaftDb> {
    if sync_delay.is_zero() {
        return Ok(RaftDb::open(path, RaftDbConfig::default())?);
    }
    let (raftdb, committer) = RaftDb::open_manual(path, RaftDbConfig::default())?;
    std::thread::spawn(move || {
        loop {
            let written = committer.write();
            #[allow(clippy::disallowed_methods, reason = "runs on a dedicated thread")]
            // sleep: simulates the slow disk.
            std::thread::sleep(if written.is_some() { sync_delay } else { IDLE_POLL_INTERVAL });
            if let Some(written) = written {
                written.sync();
            }
        }
    });
    Ok(raftdb)
}

/// Opens all groups. Each node creates an equal share of them, and so leads it.
async fn open_groups(host: &Host, options: &KvNodeOptions) -> Result<()> {
    for number in 1..=options.groups {
        let group = GroupId::new(number);
        host.open_group(group).await?;
        if number % options.peers.len() as u64 == options.node - 1 {
            host.bootstrap_group(group, members(options)).await?;
        }
    }
    Ok(())
}

fn members(options: &KvNodeOptions) -> Vec<Peer> {
    let addresses = options.peers.iter().zip(&options.clients);
    (1..)
        .zip(addresses)
        .map(|(number, (peer, client))| Peer {
            node: NodeId::new(number),
            peer_addr: peer.clone(),
            api_addr: client.clone(),
        })
        .collect()
}

/// The state machine. An entry consists of the key's length, the key and the value. Writing the same pair twice has no further
/// effect, so entries need no request id.
struct KvStateMachine;

impl StateMachine for KvStateMachine {
    fn apply(&self, at: LogPosition, entry: &[u8], batch: &mut GroupBatch) -> Result<Bytes, storage::Error> {
        let (key, value) = parse(entry).ok_or_else(|| storage::Error::Corrupt {
            location: storage::DataLocation::LogEntry {
                group: at.group,
                index: at.index,
            },
            reason: format!("{} bytes are not a key-value pair", entry.len()),
        })?;
        let record = Record::Plain(value.to_vec());
        batch.stage(Change::Put(Key::Plain(key.to_vec()), record));
        Ok(Bytes::new())
    }
}

fn entry(key: &[u8], value: &[u8]) -> Bytes {
    let length = u32::try_from(key.len()).unwrap_or(u32::MAX).to_be_bytes();
    [&length, key, value].concat().into()
}

fn parse(entry: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = entry.split_first_chunk()?;
    rest.split_at_checked(u32::from_be_bytes(*length) as usize)
}

/// The gRPC service for clients.
struct KvService {
    host: Host,
    statedb: StateDb,
    slots: SlotMap,
}

impl KvService {
    fn group_of(&self, key: &[u8]) -> GroupId {
        self.slots.group_of(slot_of(key))
    }
}

impl Kv for KvService {
    async fn put(&self, request: Request<PutRequest>) -> Result<Response<PutResponse>, Status> {
        let PutRequest { key, value } = request.into_inner();
        let written = self.host.propose(
            self.group_of(&key),
            entry(&key, &value),
            Instant::now() + REQUEST_TIMEOUT,
        );
        written.await.map_err(|error| to_status(&error))?;
        Ok(Response::new(PutResponse::default()))
    }

    async fn range(&self, request: Request<RangeRequest>) -> Result<Response<RangeResponse>, Status> {
        let RangeRequest { key, serializable } = request.into_inner();
        let consistency = if serializable { Consistency::Local } else { Consistency::Linearizable };
        let group = self.group_of(&key);
        let read = self
            .host
            .read(group, consistency, Instant::now() + REQUEST_TIMEOUT);
        read.await.map_err(|error| to_status(&error))?;
        let view = self.statedb.group(group).read();
        let found = view
            .get(&Key::Plain(key.to_vec()))
            .map_err(|fault| Status::data_loss(fault.to_string()))?;
        let kvs = match found {
            Some(Record::Plain(value)) => vec![KeyValue {
                key,
                value: value.into(),
                ..KeyValue::default()
            }],
            Some(_) | None => Vec::new(),
        };
        Ok(Response::new(RangeResponse {
            count: i64::from(!kvs.is_empty()),
            kvs,
            ..RangeResponse::default()
        }))
    }
}

fn to_status(error: &covey_cluster::Error) -> Status {
    match error {
        covey_cluster::Error::Overloaded { .. } => Status::resource_exhausted(error.to_string()),
        _ => Status::unavailable(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entry_round_trips_and_truncated_entry_is_rejected() {
        let encoded = entry(b"key", b"value");
        assert_eq!(parse(&encoded), Some((&b"key"[..], &b"value"[..])));
        assert_eq!(parse(&encoded[..6]), None);
    }
}
