//! The time from the start of a killed node to its first acknowledged write, depending on how much it had written before.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use covey_demo::DemoCluster;
use covey_proto::v1;

use super::Measurements;
use super::failover::load::{declare, item, rows};
use super::populate::FillSpec;
use super::process::read_usage;

/// The number of keys that the rows are spread over.
const KEYS: u32 = 100_000;
/// Time limit for the first acknowledged write after the start.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(600);
/// How often a starting node is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Measures after `small` entries of 1 KiB and after `large` entries of 1 MiB, and returns the results by name.
pub(super) async fn measure(small: usize, large: usize) -> Result<Measurements> {
    let small = FillSpec {
        pushes: small,
        rows: 1,
        value_bytes: 1 << 10,
        writers: 256,
    };
    // Each push produces an entry just under the 1 MiB limit.
    let large = FillSpec {
        pushes: large,
        rows: 15,
        value_bytes: 64 << 10,
        writers: 8,
    };
    let (after_small, log_small) = measure_recovery(small).await.context("after small entries")?;
    println!("{} entries of 1 KiB: {after_small:.2} s", small.pushes);
    let (after_large, log_large) = measure_recovery(large).await.context("after large entries")?;
    #[allow(clippy::cast_precision_loss)] // Far below 2^52.
    Ok(vec![
        ("entries_1kib", small.pushes as f64),
        ("answers_s_after_1kib", after_small),
        ("log_mib_after_1kib", log_small),
        ("entries_1mib", large.pushes as f64),
        ("answers_s_after_1mib", after_large),
        ("log_mib_after_1mib", log_large),
    ])
}

/// Writes rows to a node with one data group, and kills it. Returns the seconds from its restart to the first acknowledged write,
/// and the size of its log files in MiB.
async fn measure_recovery(spec: FillSpec) -> Result<(f64, f64)> {
    let directory = tempfile::tempdir()?;
    let mut cluster = DemoCluster::single_node(directory.path(), 1).await?;
    declare(&cluster.fleet).await?;
    let keys: Arc<[String]> = (0..KEYS).map(item).collect();
    spec.run(&cluster.fleet, Arc::clone(&keys)).await?;
    cluster.kill(1).await?;
    let log = mebibytes_in(&directory.path().join("node-1").join("raft"))?;
    let started = Instant::now();
    cluster.respawn(1)?;
    let connection = cluster.connection_to(1)?;
    let recovery_seconds = loop {
        let request: v1::PushRequest = rows(&keys[..1], "after");
        if let Ok(reply) = connection.features().push(request).await {
            ensure!(reply.into_inner().accepted == 1, "the row was rejected");
            break started.elapsed().as_secs_f64();
        }
        ensure!(
            started.elapsed() < STARTUP_TIMEOUT,
            "the node did not respond within {STARTUP_TIMEOUT:?}"
        );
        // sleep: the node is starting; polling more often would slow it down.
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    for id in cluster.process_ids() {
        println!("resident after the start: {:.0} MiB", read_usage(id)?.rss_mib);
    }
    cluster.stop().await?;
    Ok((recovery_seconds, log))
}

fn mebibytes_in(directory: &std::path::Path) -> Result<f64> {
    let mut bytes = 0;
    for entry in std::fs::read_dir(directory)? {
        bytes += entry?.metadata()?.len();
    }
    #[allow(clippy::cast_precision_loss)] // Far below 2^52.
    Ok(bytes as f64 / f64::from(1 << 20))
}
