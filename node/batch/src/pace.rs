//! Throttles batch predictions in favor of online requests.
//!
//! Invariant: a batch prediction pauses while its node serves online requests, but still gets 5% of one CPU under constant load.

use std::time::Duration;

use tokio::time::{Instant, sleep};

/// Rows per slice. A slice takes a few milliseconds, which may delay an online request.
pub(super) const SLICE_ROWS: usize = 64;
/// How often to check for in-flight online requests.
const LOOK_EVERY: Duration = Duration::from_millis(1);
/// The maximum pause, as a multiple of the preceding work's duration.
const REST_MAX: u32 = 19;

/// Pauses after work that took `worked`, while `is_busy` reports online requests.
pub(super) async fn rest(worked: Duration, is_busy: impl Fn() -> bool) {
    let until = Instant::now() + worked * REST_MAX;
    while is_busy() && Instant::now() < until {
        // sleep: replicas send no event when they are idle.
        sleep(LOOK_EVERY).await;
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    const WORKED: Duration = Duration::from_millis(4);

    #[tokio::test(start_paused = true)]
    async fn work_goes_on_as_soon_as_no_request_is_left() {
        let begun = Instant::now();
        rest(WORKED, || false).await;
        assert_eq!(begun.elapsed(), Duration::ZERO);
        let looks = Cell::new(0);
        let busy_for_a_while = || {
            looks.set(looks.get() + 1);
            looks.get() <= 3
        };
        rest(WORKED, busy_for_a_while).await;
        assert!(begun.elapsed() < 2 * WORKED, "{:?}", begun.elapsed());
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_is_always_busy_still_makes_progress() {
        let begun = Instant::now();
        rest(WORKED, || true).await;
        let rested = begun.elapsed();
        assert!(rested >= WORKED * 19 && rested < WORKED * 21, "{rested:?}");
    }
}
