//! Coalesces the heartbeats of all groups, so that each peer gets them in one frame.
//!
//! The groups create their heartbeats in separate tasks. Meanwhile the links hold heartbeats back, until the expected number of
//! them is queued or a time limit is reached. Only the number counts, not which heartbeats they are: a late one leaves in a
//! separate frame.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::{Notify, watch};

/// Counts the missing heartbeats, and tells the links whether to hold heartbeats back.
#[derive(Debug)]
pub(crate) struct HeartbeatCoalescer {
    held: watch::Sender<bool>,
    missing: AtomicUsize,
    complete: Notify,
}

impl Default for HeartbeatCoalescer {
    fn default() -> Self {
        Self {
            held: watch::Sender::new(false),
            missing: AtomicUsize::new(0),
            complete: Notify::new(),
        }
    }
}

impl HeartbeatCoalescer {
    /// True while heartbeats are held back.
    pub(super) fn held(&self) -> watch::Receiver<bool> {
        self.held.subscribe()
    }

    /// Begins to hold heartbeats back, until `expected` of them are queued.
    pub(crate) fn begin(&self, expected: usize) {
        self.missing.store(expected, Ordering::Release);
        self.held.send_replace(true);
    }

    /// Counts a heartbeat that is queued, or that could not be queued.
    pub(super) fn record_arrival(&self) {
        let decrement = |missing: usize| missing.checked_sub(1);
        if self
            .missing
            .fetch_update(Ordering::AcqRel, Ordering::Acquire, decrement)
            == Ok(1)
        {
            self.complete.notify_one();
        }
    }

    /// Waits up to `timeout` for the expected heartbeats, then releases them.
    pub(crate) async fn finish(&self, timeout: Duration) {
        let all = async {
            while self.missing.load(Ordering::Acquire) > 0 {
                self.complete.notified().await;
            }
        };
        // Heartbeats that are late are sent later.
        let _ = tokio::time::timeout(timeout, all).await;
        self.missing.store(0, Ordering::Release);
        self.held.send_replace(false);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn last_heartbeat_releases_the_batch() {
        let coalescer = HeartbeatCoalescer::default();
        let held = coalescer.held();
        coalescer.begin(2);
        assert!(*held.borrow());
        coalescer.record_arrival();
        coalescer.record_arrival();
        let timeout = Duration::from_secs(600);
        let finished = coalescer.finish(timeout);
        tokio::time::timeout(timeout / 10, finished).await.unwrap();
        assert!(!*held.borrow());
    }

    #[tokio::test]
    async fn missing_heartbeat_times_out() {
        let coalescer = HeartbeatCoalescer::default();
        let held = coalescer.held();
        coalescer.begin(2);
        coalescer.record_arrival();
        coalescer.finish(Duration::from_millis(30)).await;
        assert!(!*held.borrow());
    }
}
