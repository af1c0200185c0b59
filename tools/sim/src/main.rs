//! `covey-sim`: runs simulations and reports property violations.
//!
//! When many seeds of the Raft simulation are run, each gets its own process, so that a seed always produces the same run.

use std::io;
use std::ops::Range;
use std::process::{Command, ExitCode, Output};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use clap::{Parser, Subcommand};
use covey_sim::run::{Report, Verbosity, run};
use covey_sim::{Schedule, shrink, streams, traffic};
use parking_lot::Mutex;

/// Number of [`WATCHDOG_INTERVAL`] periods after which a run counts as stuck. A run takes seconds, so by then it must be waiting for
/// something that the simulation does not advance.
const RUN_TIMEOUT_TICKS: u32 = 300;

/// The watchdog's tick interval.
const WATCHDOG_INTERVAL: Duration = Duration::from_secs(1);

/// Deterministic simulation testing of Covey's guarantees.
#[derive(Parser)]
struct Cli {
    /// Enable a planted bug, which the simulation should find.
    #[cfg(feature = "planted-bugs")]
    #[arg(long, global = true)]
    bug: Option<covey_storage::planted::Bug>,
    #[command(subcommand)]
    command: SimCommand,
}

#[derive(Subcommand)]
enum SimCommand {
    /// Run one simulation.
    Run {
        /// Seed of the run.
        #[arg(long)]
        seed: u64,
        /// Inject only these faults, as comma-separated indices into the schedule.
        #[arg(long, value_delimiter = ',')]
        faults: Option<Vec<usize>>,
        /// Print every event.
        #[arg(long)]
        trace: bool,
        /// Also print the hosts' logs.
        #[arg(long)]
        logs: bool,
    },
    /// Run many seeds of both simulations on all cores, and stop at the first failure.
    Many {
        /// The first seed.
        #[arg(long, default_value_t = 1)]
        first: u64,
        /// Number of seeds.
        #[arg(long, default_value_t = 1_000)]
        seeds: u64,
        /// Continue after a failure.
        #[arg(long)]
        keep_going: bool,
        /// Start no new runs after this many seconds.
        #[arg(long)]
        seconds: Option<u64>,
    },
    /// Run the simulation of stored streams, and count its faults and outcomes.
    Streams {
        /// The first seed.
        #[arg(long, default_value_t = 1)]
        first: u64,
        /// Number of seeds.
        #[arg(long, default_value_t = 1_000)]
        seeds: u64,
        /// Run only this seed.
        #[arg(long, conflicts_with_all = ["first", "seeds"])]
        seed: Option<u64>,
        /// Print every fault and log entry of `--seed`.
        #[arg(long, requires = "seed")]
        trace: bool,
        /// Continue after a failure.
        #[arg(long)]
        keep_going: bool,
    },
    /// Enable each planted bug in turn and report which seed finds it.
    #[cfg(feature = "planted-bugs")]
    Bugs {
        /// Maximum seeds per bug.
        #[arg(long, default_value_t = 1_000)]
        seeds: u64,
    },
    /// Measure the messages and bytes between nodes per operation, for several cluster sizes.
    Traffic {
        /// Comma-separated cluster sizes.
        #[arg(long, value_delimiter = ',', default_value = "3,30,100")]
        nodes: Vec<usize>,
    },
    /// Minimize the faults of a failing run.
    Shrink {
        /// Seed of the failing run.
        #[arg(long)]
        seed: u64,
    },
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    #[cfg(feature = "planted-bugs")]
    if let Some(bug) = cli.bug {
        covey_storage::planted::plant(bug);
    }
    let passed = match cli.command {
        SimCommand::Run {
            seed,
            faults,
            trace,
            logs,
        } => {
            if logs {
                let logs = tracing_subscriber::fmt().with_writer(io::stderr);
                logs.without_time().init();
            }
            run_one(
                seed,
                faults,
                if trace { Verbosity::Verbose } else { Verbosity::Silent },
            )
        }
        SimCommand::Many {
            first,
            seeds,
            keep_going,
            seconds,
        } => {
            let limit = seconds.map_or(Duration::MAX, Duration::from_secs);
            run_many(first, seeds, keep_going, limit)
        }
        SimCommand::Streams {
            seed: Some(seed),
            trace,
            ..
        } => {
            let report = run_stream_seed(seed, if trace { Verbosity::Verbose } else { Verbosity::Silent });
            println!("{}{report}", report.tally);
            report.failure.is_none()
        }
        SimCommand::Streams {
            first,
            seeds,
            keep_going,
            ..
        } => run_streams(first..first + seeds, keep_going),
        #[cfg(feature = "planted-bugs")]
        SimCommand::Bugs { seeds } => bugs(seeds),
        SimCommand::Traffic { nodes } => print_traffic(&nodes),
        SimCommand::Shrink { seed } => shrink_seed(seed),
    };
    if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Prints the cost of each operation as a Markdown table; false if a measurement failed.
fn print_traffic(sizes: &[usize]) -> bool {
    println!("| Nodes | Operation | Messages | Bytes |\n|--:|---|--:|--:|");
    for nodes in sizes {
        let costs = traffic::measure(*nodes).inspect_err(|error| eprintln!("{error:#}"));
        let Ok(costs) = costs else { return false };
        for cost in costs {
            println!(
                "| {nodes} | {} | {:.1} | {:.0} |",
                cost.operation, cost.messages, cost.bytes
            );
        }
    }
    true
}

/// Runs one simulation in this process.
fn run_one(seed: u64, faults: Option<Vec<usize>>, verbosity: Verbosity) -> bool {
    let mut schedule = Schedule::from_seed(seed);
    if let Some(indices) = faults {
        schedule.retain_faults(&indices);
    }
    let watchdog = start_watchdog(seed);
    let report = run(schedule, verbosity);
    drop(watchdog);
    print_report(&report);
    report.outcome.is_ok()
}

/// Exits the process with a failure unless the returned sender is dropped in time. Time in which the process was suspended does
/// not count.
fn start_watchdog(seed: u64) -> mpsc::Sender<()> {
    let (ended, end) = mpsc::channel();
    std::thread::spawn(move || {
        let timed_out = |_| end.recv_timeout(WATCHDOG_INTERVAL) == Err(mpsc::RecvTimeoutError::Timeout);
        if (0..RUN_TIMEOUT_TICKS).all(timed_out) {
            println!("seed {seed} failed: timed out after {RUN_TIMEOUT_TICKS} s");
            #[allow(
                clippy::disallowed_methods,
                reason = "the simulation thread is stuck and holds nothing worth saving"
            )]
            std::process::exit(1);
        }
    });
    ended
}

fn print_report(report: &Report) {
    let seed = report.schedule.seed;
    match &report.outcome {
        Ok(summary) => println!(
            "seed {seed} held for {} in {:.2?}: {} faults, {} groups, {:?}, messages {:?}, trace {:016x}",
            summary.duration,
            report.elapsed,
            summary.faults,
            summary.groups,
            summary.tally,
            summary.messages,
            summary.hash
        ),
        Err(failure) => println!("seed {seed} failed: {failure}"),
    }
}

/// Runs one simulation in a separate process.
fn run_in_subprocess(seed: u64, faults: Option<&[usize]>) -> io::Result<Output> {
    let mut command = Command::new(std::env::current_exe()?);
    // The planted bug is passed on to that process.
    let planted = std::env::args().skip_while(|argument| argument != "--bug");
    command
        .args(planted.take(2))
        .args(["run", "--seed", &seed.to_string()]);
    if let Some(faults) = faults {
        let indices: Vec<String> = faults.iter().map(usize::to_string).collect();
        command.args(["--faults", &indices.join(",")]);
    }
    command.output()
}

/// The results of many runs.
#[derive(Default)]
struct RunTotals {
    ran: u64,
    failed: u64,
    seconds: f64,
}

/// Calls `run` for each seed on all cores, until it returns false.
fn for_each_seed(seeds: Range<u64>, run: impl Fn(u64) -> bool + Sync) {
    let next = AtomicU64::new(seeds.start);
    let is_stopped = AtomicBool::new(false);
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..cores {
            scope.spawn(|| {
                while !is_stopped.load(Ordering::Relaxed) {
                    let seed = next.fetch_add(1, Ordering::Relaxed);
                    if seed >= seeds.end || !run(seed) {
                        is_stopped.store(true, Ordering::Relaxed);
                    }
                }
            });
        }
    });
}

fn run_stream_seed(seed: u64, verbosity: Verbosity) -> streams::Report {
    let _watchdog = start_watchdog(seed);
    streams::run(seed, verbosity)
}

/// Runs seeds of the stream simulation; false if one failed.
fn run_streams(seeds: Range<u64>, keep_going: bool) -> bool {
    let started = Instant::now();
    let totals = Mutex::new(RunTotals::default());
    let tally = Mutex::new(streams::Tally::default());
    for_each_seed(seeds, |seed| {
        let report = run_stream_seed(seed, Verbosity::Silent);
        tally.lock().add(&report.tally);
        let mut totals = totals.lock();
        totals.ran += 1;
        totals.add_streams(&report);
        keep_going || totals.failed == 0
    });
    print!("{}", tally.into_inner());
    totals.into_inner().print(started)
}

/// Runs seeds of both simulations; false if one failed.
fn run_many(first: u64, seeds: u64, keep_going: bool, limit: Duration) -> bool {
    let started = Instant::now();
    let totals = Mutex::new(RunTotals::default());
    for_each_seed(first..first + seeds, |seed| {
        let report = run_stream_seed(seed, Verbosity::Silent);
        totals.lock().ran += 1;
        totals.lock().add_streams(&report);
        if report.failure.is_none() {
            let result = run_in_subprocess(seed, None);
            totals.lock().add(seed, result);
        }
        (keep_going || totals.lock().failed == 0) && started.elapsed() <= limit
    });
    totals.into_inner().print(started)
}

impl RunTotals {
    /// Prints the totals; false if a seed failed.
    fn print(&self, started: Instant) -> bool {
        let hours = self.seconds / 3_600.0;
        let took = started.elapsed().as_secs_f64();
        println!(
            "{} seeds, {} failed; {hours:.2} simulated hours in {took:.1} s: {:.4} hours per second",
            self.ran,
            self.failed,
            hours / took
        );
        self.failed == 0
    }

    /// Adds the result of a run of the stream simulation.
    fn add_streams(&mut self, report: &streams::Report) {
        self.seconds += report.duration.as_secs_f64();
        if report.failure.is_some() {
            self.failed += 1;
            println!("{report}");
        }
    }

    /// Adds the result of a run of the Raft simulation.
    fn add(&mut self, seed: u64, result: io::Result<Output>) {
        match result {
            Ok(output) => {
                let stdout = String::from_utf8_lossy(&output.stdout);
                if output.status.success() {
                    self.seconds += parse_duration(&stdout).unwrap_or(0.0);
                    return;
                }
                self.failed += 1;
                println!("seed {seed} after {} seeds: {}", self.ran, stdout.trim());
            }
            Err(error) => {
                self.failed += 1;
                println!("seed {seed} could not be run: {error}");
            }
        }
    }
}

/// Parses a run's simulated duration, in seconds, from its output.
fn parse_duration(stdout: &str) -> Option<f64> {
    let (_, rest) = stdout.split_once("held for")?;
    rest.split_once('s')?.0.trim().parse().ok()
}

/// Whether every planted bug is found.
#[cfg(feature = "planted-bugs")]
fn bugs(seeds: u64) -> bool {
    let found = covey_storage::planted::Bug::ALL.into_iter().map(|bug| {
        println!("{bug}:");
        let program = std::env::current_exe().unwrap_or_else(|_| "covey-sim".into());
        let seeds = seeds.to_string();
        let many = Command::new(program)
            .args(["--bug", &bug.to_string(), "many", "--seeds", &seeds])
            .status();
        many.is_ok_and(|status| status.code() == Some(1))
    });
    found.fold(true, |all, found| all && found)
}

fn shrink_seed(seed: u64) -> bool {
    let property = |output: &Output| {
        if output.status.success() {
            return None;
        }
        let stdout = String::from_utf8_lossy(&output.stdout);
        stdout.split(": ").nth(2).map(str::to_owned)
    };
    let Some(violated) = run_in_subprocess(seed, None).ok().as_ref().and_then(property) else {
        println!("seed {seed} holds");
        return true;
    };
    let schedule = Schedule::from_seed(seed);
    let indices = shrink::shrink(schedule.faults.len(), |indices| {
        let output = run_in_subprocess(seed, Some(indices)).ok();
        let same = output.as_ref().and_then(property).as_deref() == Some(violated.as_str());
        if same {
            eprintln!("{} faults are enough", indices.len());
        }
        same
    });
    println!(
        "{violated}: requires the following faults out of {}",
        schedule.faults.len()
    );
    for index in &indices {
        let (at, fault) = &schedule.faults[*index];
        println!("{index:4} {at} {fault}");
    }
    let indices: Vec<String> = indices.iter().map(usize::to_string).collect();
    println!(
        "covey-sim run --seed {seed} --trace --faults {}",
        indices.join(",")
    );
    false
}
