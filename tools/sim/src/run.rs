//! Runs one simulation.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crate::entropy;
use crate::moment::Moment;
use crate::schedule::Schedule;
use crate::trace::Trace;
use crate::world::{Failure, Summary, World};

/// A memory-backed directory, used if it exists.
const MEMORY: &str = "/dev/shm";

/// What a run prints.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Voice {
    /// Nothing.
    Silent,
    /// Every line of the trace, on standard error.
    Aloud,
}

/// The result of one run.
#[derive(Debug)]
pub struct Report {
    /// The schedule of the run.
    pub schedule: Schedule,
    /// How the run ended.
    pub outcome: Result<Summary, Failure>,
    /// The wall-clock duration of the run.
    pub took: Duration,
}

/// Runs a simulation on a new thread. Only the first run in a process is reproducible, because the async runtime derives random
/// decisions from its instance count.
pub fn run(schedule: Schedule, voice: Voice) -> Report {
    let began = Instant::now();
    let planned = schedule.clone();
    let ran = entropy::seeded(schedule.seed, move || {
        let home = tempfile::Builder::new()
            .prefix("covey-sim-")
            .tempdir_in(directory());
        let home = home.map_err(|error| Failure::Stuck {
            at: Moment::START,
            cause: error.into(),
        })?;
        let trace = Trace::new(voice == Voice::Aloud);
        World::new(planned, home.path().to_owned(), trace).run()
    });
    let outcome = ran.unwrap_or_else(|_| {
        Err(Failure::Stuck {
            at: Moment::START,
            cause: anyhow::anyhow!("the simulation panicked"),
        })
    });
    Report {
        schedule,
        outcome,
        took: began.elapsed(),
    }
}

fn directory() -> PathBuf {
    let memory = Path::new(MEMORY);
    if memory.is_dir() {
        memory.to_owned()
    } else {
        std::env::temp_dir()
    }
}
