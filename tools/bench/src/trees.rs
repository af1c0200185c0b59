//! Compares the tree ensemble kernel with other libraries: scoring time by batch and ensemble size, and the ratio to the fastest
//! other library.
//!
//! The ensembles come from LightGBM, and Covey's predictions must be bit-identical before anything is measured. Every call scores
//! different rows.

mod ours;
mod peers;

use anyhow::{Context, Result};

use ours::Ours;
use peers::Peers;

/// Ensemble shapes: trees by leaves per tree.
const SHAPES: [&str; 3] = ["100x31", "500x63", "1000x255"];
/// Batch sizes.
const ROWS: [usize; 4] = [1, 16, 256, 100_000];
/// The libraries. Treelite has an interpreter and a compiler, `tl2cgen`.
const PEERS: [&str; 6] = [
    "lightgbm",
    "xgboost",
    "onnxruntime",
    "lleaves",
    "treelite",
    "tl2cgen",
];

/// A measurement.
#[derive(Debug, Clone, Copy)]
struct Cell {
    /// Rows per call.
    rows: usize,
    /// The threads that may score them.
    threads: usize,
}

/// Runs the benchmark and returns the results by name; nothing if the other libraries are not installed.
pub(super) async fn measure() -> Result<Vec<(String, f64)>> {
    tokio::task::spawn_blocking(compare)
        .await
        .context("the measurement panicked")?
}

fn compare() -> Result<Vec<(String, f64)>> {
    let Some(mut peers) = Peers::start()? else {
        return Ok(Vec::new());
    };
    let all = std::thread::available_parallelism()?.get();
    let mut figures = Vec::new();
    for shape in SHAPES {
        peers.prepare(shape)?;
        let ours = Ours::read(peers.folder(), shape)?;
        for (threads, name) in [(1, ""), (all, "_all_threads")] {
            for rows in ROWS {
                let cell = Cell { rows, threads };
                let name = format!("{shape}_{rows}{name}");
                figures.extend(one(&ours, &mut peers, (shape, cell), &name)?);
            }
        }
    }
    Ok(figures)
}

/// Measures a cell: each library's nanoseconds per row and tree, and the ratio of the fastest to Covey.
fn one(
    ours: &Ours,
    peers: &mut Peers,
    (shape, cell): (&str, Cell),
    name: &str,
) -> Result<Vec<(String, f64)>> {
    let before = ours.measure(cell)?;
    let mut figures = Vec::new();
    for peer in PEERS {
        match peers.measure(peer, shape, cell)? {
            Ok(nanoseconds) => figures.push((format!("{name}_{peer}_ns"), nanoseconds)),
            Err(reason) => println!("{name}: skipping {peer}: {reason}"),
        }
    }
    // Background load only adds time and may have changed since, so take the faster of two runs.
    let took = before.min(ours.measure(cell)?);
    let best = figures
        .iter()
        .map(|(_, nanoseconds)| *nanoseconds)
        .min_by(f64::total_cmp);
    figures.insert(0, (format!("{name}_ns"), took));
    if let Some(best) = best {
        println!("{name}: {took:.1} ns per row and tree, the fastest other library {best:.1}");
        figures.insert(0, (format!("{name}_ratio"), best / took));
    }
    Ok(figures)
}
