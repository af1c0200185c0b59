//! Compares Covey's Raft host with etcd: puts and linearizable gets of 256-byte values. Closed-loop clients are spread over three
//! processes on loopback; fsync is on; client and protocol are the same for both systems, in one run.
//!
//! Runs alternate between the systems and are averaged, so that a slowdown of the machine affects both.
//!
//! Single-row writes are then measured on two full clusters, one with TLS, tokens and the audit log.

mod load;
mod servers;
pub(super) mod slow_disk;

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use comfy_table::Table;
use covey_client::Client;
use covey_demo::{DemoCluster, Security};
use indicatif::ProgressBar;

use super::failover::load::{declare, item, rows};
use super::security::{ClusterClients, measure_overhead};
use super::{Measurements, with_owned_names};
use load::{Clients, Operation, RunDuration, RunStats};
use servers::{NODES, Servers, System};

/// Runs per system.
const ROUNDS: usize = 2;
/// Numbers of concurrent clients.
const CLIENTS: [usize; 3] = [1, 64, 256];
/// The number of groups used for the ratios: the default of `covey init`.
const GROUPS: u64 = 8;
/// Entities written in the full-cluster comparison.
const ENTITIES: usize = 10_000;
/// The systems that are compared.
const SYSTEMS: [System; 4] = [
    System::Etcd,
    System::Covey { groups: 1 },
    System::Covey { groups: GROUPS },
    System::Covey { groups: 64 },
];
/// The duration of one cell.
const SPAN: RunDuration = RunDuration {
    warm_up: Duration::from_secs(1),
    measured: Duration::from_secs(5),
};

/// One cell of the table: a system, an operation, and a number of clients.
type Cell = (System, &'static str, usize);

/// Selects one value of a cell.
type CellMetric = fn(&CellTotals) -> f64;

/// The measurements of one cell, summed over the rounds.
#[derive(Debug, Clone, Copy, Default)]
struct CellTotals {
    rounds: f64,
    per_second: f64,
    p50_ms: f64,
    p99_ms: f64,
    cpu_us: f64,
    writes_per_fsync: f64,
}

/// Runs the benchmark and returns the results by name.
pub(super) async fn measure() -> Result<Vec<(String, f64)>> {
    let mut cells: BTreeMap<Cell, CellTotals> = BTreeMap::new();
    let bar = ProgressBar::new((ROUNDS * SYSTEMS.len()) as u64);
    for _ in 0..ROUNDS {
        for system in SYSTEMS {
            let result = run_round(system, &mut cells).await;
            result.with_context(|| format!("measuring {}", system.name()))?;
            bar.inc(1);
        }
    }
    bar.finish_and_clear();
    println!("{}", table(&cells));
    let mut results = summarize(&cells);
    results.extend(with_owned_names(
        measure_security_overhead().await.context("with TLS and tokens")?,
    ));
    Ok(results)
}

/// Measures the overhead of TLS, tokens and the audit log on single-row writes.
async fn measure_security_overhead() -> Result<Measurements> {
    let directories = [tempfile::tempdir()?, tempfile::tempdir()?];
    let security = Security::create(directories[1].path())?;
    let open = DemoCluster::form(directories[0].path()).await?;
    let secure = DemoCluster::form_secured(directories[1].path(), &security).await?;
    for cluster in [&open, &secure] {
        declare(&cluster.fleet).await?;
    }
    let write = |client: Client, number: usize| async move {
        let key = item(u32::try_from(number % ENTITIES).unwrap_or_default());
        let reply = client.features().push(rows(&[key], "a value")).await;
        ensure!(
            reply.context("a push failed")?.get_ref().accepted == 1,
            "a row was rejected"
        );
        Ok(())
    };
    let sides = (
        ClusterClients::open(&open)?,
        ClusterClients::secured(&secure, &security).await?,
    );
    let measured = measure_overhead(&sides.0, &sides.1, write).await;
    open.stop().await?;
    secure.stop().await?;
    measured
}

/// Measures the put throughput of new servers with this many groups.
pub(super) async fn puts_per_second(groups: u64, count: usize) -> Result<f64> {
    let directory = tempfile::tempdir()?;
    let mut servers = Servers::start(System::Covey { groups }, directory.path())?;
    let clients = Clients::new(&servers.clients)?;
    clients.fill().await?;
    let stats = clients.run(count, Operation::Put, SPAN).await?;
    servers.stop().await?;
    Ok(stats.per_second)
}

/// Measures all cells of a system once.
async fn run_round(system: System, cells: &mut BTreeMap<Cell, CellTotals>) -> Result<()> {
    let directory = tempfile::tempdir()?;
    let mut servers = Servers::start(system, directory.path())?;
    let clients = Clients::new(&servers.clients)?;
    clients.fill().await?;
    for count in CLIENTS {
        for (name, operation) in [("put", Operation::Put), ("get", Operation::Get)] {
            let before = ServerUsage::sample(system, &servers).await?;
            let rate = clients.run(count, operation, SPAN).await?;
            let after = ServerUsage::sample(system, &servers).await?;
            let totals = cells.entry((system, name, count)).or_default();
            totals.add(&rate, &before, &after);
        }
    }
    servers.stop().await
}

/// Resources that the servers have used since they started.
struct ServerUsage {
    cpu_seconds: f64,
    fsyncs: f64,
}

impl ServerUsage {
    async fn sample(system: System, servers: &Servers) -> Result<Self> {
        let fsyncs = match system {
            System::Etcd => f64::NAN,
            System::Covey { .. } => servers.counter("covey_raftdb_syncs_total").await?,
        };
        Ok(Self {
            cpu_seconds: servers.cpu_seconds()?,
            fsyncs,
        })
    }
}

impl CellTotals {
    fn add(&mut self, rate: &RunStats, before: &ServerUsage, after: &ServerUsage) {
        self.rounds += 1.0;
        self.per_second += rate.per_second;
        self.p50_ms += rate.percentile(0.50);
        self.p99_ms += rate.percentile(0.99);
        // The resource counters include the warm-up, so extrapolate its requests from the measured rate.
        let all = rate.per_second * (SPAN.warm_up + SPAN.measured).as_secs_f64();
        self.cpu_us += (after.cpu_seconds - before.cpu_seconds) * 1e6 / all;
        // Every node syncs every write.
        self.writes_per_fsync += all * NODES as f64 / (after.fsyncs - before.fsyncs);
    }
}

fn summarize(cells: &BTreeMap<Cell, CellTotals>) -> Vec<(String, f64)> {
    let mean = |system, name, count, metric: CellMetric| {
        let cell = cells.get(&(system, name, count));
        cell.map_or(f64::NAN, |totals| metric(totals) / totals.rounds)
    };
    let covey = System::Covey { groups: GROUPS };
    let compared: [(&str, CellMetric); 2] = [
        ("ratio", |totals| totals.per_second),
        ("p99_ratio", |totals| totals.p99_ms),
    ];
    let mut results = Vec::new();
    for (suffix, metric) in compared {
        for name in ["put", "get"] {
            for count in CLIENTS {
                let ratio = mean(covey, name, count, metric) / mean(System::Etcd, name, count, metric);
                results.push((format!("{name}_{suffix}_c{count}"), ratio));
            }
        }
    }
    let busiest = CLIENTS[CLIENTS.len() - 1];
    for count in CLIENTS {
        let per_fsync = mean(covey, "put", count, |totals| totals.writes_per_fsync);
        results.push((format!("writes_per_fsync_c{count}"), per_fsync));
    }
    results.push((
        "cpu_us_per_put".to_owned(),
        mean(covey, "put", busiest, |totals| totals.cpu_us),
    ));
    results.push((
        "etcd_cpu_us_per_put".to_owned(),
        mean(System::Etcd, "put", busiest, |totals| totals.cpu_us),
    ));
    for ((system, name, count), totals) in cells {
        let system = system.name().replace(", ", "_").replace(' ', "_");
        results.push((
            format!("{system}_{name}_per_second_c{count}"),
            totals.per_second / totals.rounds,
        ));
        results.push((
            format!("{system}_{name}_p99_ms_c{count}"),
            totals.p99_ms / totals.rounds,
        ));
    }
    results
}

fn table(cells: &BTreeMap<Cell, CellTotals>) -> Table {
    let mut table = Table::new();
    table.load_preset(comfy_table::presets::UTF8_FULL_CONDENSED);
    table.set_header([
        "system",
        "clients",
        "does",
        "per second",
        "p50 ms",
        "p99 ms",
        "server CPU µs",
        "writes per fsync",
    ]);
    for ((system, name, count), totals) in cells {
        table.add_row([
            system.name(),
            count.to_string(),
            (*name).to_owned(),
            format!("{:.0}", totals.per_second / totals.rounds),
            format!("{:.2}", totals.p50_ms / totals.rounds),
            format!("{:.2}", totals.p99_ms / totals.rounds),
            format!("{:.0}", totals.cpu_us / totals.rounds),
            format!("{:.1}", totals.writes_per_fsync / totals.rounds),
        ]);
    }
    table
}
