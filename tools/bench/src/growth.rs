//! The cost of a cluster that has grown: idle groups, and writes that are spread over many groups.

mod prediction_log;

use anyhow::{Context, Result};

use super::{Measurements, consensus, idle, print_partial};

/// The number of idle groups.
const IDLE_GROUPS: u64 = 1_024;
/// The number of groups whose write throughput is compared with that of one.
const MANY_GROUPS: u64 = 64;
/// Concurrent writers.
const CLIENTS: usize = 256;
/// Runs per number of groups. They alternate, so that a slowdown of the machine affects both.
const ROUNDS: u32 = 3;

/// Runs the benchmark and returns the results by name.
pub(super) async fn measure() -> Result<Measurements> {
    let mut results = print_partial(measure_writes().await.context("measuring writes")?);
    results.extend(measure_idle().await.context("measuring idle groups")?);
    results.extend(
        prediction_log::measure()
            .await
            .context("measuring prediction logs")?,
    );
    Ok(results)
}

async fn measure_writes() -> Result<Measurements> {
    let mut one = 0.0;
    let mut many = 0.0;
    for _ in 0..ROUNDS {
        one += consensus::puts_per_second(1, CLIENTS).await? / f64::from(ROUNDS);
        many += consensus::puts_per_second(MANY_GROUPS, CLIENTS).await? / f64::from(ROUNDS);
    }
    Ok(vec![
        ("one_group_writes_per_second", one),
        ("many_groups_writes_per_second", many),
        ("many_groups_write_ratio", many / one),
    ])
}

async fn measure_idle() -> Result<Measurements> {
    let idle = idle::measure_cluster(IDLE_GROUPS).await?;
    Ok(vec![
        ("idle_core_share", idle.cpu_percent / 100.0 / idle::NODES),
        ("idle_rss_mib", idle.rss_mib),
        ("idle_recovery_s", idle.start_s),
    ])
}
