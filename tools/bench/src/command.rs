//! Command-line options of `covey bench`.

use std::path::PathBuf;

use covey_cli_core::error::CliError;
use futures::future::LocalBoxFuture;

use super::{BenchOptions, HistoryOptions, run};

/// Options of `covey bench`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  covey bench --all --output-dir results\n  covey bench predict\n  covey bench idle\n  \
                  covey bench serving\n  covey bench features\n  \
                  covey bench history --events 30000000 --phase ingest,join\n  \
                  covey bench use-cases --phase ann --scale 0.1\n  \
                  covey bench trees\n  covey bench training\n  covey bench tracking\n  \
                  covey bench monitoring --seed 7\n  \
                  covey bench restart --small-entries 100000 --large-entries 1000\n  \
                  covey bench entities --entities 10000000\n  \
                  covey bench age --binary covey-0.1.0"
)]
pub struct Bench {
    /// Benchmark to run: predict, serving, projects, scaling, features, history, use-cases, trees, training, training-job, tracking, monitoring, consensus, failover, idle, growth, overload, memory, age, distance, restart, groups or entities
    #[arg(required_unless_present = "all")]
    name: Option<String>,
    /// Run all benchmarks in sequence
    #[arg(long, conflicts_with = "name")]
    all: bool,
    /// Number of entities to write in the `entities` benchmark. Ten million take minutes and several gigabytes of disk space
    #[arg(long, default_value_t = 200_000, value_name = "NUMBER")]
    entities: usize,
    /// Directory to write the results to
    #[arg(long, default_value = "bench-results", value_name = "DIR")]
    output_dir: PathBuf,
    /// Node binary for the `history`, `use-cases`, `distance` and `age` benchmarks, such as an earlier release [default: this binary]
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// Number of 1 KiB entries to write before killing the node in the `restart` benchmark
    #[arg(long, default_value_t = 1_000_000, value_name = "ENTRIES")]
    small_entries: usize,
    /// Number of 1 MiB entries to write before killing the node in the `restart` benchmark
    #[arg(long, default_value_t = 20_000, value_name = "ENTRIES")]
    large_entries: usize,
    /// Size of the group to move in the `groups` benchmark, at least 1000
    #[arg(long, default_value_t = 5_000, value_name = "MIB")]
    group_mib: usize,
    /// Number of training rows in the `training-job` benchmark, at least 1000
    #[arg(long, default_value_t = 2_700_000, value_name = "ROWS")]
    training_rows: usize,
    /// Seed of the simulated data in the `monitoring` benchmark [default: a fresh seed, recorded in the results]
    #[arg(long, value_name = "NUMBER")]
    seed: Option<u32>,
    /// Largest window that Evidently and NannyML score in the `monitoring` benchmark, at least 250. With 100000 they take several minutes longer
    #[arg(long, default_value_t = 10_000, value_name = "ROWS")]
    peer_rows: usize,
    /// Size of the data in the `use-cases` benchmark, relative to the full size
    #[arg(long, default_value_t = 1.0, value_name = "FACTOR")]
    scale: f64,
    /// Spread within a cluster of vectors in the `ann` phase, relative to that of the cluster centers
    #[arg(long, default_value_t = 0.7, value_name = "FACTOR")]
    spread: f64,
    #[command(flatten)]
    history: HistoryOptions,
}

impl Bench {
    /// Runs the selected benchmarks.
    pub fn run(self) -> LocalBoxFuture<'static, Result<(), CliError>> {
        Box::pin(async move {
            let options = BenchOptions {
                name: self.name,
                output_dir: self.output_dir,
                binary: self.binary,
                small_entries: self.small_entries,
                large_entries: self.large_entries,
                group_mib: self.group_mib,
                entities: self.entities,
                training_rows: self.training_rows,
                seed: self.seed,
                peer_rows: self.peer_rows,
                scale: self.scale,
                spread: self.spread,
                history: self.history,
            };
            run(options)
                .await
                .map_err(|error| CliError::rejected(format!("{error:#}"), "see `covey bench --help`"))
        })
    }
}
