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

use super::serving::peers;
use calls::{Call, Session};
use load::Cell;
use postgres::Postgres;
use system::System;

/// Measurements per scenario.
const TURNS: usize = 2;
/// Enough clients to saturate a server.
const BUSY: usize = 16;
/// The run counts for the two search measurements.
const FEW: u64 = 5_000;
const MANY: u64 = 100_000;

/// One result row: a call, a system, a client count and the measurements.
struct Line {
    /// The call, with the number of runs for a search.
    name: &'static str,
    system: &'static str,
    clients: usize,
    cell: Cell,
}

/// Runs the benchmark and returns the results by name.
pub(super) async fn measure() -> Result<Vec<(String, f64)>> {
    let folder = tempfile::tempdir()?;
    let mut systems = vec![System::covey(folder.path()).await?];
    if let Some(programs) = peers::programs("mlflow") {
        systems.push(System::mlflow(&programs, folder.path(), None).await?);
        if let Some(postgres) = Postgres::start().await? {
            systems.push(System::mlflow(&programs, folder.path(), Some(postgres)).await?);
        }
    }
    let mut lines = Vec::new();
    lines.extend(turns(&systems, ("create_run", Call::Create), &[1, BUSY]).await?);
    lines.extend(turns(&systems, ("log_batch", Call::Log), &[1, BUSY]).await?);
    fill(&systems, 0, FEW).await?;
    lines.extend(turns(&systems, ("search_5000", Call::Search), &[1, BUSY]).await?);
    fill(&systems, FEW, MANY).await?;
    lines.extend(turns(&systems, ("search_100000", Call::Search), &[1]).await?);
    for system in systems {
        system.stop().await?;
    }
    println!("{}", table(&lines));
    Ok(figures(&lines))
}

/// Measures a call on every system at each client count.
async fn turns(
    systems: &[System],
    (name, call): (&'static str, Call),
    clients: &[usize],
) -> Result<Vec<Line>> {
    let line = |system: &System, clients| Line {
        name,
        system: system.name,
        clients,
        cell: Cell::default(),
    };
    let pairs = systems
        .iter()
        .flat_map(|system| clients.iter().map(move |clients| (system, *clients)));
    let mut lines: Vec<(&System, Line)> = pairs
        .map(|(system, clients)| (system, line(system, clients)))
        .collect();
    for _ in 0..TURNS {
        for (system, line) in &mut lines {
            let measured = line.cell.measure(system, call, line.clients).await;
            measured.with_context(|| format!("measuring {name} on {}", line.system))?;
        }
    }
    Ok(lines.into_iter().map(|(_, line)| line).collect())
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
fn figures(lines: &[Line]) -> Vec<(String, f64)> {
    let cell = |name: &str, system: &str, clients| {
        let mut lines = lines.iter();
        let line = lines.find(|line| (line.name, line.system, line.clients) == (name, system, clients));
        line.map(|line| &line.cell)
    };
    // The faster of the two databases counts.
    let ratio = |name: &str| {
        let of_peer = |system| Some(cell(name, system, BUSY)?.per_second());
        let peers = ["mlflow_sqlite", "mlflow_postgresql"]
            .into_iter()
            .filter_map(of_peer);
        Some(cell(name, "covey", BUSY)?.per_second() / peers.reduce(f64::max)?)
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
    let measured = lines.iter().flat_map(|line| {
        let name = format!("{}_{}_c{}", line.system, line.name, line.clients);
        [
            (format!("{name}_per_second"), line.cell.per_second()),
            (format!("{name}_p50_ms"), line.cell.p50()),
        ]
    });
    ratios.chain(measured).collect()
}

fn table(lines: &[Line]) -> Table {
    let mut table = Table::new();
    table.load_preset(comfy_table::presets::UTF8_FULL_CONDENSED);
    table.set_header(["call", "system", "clients", "per second", "p50 ms"]);
    for line in lines {
        table.add_row([
            line.name.to_owned(),
            line.system.to_owned(),
            line.clients.to_string(),
            format!("{:.0}", line.cell.per_second()),
            format!("{:.2}", line.cell.p50()),
        ]);
    }
    table
}
