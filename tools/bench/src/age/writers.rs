//! Closed-loop clients that write single rows to one node.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use covey_client::Client;
use tokio::task::JoinSet;

use crate::failover::load::rows;
use crate::percentile;
use crate::process::connect;

/// Clients, and the connections that they share.
const CLIENTS: usize = 64;
const CONNECTIONS: usize = 8;
/// Entities, written round-robin.
const ENTITIES: usize = 5_000;

/// The clients' stop condition and measurement window.
#[derive(Debug, Clone, Copy)]
pub(super) struct Limit {
    requests: usize,
    from: Instant,
    until: Instant,
}

/// Client-side measurements.
#[derive(Debug, Default)]
pub(super) struct WriteStats {
    requests: usize,
    /// Sorted latencies in milliseconds, of requests sent and completed within the measured time.
    latencies: Vec<f64>,
}

impl Limit {
    /// Ends after this many requests, or after `timeout` if they take longer.
    pub(super) fn count(requests: usize, timeout: Duration) -> Self {
        let now = Instant::now();
        Self {
            requests,
            from: now,
            until: now + timeout,
        }
    }

    /// Ends after the warm-up and the measurement window, regardless of the request count.
    pub(super) fn span(warm_up: Duration, measured: Duration) -> Self {
        let from = Instant::now() + warm_up;
        Self {
            requests: usize::MAX,
            from,
            until: from + measured,
        }
    }
}

impl WriteStats {
    /// The number of completed requests, including those of the warm-up.
    pub(super) fn requests(&self) -> usize {
        self.requests
    }

    /// Responses per second over a measurement window of length `window`.
    pub(super) fn per_second(&self, window: Duration) -> f64 {
        #[allow(clippy::cast_precision_loss)] // The count is exact in an f64.
        let responses = self.latencies.len() as f64;
        responses / window.as_secs_f64()
    }

    /// The latency in milliseconds at this quantile (0 to 1).
    pub(super) fn percentile(&self, quantile: f64) -> f64 {
        percentile(&self.latencies, quantile)
    }
}

/// Runs the clients until the limit is reached.
pub(super) async fn run(endpoint: &str, limit: Limit) -> Result<WriteStats> {
    let mut connections = Vec::with_capacity(CONNECTIONS);
    for _ in 0..CONNECTIONS {
        connections.push(connect(endpoint).await?);
    }
    let counter = Arc::new(AtomicUsize::new(0));
    let mut clients = JoinSet::new();
    for number in 0..CLIENTS {
        let client = connections[number % CONNECTIONS].clone();
        clients.spawn(write(client, Arc::clone(&counter), limit));
    }
    let mut all = WriteStats::default();
    while let Some(stats) = clients.join_next().await {
        let stats = stats??;
        all.requests += stats.requests;
        all.latencies.extend(stats.latencies);
    }
    all.latencies.sort_by(f64::total_cmp);
    Ok(all)
}

/// Runs one client. All clients share the counter `counter`, which also selects the entity.
async fn write(client: Client, counter: Arc<AtomicUsize>, limit: Limit) -> Result<WriteStats> {
    let mut features = client.features();
    let mut stats = WriteStats::default();
    loop {
        let number = counter.fetch_add(1, Ordering::Relaxed);
        let sent_at = Instant::now();
        if number >= limit.requests || sent_at >= limit.until {
            return Ok(stats);
        }
        let request = rows(&[format!("item-{}", number % ENTITIES)], "a day in the life");
        let reply = features.push(request).await.context("a push failed")?;
        ensure!(reply.get_ref().accepted == 1, "a row was rejected");
        stats.requests += 1;
        let completed_at = Instant::now();
        if sent_at >= limit.from && completed_at < limit.until {
            stats.latencies.push((completed_at - sent_at).as_secs_f64() * 1e3);
        }
    }
}
