//! Lets online requests go first.
//!
//! Invariant: a batch prediction rests while online requests are being answered on its node, and still gets a twentieth of the time
//! of one processor if there are always some.

use std::time::Duration;

use tokio::time::{Instant, sleep};

/// The rows that are predicted for at once. They take a few milliseconds, for which an online request may have to wait.
pub(super) const SLICE_ROWS: usize = 64;
/// How often to check whether online requests are still being answered.
const LOOK_EVERY: Duration = Duration::from_millis(1);
/// The longest rest after some work, in multiples of its duration.
const REST_MAX: u32 = 19;

/// Rests after work that took `worked`, as long as `is_busy` says that there are online requests.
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
