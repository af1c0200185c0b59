//! Overloads a cluster in two ways: with slow disk syncs, and with clients that do not read their responses.
//!
//! Each request must be acknowledged or rejected as busy, and memory must stay bounded. Peaks are reported by the kernel, and are
//! the maximum over all nodes.

use std::time::Duration;

use anyhow::{Context, Result};
use bytes::Bytes;
use covey_demo::DemoCluster;
use covey_proto::v1;
use tonic::Streaming;

use super::consensus::slow_disk;
use super::process::{connect, peak, reset_peaks};
use super::{Measurements, print_partial};

/// Nodes of the cluster.
const NODES: usize = 3;
/// The number of unread response streams, the size of each response, and how long they stay unread.
const UNREAD_STREAMS: usize = 200;
const UNREAD_BYTES: usize = 64 << 20;
const UNREAD_DURATION: Duration = Duration::from_secs(20);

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
    let unread = unread_streams(cluster).await;
    Ok(print_partial(unread.context("unread streams")?))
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
