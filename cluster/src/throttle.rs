//! Rate limiting for long-running work.

use std::time::Duration;

use tokio::time::Instant;

/// A byte rate limiter.
#[derive(Debug)]
pub(crate) struct ByteThrottle {
    bytes_per_second: u64,
    due: Instant,
}

impl ByteThrottle {
    /// Creates a limiter that starts now.
    pub(crate) fn new(bytes_per_second: u64) -> Self {
        Self {
            bytes_per_second,
            due: Instant::now(),
        }
    }

    /// Waits until the rate allows more work, then charges `bytes`.
    pub(crate) async fn consume(&mut self, bytes: u64) {
        // sleep: snapshots and comparisons are rate-limited.
        tokio::time::sleep_until(self.due).await;
        let cost = Duration::from_secs_f64(bytes as f64 / self.bytes_per_second as f64);
        self.due = self.due.max(Instant::now()) + cost;
    }
}
