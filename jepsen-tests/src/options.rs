//! The command line.

mod bugs;

use std::path::PathBuf;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use clap::{Args, Parser, Subcommand, ValueEnum};
use covey_jepsen::evidence::{Results, Verdict};
use covey_jepsen::fault::{FaultKind, Lane, plan};
use covey_jepsen::fleet::{DiskKind, FleetConfig, NetworkKind};
use covey_jepsen::run::{self, RunConfig};
use covey_jepsen::workload::WorkloadKind;

/// A soak stops after this many consecutive runs have aborted without a verdict.
const ABORTS_MAX: usize = 3;

/// Injects faults into a cluster of real Covey processes and checks every client response
#[derive(Debug, Parser)]
#[command(name = "covey-jepsen", version)]
pub(crate) struct Options {
    #[command(subcommand)]
    subcommand: JepsenCommand,
}

#[derive(Debug, Subcommand)]
enum JepsenCommand {
    /// Start a cluster, inject faults, heal it, and check the history
    Run(Run),
    /// Run repeatedly with different seeds
    Soak(Soak),
    /// Enable planted bugs in a binary built with them, and report how quickly each is found
    Bugs(bugs::Bugs),
    /// Recheck the history of an earlier run
    Check {
        /// Output directory of the run
        directory: PathBuf,
    },
    /// Print the fault schedule for a seed, assuming that all fault kinds are supported
    Plan(Schedule),
}

/// The fault schedule options.
#[derive(Debug, Clone, Args)]
struct Schedule {
    /// Comma-separated fault kinds; `all` skips those that are not supported here
    #[arg(long, value_delimiter = ',', default_value = "all")]
    faults: Vec<String>,
    /// How long clients and faults are active
    #[arg(long, default_value_t = 60)]
    seconds: u64,
    /// Seed for the faults and the clients' choices [default: different for each run]
    #[arg(long)]
    seed: Option<u64>,
}

#[derive(Debug, Clone, Args)]
struct Run {
    #[command(flatten)]
    schedule: Schedule,
    /// Skip and report fault kinds that are not supported here
    #[arg(long)]
    where_possible: bool,
    /// Comma-separated workloads, or `all`
    #[arg(long, value_delimiter = ',', default_value = "all")]
    workloads: Vec<String>,
    /// The binary under test [default: `covey` next to this one]
    #[arg(long, env = "COVEY_BINARY")]
    covey: Option<PathBuf>,
    /// Network between the nodes
    #[arg(long, value_enum, default_value_t = NetworkKind::Auto)]
    network: NetworkKind,
    /// Storage for the nodes
    #[arg(long, value_enum, default_value_t = DiskKind::Directory)]
    disk: DiskKind,
    /// Number of nodes
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(3..=7))]
    nodes: u8,
    /// Initial number of data groups, a power of two [default: 1 with the `split` fault, otherwise 4]
    #[arg(long)]
    groups: Option<u64>,
    /// Number of data groups at which the `split` fault stops, a power of two; a run doubles them at most four times
    #[arg(long, default_value_t = 16)]
    split_to: u64,
    /// Entries between two snapshots of a group
    #[arg(long, default_value_t = 300)]
    snapshot_every: u64,
    /// Have nodes serve linearizable reads from their leases
    #[arg(long)]
    lease_reads: bool,
    /// Clients per workload
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u8).range(1..=32))]
    clients: u8,
    /// Output directory; must be empty or not exist
    #[arg(long)]
    output: PathBuf,
    /// Record each run, passed or failed, in this file under the commit given by --commit
    #[arg(long)]
    results: Option<PathBuf>,
    /// The commit from which the binary under test was built
    #[arg(long, default_value = "unknown", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    commit: String,
    /// Keep the nodes' data after a run that has passed
    #[arg(long)]
    keep: bool,
}

#[derive(Debug, Clone, Args)]
struct Soak {
    #[command(flatten)]
    run: Run,
    /// Duration of the soak
    #[arg(long, default_value_t = 1.0)]
    hours: f64,
}

impl Options {
    /// Runs the command; returns false if it found an error.
    pub(crate) async fn execute(self) -> Result<bool> {
        match self.subcommand {
            JepsenCommand::Run(run) => run.execute().await,
            JepsenCommand::Soak(soak) => soak.execute().await,
            JepsenCommand::Bugs(bugs) => bugs.execute().await,
            JepsenCommand::Check { directory } => {
                let verdict = run::recheck(&directory).await?;
                println!("{}", verdict.summary());
                Ok(verdict.passed)
            }
            JepsenCommand::Plan(schedule) => {
                let kinds = schedule.kinds()?;
                for step in plan(schedule.seed(), &kinds, schedule.length()) {
                    let kind = step.kind.name();
                    let from = step.at_ms;
                    println!(
                        "{:3}  {kind:10} {from:7} ms, for {} ms",
                        step.number, step.lasts_ms
                    );
                }
                Ok(true)
            }
        }
    }
}

impl Schedule {
    fn kinds(&self) -> Result<Vec<FaultKind>> {
        if self.all_faults() {
            return Ok(FaultKind::ALL.to_vec());
        }
        let named = self.faults.iter().filter(|name| *name != "none");
        named
            .map(|name| FaultKind::from_str(name, true).map_err(|error| anyhow::anyhow!("--faults: {error}")))
            .collect()
    }

    fn all_faults(&self) -> bool {
        self.faults.iter().any(|name| name == "all")
    }

    fn seed(&self) -> u64 {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        // Keeps the seed short enough to type.
        self.seed
            .unwrap_or_else(|| u64::from(since.subsec_nanos()) ^ (since.as_secs() % 1_000_000))
    }

    fn length(&self) -> Duration {
        Duration::from_secs(self.seconds)
    }
}

impl Run {
    async fn execute(&self) -> Result<bool> {
        let config = self.config().await?;
        let verdict = self.run(&config).await?;
        Ok(verdict.passed)
    }

    async fn run(&self, config: &RunConfig) -> Result<Verdict> {
        println!("seed {}, evidence in {}", config.seed, config.output.display());
        let outcome = run::run(config).await;
        if let Some(results) = &self.results {
            Results::append(results, &self.commit, config.seed, &outcome)?;
        }
        let verdict = outcome?;
        println!("{}", verdict.summary());
        if verdict.passed && !self.keep {
            for node in 1..=covey_jepsen::fleet::NODES_MAX {
                let data = config.fleet.directory.join(format!("node-{node}"));
                // Data that cannot be deleted does no harm.
                drop(std::fs::remove_dir_all(data));
            }
        }
        Ok(verdict)
    }

    async fn config(&self) -> Result<RunConfig> {
        let covey = self.binary()?;
        if let Some(results) = &self.results {
            // Reports an unusable file before the run instead of after it.
            Results::read(results)?;
        }
        let requested = self.schedule.kinds()?;
        let (groups, groups_max) = self.group_counts(&requested)?;
        let fleet = FleetConfig {
            covey,
            directory: std::path::absolute(&self.output)?.join("nodes"),
            nodes: usize::from(self.nodes),
            groups,
            groups_max,
            snapshot_every: self.snapshot_every,
            lease_reads: self.lease_reads,
            network: self.network,
            disk: self.disk,
            clocks: false,
            bug: None,
        };
        let (faults, skipped) = run::supported_faults(&requested, &fleet).await;
        let may_skip = self.where_possible || self.schedule.all_faults();
        ensure!(may_skip || skipped.is_empty(), "{}", skipped.join("; "));
        for message in skipped {
            println!("{message}");
        }
        Ok(RunConfig {
            fleet: FleetConfig {
                clocks: faults.iter().any(|kind| kind.lane() == Lane::Clocks),
                ..fleet
            },
            workloads: self.workloads()?,
            faults,
            seed: self.schedule.seed(),
            length: self.schedule.length(),
            clients: usize::from(self.clients),
            output: self.output.clone(),
        })
    }

    /// The number of data groups at the start, and after all splits.
    fn group_counts(&self, faults: &[FaultKind]) -> Result<(u64, u64)> {
        if !faults.contains(&FaultKind::Split) {
            let groups = self.groups.unwrap_or(4);
            return Ok((groups, groups));
        }
        let groups = self.groups.unwrap_or(1);
        let split_to = self.split_to;
        ensure!(
            split_to.is_power_of_two() && split_to > groups,
            "--split-to: {split_to} is not a power of two above the {groups} initial groups"
        );
        Ok((groups, split_to))
    }

    fn workloads(&self) -> Result<Vec<WorkloadKind>> {
        if self.workloads.iter().any(|name| name == "all") {
            return Ok(WorkloadKind::ALL.to_vec());
        }
        let named = self.workloads.iter();
        named
            .map(|name| {
                WorkloadKind::from_name(name)
                    .with_context(|| format!("--workloads: unknown workload `{name}`"))
            })
            .collect()
    }

    fn binary(&self) -> Result<PathBuf> {
        let covey = match &self.covey {
            Some(covey) => covey.clone(),
            None => std::env::current_exe()?.with_file_name("covey"),
        };
        ensure!(
            covey.is_file(),
            "{} does not exist: build it with `cargo build --workspace`, or specify another binary with --covey",
            covey.display()
        );
        Ok(std::path::absolute(covey)?)
    }
}

impl Soak {
    async fn execute(&self) -> Result<bool> {
        let end = tokio::time::Instant::now() + Duration::from_secs_f64(self.hours * 3_600.0);
        let first = self.run.schedule.seed();
        let mut passed = true;
        let mut number = 0;
        let mut aborts = 0;
        while tokio::time::Instant::now() < end && aborts < ABORTS_MAX {
            let mut run = self.run.clone();
            let seed = first.wrapping_add(number);
            run.schedule.seed = Some(seed);
            run.output = self.run.output.join(format!("run-{seed}"));
            let config = run.config().await?;
            match run.run(&config).await {
                Ok(verdict) => {
                    passed &= verdict.passed;
                    aborts = 0;
                }
                Err(error) => {
                    eprintln!("ABORTED, seed {seed}: {error:#}");
                    passed = false;
                    aborts += 1;
                }
            }
            number += 1;
        }
        Ok(passed)
    }
}
