//! Compares a point-in-time join with polars and DuckDB: a year of flights, with three windows as of each scheduled departure.
//! Each system reads from disk and writes a Parquet file, and the values are compared. polars and DuckDB read raw Parquet files.
//! Covey has to ingest these first, which is timed separately.

use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use covey_demo::{DemoCluster, command, example};
use tokio::process::Command;

use crate::serving::peers::programs;

/// Runs the other systems' joins and compares the output.
const PROGRAM: &str = include_str!("join.py");
/// The features that are joined.
const DEFINITIONS: &str = include_str!("join.yaml");
/// The join keys, one view each.
const KEYS: [&str; 3] = ["origin", "carrier", "tailnum"];
/// Runs per system. The fastest counts.
const TURNS: usize = 3;

/// Returns the ratio of the faster baseline's time to Covey's, then the join times in seconds. Prints a notice and returns
/// nothing if polars and DuckDB are not installed.
pub(super) async fn measure(root: &Path) -> Result<Vec<(String, f64)>> {
    let Some(programs) = programs("join") else {
        return Ok(Vec::new());
    };
    let folder = root.join("join");
    std::fs::create_dir_all(&folder)?;
    let peers = Peers {
        python: programs.join("python"),
        folder: &folder,
    };
    let flights = example::folder(root)?.join("data/flights.parquet");
    peers.run(&["make", &flights.display().to_string()]).await?;
    let cluster = DemoCluster::form(&folder).await?;
    let measured = all(&cluster, &peers).await;
    cluster.stop().await?;
    measured
}

async fn all(cluster: &DemoCluster, peers: &Peers<'_>) -> Result<Vec<(String, f64)>> {
    let endpoint = cluster
        .endpoints()
        .into_iter()
        .next()
        .context("no nodes")?;
    let definitions = peers.folder.join("join.yaml");
    std::fs::write(&definitions, DEFINITIONS)?;
    command::apply(&endpoint, &definitions).await?;
    let started = Instant::now();
    for key in KEYS {
        let words = ["feature", "push", &format!("by_{key}"), "--file"];
        command::run_with(&endpoint, &words, &peers.folder.join(format!("{key}.parquet"))).await?;
    }
    let ingestion = started.elapsed().as_secs_f64();
    let examples = peers.folder.join("examples.parquet");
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
    let (mut covey, mut polars, mut duckdb) = (f64::MAX, f64::MAX, f64::MAX);
    for _ in 0..TURNS {
        let begun = Instant::now();
        command::run_with(&endpoint, &build, &examples).await?;
        covey = covey.min(begun.elapsed().as_secs_f64());
        duckdb = duckdb.min(peers.run(&["duckdb"]).await?.trim().parse()?);
        polars = polars.min(peers.run(&["polars"]).await?.trim().parse()?);
    }
    let joined = peers.folder.join("covey.parquet");
    command::run_with(&endpoint, &["dataset", "download", "joined", "--to"], &joined).await?;
    peers.run(&["compare", &joined.display().to_string()]).await?;
    Ok(vec![
        ("join_ratio".to_owned(), polars.min(duckdb) / covey),
        ("covey_join_s".to_owned(), covey),
        ("covey_join_ingestion_s".to_owned(), ingestion),
        ("polars_join_s".to_owned(), polars),
        ("duckdb_join_s".to_owned(), duckdb),
    ])
}

/// The other systems, in an environment created by `deploy/prerequisites.sh --bench`.
struct Peers<'a> {
    python: PathBuf,
    folder: &'a Path,
}

impl Peers<'_> {
    /// Runs a task and returns its stdout.
    async fn run(&self, words: &[&str]) -> Result<String> {
        let (task, rest) = words.split_first().context("missing task name")?;
        let mut program = Command::new(&self.python);
        program.args(["-c", PROGRAM, task]).args(rest).arg(self.folder);
        let output = program.output().await?;
        let said = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "`{task}` failed: {said}");
        Ok(String::from_utf8(output.stdout)?)
    }
}
