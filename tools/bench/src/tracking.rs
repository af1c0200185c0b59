//! Compares Covey with the MLflow tracking server, using the same clients and REST calls: create a run, log ten metrics, and
//! search 5,000 and 100,000 runs by metric.
//!
//! MLflow uses SQLite (its default), and also PostgreSQL if installed. Measurements alternate between the systems, so that a
//! slowdown of the machine affects all of them. The ratios compare throughput with many clients, because runs are logged
//! concurrently. Single-client latency is also reported.

mod calls;
mod load;
mod postgres;
mod system;

use anyhow::{Context, Result, ensure};
use comfy_table::Table;

use super::serving::baselines;
use calls::{Call, Session};
use load::Cell;
use postgres::Postgres;
use system::System;

/// Measurements per scenario.
const ROUNDS: usize = 2;
/// Enough clients to saturate a server.
const SATURATING_CLIENTS: usize = 16;
/// The run counts for the two search measurements.
const SMALL_SWEEP_RUNS: u64 = 5_000;
const LARGE_SWEEP_RUNS: u64 = 100_000;

/// One result row: a call, a system, a client count and the measurements.
struct Scenario {
    /// The call, with the number of runs for a search.
    name: &'static str,
    system: &'static str,
    clients: usize,
    cell: Cell,
}

/// Runs the benchmark and returns the results by name.
pub(super) async fn measure() -> Result<Vec<(String, f64)>> {
    let directory = tempfile::tempdir()?;
    let mut systems = vec![System::covey(directory.path()).await?];
    if let Some(bin_dir) = baselines::find_bin_dir("mlflow") {
        systems.push(System::mlflow(&bin_dir, directory.path(), None).await?);
        if let Some(postgres) = Postgres::start().await? {
            systems.push(System::mlflow(&bin_dir, directory.path(), Some(postgres)).await?);
        }
    }
    let mut scenarios = Vec::new();
    scenarios.extend(measure_call(&systems, "create_run", Call::Create, &[1, SATURATING_CLIENTS]).await?);
    scenarios.extend(measure_call(&systems, "log_batch", Call::Log, &[1, SATURATING_CLIENTS]).await?);
    fill(&systems, 0, SMALL_SWEEP_RUNS).await?;
    scenarios.extend(measure_call(&systems, "search_5000", Call::Search, &[1, SATURATING_CLIENTS]).await?);
    fill(&systems, SMALL_SWEEP_RUNS, LARGE_SWEEP_RUNS).await?;
    scenarios.extend(measure_call(&systems, "search_100000", Call::Search, &[1]).await?);
    for system in systems {
        system.stop().await?;
    }
    println!("{}", table(&scenarios));
    Ok(summarize(&scenarios))
}

/// Measures a call on every system at each client count.
async fn measure_call(
    systems: &[System],
    name: &'static str,
    call: Call,
    clients: &[usize],
) -> Result<Vec<Scenario>> {
    let scenario = |system: &System, clients| Scenario {
        name,
        system: system.name,
        clients,
        cell: Cell::default(),
    };
    let pairs = systems
        .iter()
        .flat_map(|system| clients.iter().map(move |clients| (system, *clients)));
    let mut scenarios: Vec<(&System, Scenario)> = pairs
        .map(|(system, clients)| (system, scenario(system, clients)))
        .collect();
    for _ in 0..ROUNDS {
        for (system, scenario) in &mut scenarios {
            let measured = scenario.cell.measure(system, call, scenario.clients).await;
            measured.with_context(|| format!("measuring {name} on {}", scenario.system))?;
        }
    }
    Ok(scenarios.into_iter().map(|(_, scenario)| scenario).collect())
}

/// Adds runs to each system's sweep, then verifies that a search returns the same runs on all systems.
async fn fill(systems: &[System], first: u64, end: u64) -> Result<()> {
    let mut expected: Option<Vec<String>> = None;
    for system in systems {
        system.fill(first, end).await?;
        let mut session = Session::open(&system.address, Call::Search, &system.sweep).await?;
        let found = session.search(0).await?;
        ensure!(!found.is_empty(), "{} found none of {end} runs", system.name);
        let expected = expected.get_or_insert_with(|| found.clone());
        ensure!(
            found == *expected,
            "{} and covey return different search results for {end} runs",
            system.name
        );
    }
    Ok(())
}

/// The ratios for the installed systems, followed by each scenario's measurements.
fn summarize(scenarios: &[Scenario]) -> Vec<(String, f64)> {
    let cell = |name: &str, system: &str, clients| {
        let mut scenarios = scenarios.iter();
        let scenario = scenarios
            .find(|scenario| (scenario.name, scenario.system, scenario.clients) == (name, system, clients));
        scenario.map(|scenario| &scenario.cell)
    };
    // The faster of the two databases counts.
    let ratio = |name: &str| {
        let throughput = |system| Some(cell(name, system, SATURATING_CLIENTS)?.per_second());
        let peers = ["mlflow_sqlite", "mlflow_postgresql"]
            .into_iter()
            .filter_map(throughput);
        Some(cell(name, "covey", SATURATING_CLIENTS)?.per_second() / peers.reduce(f64::max)?)
    };
    let growth = || Some(cell("search_100000", "covey", 1)?.p50() / cell("search_5000", "covey", 1)?.p50());
    let ratios = [
        ("create_run_ratio", ratio("create_run")),
        ("log_batch_ratio", ratio("log_batch")),
        ("search_5000_ratio", ratio("search_5000")),
        ("search_100000_over_5000", growth()),
    ];
    let ratios = ratios
        .into_iter()
        .filter_map(|(name, ratio)| Some((name.to_owned(), ratio?)));
    let measured = scenarios.iter().flat_map(|scenario| {
        let name = format!("{}_{}_c{}", scenario.system, scenario.name, scenario.clients);
        [
            (format!("{name}_per_second"), scenario.cell.per_second()),
            (format!("{name}_p50_ms"), scenario.cell.p50()),
        ]
    });
    ratios.chain(measured).collect()
}

fn table(scenarios: &[Scenario]) -> Table {
    let mut table = Table::new();
    table.load_preset(comfy_table::presets::UTF8_FULL_CONDENSED);
    table.set_header(["call", "system", "clients", "per second", "p50 ms"]);
    for scenario in scenarios {
        table.add_row([
            scenario.name.to_owned(),
            scenario.system.to_owned(),
            scenario.clients.to_string(),
            format!("{:.0}", scenario.cell.per_second()),
            format!("{:.2}", scenario.cell.p50()),
        ]);
    }
    table
}
