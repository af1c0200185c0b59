//! Client-visible impact of losing nodes: leaders are killed, nodes are drained, one is replaced under load, and 1 GiB is moved.
//!
//! The nodes are real processes and are killed with SIGKILL. Failover times are measured by a client, from the kill to the first
//! acknowledged write.

pub(super) mod load;
mod rebalance;

use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use covey_demo::{DemoCluster, wait_until_settled};
use covey_proto::v1;
use indicatif::ProgressBar;

use super::percentile;
use load::{Load, declare, entity_of_group, push_one};

/// The number of leaders that are killed, one after the other.
const KILLS: usize = 50;
/// The size of the cluster. After each step all nodes are active again.
const NODES: usize = 3;
/// How long the writers run before and after a change to a node.
const SETTLE_TIME: Duration = Duration::from_secs(3);
/// Time limit for a drain.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);
/// How often the state of the drained node is read.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Runs the benchmark and returns the results by name.
pub(super) async fn measure() -> Result<Vec<(&'static str, f64)>> {
    let directory = tempfile::tempdir()?;
    let mut cluster = DemoCluster::form(directory.path()).await?;
    let measured = measure_cluster(&mut cluster, directory.path()).await;
    cluster.stop().await?;
    measured
}

async fn measure_cluster(
    cluster: &mut DemoCluster,
    root: &std::path::Path,
) -> Result<Vec<(&'static str, f64)>> {
    declare(&cluster.fleet).await?;
    let mut results = measure_kills(cluster).await.context("killing leaders")?;
    results.extend(measure_drains(cluster).await.context("draining nodes")?);
    results.extend(
        rebalance::replace(cluster, root)
            .await
            .context("replacing a node")?,
    );
    results.extend(
        rebalance::move_gibibyte(cluster, root)
            .await
            .context("moving a gibibyte")?,
    );
    Ok(results)
}

/// Kills the leader of the busiest group repeatedly, and measures each time how long writes to that group fail.
async fn measure_kills(cluster: &mut DemoCluster) -> Result<Vec<(&'static str, f64)>> {
    let bar = ProgressBar::new(KILLS as u64);
    let mut outages = Vec::with_capacity(KILLS);
    let groups = DemoCluster::status(&cluster.fleet).await?.groups;
    for kill in 0..KILLS {
        let (victim, group, killed) = cluster.kill_busiest_leader().await?;
        let entity = entity_of_group(group, groups).ok_or_else(|| anyhow!("no key maps to group {group}"))?;
        push_one(&cluster.fleet, &entity, &format!("kill {kill}")).await?;
        outages.push(killed.elapsed().as_secs_f64() * 1e3);
        cluster.restart(victim).await?;
        wait_until_settled(&cluster.fleet, NODES).await?;
        bar.inc(1);
    }
    bar.finish_and_clear();
    outages.sort_by(f64::total_cmp);
    Ok(vec![
        ("failover_ms_p50", percentile(&outages, 0.50)),
        ("failover_ms_p99", percentile(&outages, 0.99)),
    ])
}

/// Drains each node in turn while clients write through all of them.
async fn measure_drains(cluster: &DemoCluster) -> Result<Vec<(&'static str, f64)>> {
    let mut latencies = Vec::new();
    let mut errors = 0;
    let nodes = DemoCluster::status(&cluster.fleet).await?.nodes;
    for node in nodes {
        let load = Load::start(&cluster.endpoints(), group_count(cluster).await?)?;
        // sleep: the writers run undisturbed for a while.
        tokio::time::sleep(SETTLE_TIME).await;
        cluster.set_state(&node.id, v1::NodeState::Draining).await?;
        wait_for_leadership_transfer(cluster, &node.id).await?;
        // sleep: late effects of the drain need time to appear.
        tokio::time::sleep(SETTLE_TIME).await;
        let stats = load.stop().await?;
        errors += stats.errors;
        latencies.extend(stats.latencies_ms);
        cluster.set_state(&node.id, v1::NodeState::Active).await?;
        wait_until_settled(&cluster.fleet, NODES).await?;
    }
    latencies.sort_by(f64::total_cmp);
    #[allow(clippy::cast_precision_loss)] // A handful at most.
    let errors = errors as f64;
    Ok(vec![
        ("drain_wait_ms_p99", percentile(&latencies, 0.99)),
        ("drain_wait_ms_max", percentile(&latencies, 1.0)),
        ("drain_errors", errors),
    ])
}

async fn group_count(cluster: &DemoCluster) -> Result<u64> {
    Ok(DemoCluster::status(&cluster.fleet).await?.groups)
}

async fn wait_for_leadership_transfer(cluster: &DemoCluster, node: &str) -> Result<()> {
    let started = Instant::now();
    loop {
        let status = DemoCluster::status(&cluster.fleet).await?;
        let leads = status
            .nodes
            .iter()
            .find(|member| member.id == node)
            .map_or(0, |member| member.leaders);
        if leads == 0 {
            return Ok(());
        }
        anyhow::ensure!(
            started.elapsed() < DRAIN_TIMEOUT,
            "{node} still leads {leads} groups after {DRAIN_TIMEOUT:?}"
        );
        // sleep: the transfer of leadership takes a moment; polling more often would not speed it up.
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
