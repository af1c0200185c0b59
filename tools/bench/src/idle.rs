//! The cost of idle groups: CPU and memory of three nodes with a given number of groups, and the time until all groups of a
//! killed node serve again.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use covey_demo::DemoCluster;
use covey_proto::v1;

use super::process::{ProcessUsage, read_usage};

/// The numbers of data groups, with one cluster for each.
const GROUPS: [u64; 4] = [1, 64, 256, 1_024];
/// The number of nodes, for means per node.
pub(super) const NODES: f64 = 3.0;
/// Time limit for a cluster to form. Groups get their members a few at a time.
const FORMATION_TIMEOUT: Duration = Duration::from_secs(900);
/// How long activity continues after a cluster has formed.
const SETTLE_TIME: Duration = Duration::from_secs(5);
/// How long CPU use is measured.
const SAMPLE_DURATION: Duration = Duration::from_secs(20);
/// The number of the node that is killed and restarted.
const RESTARTED_NODE: usize = 2;
/// How often a starting node is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The results of one cluster.
#[derive(Debug, Clone, Copy)]
pub(super) struct Idle {
    formed_s: f64,
    /// CPU use of the whole cluster; 100 is one core.
    pub(super) cpu_percent: f64,
    /// Resident memory, as the mean over the nodes.
    pub(super) rss_mib: f64,
    pub(super) start_s: f64,
}

/// Runs the benchmark and returns the results by name.
pub(super) async fn measure() -> Result<Vec<(&'static str, f64)>> {
    let mut measured = Vec::new();
    for groups in GROUPS {
        let result = measure_cluster(groups)
            .await
            .with_context(|| format!("with {groups} groups"))?;
        println!("{groups} idle groups: {result:?}");
        measured.push(result);
    }
    let [g1, g64, g256, g1024] = measured.as_slice() else {
        bail!("not every cluster was measured");
    };
    let per_group = |metric: fn(&Idle) -> f64| (metric(g1024) - metric(g1)) / 1_023.0;
    Ok(vec![
        ("cpu_percent_g1", g1.cpu_percent),
        ("cpu_percent_g64", g64.cpu_percent),
        ("cpu_percent_g256", g256.cpu_percent),
        ("cpu_percent_g1024", g1024.cpu_percent),
        ("cpu_percent_per_group", per_group(|idle| idle.cpu_percent)),
        ("rss_mib_g1", g1.rss_mib),
        ("rss_mib_g64", g64.rss_mib),
        ("rss_mib_g256", g256.rss_mib),
        ("rss_mib_g1024", g1024.rss_mib),
        ("rss_kib_per_group", 1_024.0 * per_group(|idle| idle.rss_mib)),
        ("form_s_g1024", g1024.formed_s),
        ("start_s_g1", g1.start_s),
        ("start_s_g1024", g1024.start_s),
    ])
}

/// Forms a cluster with this many data groups and measures it.
pub(super) async fn measure_cluster(groups: u64) -> Result<Idle> {
    let directory = tempfile::tempdir()?;
    let formation_started = Instant::now();
    let mut cluster = DemoCluster::form_with(directory.path(), groups, FORMATION_TIMEOUT).await?;
    let formed_s = formation_started.elapsed().as_secs_f64();
    // sleep: the cluster must become idle, and no event reports that.
    tokio::time::sleep(SETTLE_TIME).await;
    let before = sample_usage(&cluster)?;
    let started = Instant::now();
    // sleep: this is the measured interval.
    tokio::time::sleep(SAMPLE_DURATION).await;
    let elapsed = started.elapsed().as_secs_f64();
    let after = sample_usage(&cluster)?;
    let cpu = |uses: &[ProcessUsage]| uses.iter().map(|used| used.cpu_seconds).sum::<f64>();
    let rss: f64 = after.iter().map(|used| used.rss_mib).sum();
    let start_s = restart(&mut cluster, groups).await?;
    cluster.stop().await?;
    Ok(Idle {
        formed_s,
        cpu_percent: 100.0 * (cpu(&after) - cpu(&before)) / elapsed,
        rss_mib: rss / NODES,
        start_s,
    })
}

fn sample_usage(cluster: &DemoCluster) -> Result<Vec<ProcessUsage>> {
    cluster.process_ids().into_iter().map(read_usage).collect()
}

/// Kills a node and restarts it. Returns the seconds until the node reports a leader for every group.
async fn restart(cluster: &mut DemoCluster, groups: u64) -> Result<f64> {
    cluster.kill(RESTARTED_NODE).await?;
    let started = Instant::now();
    cluster.respawn(RESTARTED_NODE)?;
    let connection = cluster.connection_to(RESTARTED_NODE)?;
    while started.elapsed() < FORMATION_TIMEOUT {
        let request = v1::ListGroupsRequest { all_nodes: false };
        if let Ok(reply) = connection.cluster().list_groups(request).await {
            let replicas = reply.into_inner().replicas;
            let is_healthy = |replica: &&v1::list_groups_reply::Replica| {
                replica.fault.is_empty() && !replica.leader.is_empty() && replica.role != "candidate"
            };
            if replicas.iter().filter(is_healthy).count() as u64 > groups {
                return Ok(started.elapsed().as_secs_f64());
            }
        }
        // sleep: the node is starting; polling more often would slow it down.
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    bail!("the restarted node did not recover its groups within {FORMATION_TIMEOUT:?}")
}
