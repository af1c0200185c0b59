//! `covey bench`: the command line of the benchmarks.

use std::path::PathBuf;

use super::{BenchOptions, run};
use crate::error::CliError;

/// Options of `covey bench`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  covey bench --all --output-dir results\n  covey bench predict\n  covey bench idle\n  \
                  covey bench serving\n  covey bench features\n  \
                  covey bench trees\n  covey bench training\n  covey bench tracking\n  \
                  covey bench restart --small-entries 100000 --large-entries 1000\n  \
                  covey bench entities --entities 10000000\n  \
                  covey bench age --binary covey-0.1.0"
)]
pub struct Bench {
    /// The measurement: predict, serving, scaling, features, trees, training, training-job, tracking, consensus, failover, idle, overload, memory, age, distance, restart, groups or entities
    #[arg(required_unless_present = "all")]
    name: Option<String>,
    /// All measurements, one after the other
    #[arg(long, conflicts_with = "name")]
    all: bool,
    /// How many entities the measurement `entities` writes; ten million take minutes and several gigabytes of disk
    #[arg(long, default_value_t = 200_000, value_name = "NUMBER")]
    entities: usize,
    /// Where to write the results
    #[arg(long, default_value = "bench-results", value_name = "DIR")]
    output_dir: PathBuf,
    /// What the nodes of `distance` and `age` run, such as the binary of an earlier release [default: this program]
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// For restart: entries of 1 KiB that the node has written before it is killed
    #[arg(long, default_value_t = 1_000_000, value_name = "ENTRIES")]
    small_entries: usize,
    /// For restart: entries of 1 MiB, likewise
    #[arg(long, default_value_t = 20_000, value_name = "ENTRIES")]
    large_entries: usize,
    /// For groups: the size of the group that moves, at least 1000
    #[arg(long, default_value_t = 5_000, value_name = "MIB")]
    group_mib: usize,
    /// For training-job: the number of training rows, at least 1000
    #[arg(long, default_value_t = 2_700_000, value_name = "ROWS")]
    training_rows: usize,
}

impl Bench {
    pub(crate) async fn run(self) -> Result<(), CliError> {
        let options = BenchOptions {
            name: self.name,
            output_dir: self.output_dir,
            binary: self.binary,
            small_entries: self.small_entries,
            large_entries: self.large_entries,
            group_mib: self.group_mib,
            entities: self.entities,
            training_rows: self.training_rows,
        };
        run(options)
            .await
            .map_err(|error| CliError::refused(format!("{error:#}"), "see `covey bench --help`"))
    }
}
