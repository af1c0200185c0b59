//! Closed-loop clients: each sends a request, waits for the response, and sends the next, until the time is up.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use covey_proto::etcd::kv_client::KvClient;
use covey_proto::etcd::{PutRequest, RangeRequest};
use futures::future::try_join_all;
use rand::{Rng as _, SeedableRng as _, rngs::SmallRng};
use tonic::transport::{Channel, Endpoint};

use crate::percentile;

/// Keys that are written and read.
const KEYS: u64 = 10_000;
/// Value size in bytes.
const VALUE_BYTES: usize = 256;
/// Clients that share a connection.
const CLIENTS_PER_CONNECTION: usize = 8;
/// Timeout for the cluster's first response.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(60);
/// The pause between two attempts to reach a starting cluster.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The operation under test.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Operation {
    /// Sets a random key to a new value.
    Put,
    /// Reads a random key with linearizable consistency.
    Get,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct RunDuration {
    /// The warm-up, which is not measured.
    pub(super) warm_up: Duration,
    /// The measured part.
    pub(super) measured: Duration,
}

/// The result of a run.
#[derive(Debug, Clone)]
pub(super) struct RunStats {
    /// Responses per second.
    pub(super) per_second: f64,
    /// Sorted latencies in milliseconds.
    latencies: Vec<f64>,
}

impl RunStats {
    /// The latency in milliseconds at this quantile (0 to 1).
    pub(super) fn percentile(&self, quantile: f64) -> f64 {
        percentile(&self.latencies, quantile)
    }
}

/// Connections to every node of a cluster.
pub(super) struct Clients {
    endpoints: Vec<Endpoint>,
}

impl Clients {
    /// Clients of the nodes at these addresses.
    pub(super) fn new(addresses: &[String]) -> Result<Self> {
        let endpoints = addresses
            .iter()
            .map(|address| Ok(Endpoint::from_shared(format!("http://{address}"))?.tcp_nodelay(true)))
            .collect::<Result<_>>()?;
        Ok(Self { endpoints })
    }

    /// Writes every key, through the nodes in turn, as soon as the cluster accepts writes.
    pub(super) async fn fill(&self) -> Result<()> {
        self.write_first(KEYS).await
    }

    /// Waits until the cluster is up, by writing a few keys.
    pub(super) async fn wait_until_ready(&self) -> Result<()> {
        self.write_first(64).await
    }

    async fn write_first(&self, keys: u64) -> Result<()> {
        let deadline = Instant::now() + STARTUP_TIMEOUT;
        let mut connections = Vec::new();
        for endpoint in &self.endpoints {
            connections.push(KvClient::new(endpoint.connect_lazy()));
        }
        let workers = (0..64_u64).map(|worker| {
            let mut client = connections[worker as usize % connections.len()].clone();
            async move {
                for key in (worker..keys).step_by(64) {
                    put_until(&mut client, key, deadline).await?;
                }
                Ok::<_, anyhow::Error>(())
            }
        });
        try_join_all(workers).await.map(drop)
    }

    /// Runs `count` clients, spread over all nodes, that repeat the operation.
    pub(super) async fn run(
        &self,
        count: usize,
        operation: Operation,
        duration: RunDuration,
    ) -> Result<RunStats> {
        let nodes = self.endpoints.len();
        let per_node = count.div_ceil(nodes).div_ceil(CLIENTS_PER_CONNECTION).max(1);
        let mut channels = Vec::new();
        for endpoint in &self.endpoints {
            let mut node_channels = Vec::new();
            for _ in 0..per_node {
                node_channels.push(endpoint.connect().await.context("connecting")?);
            }
            channels.push(node_channels);
        }
        let started = Instant::now();
        let clients = (0..count).map(|number| {
            let node_channels = &channels[number % nodes];
            let channel = node_channels[number / nodes % node_channels.len()].clone();
            tokio::spawn(client(channel, number as u64, operation, started, duration))
        });
        let mut latencies = Vec::new();
        for finished in try_join_all(clients.collect::<Vec<_>>()).await? {
            latencies.extend(finished?);
        }
        ensure!(!latencies.is_empty(), "no responses in the measurement window");
        latencies.sort_by(f64::total_cmp);
        #[allow(clippy::cast_precision_loss)] // The count is exact in an f64.
        let per_second = latencies.len() as f64 / duration.measured.as_secs_f64();
        Ok(RunStats {
            per_second,
            latencies,
        })
    }
}

/// Runs one client and returns its latencies in milliseconds.
async fn client(
    channel: Channel,
    seed: u64,
    operation: Operation,
    started: Instant,
    duration: RunDuration,
) -> Result<Vec<f64>> {
    let mut client = KvClient::new(channel);
    let mut rng = SmallRng::seed_from_u64(seed);
    let begin = started + duration.warm_up;
    let end = started + duration.warm_up + duration.measured;
    let mut latencies = Vec::new();
    loop {
        let sent_at = Instant::now();
        let key = key(rng.gen_range(0..KEYS));
        match operation {
            Operation::Put => {
                let value = value(&mut rng);
                client
                    .put(PutRequest { key, value })
                    .await
                    .context("a put failed")?;
            }
            Operation::Get => {
                let request = RangeRequest {
                    key,
                    serializable: false,
                };
                let reply = client.range(request).await.context("a get failed")?.into_inner();
                let found = reply.kvs.first().map_or(0, |pair| pair.value.len());
                ensure!(found == VALUE_BYTES, "a get found {found} of {VALUE_BYTES} bytes");
            }
        }
        let completed_at = Instant::now();
        if completed_at >= end {
            return Ok(latencies);
        }
        if sent_at >= begin {
            latencies.push((completed_at - sent_at).as_secs_f64() * 1e3);
        }
    }
}

async fn put_until(client: &mut KvClient<Channel>, number: u64, deadline: Instant) -> Result<()> {
    let mut rng = SmallRng::seed_from_u64(number);
    loop {
        let request = PutRequest {
            key: key(number),
            value: value(&mut rng),
        };
        match client.put(request).await {
            Ok(_) => return Ok(()),
            Err(status) if Instant::now() >= deadline => {
                bail!(
                    "the cluster did not come up within {STARTUP_TIMEOUT:?}: {}",
                    status.message()
                )
            }
            // sleep: the cluster is electing a leader; polling more often would not speed it up.
            Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}

fn key(number: u64) -> Bytes {
    format!("key-{number:08}").into()
}

fn value(rng: &mut SmallRng) -> Bytes {
    let mut bytes = vec![0; VALUE_BYTES];
    rng.fill(bytes.as_mut_slice());
    bytes.into()
}
