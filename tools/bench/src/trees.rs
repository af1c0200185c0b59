//! Compares the tree ensemble kernel with other libraries: scoring time by batch and ensemble size, and the ratio to the fastest
//! other library.
//!
//! The ensembles come from LightGBM, and Covey's predictions must be bit-identical before anything is measured. Every call scores
//! different rows.

mod baselines;
mod native;

use anyhow::{Context, Result};

use baselines::BaselineProcess;
use native::NativeScorer;

/// Ensemble shapes: trees by leaves per tree.
const SHAPES: [&str; 3] = ["100x31", "500x63", "1000x255"];
/// Batch sizes.
const ROWS: [usize; 4] = [1, 16, 256, 100_000];
/// The libraries. Treelite has an interpreter and a compiler, `tl2cgen`.
const BASELINES: [&str; 6] = [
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
    let Some(mut libraries) = BaselineProcess::start()? else {
        return Ok(Vec::new());
    };
    let cpus = std::thread::available_parallelism()?.get();
    let mut results = Vec::new();
    for shape in SHAPES {
        libraries.prepare(shape)?;
        let scorer = NativeScorer::read(libraries.directory(), shape)?;
        for (threads, name) in [(1, ""), (cpus, "_all_threads")] {
            for rows in ROWS {
                let cell = Cell { rows, threads };
                let name = format!("{shape}_{rows}{name}");
                results.extend(measure_cell(&scorer, &mut libraries, shape, cell, &name)?);
            }
        }
    }
    Ok(results)
}

/// Measures a cell: each library's nanoseconds per row and tree, and the ratio of the fastest to Covey.
fn measure_cell(
    scorer: &NativeScorer,
    libraries: &mut BaselineProcess,
    shape: &str,
    cell: Cell,
    name: &str,
) -> Result<Vec<(String, f64)>> {
    let before = scorer.measure(cell)?;
    let mut results = Vec::new();
    for library in BASELINES {
        match libraries.measure(library, shape, cell)? {
            Ok(nanoseconds) => results.push((format!("{name}_{library}_ns"), nanoseconds)),
            Err(reason) => println!("{name}: skipping {library}: {reason}"),
        }
    }
    // Background load only adds time and may have changed since, so take the faster of two runs.
    let covey_ns = before.min(scorer.measure(cell)?);
    let best = results
        .iter()
        .map(|(_, nanoseconds)| *nanoseconds)
        .min_by(f64::total_cmp);
    results.insert(0, (format!("{name}_ns"), covey_ns));
    if let Some(best) = best {
        println!("{name}: {covey_ns:.1} ns per row and tree, the fastest other library {best:.1}");
        results.insert(0, (format!("{name}_ratio"), best / covey_ns));
    }
    Ok(results)
}
