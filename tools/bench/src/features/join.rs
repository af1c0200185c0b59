//! Compares a point-in-time join with polars and DuckDB: a year of flights, with three windows as of each scheduled departure.
//! Each system reads from disk and writes a Parquet file, and the values are compared. polars and DuckDB read raw Parquet files.
//! Covey has to ingest these first, which is timed separately.

use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use covey_demo::{DemoCluster, command, example};
use tokio::process::Command;

use crate::serving::baselines::find_bin_dir;

/// Runs the other systems' joins and compares the output.
const SCRIPT: &str = include_str!("join.py");
/// The features that are joined.
const DEFINITIONS: &str = include_str!("join.yaml");
/// The join keys, one view each.
const KEYS: [&str; 3] = ["origin", "carrier", "tailnum"];
/// Runs per system. The fastest counts.
const ROUNDS: usize = 3;

/// Returns the ratio of the faster baseline's time to Covey's, then the join times in seconds. Prints a notice and returns
/// nothing if polars and DuckDB are not installed.
pub(super) async fn measure(root: &Path) -> Result<Vec<(String, f64)>> {
    let Some(bin_dir) = find_bin_dir("join") else {
        return Ok(Vec::new());
    };
    let directory = root.join("join");
    std::fs::create_dir_all(&directory)?;
    let baselines = Baselines {
        python: bin_dir.join("python"),
        directory: &directory,
    };
    let flights = example::locate_or_extract(root)?.join("data/flights.parquet");
    baselines.run(&["make", &flights.display().to_string()]).await?;
    let cluster = DemoCluster::form(&directory).await?;
    let measured = measure_joins(&cluster, &baselines).await;
    cluster.stop().await?;
    measured
}

async fn measure_joins(cluster: &DemoCluster, baselines: &Baselines<'_>) -> Result<Vec<(String, f64)>> {
    let endpoint = cluster.endpoints().into_iter().next().context("no nodes")?;
    let definitions = baselines.directory.join("join.yaml");
    std::fs::write(&definitions, DEFINITIONS)?;
    command::apply(&endpoint, &definitions).await?;
    let started = Instant::now();
    for key in KEYS {
        let args = ["feature", "push", &format!("by_{key}"), "--file"];
        command::run_with(
            &endpoint,
            &args,
            &baselines.directory.join(format!("{key}.parquet")),
        )
        .await?;
    }
    let ingestion = started.elapsed().as_secs_f64();
    let examples = baselines.directory.join("examples.parquet");
    let build = [
        "dataset",
        "build",
        "joined",
        "--service",
        "joined",
        "--timestamp",
        "at",
        "--spine-file",
    ];
    let mut covey = f64::MAX;
    let mut polars = f64::MAX;
    let mut duckdb = f64::MAX;
    for _ in 0..ROUNDS {
        let build_started = Instant::now();
        command::run_with(&endpoint, &build, &examples).await?;
        covey = covey.min(build_started.elapsed().as_secs_f64());
        duckdb = duckdb.min(baselines.run(&["duckdb"]).await?.trim().parse()?);
        polars = polars.min(baselines.run(&["polars"]).await?.trim().parse()?);
    }
    let joined = baselines.directory.join("covey.parquet");
    command::run_with(&endpoint, &["dataset", "download", "joined", "--to"], &joined).await?;
    baselines.run(&["compare", &joined.display().to_string()]).await?;
    Ok(vec![
        ("join_ratio".to_owned(), polars.min(duckdb) / covey),
        ("covey_join_s".to_owned(), covey),
        ("covey_join_ingestion_s".to_owned(), ingestion),
        ("polars_join_s".to_owned(), polars),
        ("duckdb_join_s".to_owned(), duckdb),
    ])
}

/// The other systems, in an environment created by `deploy/prerequisites.sh --bench`.
struct Baselines<'a> {
    python: PathBuf,
    directory: &'a Path,
}

impl Baselines<'_> {
    /// Runs a task and returns its stdout.
    async fn run(&self, args: &[&str]) -> Result<String> {
        let (task, rest) = args.split_first().context("missing task name")?;
        let mut python = Command::new(&self.python);
        python.args(["-c", SCRIPT, task]).args(rest).arg(self.directory);
        let output = python.output().await?;
        let stderr = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "`{task}` failed: {stderr}");
        Ok(String::from_utf8(output.stdout)?)
    }
}
