//! Limits concurrent client connections, in total and per address.
//!
//! As with requests, an address may hold a multiple of the free slots, so a lone address gets nearly all of them but leaves
//! capacity for the next. Invariant: a permit is released on drop.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use covey_runtime::memory::open_file_limit;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

/// The maximum number of connections, if the open file limit allows.
const CONNECTIONS_MAX: usize = 10_000;
/// Connections may use 1/N of the open file limit. The rest is for storage.
const OPEN_FILES_DIVISOR: usize = 2;
/// The per-address limit, as a multiple of the free slots.
const FREE_SLOT_MULTIPLIER: usize = 8;
/// The minimum interval between warnings about rejected connections.
const WARN_INTERVAL: Duration = Duration::from_secs(10);

/// Limits the connections to a port. Clones share state.
#[derive(Debug, Clone)]
pub struct ConnectionLimiter(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    limit: usize,
    counts: Mutex<ConnectionCounts>,
}

#[derive(Debug, Default)]
struct ConnectionCounts {
    total: usize,
    by_address: HashMap<String, usize>,
    /// The connections rejected since the last warning.
    rejected: u64,
    warned_at: Option<Instant>,
}

#[derive(Debug)]
pub struct ConnectionPermit {
    limiter: ConnectionLimiter,
    from: String,
}

impl ConnectionLimiter {
    /// A limiter sized for this process's open file limit.
    pub(crate) fn from_open_file_limit() -> Self {
        let files = usize::try_from(open_file_limit()).unwrap_or(usize::MAX);
        Self::new((files / OPEN_FILES_DIVISOR).min(CONNECTIONS_MAX))
    }

    /// A limiter with the given total limit.
    pub fn new(limit: usize) -> Self {
        let counts = Mutex::default();
        Self(Arc::new(Inner { limit, counts }))
    }

    /// Acquires a permit for this address, unless the per-address or total limit is reached.
    pub fn try_acquire(&self, from: String) -> Option<ConnectionPermit> {
        let mut counts = self.counts();
        let free = self.0.limit.saturating_sub(counts.total);
        let own = counts.by_address.get(&from).copied().unwrap_or(0);
        // An address without a connection may take the last slot.
        if free == 0 || own >= (FREE_SLOT_MULTIPLIER * (free - 1)).max(1) {
            counts.record_rejection(&from, own);
            return None;
        }
        counts.total += 1;
        *counts.by_address.entry(from.clone()).or_default() += 1;
        drop(counts);
        let limiter = self.clone();
        Some(ConnectionPermit { limiter, from })
    }

    fn counts(&self) -> MutexGuard<'_, ConnectionCounts> {
        self.0.counts.lock()
    }
}

impl ConnectionCounts {
    fn record_rejection(&mut self, from: &str, own: usize) {
        self.rejected += 1;
        if self
            .warned_at
            .is_none_or(|warned_at| warned_at.elapsed() >= WARN_INTERVAL)
        {
            let refused = std::mem::take(&mut self.rejected);
            let all = self.total;
            tracing::warn!(
                from,
                own,
                all,
                refused,
                "rejecting client connections: limit reached"
            );
            self.warned_at = Some(Instant::now());
        }
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        let mut counts = self.limiter.counts();
        counts.total -= 1;
        if let Some(own) = counts.by_address.get_mut(&self.from) {
            *own -= 1;
            if *own == 0 {
                counts.by_address.remove(&self.from);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_address_cannot_take_every_connection_of_a_node() {
        let limiter = ConnectionLimiter::new(100);
        let take = |from: &str| limiter.try_acquire(from.to_owned());
        let greedy: Vec<ConnectionPermit> = std::iter::from_fn(|| take("10.0.0.1")).collect();
        assert_eq!(greedy.len(), 88);
        let others: Vec<ConnectionPermit> = (2..).map_while(|host| take(&format!("10.0.0.{host}"))).collect();
        assert_eq!(
            others.len(),
            12,
            "each other address gets one until none are left"
        );
        drop((greedy, others));
        assert!(
            limiter.counts().by_address.is_empty(),
            "no address is still tracked"
        );
        assert!(take("10.0.0.1").is_some());
    }
}
