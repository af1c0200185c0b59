//! The error rates of drift detection and rollout decisions at default settings, compared with Evidently and NannyML.
//!
//! Invariant: the results depend only on the seed, not on the number of threads.

mod column;
mod decisions;
mod drift;
mod peers;
mod scenarios;
mod summary;
mod traffic;

use std::path::Path;
use std::thread::{self, ScopedJoinHandle};

use anyhow::{Result, anyhow, ensure};
use rand::{RngCore, SeedableRng};

use column::Random;
use peers::Job;
use summary::{Measured, Results};

/// The number of independent references per scenario.
const REFERENCES: usize = 10;
/// The number of rows in the smallest window.
const WINDOW_ROWS_MIN: usize = 250;

/// Runs the benchmark, with a fresh seed unless one is given. The other libraries score windows of up to `peer_rows` rows.
pub(super) async fn measure(seed: Option<u32>, peer_rows: usize) -> Result<Results> {
    ensure!(
        peer_rows >= WINDOW_ROWS_MIN,
        "--peer-rows is {peer_rows}, but must be at least {WINDOW_ROWS_MIN}"
    );
    let seed = seed.unwrap_or_else(rand::random);
    println!("seed {seed}; this takes a few minutes");
    tokio::task::spawn_blocking(move || run(seed, peer_rows)).await?
}

/// Nothing here is timed, so all parts run at once, and the operating system divides the CPUs among them.
fn run(seed: u32, peer_rows: usize) -> Result<Results> {
    let mut random = Random::seed_from_u64(u64::from(seed));
    let temporary = tempfile::tempdir()?;
    let directory = temporary.path();
    let jobs = prepare_jobs(&mut random, peer_rows, directory)?;
    thread::scope(|scope| -> Result<Results> {
        let libraries =
            peers::LIBRARIES.map(|name| (name, scope.spawn(move || peers::score(name, directory))));
        let first_seed = random.next_u64();
        let decided = scope.spawn(move || decisions::measure(first_seed, decisions::TRIALS));
        let mut measured: Vec<Measured> = Vec::new();
        for scenario in scenarios::all() {
            let seeds = [(); REFERENCES].map(|()| random.next_u64());
            measured.push((scenario, drift::measure(scenario, &seeds)?));
        }
        for scenario in traffic::ALL {
            measured.push(scenario.measure(&[(); REFERENCES].map(|()| random.next_u64()))?);
        }
        let mut results = vec![("seed".to_owned(), f64::from(seed))];
        results.extend(summary::drift(&measured));
        results.extend(summary::decisions(&join(decided)?));
        results.extend(summary::shared_windows(&jobs));
        for (name, scoring) in libraries {
            if let Some(scores) = join(scoring)? {
                results.extend(summary::library(name, &jobs, &scores, &measured)?);
            }
        }
        Ok(results)
    })
}

/// Writes the windows that the other libraries score, for the scenarios with one feature.
fn prepare_jobs(random: &mut Random, rows_max: usize, directory: &Path) -> Result<Vec<Job>> {
    let mut jobs = Vec::new();
    for scenario in scenarios::all()
        .into_iter()
        .filter(|scenario| scenario.features == 1)
    {
        jobs.extend(peers::prepare(scenario, random.next_u64(), rows_max, directory)?);
    }
    peers::publish(&jobs, directory)?;
    Ok(jobs)
}

fn join<T>(handle: ScopedJoinHandle<'_, Result<T>>) -> Result<T> {
    handle
        .join()
        .map_err(|_| anyhow!("a benchmark thread panicked"))?
}
