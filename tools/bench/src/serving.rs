//! Compares Covey with other model servers, using the same LightGBM model, the same client and a new row per call.
//!
//! Covey and MLServer both receive the model inputs. For stored features, one Covey call is compared with Feast followed by
//! MLServer. Runs alternate between the systems, so that a slowdown of the machine affects all of them. Systems that are not
//! installed are skipped. Finally, the model is queried while others are imported, loaded and unloaded.

pub(super) mod baselines;
pub(super) mod feast;
pub(super) mod http;
mod interference;
mod load;
mod node;
pub(super) mod projects;
mod rows;
pub(super) mod target;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use anyhow::{Context, Result, ensure};
use comfy_table::Table;
use covey_demo::example;

use baselines::BaselineServer;
use feast::FeastServer;
use interference::Interference;
use load::{Cell, RowCounter};
use node::Node;
use target::{Call, Target};

/// Runs per scenario.
const ROUNDS: usize = 3;
/// Enough clients to saturate a server.
const SATURATING_CLIENTS: usize = 16;
/// Rows whose predictions are compared across systems.
const COMPARED_ROWS: u64 = 100;
/// The maximum relative difference between two predictions for the same row.
const TOLERANCE: f64 = 1e-12;

const EMPTY: &str = "covey, an empty call";
const COVEY: &str = "covey";
const MLSERVER: &str = "mlserver";
const ONE_CALL: &str = "covey, with features";
const CHAIN: &str = "feast and mlserver";

/// One result row: a target, a client count and the measurements.
struct Scenario {
    name: &'static str,
    clients: usize,
    target: Target,
    cell: Cell,
}

/// Runs the benchmark and returns the results by name.
pub(super) async fn measure() -> Result<Vec<(String, f64)>> {
    let directory = tempfile::tempdir()?;
    let root = directory.path();
    let model = example::locate_or_extract(root)?.join("models/lightgbm.txt");
    let node = Node::start(root, &model).await?;
    let mlserver = match baselines::find_bin_dir("mlserver") {
        Some(bin_dir) => Some(BaselineServer::mlserver(&bin_dir, root, &model).await?),
        None => None,
    };
    let feast = FeastServer::start(root, &rows::csv(), &target::feast_request("place-0")).await?;
    let mut scenarios = build_scenarios(&node, mlserver.as_ref(), feast.as_ref())?;
    compare_predictions(&scenarios).await?;
    let counter: RowCounter = Arc::new(AtomicU64::new(COMPARED_ROWS));
    for _ in 0..ROUNDS {
        for scenario in &mut scenarios {
            let measured = scenario
                .cell
                .measure(&scenario.target, scenario.clients, &counter)
                .await;
            measured.with_context(|| format!("measuring {}", scenario.name))?;
        }
    }
    if let Some(feast) = feast {
        feast.stop().await?;
    }
    if let Some(mlserver) = mlserver {
        mlserver.stop().await?;
    }
    let mut interference = Interference::default();
    for _ in 0..ROUNDS {
        interference.measure(&node, &model, &counter).await?;
    }
    node.stop().await?;
    println!("{}", table(&scenarios));
    let mut results = summarize(&scenarios);
    results.extend(interference.results());
    Ok(results)
}

/// Builds the scenarios for the installed systems.
fn build_scenarios(
    node: &Node,
    mlserver: Option<&BaselineServer>,
    feast: Option<&FeastServer>,
) -> Result<Vec<Scenario>> {
    let scenario = |name, clients, target| Scenario {
        name,
        clients,
        target,
        cell: Cell::default(),
    };
    let mut scenarios = vec![
        scenario(EMPTY, 1, node.target(Call::Empty)),
        scenario(COVEY, 1, node.target(Call::Inputs)),
        scenario(COVEY, SATURATING_CLIENTS, node.target(Call::Inputs)),
        scenario(ONE_CALL, 1, node.target(Call::Key)),
    ];
    if let Some(mlserver) = mlserver {
        scenarios.push(scenario(MLSERVER, 1, mlserver.target(Call::Inputs)?));
        scenarios.push(scenario(
            MLSERVER,
            SATURATING_CLIENTS,
            mlserver.target(Call::Inputs)?,
        ));
        if let Some(feast) = feast {
            let mut chain = mlserver.target(Call::Chain(feast.address().to_owned()))?;
            chain.processes.extend(feast.process_ids()?);
            scenarios.push(scenario(CHAIN, 1, chain));
        }
    }
    Ok(scenarios)
}

/// Verifies that the systems return the same predictions, and so do the same work.
async fn compare_predictions(scenarios: &[Scenario]) -> Result<()> {
    let connect = async |name: &str| match scenarios.iter().find(|scenario| scenario.name == name) {
        Some(scenario) => scenario.target.connect().await.map(Some),
        None => Ok(None),
    };
    for (ours, theirs) in [(COVEY, MLSERVER), (ONE_CALL, CHAIN)] {
        let (Some(mut one), Some(mut other)) = (connect(ours).await?, connect(theirs).await?) else {
            continue;
        };
        for number in 0..COMPARED_ROWS {
            let one = one.query(number).await?;
            let other = other.query(number).await?;
            ensure!(
                (one - other).abs() <= TOLERANCE * one.abs(),
                "row {number}: {ours} predicts {one}, {theirs} {other}"
            );
        }
    }
    Ok(())
}

/// The ratios for the installed systems, followed by each scenario's measurements.
fn summarize(scenarios: &[Scenario]) -> Vec<(String, f64)> {
    let p50 = |name: &str| {
        let single_client = scenarios
            .iter()
            .find(|scenario| scenario.name == name && scenario.clients == 1);
        single_client.map(|scenario| scenario.cell.p50())
    };
    let per_core = |name: &str| {
        let cells = scenarios.iter().filter(|scenario| scenario.name == name);
        cells.map(|scenario| scenario.cell.per_core()).reduce(f64::max)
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
    let measured = scenarios.iter().flat_map(|scenario| {
        let name = format!(
            "{}_c{}",
            scenario.name.replace(", ", "_").replace(' ', "_"),
            scenario.clients
        );
        [
            (format!("{name}_per_second"), scenario.cell.per_second()),
            (format!("{name}_per_core"), scenario.cell.per_core()),
            (format!("{name}_p50_ms"), scenario.cell.p50()),
        ]
    });
    ratios.chain(measured).collect()
}

fn table(scenarios: &[Scenario]) -> Table {
    let mut table = Table::new();
    table.load_preset(comfy_table::presets::UTF8_FULL_CONDENSED);
    table.set_header(["system", "clients", "per second", "p50 ms", "server CPU µs"]);
    for scenario in scenarios {
        table.add_row([
            scenario.name.to_owned(),
            scenario.clients.to_string(),
            format!("{:.0}", scenario.cell.per_second()),
            format!("{:.3}", scenario.cell.p50()),
            format!("{:.0}", 1e6 / scenario.cell.per_core()),
        ]);
    }
    table
}
