//! Replaces a node under load, and moves 1 GiB of data to a new node.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use covey_demo::{DemoCluster, wait_until_settled};

use super::load::{Load, rows};
use super::{NODES, group_count};
use crate::process::{read_usage, reset_peak};

/// How long the writers run before the change, to measure baseline throughput.
const BASELINE_DURATION: Duration = Duration::from_secs(5);
/// The interval over which throughput is averaged.
const BUCKET: Duration = Duration::from_secs(1);
/// The size of the data that is moved.
const MOVED_BYTES: usize = 1 << 30;
/// The size of one value. A node stores each row twice: as the current row and in the history.
const VALUE_BYTES: usize = 60 << 10;
/// Rows per request.
const ROWS_PER_PUSH: usize = 16;

/// Adds a fourth node and removes the first one while clients write.
pub(super) async fn replace(cluster: &mut DemoCluster, root: &Path) -> Result<Vec<(&'static str, f64)>> {
    let load = Load::start(&cluster.endpoints(), group_count(cluster).await?)?;
    // sleep: the writers run undisturbed for a while.
    tokio::time::sleep(BASELINE_DURATION).await;
    let join_started = Instant::now();
    cluster.join(root).await?;
    wait_until_settled(&cluster.fleet, NODES + 1).await?;
    let join_time = join_started.elapsed();
    // The clients are connected to the remaining nodes and to the first one, which serves until it is stopped.
    let leave_started = Instant::now();
    cluster.decommission_first().await?;
    let leave_time = leave_started.elapsed();
    let stats = load.stop().await?;
    cluster.remove_first().await?;
    wait_until_settled(&cluster.fleet, NODES).await?;
    let (baseline, lowest) = dip(&stats.acknowledged);
    #[allow(clippy::cast_precision_loss)] // A handful at most.
    let errors = stats.errors as f64;
    Ok(vec![
        ("join_s", join_time.as_secs_f64()),
        ("decommission_s", leave_time.as_secs_f64()),
        ("replace_throughput_lowest_share", lowest / baseline),
        ("replace_errors", errors),
    ])
}

/// Acknowledged writes per bucket: the baseline before the change, and the minimum after it.
#[allow(
    clippy::cast_precision_loss,
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss
)]
fn dip(acknowledged: &[Duration]) -> (f64, f64) {
    let bucket = |at: &Duration| (at.as_secs_f64() / BUCKET.as_secs_f64()) as usize;
    let mut counts = vec![0_u32; acknowledged.iter().map(bucket).max().unwrap_or(0) + 1];
    for at in acknowledged {
        counts[bucket(at)] += 1;
    }
    // The last bucket is incomplete.
    counts.pop();
    let baseline_buckets = (BASELINE_DURATION.as_secs_f64() / BUCKET.as_secs_f64()) as usize;
    let (before, after) = counts.split_at(baseline_buckets.min(counts.len()));
    // Skip the first bucket, when the clients were still connecting.
    let baseline = before.iter().skip(1).sum::<u32>() as f64 / before.len().saturating_sub(1).max(1) as f64;
    (baseline, after.iter().min().copied().unwrap_or(0).into())
}

/// Fills the cluster, then replaces the first node by a new one. Returns the duration and the memory use.
pub(super) async fn move_gibibyte(
    cluster: &mut DemoCluster,
    root: &Path,
) -> Result<Vec<(&'static str, f64)>> {
    fill(cluster).await?;
    let mut before = 0.0_f64;
    for id in cluster.process_ids() {
        reset_peak(id)?;
        before = before.max(read_usage(id)?.rss_mib);
    }
    let started = Instant::now();
    cluster.join(root).await?;
    wait_until_settled(&cluster.fleet, NODES + 1).await?;
    cluster.decommission_first().await?;
    let elapsed = started.elapsed();
    let mut peak = 0.0_f64;
    for id in cluster.process_ids() {
        peak = peak.max(read_usage(id)?.peak_mib);
    }
    cluster.remove_first().await?;
    Ok(vec![
        ("move_1gib_s", elapsed.as_secs_f64()),
        ("move_peak_rss_mib", peak),
        ("move_rss_before_mib", before),
    ])
}

async fn fill(cluster: &DemoCluster) -> Result<()> {
    let value = "v".repeat(VALUE_BYTES);
    let pushes = MOVED_BYTES / (2 * VALUE_BYTES * ROWS_PER_PUSH);
    for push in 0..=pushes {
        let keys: Vec<String> = (0..ROWS_PER_PUSH)
            .map(|row| format!("large-{push}-{row}"))
            .collect();
        let request = rows(&keys, &value);
        let pushed = cluster.fleet.call(|connection| {
            let request = request.clone();
            async move { connection.features().push(request).await }
        });
        pushed.await.context("filling the cluster")?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn second_without_writes_is_the_minimum() {
        let steady = (0..50).map(|write| Duration::from_millis(write * 100));
        let later = (70..90).map(|write| Duration::from_millis(write * 100));
        assert_eq!(dip(&steady.chain(later).collect::<Vec<_>>()), (10.0, 0.0));
    }
}
