//! `covey bench`: benchmarks on this machine against real processes, printed as tables and written as JSON files.

mod age;
pub mod command;
mod consensus;
mod distance;
mod entities;
mod failover;
mod features;
mod growth;
mod history;
mod idle;
pub mod kv_node;
mod large_group;
mod memory;
mod monitoring;
mod outcomes;
mod overload;
mod populate;
mod predict;
mod process;
mod restart;
mod scaling;
mod security;
mod serving;
mod single_node;
mod tracking;
mod training;
mod trees;
mod use_cases;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use comfy_table::Table;

pub use history::{HistoryOptions, Phase};

/// Options of a benchmark run.
#[derive(Debug, Clone)]
pub struct BenchOptions {
    /// The benchmark to run; `None` runs all.
    pub name: Option<String>,
    /// The directory to which each benchmark writes its results, as `<name>.json`.
    pub output_dir: PathBuf,
    /// The node binary for `history`, `use-cases`, `distance` and `age`. Defaults to the current executable.
    pub binary: Option<PathBuf>,
    /// For `restart`: the number of log entries of 1 KiB.
    pub small_entries: usize,
    /// For `restart`: the number of log entries of 1 MiB.
    pub large_entries: usize,
    /// For `groups`: the size of the large group, in MiB.
    pub group_mib: usize,
    /// For `entities`: the number of entities to write.
    pub entities: usize,
    /// For `training-job`: the number of training rows.
    pub training_rows: usize,
    /// For `monitoring`: the seed of all simulated data. Defaults to a fresh one.
    pub seed: Option<u32>,
    /// For `monitoring`: the number of rows in the largest window that the other libraries score.
    pub peer_rows: usize,
    /// For `use-cases`: the size of the data relative to the full benchmark.
    pub scale: f64,
    /// For `use-cases`: the spread within a cluster of vectors, relative to that of the cluster centers.
    pub spread: f64,
    /// The options of `history` and `use-cases`.
    pub history: HistoryOptions,
}

/// The names of the benchmarks.
const NAMES: [&str; 23] = [
    "predict",
    "serving",
    "projects",
    "scaling",
    "features",
    "history",
    "use-cases",
    "trees",
    "training",
    "training-job",
    "tracking",
    "monitoring",
    "consensus",
    "failover",
    "idle",
    "growth",
    "overload",
    "memory",
    "age",
    "distance",
    "restart",
    "groups",
    "entities",
];

/// The results of a benchmark, by name.
type Measurements = Vec<(&'static str, f64)>;

/// Runs one benchmark, or all of them. A failure does not stop the remaining benchmarks.
pub async fn run(options: BenchOptions) -> Result<()> {
    let Some(name) = &options.name else {
        let mut failed = Vec::new();
        for name in NAMES {
            if let Err(error) = run_one(name, &options).await {
                eprintln!("benchmark {name} failed: {error:#}\n");
                failed.push(name);
            }
        }
        ensure!(failed.is_empty(), "failed benchmarks: {}", failed.join(", "));
        return Ok(());
    };
    if name == training::PROCESS {
        return training::serve();
    }
    run_one(name, &options).await
}

/// Runs a benchmark, shows its results and writes them to a file.
async fn run_one(name: &str, options: &BenchOptions) -> Result<()> {
    std::fs::create_dir_all(&options.output_dir)
        .with_context(|| format!("cannot create {}", options.output_dir.display()))?;
    let results = measure(name, options).await?;
    report(name, results, options)
}

/// Shows results and writes them to the benchmark's file.
fn report(name: &str, results: Vec<(String, f64)>, options: &BenchOptions) -> Result<()> {
    print_table(name, &results);
    let file = options.output_dir.join(format!("{name}.json"));
    let json: serde_json::Map<String, serde_json::Value> = results
        .into_iter()
        .map(|(key, value)| (key, value.into()))
        .collect();
    std::fs::write(&file, serde_json::to_vec_pretty(&json)?)?;
    println!("written to {}\n", file.display());
    Ok(())
}

async fn measure(name: &str, options: &BenchOptions) -> Result<Vec<(String, f64)>> {
    Ok(match name {
        "predict" => with_owned_names(predict::measure().await?),
        "serving" => serving::measure().await?,
        "projects" => with_owned_names(serving::projects::measure().await?),
        "scaling" => scaling::measure().await?,
        "features" => features::measure().await?,
        "history" => history::measure(options.binary.clone(), &options.history).await?,
        "use-cases" => use_cases::measure(options).await?,
        "trees" => trees::measure().await?,
        "training" => training::measure().await?,
        "training-job" => training::job::measure(options.training_rows).await?,
        "tracking" => tracking::measure().await?,
        "monitoring" => monitoring::measure(options.seed, options.peer_rows).await?,
        "consensus" => consensus::measure().await?,
        "failover" => with_owned_names(failover::measure().await?),
        "idle" => with_owned_names(idle::measure().await?),
        "growth" => with_owned_names(growth::measure().await?),
        "overload" => with_owned_names(overload::measure().await?),
        "memory" => with_owned_names(memory::measure().await?),
        "age" => age::measure(options.binary.clone()).await?,
        "distance" => distance::measure(options.binary.clone()).await?,
        "restart" => with_owned_names(restart::measure(options.small_entries, options.large_entries).await?),
        "groups" => with_owned_names(large_group::measure(options.group_mib).await?),
        "entities" => with_owned_names(entities::measure(options.entities).await?),
        unknown => bail!(
            "unknown benchmark `{unknown}`; expected one of: {}",
            NAMES.join(", ")
        ),
    })
}

fn print_table(name: &str, results: &[(String, f64)]) {
    let mut table = Table::new();
    table.load_preset(comfy_table::presets::UTF8_FULL_CONDENSED);
    table.set_header([name, "value"]);
    for (key, value) in results {
        table.add_row([key.clone(), format!("{value:.3}")]);
    }
    println!("{table}");
}

/// Prints results as soon as they are known, because the next part may take minutes.
fn print_partial(results: Measurements) -> Measurements {
    for (name, value) in &results {
        println!("{name} {value:.1}");
    }
    results
}

fn with_owned_names(results: Measurements) -> Vec<(String, f64)> {
    let owned = |(name, value): (&str, f64)| (name.to_owned(), value);
    results.into_iter().map(owned).collect()
}

/// The duration of a timed load. `COVEY_BENCH_SMOKE` shortens it, for runs that only check that a benchmark works.
fn load_duration(full: Duration) -> Duration {
    let is_smoke_test = std::env::var_os("COVEY_BENCH_SMOKE").is_some();
    if is_smoke_test { full / 20 } else { full }
}

/// The value at this quantile (0 to 1) of sorted values.
#[allow(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    clippy::cast_precision_loss
)]
fn percentile(sorted: &[f64], quantile: f64) -> f64 {
    let rank = (quantile * sorted.len().saturating_sub(1) as f64).round() as usize;
    sorted.get(rank).copied().unwrap_or(f64::NAN)
}
