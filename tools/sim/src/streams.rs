//! The simulation of stored streams: three nodes run the production derivation, outbox, backfill and recovery of [`covey_streams`].
//!
//! Groups are linearizable logs that run the production `plan` in memory, so a run is fast enough for restores, lost groups and
//! erasures in every combination. `scenario` injects the faults, `clients` push and read, and `model` says what must survive.
//!
//! Invariant: a run has one thread and a paused clock, and takes all decisions from its seed. So a seed always gives the same trace.

mod adapter;
mod checks;
mod clients;
mod cluster;
mod disasters;
mod erasure;
mod group;
mod model;
mod network;
mod node;
mod repair;
mod scenario;
mod schema;
mod tally;
mod trace;

use std::fmt;
use std::time::Duration;

use self::cluster::Sim;
use self::scenario::Scenario;
pub use self::tally::Tally;
use crate::entropy;
use crate::run::Verbosity;

/// The result of a run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Report {
    pub seed: u64,
    /// The time and the details of the first violation.
    pub failure: Option<String>,
    /// The simulated time.
    pub duration: Duration,
    pub tally: Tally,
    /// The hash of the trace. It is the same for every run of a seed.
    pub hash: u64,
}

/// Runs one seed on a thread of its own.
pub fn run(seed: u64, verbosity: Verbosity) -> Report {
    let report = entropy::seeded(seed, move || {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.enable_time().start_paused(true).build();
        let runtime = runtime.expect("a runtime without I/O needs no resources");
        runtime.block_on(simulate(seed, verbosity))
    });
    report.unwrap_or_else(|_| Report {
        seed,
        failure: Some("the scenario has panicked".to_owned()),
        ..Report::default()
    })
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seed = self.seed;
        match &self.failure {
            Some(failure) => write!(f, "stream seed {seed} failed at {failure}"),
            None => write!(
                f,
                "stream seed {seed} passed after {:.0?}, trace {:016x}",
                self.duration, self.hash
            ),
        }
    }
}

async fn simulate(seed: u64, verbosity: Verbosity) -> Report {
    let sim = Sim::new(seed, verbosity);
    Scenario::new(&sim).run().await;
    let cluster = sim.lock();
    Report {
        seed,
        failure: cluster.failure.clone(),
        duration: cluster.elapsed(),
        tally: cluster.tally.clone(),
        hash: cluster.hash,
    }
}
