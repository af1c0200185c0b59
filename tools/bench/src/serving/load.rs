//! Closed-loop clients, and the CPU time that the target spends on their requests.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use futures::future::try_join_all;

use super::target::{Session, Target};
use crate::{load_duration, percentile, process};

/// The warm-up period, which is not measured.
const WARM_UP: Duration = Duration::from_millis(300);
/// The measured time.
const MEASURED: Duration = Duration::from_millis(1_500);

/// Assigns a row number to each request.
pub(super) type RowCounter = Arc<AtomicU64>;

/// Measurements of one target and client count over all rounds.
#[derive(Debug, Default)]
pub(super) struct Cell {
    /// In milliseconds; sorted.
    latencies: Vec<f64>,
    cpu_seconds: f64,
    seconds: f64,
}

impl Cell {
    /// Measures one more round.
    pub(super) async fn measure(
        &mut self,
        target: &Target,
        clients: usize,
        counter: &RowCounter,
    ) -> Result<()> {
        let mut sessions = Vec::new();
        for _ in 0..clients {
            sessions.push(target.connect().await?);
        }
        let (sessions, _) = run(sessions, counter, WARM_UP).await?;
        let before = cpu_seconds(target)?;
        let started = Instant::now();
        let (_, latencies) = run(sessions, counter, MEASURED).await?;
        self.seconds += started.elapsed().as_secs_f64();
        self.cpu_seconds += cpu_seconds(target)? - before;
        self.latencies.extend(latencies);
        self.latencies.sort_by(f64::total_cmp);
        Ok(())
    }

    /// The median latency in milliseconds.
    pub(super) fn p50(&self) -> f64 {
        self.latency(0.5)
    }

    /// The latency in milliseconds at this quantile (0 to 1).
    pub(super) fn latency(&self, quantile: f64) -> f64 {
        percentile(&self.latencies, quantile)
    }

    /// Requests per second.
    pub(super) fn per_second(&self) -> f64 {
        self.requests() / self.seconds
    }

    /// Requests per second of server CPU time.
    pub(super) fn per_core(&self) -> f64 {
        self.requests() / self.cpu_seconds
    }

    fn requests(&self) -> f64 {
        #[allow(clippy::cast_precision_loss)] // The count is exact in an f64.
        let requests = self.latencies.len() as f64;
        requests
    }
}

fn cpu_seconds(target: &Target) -> Result<f64> {
    target
        .processes
        .iter()
        .map(|id| process::tree_cpu_seconds(*id))
        .sum()
}

/// Runs the clients for `time`. Returns the clients and all request latencies.
async fn run(
    sessions: Vec<Session>,
    counter: &RowCounter,
    time: Duration,
) -> Result<(Vec<Session>, Vec<f64>)> {
    let deadline = Instant::now() + load_duration(time);
    let clients = sessions.into_iter().map(|mut session| {
        let counter = counter.clone();
        tokio::spawn(async move {
            let mut latencies = Vec::new();
            while Instant::now() < deadline {
                let number = counter.fetch_add(1, Ordering::Relaxed);
                let sent = Instant::now();
                let prediction = session.query(number).await?;
                latencies.push(sent.elapsed().as_secs_f64() * 1e3);
                ensure!(
                    prediction.is_finite(),
                    "non-finite prediction {prediction} for row {number}"
                );
            }
            Ok::<_, anyhow::Error>((session, latencies))
        })
    });
    let mut sessions = Vec::new();
    let mut latencies = Vec::new();
    for result in try_join_all(clients.collect::<Vec<_>>()).await? {
        let (session, session_latencies) = result?;
        sessions.push(session);
        latencies.extend(session_latencies);
    }
    Ok((sessions, latencies))
}
