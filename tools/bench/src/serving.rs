//! Compares Covey with other model servers, using the same LightGBM model, the same client and a new row per call.
//!
//! Covey and MLServer both receive the model inputs. For stored features, one Covey call is compared with Feast followed by
//! MLServer. Runs alternate between the systems, so that a slowdown of the machine affects all of them. Systems that are not
//! installed are skipped. Finally, the model is queried while others are imported, loaded and unloaded.

pub(super) mod feast;
pub(super) mod http;
mod load;
mod neighbour;
mod node;
pub(super) mod peers;
mod rows;
pub(super) mod target;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use anyhow::{Context, Result, ensure};
use comfy_table::Table;
use covey_demo::example;

use feast::FeastServer;
use load::{Cell, Numbers};
use neighbour::Neighbour;
use node::Node;
use peers::Peer;
use target::{Call, Target};

/// Runs per scenario.
const TURNS: usize = 3;
/// Enough clients to saturate a server.
const BUSY: usize = 16;
/// Rows whose predictions are compared across systems.
const COMPARED: u64 = 100;
/// The maximum relative difference between two predictions for the same row.
const SAME: f64 = 1e-12;

const EMPTY: &str = "covey, an empty call";
const COVEY: &str = "covey";
const MLSERVER: &str = "mlserver";
const ONE_CALL: &str = "covey, with features";
const CHAIN: &str = "feast and mlserver";

/// One result row: a target, a client count and the measurements.
struct Line {
    name: &'static str,
    clients: usize,
    target: Target,
    cell: Cell,
}

/// Runs the benchmark and returns the results by name.
pub(super) async fn measure() -> Result<Vec<(String, f64)>> {
    let folder = tempfile::tempdir()?;
    let root = folder.path();
    let model = example::folder(root)?.join("models/lightgbm.txt");
    let node = Node::start(root, &model).await?;
    let mlserver = match peers::programs("mlserver") {
        Some(programs) => Some(Peer::mlserver(&programs, root, &model).await?),
        None => None,
    };
    let feast = FeastServer::start(root, &rows::csv(), &target::features_of("place-0")).await?;
    let mut lines = lines(&node, mlserver.as_ref(), feast.as_ref())?;
    compare_answers(&lines).await?;
    let numbers: Numbers = Arc::new(AtomicU64::new(COMPARED));
    for _ in 0..TURNS {
        for line in &mut lines {
            let measured = line.cell.measure(&line.target, line.clients, &numbers).await;
            measured.with_context(|| format!("measuring {}", line.name))?;
        }
    }
    if let Some(feast) = feast {
        feast.stop().await?;
    }
    if let Some(mlserver) = mlserver {
        mlserver.stop().await?;
    }
    let mut neighbour = Neighbour::default();
    for _ in 0..TURNS {
        neighbour.measure(&node, &model, &numbers).await?;
    }
    node.stop().await?;
    println!("{}", table(&lines));
    let mut figures = figures(&lines);
    figures.extend(neighbour.figures());
    Ok(figures)
}

/// Builds the scenarios for the installed systems.
fn lines(node: &Node, mlserver: Option<&Peer>, feast: Option<&FeastServer>) -> Result<Vec<Line>> {
    let line = |name, clients, target| Line {
        name,
        clients,
        target,
        cell: Cell::default(),
    };
    let mut lines = vec![
        line(EMPTY, 1, node.target(Call::Empty)),
        line(COVEY, 1, node.target(Call::Inputs)),
        line(COVEY, BUSY, node.target(Call::Inputs)),
        line(ONE_CALL, 1, node.target(Call::Key)),
    ];
    if let Some(mlserver) = mlserver {
        lines.push(line(MLSERVER, 1, mlserver.target(Call::Inputs)?));
        lines.push(line(MLSERVER, BUSY, mlserver.target(Call::Inputs)?));
        if let Some(feast) = feast {
            let mut chain = mlserver.target(Call::Chain(feast.address().to_owned()))?;
            chain.processes.extend(feast.process_ids()?);
            lines.push(line(CHAIN, 1, chain));
        }
    }
    Ok(lines)
}

/// Verifies that the systems return the same predictions, and so do the same work.
async fn compare_answers(lines: &[Line]) -> Result<()> {
    let connect = async |name: &str| match lines.iter().find(|line| line.name == name) {
        Some(line) => line.target.connect().await.map(Some),
        None => Ok(None),
    };
    for (ours, theirs) in [(COVEY, MLSERVER), (ONE_CALL, CHAIN)] {
        let (Some(mut one), Some(mut other)) = (connect(ours).await?, connect(theirs).await?) else {
            continue;
        };
        for number in 0..COMPARED {
            let (one, other) = (one.ask(number).await?, other.ask(number).await?);
            ensure!(
                (one - other).abs() <= SAME * one.abs(),
                "row {number}: {ours} predicts {one}, {theirs} {other}"
            );
        }
    }
    Ok(())
}

/// The ratios for the installed systems, followed by each scenario's measurements.
fn figures(lines: &[Line]) -> Vec<(String, f64)> {
    let p50 = |name: &str| {
        let alone = lines.iter().find(|line| line.name == name && line.clients == 1);
        alone.map(|line| line.cell.p50())
    };
    let per_core = |name: &str| {
        let cells = lines.iter().filter(|line| line.name == name);
        cells.map(|line| line.cell.per_core()).reduce(f64::max)
    };
    let ratio = |one: Option<f64>, other: Option<f64>| Some(one? / other?);
    let ratios = [
        (
            "requests_per_core_ratio",
            ratio(per_core(COVEY), per_core(MLSERVER)),
        ),
        ("p50_over_empty_call", ratio(p50(COVEY), p50(EMPTY))),
        ("chained_ratio", ratio(p50(CHAIN), p50(ONE_CALL))),
        (
            "chained_per_core_ratio",
            ratio(per_core(ONE_CALL), per_core(CHAIN)),
        ),
    ];
    let ratios = ratios
        .into_iter()
        .filter_map(|(name, ratio)| Some((name.to_owned(), ratio?)));
    let measured = lines.iter().flat_map(|line| {
        let name = format!(
            "{}_c{}",
            line.name.replace(", ", "_").replace(' ', "_"),
            line.clients
        );
        [
            (format!("{name}_per_second"), line.cell.per_second()),
            (format!("{name}_per_core"), line.cell.per_core()),
            (format!("{name}_p50_ms"), line.cell.p50()),
        ]
    });
    ratios.chain(measured).collect()
}

fn table(lines: &[Line]) -> Table {
    let mut table = Table::new();
    table.load_preset(comfy_table::presets::UTF8_FULL_CONDENSED);
    table.set_header(["system", "clients", "per second", "p50 ms", "server CPU µs"]);
    for line in lines {
        table.add_row([
            line.name.to_owned(),
            line.clients.to_string(),
            format!("{:.0}", line.cell.per_second()),
            format!("{:.3}", line.cell.p50()),
            format!("{:.0}", 1e6 / line.cell.per_core()),
        ]);
    }
    table
}
