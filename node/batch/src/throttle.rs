//! Throttles batch predictions in favor of online requests.
//!
//! Invariant: a batch prediction pauses while its node serves online requests, but still gets 5% of one CPU under constant load.

use std::time::Duration;

use tokio::time::{Instant, sleep};

/// Rows per slice. A slice takes a few milliseconds, which may delay an online request.
pub const SLICE_ROWS: usize = 64;
/// How often to check for in-flight online requests.
const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// The maximum pause, as a multiple of the preceding work's duration.
const PAUSE_FACTOR_MAX: u32 = 19;

/// Pauses after work that took `worked`, while `is_busy` reports online requests.
pub async fn pause_while_busy(worked: Duration, is_busy: impl Fn() -> bool) {
    let until = Instant::now() + worked * PAUSE_FACTOR_MAX;
    while is_busy() && Instant::now() < until {
        // sleep: replicas send no event when they are idle.
        sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    const WORKED: Duration = Duration::from_millis(4);

    #[tokio::test(start_paused = true)]
    async fn work_resumes_when_the_node_is_idle() {
        let started = Instant::now();
        pause_while_busy(WORKED, || false).await;
        assert_eq!(started.elapsed(), Duration::ZERO);
        let polls = Cell::new(0);
        let busy_for_a_while = || {
            polls.set(polls.get() + 1);
            polls.get() <= 3
        };
        pause_while_busy(WORKED, busy_for_a_while).await;
        assert!(started.elapsed() < 2 * WORKED, "{:?}", started.elapsed());
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_is_always_busy_still_makes_progress() {
        let started = Instant::now();
        pause_while_busy(WORKED, || true).await;
        let paused = started.elapsed();
        assert!(paused >= WORKED * 19 && paused < WORKED * 21, "{paused:?}");
    }
}
