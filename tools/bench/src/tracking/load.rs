//! Clients that call a system one time after the other, some at a time.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use futures::future::try_join_all;

use super::calls::{Call, Session};
use super::system::System;
use crate::percentile;

/// How long the clients call before the measurement.
const WARM_UP: Duration = Duration::from_millis(500);
/// The measured time.
const MEASURED: Duration = Duration::from_secs(3);

/// What was measured of a call to a system with some number of clients, in all turns.
#[derive(Debug, Default)]
pub(super) struct Cell {
    /// In milliseconds; sorted.
    latencies: Vec<f64>,
    seconds: f64,
}

impl Cell {
    /// Measures one more turn. What was asked before the measurement began does not count, and what goes on at its end is waited for.
    pub(super) async fn measure(&mut self, system: &System, call: Call, clients: usize) -> Result<()> {
        let experiment = match call {
            Call::Create | Call::Log => &system.writes,
            Call::Search => &system.sweep,
        };
        let mut sessions = Vec::new();
        for _ in 0..clients {
            sessions.push(Session::open(&system.address, call, experiment).await?);
        }
        let numbers = Arc::new(AtomicU64::new(0));
        let from = Instant::now() + WARM_UP;
        let clients = sessions.into_iter().map(|mut session| {
            let numbers = Arc::clone(&numbers);
            tokio::spawn(async move {
                let mut latencies = Vec::new();
                while from.elapsed() < MEASURED {
                    let sent = Instant::now();
                    session.ask(numbers.fetch_add(1, Ordering::Relaxed)).await?;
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
            "{} answered nothing in time",
            system.name
        );
        self.seconds += from.elapsed().as_secs_f64();
        self.latencies.sort_by(f64::total_cmp);
        Ok(())
    }

    /// The median time of a call in milliseconds.
    pub(super) fn p50(&self) -> f64 {
        percentile(&self.latencies, 0.5)
    }

    /// Calls in a second.
    pub(super) fn per_second(&self) -> f64 {
        #[allow(clippy::cast_precision_loss, reason = "far fewer calls than a float counts")]
        let calls = self.latencies.len() as f64;
        calls / self.seconds
    }
}
