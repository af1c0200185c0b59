//! The effect of inter-node latency on bulk throughput and on the latency of concurrent small writes.
//!
//! Each of three nodes is reached by the others through a relay that delays all data by half a round trip in both directions.
//! Clients connect without a delay. The relay does not limit bandwidth, so the benchmark measures flow-control windows and
//! queueing.

mod load;
mod relay;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use covey_demo::{DemoCluster, NodeProcess, wait_until_settled};

use super::failover::load::declare;
use load::WriteLatencies;
use relay::Relay;

/// The round-trip times in milliseconds, with one cluster for each.
const ROUND_TRIPS: [u64; 3] = [0, 50, 100];
/// The number of nodes before one joins.
const NODES: usize = 3;
/// Data groups.
const GROUPS: u64 = 8;
/// Log entries between two automatic snapshots. More than are written, so snapshots are taken only when this benchmark requests
/// them; few enough that the logs are then truncated, and a new node needs the snapshots.
const SNAPSHOT_INTERVAL: &str = "100";
/// Time limit for a cluster to form.
const FORMATION_TIMEOUT: Duration = Duration::from_secs(300);
/// The logs are truncated within this time after a snapshot.
const PURGE_DELAY: Duration = Duration::from_secs(5);

/// Measures nodes that run `binary`, or the current executable, and returns the results by name.
pub(super) async fn measure(binary: Option<PathBuf>) -> Result<Vec<(String, f64)>> {
    let mut results = Vec::new();
    for round_trip in ROUND_TRIPS {
        let measured = measure_at_rtt(binary.as_deref(), Duration::from_millis(round_trip)).await;
        let measured = measured.with_context(|| format!("with a round trip of {round_trip} ms"))?;
        for (name, value) in measured {
            println!("{name}_{round_trip}ms {value:.1}");
            results.push((format!("{name}_{round_trip}ms"), value));
        }
    }
    Ok(results)
}

async fn measure_at_rtt(binary: Option<&Path>, round_trip: Duration) -> Result<Vec<(&'static str, f64)>> {
    let directory = tempfile::tempdir()?;
    let mut relays = Vec::new();
    let mut nodes = Vec::new();
    for number in 1..=NODES + 1 {
        let mut node = NodeProcess::new(directory.path(), number)?;
        let relay = Relay::start(node.peer_address(), round_trip).await?;
        node.add_args(&["--peer-advertise", &relay.address]);
        node.add_args(&["--snapshot-every", SNAPSHOT_INTERVAL]);
        if let Some(binary) = binary {
            node.set_binary(binary);
        }
        relays.push(relay);
        nodes.push(node);
    }
    let last = nodes.pop().context("no nodes")?;
    let mut cluster = DemoCluster::form_from_nodes(nodes, GROUPS, FORMATION_TIMEOUT).await?;
    let measured = measure_cluster(&mut cluster, last).await;
    cluster.stop().await?;
    measured
}

async fn measure_cluster(cluster: &mut DemoCluster, last: NodeProcess) -> Result<Vec<(&'static str, f64)>> {
    let fleet = cluster.fleet.clone();
    declare(&fleet).await?;
    let (entries, with_entries) =
        load::with_concurrent_writes(&fleet, GROUPS, load::entries(&fleet, GROUPS)).await?;
    let endpoint = cluster.endpoints()[0].clone();
    let (artifact, with_artifact) =
        load::with_concurrent_writes(&fleet, GROUPS, load::artifact(&endpoint)).await?;
    load::take_snapshots(cluster, GROUPS).await?;
    // sleep: no event reports that the logs have been truncated.
    tokio::time::sleep(PURGE_DELAY).await;
    let address = last.address();
    let joined = async {
        cluster.join_node(last).await?;
        wait_until_settled(&cluster.fleet, NODES + 1).await.map(drop)
    };
    let joining = load::snapshots(&address, joined);
    let (snapshot, with_snapshot) = load::with_concurrent_writes(&fleet, GROUPS, joining).await?;
    let p50 = |latencies: &WriteLatencies| latencies.percentile_ms(0.50);
    let p99 = |latencies: &WriteLatencies| latencies.percentile_ms(0.99);
    Ok(vec![
        ("entries_mib_per_second", entries),
        ("artifact_mib_per_second", artifact),
        ("snapshot_mib_per_second", snapshot),
        ("write_ms_p50_with_entries", p50(&with_entries)),
        ("write_ms_p99_with_entries", p99(&with_entries)),
        ("write_ms_p50_with_artifact", p50(&with_artifact)),
        ("write_ms_p99_with_artifact", p99(&with_artifact)),
        ("write_ms_p50_with_snapshot", p50(&with_snapshot)),
        ("write_ms_p99_with_snapshot", p99(&with_snapshot)),
    ])
}
