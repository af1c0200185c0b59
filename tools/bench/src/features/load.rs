//! Closed-loop clients, and the server CPU time spent on their requests.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use futures::future::try_join_all;

use super::feast::FeastClient;
use super::growth::WindowReader;
use super::redis::RedisClient;
use super::release::PaymentsClient;
use super::store::{Predictor, Reader};
use super::{check, values};
use crate::{load_duration, percentile, process};

/// The warm-up period, which is not measured.
const WARM_UP: Duration = Duration::from_millis(300);
/// The measured time.
const MEASURED: Duration = Duration::from_millis(1_500);

/// A client of one of the systems.
pub(super) enum Session {
    Covey(Reader),
    Predict(Predictor),
    Windows(WindowReader),
    Payments(PaymentsClient),
    Redis(RedisClient),
    RedisPacked(RedisClient),
    Feast(FeastClient),
}

impl Session {
    /// Queries `count` entities and verifies the last one.
    async fn query(&mut self, request: u64, count: usize) -> Result<()> {
        let entities: Vec<u64> = values::entities(request, count).collect();
        let (system, rows) = match self {
            Self::Predict(predictor) => return predictor.predict(request, count).await,
            Self::Windows(reader) => return reader.read_windows(request, count).await,
            Self::Payments(client) => return client.send(request, count).await,
            Self::Covey(reader) => ("covey", reader.read_features(&entities).await?),
            Self::Redis(redis) => ("redis", redis.fields(&entities).await?),
            Self::RedisPacked(redis) => ("redis", redis.packed(&entities).await?),
            Self::Feast(feast) => ("feast", feast.read_features(&entities).await?),
        };
        match (entities.last(), rows.as_chunks().0.last()) {
            (Some(entity), Some(last)) if rows.len() == count * values::COLUMNS => {
                let last: &[f64; values::COLUMNS] = last;
                check(system, *entity, last)
            }
            _ => bail!("{system} returned {} values for {count} entities", rows.len()),
        }
    }
}

/// One scenario's measurements over all rounds.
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
        sessions: Vec<Session>,
        entities: usize,
        processes: &[u32],
    ) -> Result<()> {
        let next = Arc::new(AtomicU64::new(self.latencies.len() as u64));
        let (sessions, _) = run(sessions, entities, &next, WARM_UP).await?;
        let cpu_seconds = || {
            let per_process = processes.iter().map(|id| process::tree_cpu_seconds(*id));
            per_process.sum::<Result<f64>>()
        };
        let before = cpu_seconds()?;
        let started = Instant::now();
        let (_, latencies) = run(sessions, entities, &next, MEASURED).await?;
        self.seconds += started.elapsed().as_secs_f64();
        self.cpu_seconds += cpu_seconds()? - before;
        self.latencies.extend(latencies);
        self.latencies.sort_by(f64::total_cmp);
        Ok(())
    }

    /// The latency in milliseconds at this quantile (0 to 1).
    pub(super) fn latency(&self, quantile: f64) -> f64 {
        percentile(&self.latencies, quantile)
    }

    /// Requests per second.
    pub(super) fn per_second(&self) -> f64 {
        self.requests() / self.seconds
    }

    /// Server CPU time per request, in milliseconds.
    pub(super) fn cpu_ms(&self) -> f64 {
        self.cpu_seconds * 1e3 / self.requests()
    }

    #[allow(clippy::cast_precision_loss, reason = "the count is exact in an f64")]
    fn requests(&self) -> f64 {
        self.latencies.len() as f64
    }
}

/// Runs the clients for `time`. Returns the clients and all request latencies.
async fn run(
    sessions: Vec<Session>,
    entities: usize,
    next: &Arc<AtomicU64>,
    time: Duration,
) -> Result<(Vec<Session>, Vec<f64>)> {
    let deadline = Instant::now() + load_duration(time);
    let clients = sessions.into_iter().map(|mut session| {
        let next = Arc::clone(next);
        tokio::spawn(async move {
            let mut latencies = Vec::new();
            while Instant::now() < deadline {
                let request = next.fetch_add(1, Ordering::Relaxed);
                let sent = Instant::now();
                session.query(request, entities).await?;
                latencies.push(sent.elapsed().as_secs_f64() * 1e3);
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
