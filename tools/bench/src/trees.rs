//! The kernel for tree ensembles beside other libraries: the time to score batches of several sizes with ensembles of several sizes,
//! and how many times longer the fastest of the others takes.
//!
//! The ensembles are LightGBM's, so our answers must be its answers, bit for bit; otherwise nothing is measured. Every call gets other
//! rows.

mod ours;
mod peers;

use anyhow::{Context, Result};

use ours::Ours;
use peers::Peers;

/// The ensembles: trees and leaves of each tree.
const SHAPES: [&str; 3] = ["100x31", "500x63", "1000x255"];
/// The rows of a call.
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
    /// The rows of a call.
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

/// Measures a cell: the nanoseconds per row and tree of each library, and how many times longer than ours the fastest takes.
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
            Err(reason) => println!("{name}: without {peer}: {reason}"),
        }
    }
    // What else the machine does only ever takes time, and it may have begun or ended meanwhile.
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
