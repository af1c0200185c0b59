//! Runs one simulation.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crate::entropy;
use crate::schedule::Schedule;
use crate::sim_time::SimTime;
use crate::trace::Trace;
use crate::world::{Failure, Simulation, Summary};

/// A memory-backed directory, used if it exists.
const TMPFS_DIR: &str = "/dev/shm";

/// What a run prints.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verbosity {
    /// Nothing.
    Silent,
    /// Every line of the trace, on standard error.
    Verbose,
}

/// The result of one run.
#[derive(Debug)]
pub struct Report {
    /// The schedule of the run.
    pub schedule: Schedule,
    /// How the run ended.
    pub outcome: Result<Summary, Failure>,
    /// The wall-clock duration of the run.
    pub elapsed: Duration,
}

/// Runs a simulation on a new thread. Only the first run in a process is reproducible, because the async runtime derives random
/// decisions from its instance count.
pub fn run(schedule: Schedule, verbosity: Verbosity) -> Report {
    let started = Instant::now();
    let planned = schedule.clone();
    let result = entropy::seeded(schedule.seed, move || {
        let root_dir = tempfile::Builder::new()
            .prefix("covey-sim-")
            .tempdir_in(directory());
        let root_dir = root_dir.map_err(|error| Failure::Stuck {
            at: SimTime::START,
            cause: error.into(),
        })?;
        let trace = Trace::new(verbosity == Verbosity::Verbose);
        Simulation::new(planned, root_dir.path().to_owned(), trace).run()
    });
    let outcome = result.unwrap_or_else(|_| {
        Err(Failure::Stuck {
            at: SimTime::START,
            cause: anyhow::anyhow!("the simulation panicked"),
        })
    });
    Report {
        schedule,
        outcome,
        elapsed: started.elapsed(),
    }
}

fn directory() -> PathBuf {
    let memory = Path::new(TMPFS_DIR);
    if memory.is_dir() { memory.to_owned() } else { std::env::temp_dir() }
}
