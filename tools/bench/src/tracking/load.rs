//! Concurrent closed-loop clients.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use futures::future::try_join_all;

use super::calls::{Call, Session};
use super::system::System;
use crate::percentile;

/// The warm-up period, which is not measured.
const WARM_UP: Duration = Duration::from_millis(500);
/// The measured time.
const MEASURED: Duration = Duration::from_secs(3);

/// Measurements of one call, system and client count over all rounds.
#[derive(Debug, Default)]
pub(super) struct Cell {
    /// In milliseconds; sorted.
    latencies: Vec<f64>,
    seconds: f64,
}

impl Cell {
    /// Measures one more round. Ignores requests sent during warm-up, and waits for those in flight at the end.
    pub(super) async fn measure(&mut self, system: &System, call: Call, clients: usize) -> Result<()> {
        let experiment = match call {
            Call::Create | Call::Log => &system.writes,
            Call::Search => &system.sweep,
        };
        let mut sessions = Vec::new();
        for _ in 0..clients {
            sessions.push(Session::open(&system.address, call, experiment).await?);
        }
        let counter = Arc::new(AtomicU64::new(0));
        let from = Instant::now() + WARM_UP;
        let clients = sessions.into_iter().map(|mut session| {
            let counter = Arc::clone(&counter);
            tokio::spawn(async move {
                let mut latencies = Vec::new();
                while from.elapsed() < MEASURED {
                    let sent = Instant::now();
                    session.send(counter.fetch_add(1, Ordering::Relaxed)).await?;
                    if sent >= from {
                        latencies.push(sent.elapsed().as_secs_f64() * 1e3);
                    }
                }
                Ok::<_, anyhow::Error>(latencies)
            })
        });
        for latencies in try_join_all(clients.collect::<Vec<_>>()).await? {
            self.latencies.extend(latencies?);
        }
        ensure!(
            !self.latencies.is_empty(),
            "no responses from {} in the measurement window",
            system.name
        );
        self.seconds += from.elapsed().as_secs_f64();
        self.latencies.sort_by(f64::total_cmp);
        Ok(())
    }

    /// The median latency in milliseconds.
    pub(super) fn p50(&self) -> f64 {
        percentile(&self.latencies, 0.5)
    }

    /// Calls per second.
    pub(super) fn per_second(&self) -> f64 {
        #[allow(clippy::cast_precision_loss, reason = "the count is exact in an f64")]
        let calls = self.latencies.len() as f64;
        calls / self.seconds
    }
}
