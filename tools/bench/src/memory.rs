//! Memory use while a follower is paused for minutes, and while it catches up.
//!
//! Peaks are reported by the kernel, and are the maximum over all nodes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use covey_demo::DemoCluster;
use covey_proto::v1;
use tokio::process::Command;
use tokio::task::JoinSet;

use super::Measurements;
use super::failover::load::{declare, rows};
use super::process::{connect, peak, reset_peaks};

/// Nodes of the cluster.
const NODES: usize = 3;
/// The zero-based index of the paused node, and the length of the pause.
const PAUSED_NODE: usize = 2;
const PAUSE_DURATION: Duration = Duration::from_secs(600);
/// The load in the meantime: clients, rows per request, bytes per row.
const WRITERS: usize = 32;
const ROWS: usize = 20;
const ROW_BYTES: usize = 256;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(300);
/// Time limit for the stopped node to catch up.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(300);
/// How often the progress is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Runs the benchmark and returns the results by name.
pub(super) async fn measure() -> Result<Measurements> {
    let directory = tempfile::tempdir()?;
    let cluster = DemoCluster::form(directory.path()).await?;
    declare(&cluster.fleet).await?;
    let measured = stopped_follower(&cluster).await;
    cluster.stop().await?;
    measured
}

/// Stops a node with SIGSTOP while clients write through the others, resumes it, and waits until it has caught up.
async fn stopped_follower(cluster: &DemoCluster) -> Result<Measurements> {
    let groups = DemoCluster::status(&cluster.fleet).await?.groups;
    let endpoints = cluster.endpoints();
    let process = cluster.process_ids()[PAUSED_NODE];
    reset_peaks(cluster)?;
    signal(process, "-STOP").await?;
    let written = write_for(&endpoints[..PAUSED_NODE], groups, PAUSE_DURATION).await;
    let paused_peak = peak(cluster)?;
    signal(process, "-CONT").await?;
    let written = written?;
    let started = Instant::now();
    while !caught_up(cluster).await? {
        ensure!(
            started.elapsed() < CATCH_UP_TIMEOUT,
            "the follower did not catch up within {CATCH_UP_TIMEOUT:?}"
        );
        // sleep: the node is catching up; polling more often would not speed it up.
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(vec![
        ("stopped_follower_s", PAUSE_DURATION.as_secs_f64()),
        ("stopped_follower_rows_written", written),
        ("stopped_follower_peak_mib", paused_peak),
        ("catch_up_s", started.elapsed().as_secs_f64()),
        ("catch_up_peak_mib", peak(cluster)?),
    ])
}

/// Writes as fast as the nodes accept rows, and returns the number of accepted rows.
async fn write_for(endpoints: &[String], groups: u64, duration: Duration) -> Result<f64> {
    let keys: Arc<Vec<String>> = Arc::new((0..100_000).map(|number| format!("item-{number}")).collect());
    let deadline = Instant::now() + duration;
    let value: Arc<str> = "x".repeat(ROW_BYTES).into();
    let mut writers = JoinSet::new();
    for number in 0..WRITERS {
        let client = connect(&endpoints[number % endpoints.len()]).await?;
        let keys = Arc::clone(&keys);
        let value = Arc::clone(&value);
        writers.spawn(async move {
            let mut features = client.features();
            let mut accepted = 0_u32;
            let mut offset = number * ROWS;
            while Instant::now() < deadline {
                let request = rows(&keys[offset..offset + ROWS], &value);
                offset = (offset + WRITERS * ROWS) % (keys.len() - ROWS);
                // A request may be rejected, or time out at a paused leader. The next request finds the new leader.
                if let Ok(Ok(reply)) = tokio::time::timeout(REQUEST_TIMEOUT, features.push(request)).await {
                    accepted = accepted.saturating_add(u32::try_from(reply.get_ref().accepted).unwrap_or(0));
                }
            }
            f64::from(accepted)
        });
    }
    let mut written = 0.0;
    while let Some(accepted) = writers.join_next().await {
        written += accepted?;
    }
    ensure!(written > 0.0, "nothing could be written to {groups} groups");
    Ok(written)
}

/// Whether all replicas of each group have applied the same index.
async fn caught_up(cluster: &DemoCluster) -> Result<bool> {
    let request = v1::ListGroupsRequest { all_nodes: true };
    let connection = cluster.fleet.connection()?;
    let Ok(reply) = connection.cluster().list_groups(request).await else {
        return Ok(false);
    };
    let mut applied: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
    for replica in reply.into_inner().replicas {
        applied
            .entry(replica.group)
            .or_default()
            .push(replica.applied_index);
    }
    let equal =
        |indexes: &Vec<u64>| indexes.len() == NODES && indexes.iter().all(|index| *index == indexes[0]);
    Ok(!applied.is_empty() && applied.values().all(equal))
}

async fn signal(process: u32, name: &str) -> Result<()> {
    let status = Command::new("kill")
        .args([name, &process.to_string()])
        .status()
        .await?;
    if !status.success() {
        bail!("kill {name} {process} failed");
    }
    Ok(())
}
