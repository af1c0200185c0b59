//! `covey bench history`: from a raw file to a model, disk usage, hot keys and single-entity reads.
//!
//! The phases that run commands are in `history/driver.py`, which also runs on its own. Those that time single requests are in Rust,
//! because a Python client takes longer than the server.

mod hot_key;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use tokio::process::Command;

use crate::features::{release, single_reads};
use crate::serving::baselines::find_bin_dir;
use crate::use_cases;

/// The Python driver and its modules, by file name.
const SCRIPTS: [(&str, &str); 4] = [
    ("driver.py", include_str!("history/driver.py")),
    ("node.py", include_str!("history/node.py")),
    ("peer.py", include_str!("history/peer.py")),
    ("workload.py", include_str!("history/workload.py")),
];
/// With fewer events, the holdout set has too few positive labels to compare the models.
const EVENTS_MIN: usize = 100_000;

/// A part of the `history` or the `use-cases` benchmark.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Phase {
    /// Join and train with polars and LightGBM, and compare Covey's results with theirs
    Peer,
    /// Push the events into three views
    Ingest,
    /// Build the training set
    Join,
    /// Train the model
    Training,
    /// Measure the state and the Raft log on disk
    Disk,
    /// Compare the read latency of a busy entity with that of a quiet one
    HotKey,
    /// Compare the CPU time of single-entity reads with Redis
    SingleRead,
    /// Compare online reads and writes with --baseline
    Release,
    /// `use-cases`: compare scoring and recording an event with a single-row push
    Score,
    /// `use-cases`: compare the vector index with FAISS
    Ann,
    /// `use-cases`: compare retrieval and ranking with FAISS, Redis and LightGBM in a Python service
    Recommend,
    /// `use-cases`: compare the backtest error with mlforecast
    Forecast,
}

/// The phases that the Python driver runs, with their names there.
const DRIVER_PHASES: [(Phase, &str); 5] = [
    (Phase::Peer, "peer"),
    (Phase::Ingest, "ingest"),
    (Phase::Join, "join"),
    (Phase::Training, "training"),
    (Phase::Disk, "disk"),
];

/// Options of the `history` benchmark. The `use-cases` benchmark shares most of them.
#[derive(Debug, Clone, clap::Args)]
pub struct HistoryOptions {
    /// Number of payments in the `history` benchmark, at least 100000
    #[arg(long, default_value_t = 3_000_000, value_name = "NUMBER")]
    events: usize,
    /// Phases of the `history` or `use-cases` benchmark to run, separated by commas [default: all]
    #[arg(long = "phase", value_enum, value_delimiter = ',', value_name = "PHASE")]
    pub(crate) phases: Vec<Phase>,
    /// Directory in which the `history` or `use-cases` benchmark keeps its files. Later runs reuse the results of omitted `history` phases, and the FAISS index [default: a temporary directory]
    #[arg(long, value_name = "DIR")]
    pub(crate) work_dir: Option<PathBuf>,
    /// Binary of an earlier release, which the `history` and `use-cases` benchmarks compare with
    #[arg(long, value_name = "FILE", required_if_eq("phases", "release"))]
    pub(crate) baseline: Option<PathBuf>,
}

impl HistoryOptions {
    pub(crate) fn includes(&self, phase: Phase) -> bool {
        self.phases.is_empty() || self.phases.contains(&phase)
    }

    /// Checks that the binaries exist, and returns the absolute path of the one to measure.
    pub(crate) fn resolve_binary(&self, binary: Option<PathBuf>) -> Result<PathBuf> {
        for (option, file) in [("--binary", &binary), ("--baseline", &self.baseline)] {
            if let Some(file) = file {
                ensure!(file.is_file(), "{option} {} is not a file", file.display());
            }
        }
        Ok(std::path::absolute(
            binary.map_or_else(std::env::current_exe, Ok)?,
        )?)
    }
}

/// Measures `binary`, or the current executable, and returns the results by name.
pub(crate) async fn measure(binary: Option<PathBuf>, options: &HistoryOptions) -> Result<Vec<(String, f64)>> {
    let events = options.events;
    ensure!(
        events >= EVENTS_MIN,
        "--events must be at least {EVENTS_MIN}, but is {events}"
    );
    ensure!(
        !options.phases.iter().copied().any(use_cases::has_phase),
        "--phase names a phase of the `use-cases` benchmark"
    );
    let binary = options.resolve_binary(binary)?;
    let temporary = tempfile::tempdir()?;
    let root = options.work_dir.as_deref().unwrap_or(temporary.path());
    let mut results = run_driver(&binary, temporary.path(), root, options).await?;
    if options.includes(Phase::HotKey) {
        let measured = hot_key::measure(&binary, &root.join("hot-key")).await;
        results.extend(measured.context("measuring hot keys")?);
    }
    if options.includes(Phase::SingleRead) {
        let measured = single_reads::measure(&binary, &root.join("single-read")).await;
        results.extend(measured.context("measuring single-entity reads")?);
    }
    match (&options.baseline, options.includes(Phase::Release)) {
        (Some(baseline), true) => {
            let baseline = std::path::absolute(baseline)?;
            let measured = release::measure(&binary, &baseline, &root.join("release")).await;
            results.extend(measured.context("comparing with the baseline")?);
        }
        (None, true) => println!("without --baseline, Covey is not compared with an earlier release"),
        (_, false) => {}
    }
    Ok(results)
}

/// Writes the scripts to their directory, and runs the driver's phases in `root`.
async fn run_driver(
    binary: &Path,
    scripts: &Path,
    root: &Path,
    options: &HistoryOptions,
) -> Result<Vec<(String, f64)>> {
    let phases: Vec<&str> = DRIVER_PHASES
        .into_iter()
        .filter_map(|(phase, name)| options.includes(phase).then_some(name))
        .collect();
    if phases.is_empty() {
        return Ok(Vec::new());
    }
    let bin_dir = find_bin_dir("history").context("the events cannot be generated without polars")?;
    for (name, script) in SCRIPTS {
        std::fs::write(scripts.join(name), script)?;
    }
    let mut python = Command::new(bin_dir.join("python"));
    python.arg(scripts.join("driver.py"));
    python.arg("--binary").arg(binary).arg("--work-dir").arg(root);
    python.args(["--events", &options.events.to_string(), "--phase"]);
    // `output` would capture the progress on stderr too.
    let driver = python.args(phases).stdout(Stdio::piped()).spawn()?;
    let output = driver.wait_with_output().await?;
    ensure!(output.status.success(), "the driver ended with {}", output.status);
    let results: BTreeMap<String, f64> = serde_json::from_slice(&output.stdout)?;
    Ok(results.into_iter().collect())
}
