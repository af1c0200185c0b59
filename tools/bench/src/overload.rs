//! Overloads a cluster in three ways: with slow disk syncs, with clients that do not read their responses, and with a million
//! requests at once.
//!
//! Each request must be acknowledged or rejected as busy, and memory must stay bounded. Peaks are reported by the kernel, and are
//! the maximum over all nodes.

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use bytes::Bytes;
use covey_demo::{DemoCluster, wait_until_settled};
use covey_proto::v1;
use futures::future::try_join_all;
use tokio::task::JoinSet;
use tonic::Streaming;

use super::consensus::slow_disk;
use super::failover::load::{declare, entity_of_group, rows};
use super::outcomes::Outcomes;
use super::process::{connect, peak, reset_peaks};
use super::{Measurements, print_partial};

/// Nodes of the cluster.
const NODES: usize = 3;
/// The number of unread response streams, the size of each response, and how long they stay unread.
const UNREAD_STREAMS: usize = 200;
const UNREAD_BYTES: usize = 64 << 20;
const UNREAD_DURATION: Duration = Duration::from_secs(20);
/// The number of concurrent requests and of connections that carry them. A node serves 200 requests of a connection at a time.
const BURST_REQUESTS: usize = 1_000_000;
const CONNECTIONS: usize = 600;
/// The request timeout, measured from the start of the burst.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(300);

/// Runs the benchmark and returns the results by name.
pub(super) async fn measure() -> Result<Measurements> {
    let mut results = print_partial(slow_disk::measure().await.context("the slow disk")?);
    let directory = tempfile::tempdir()?;
    let cluster = DemoCluster::form(directory.path()).await?;
    let measured = measure_cluster(&cluster).await;
    cluster.stop().await?;
    results.extend(measured?);
    Ok(results)
}

async fn measure_cluster(cluster: &DemoCluster) -> Result<Measurements> {
    declare(&cluster.fleet).await?;
    let unread = unread_streams(cluster).await;
    let mut results = print_partial(unread.context("unread streams")?);
    let million = request_burst(cluster).await;
    results.extend(print_partial(million.context("a million requests")?));
    Ok(results)
}

/// Clients request a file and never read the response.
async fn unread_streams(cluster: &DemoCluster) -> Result<Measurements> {
    let endpoints = cluster.endpoints();
    let artifact = upload(&endpoints[0]).await?;
    reset_peaks(cluster)?;
    let mut streams: Vec<Streaming<v1::DownloadArtifactReply>> = Vec::with_capacity(UNREAD_STREAMS);
    for number in 0..UNREAD_STREAMS {
        let mut registry = connect(&endpoints[number % NODES]).await?.registry();
        let request = v1::DownloadArtifactRequest {
            artifact: Some(artifact.clone()),
        };
        streams.push(registry.download_artifact(request).await?.into_inner());
    }
    // sleep: gives the nodes time to send as much as flow control allows.
    tokio::time::sleep(UNREAD_DURATION).await;
    let peak = peak(cluster)?;
    drop(streams);
    Ok(vec![("unread_streams_peak_mib", peak)])
}

async fn upload(endpoint: &str) -> Result<v1::Artifact> {
    let mut registry = connect(endpoint).await?.registry();
    let part = |number: usize| v1::UploadArtifactRequest {
        name: if number == 0 { "file".to_owned() } else { String::new() },
        data: Bytes::from(vec![u8::try_from(number % 251).unwrap_or(0); 1 << 20]),
    };
    let parts = futures::stream::iter((0..UNREAD_BYTES >> 20).map(part));
    Ok(registry.upload_artifact(parts).await?.into_inner())
}

/// Sends all requests before waiting for any response.
async fn request_burst(cluster: &DemoCluster) -> Result<Measurements> {
    let groups = DemoCluster::status(&cluster.fleet).await?.groups;
    let keys: Vec<String> = (1..=groups)
        .filter_map(|group| entity_of_group(group, groups))
        .collect();
    let endpoints = cluster.endpoints();
    let connections = (0..CONNECTIONS).map(|number| connect(&endpoints[number % NODES]));
    let clients = try_join_all(connections).await?;
    reset_peaks(cluster)?;
    let started = Instant::now();
    let mut tasks = JoinSet::new();
    for number in 0..BURST_REQUESTS {
        let mut features = clients[number % CONNECTIONS].features();
        let request = rows(&keys[number % keys.len()..][..1], "offered");
        tasks.spawn(async move { tokio::time::timeout(REQUEST_TIMEOUT, features.push(request)).await });
    }
    let mut outcomes = Outcomes::default();
    while let Some(result) = tasks.join_next().await {
        outcomes.add(result?);
    }
    let elapsed = started.elapsed().as_secs_f64();
    println!("a million requests:\n{outcomes}");
    wait_until_settled(&cluster.fleet, NODES).await?;
    Ok(vec![
        ("million_acknowledged", outcomes.acknowledged()),
        ("million_refused_busy", outcomes.rejected_busy()),
        ("million_otherwise", outcomes.unexpected()),
        ("million_s", elapsed),
        ("million_peak_mib", peak(cluster)?),
    ])
}
