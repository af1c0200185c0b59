//! Bulk traffic between distant nodes (large log entries, a file, replicas for a new node), each with concurrent small writes.

use std::future::Future;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use covey_demo::{DemoCluster, Fleet};
use covey_proto::v1;
use futures::future::try_join_all;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::failover::load::{entity_of_group, rows};
use crate::percentile;
use crate::process::connect;

/// Clients that push large rows concurrently.
const WRITERS: usize = 16;
/// Pushes per client.
const PUSHES: usize = 8;
/// Rows of one push and the size of each value; a push makes two log entries of nearly 1 MiB each.
const ROWS: usize = 32;
const VALUE_BYTES: usize = 60 << 10;
/// The file's size in mebibytes.
const FILE_MIB: usize = 128;
/// The group that gets only the small writes; the large rows go to the other groups.
const QUIET_GROUP: u64 = 1;
/// How often the new node's metrics are read.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The metric with the number of received snapshot bytes.
const RECEIVED_BYTES_METRIC: &str = "covey_raft_snapshot_received_bytes_total";

const MIB: f64 = (1 << 20) as f64;

/// Latencies of the concurrent small writes in milliseconds, sorted.
pub(super) struct WriteLatencies(Vec<f64>);

impl WriteLatencies {
    /// The latency in milliseconds at this quantile (0 to 1).
    pub(super) fn percentile_ms(&self, quantile: f64) -> f64 {
        percentile(&self.0, quantile)
    }
}

/// Writes single rows to the quiet group, one after the other, until `work` is done.
pub(super) async fn with_concurrent_writes<T>(
    fleet: &Fleet,
    groups: u64,
    work: impl Future<Output = Result<T>>,
) -> Result<(T, WriteLatencies)> {
    let key = entity_of_group(QUIET_GROUP, groups).context("no key maps to the quiet group")?;
    let mut work = std::pin::pin!(work);
    let mut latencies = Vec::new();
    loop {
        let sent_at = Instant::now();
        let mut write = std::pin::pin!(push(fleet, std::slice::from_ref(&key), "small"));
        tokio::select! {
            done = &mut work => {
                latencies.sort_by(f64::total_cmp);
                return Ok((done?, WriteLatencies(latencies)));
            }
            written = &mut write => {
                written?;
                latencies.push(sent_at.elapsed().as_secs_f64() * 1e3);
            }
        }
    }
}

/// Writes large rows to all groups except the quiet one. Returns the acknowledged MiB of values per second.
pub(super) async fn entries(fleet: &Fleet, groups: u64) -> Result<f64> {
    let value = "v".repeat(VALUE_BYTES);
    let others: Vec<u64> = (1..=groups).filter(|group| *group != QUIET_GROUP).collect();
    let keys: Vec<String> = others
        .iter()
        .filter_map(|group| entity_of_group(*group, groups))
        .collect();
    ensure!(!keys.is_empty(), "there is only one group");
    let started = Instant::now();
    let writers = (0..WRITERS).map(|writer| {
        // All rows of a push belong to one group, so each push makes a few large log entries.
        let key = vec![keys[writer % keys.len()].clone(); ROWS];
        let value = &value;
        async move {
            for _ in 0..PUSHES {
                push(fleet, &key, value).await?;
            }
            Ok::<_, anyhow::Error>(())
        }
    });
    try_join_all(writers).await?;
    let bytes = WRITERS * PUSHES * ROWS * VALUE_BYTES;
    #[allow(clippy::cast_precision_loss)] // A few hundred megabytes.
    Ok(bytes as f64 / MIB / started.elapsed().as_secs_f64())
}

async fn push(fleet: &Fleet, keys: &[String], value: &str) -> Result<()> {
    let request = rows(keys, value);
    let pushed = fleet.call(|connection| {
        let request = request.clone();
        async move { connection.features().push(request).await }
    });
    pushed.await.context("push failed").map(drop)
}

/// Uploads a file through the node at `endpoint` and returns MiB per second.
pub(super) async fn artifact(endpoint: &str) -> Result<f64> {
    let mut registry = connect(endpoint).await?.registry();
    let part = |number: usize| {
        let mut data = vec![0; 1 << 20];
        // Each part is different, because equal parts would be stored only once.
        data[..8].copy_from_slice(&(number as u64).to_be_bytes());
        v1::UploadArtifactRequest {
            name: "file".to_owned(),
            data: Bytes::from(data),
        }
    };
    let started = Instant::now();
    let mut request = tonic::Request::new(futures::stream::iter((0..FILE_MIB).map(part)));
    // Nodes of the first release abort an upload after 30 s unless the request has a longer timeout.
    request.set_timeout(Duration::from_secs(600));
    registry.upload_artifact(request).await.context("upload failed")?;
    #[allow(clippy::cast_precision_loss)] // A small constant.
    Ok(FILE_MIB as f64 / started.elapsed().as_secs_f64())
}

/// Takes snapshots of all groups on every node, so that their logs are truncated.
pub(super) async fn take_snapshots(cluster: &DemoCluster, groups: u64) -> Result<()> {
    for endpoint in cluster.endpoints() {
        let mut admin = connect(&endpoint).await?.admin();
        for group in 1..=groups {
            let result = admin.take_snapshot(v1::TakeSnapshotRequest { group }).await;
            result.with_context(|| format!("cannot snapshot group {group}"))?;
        }
    }
    Ok(())
}

/// Polls the snapshot bytes that a node has received until `done` completes. Returns MiB per second from the first byte to the
/// last.
pub(super) async fn snapshots(address: &str, done: impl Future<Output = Result<()>>) -> Result<f64> {
    let mut done = std::pin::pin!(done);
    let mut first = None;
    let mut last = (Instant::now(), 0.0);
    loop {
        tokio::select! {
            done = &mut done => {
                done?;
                break;
            }
            // sleep: the node counts the bytes but sends no event.
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }
        // The node may not be listening yet.
        let bytes = fetch_received_bytes(address).await.unwrap_or(0.0);
        if bytes > last.1 {
            first.get_or_insert(last.0);
            last = (Instant::now(), bytes);
        } else if first.is_none() {
            last.0 = Instant::now();
        }
    }
    let first = first.context("the new node got no snapshot")?;
    Ok(last.1 / MIB / (last.0 - first).as_secs_f64())
}

async fn fetch_received_bytes(address: &str) -> Result<f64> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").await?;
    let mut text = String::new();
    stream.read_to_string(&mut text).await?;
    let line = text
        .lines()
        .find_map(|line| line.strip_prefix(RECEIVED_BYTES_METRIC));
    line.context("the counter is missing")?
        .trim()
        .parse()
        .context("the counter is not a number")
}
