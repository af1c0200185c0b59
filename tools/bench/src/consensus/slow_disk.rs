//! Overloads Covey's Raft host on disks whose syncs are slow.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use bytes::Bytes;
use covey_proto::etcd::PutRequest;
use covey_proto::etcd::kv_client::KvClient;
use futures::future::try_join_all;
use tokio::task::JoinSet;
use tonic::transport::Endpoint;

use super::load::Clients;
use super::servers::{Servers, System};
use crate::outcomes::Outcomes;

/// The duration of each sync. A vote needs the syncs of two nodes, so a much larger value would leave no time for elections.
const SYNC: Duration = Duration::from_millis(100);
/// The client count and value size. Together they amount to eight times a node's queue capacity.
const CLIENTS: usize = 4_096;
const VALUE_BYTES: usize = 256 << 10;
/// The connections that the clients share.
const CONNECTIONS: usize = 96;
const LOAD_DURATION: Duration = Duration::from_secs(30);
/// Bounds of the backoff after a rejection. It doubles each time, as in gRPC clients.
const BACKOFF_MIN: Duration = Duration::from_millis(100);
const BACKOFF_MAX: Duration = Duration::from_secs(2);
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs the benchmark and returns the results by name.
pub(crate) async fn measure() -> Result<Vec<(&'static str, f64)>> {
    let directory = tempfile::tempdir()?;
    let slow = ["--sync-takes-ms".to_owned(), SYNC.as_millis().to_string()];
    let mut servers = Servers::start_with(System::Covey { groups: 8 }, directory.path(), &slow)?;
    Clients::new(&servers.clients)?.wait_until_ready().await?;
    let outcomes = write(&servers).await;
    let peak = servers.peak_mib();
    servers.stop().await?;
    let outcomes = outcomes?;
    let peak = peak?;
    println!("a slow disk:\n{outcomes}");
    Ok(vec![
        ("slow_disk_acknowledged", outcomes.acknowledged()),
        ("slow_disk_refused_busy", outcomes.rejected_busy()),
        ("slow_disk_otherwise", outcomes.unexpected()),
        ("slow_disk_peak_mib", peak),
    ])
}

async fn write(servers: &Servers) -> Result<Outcomes> {
    let connections = (0..CONNECTIONS).map(|number| {
        let address = &servers.clients[number % servers.clients.len()];
        let endpoint = Endpoint::from_shared(format!("http://{address}"));
        async move { endpoint?.connect().await.context("connecting") }
    });
    let channels = try_join_all(connections).await?;
    let value = Bytes::from(vec![7; VALUE_BYTES]);
    let deadline = Instant::now() + LOAD_DURATION;
    let mut writers = JoinSet::new();
    for number in 0..CLIENTS {
        let mut client = KvClient::new(channels[number % CONNECTIONS].clone());
        let request = PutRequest {
            key: format!("key-{number:08}").into(),
            value: value.clone(),
        };
        writers.spawn(async move {
            let mut outcomes = Outcomes::default();
            let mut backoff = BACKOFF_MIN;
            while Instant::now() < deadline {
                let result = tokio::time::timeout(WRITE_TIMEOUT, client.put(request.clone())).await;
                if outcomes.add(result) {
                    // sleep: back off while the node is busy.
                    tokio::time::sleep(backoff).await;
                    backoff = BACKOFF_MAX.min(backoff * 2);
                } else {
                    backoff = BACKOFF_MIN;
                }
            }
            outcomes
        });
    }
    let mut all = Outcomes::default();
    while let Some(outcomes) = writers.join_next().await {
        all.merge(outcomes?);
    }
    Ok(all)
}
