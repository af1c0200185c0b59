//! Covey beside MLflow's tracking server: the same clients make the same calls of MLflow's REST API. They make runs, log ten metrics with
//! one, and search by a metric among 5,000 and 100,000 runs.
//!
//! MLflow keeps its runs in SQLite, as it does by default, and in PostgreSQL where that is installed. The systems take turns, so that a
//! slowdown of the machine affects all of them. The ratios are those of the calls in a second that many clients get, because runs come
//! from many at one time; beside them stands the time of a single client.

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

/// Turns of each line.
const TURNS: usize = 2;
/// Clients that keep a server busy.
const BUSY: usize = 16;
/// The runs among which is searched: first so many, then so many.
const FEW: u64 = 5_000;
const MANY: u64 = 100_000;

/// A line of the table: a call to a system with some number of clients, and what was measured.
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

/// Measures a call to all systems, by so many clients each.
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
            measured.with_context(|| format!("measuring {name} of {}", line.system))?;
        }
    }
    Ok(lines.into_iter().map(|(_, line)| line).collect())
}

/// Adds runs to the sweep of each system. Fails if the same search then finds other runs, because then they do not do the same work.
async fn fill(systems: &[System], first: u64, end: u64) -> Result<()> {
    let mut expected: Option<Vec<String>> = None;
    for system in systems {
        system.fill(first, end).await?;
        let mut session = Session::open(&system.address, Call::Search, &system.sweep).await?;
        let found = session.search(0).await?;
        ensure!(!found.is_empty(), "{} finds none of {end} runs", system.name);
        let expected = expected.get_or_insert_with(|| found.clone());
        ensure!(
            found == *expected,
            "{} finds other runs than covey among {end}",
            system.name
        );
    }
    Ok(())
}

/// The ratios, and then the measurements of each line. A ratio with a peer that is not there is left out.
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
