//! Timeouts for model calls.
//!
//! Invariant: a call is awaited until the latest deadline of its requests. A call that is far slower than usual for its version
//! is abandoned earlier, when another request on its replica misses its deadline or no caller is waiting for it.

use std::future::pending;
use std::pin::pin;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use crate::replicas::call::INLINE_MAX;

/// A call is slow if it takes this multiple of its expected duration.
const SLOW_FACTOR: u32 = 10;
/// The minimum threshold for a slow call: a busy machine preempts short calls for longer than they take.
const SLOW_THRESHOLD_MIN: Duration = Duration::from_secs(1);
/// The threshold before any call has been measured: the first one may need a lot of setup.
const FIRST_CALL_THRESHOLD: Duration = Duration::from_secs(10);
/// How often to check whether a caller is still waiting.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The conditions under which a call is abandoned.
#[derive(Clone, Copy)]
pub(crate) struct CallTimeout<'a> {
    /// The last deadline of its requests.
    pub(crate) deadline: Instant,
    /// Notified when another request on the replica misses its deadline; `None` if the call blocks no other request.
    missed: Option<&'a Notify>,
    /// Whether a caller is waiting for the result; `None` if the call is dropped with its caller.
    is_awaited: Option<&'a (dyn Fn() -> bool + Sync)>,
    /// Whether even a short call runs in the compute pool, where it can be abandoned if it blocks.
    pub(crate) is_strict: bool,
    /// A call that is expected to take longer runs in the compute pool.
    pub(crate) inline_max: Duration,
}

impl From<Instant> for CallTimeout<'_> {
    fn from(deadline: Instant) -> Self {
        Self {
            deadline,
            missed: None,
            is_awaited: None,
            is_strict: false,
            inline_max: INLINE_MAX,
        }
    }
}

impl<'a> CallTimeout<'a> {
    /// Waits until the deadline, as long as a caller is waiting.
    pub(crate) const fn while_awaited(deadline: Instant, is_awaited: &'a (dyn Fn() -> bool + Sync)) -> Self {
        Self {
            deadline,
            missed: None,
            is_awaited: Some(is_awaited),
            is_strict: false,
            inline_max: INLINE_MAX,
        }
    }

    /// Also abandons a slow call when `missed` signals that another request missed its deadline.
    pub(crate) const fn with_miss_signal(self, missed: &'a Notify) -> Self {
        let missed = Some(missed);
        Self { missed, ..self }
    }

    /// Sets the longest call that runs inline.
    pub(crate) const fn inline_up_to(self, inline_max: Duration) -> Self {
        Self { inline_max, ..self }
    }

    /// Sets whether the deadline must hold even if a normally short call blocks.
    pub(crate) const fn strict(self, is_strict: bool) -> Self {
        Self { is_strict, ..self }
    }

    /// Whether a caller is waiting for the result.
    pub(crate) fn is_awaited(self) -> bool {
        self.is_awaited.is_none_or(|is_awaited| is_awaited())
    }

    /// Resolves when a call that starts now should be abandoned before its deadline. `expected` is its estimated duration, if
    /// known.
    pub(crate) async fn abandoned(self, expected: Option<Duration>) {
        if self.missed.is_none() && self.is_awaited.is_none() {
            return pending().await;
        }
        // Subscribe now, so that later notifications are not lost.
        let missed = self.missed.map(Notify::notified);
        let mut missed = pin!(async {
            match missed {
                Some(missed) => missed.await,
                None => pending().await,
            }
        });
        let threshold = expected.map_or(FIRST_CALL_THRESHOLD, |expected| {
            expected.saturating_mul(SLOW_FACTOR).max(SLOW_THRESHOLD_MIN)
        });
        // sleep: a call that takes its usual time does no harm.
        sleep(threshold).await;
        while self.is_awaited() {
            tokio::select! {
                () = &mut missed => return,
                // sleep: a caller that stops waiting sends no event.
                () = sleep(POLL_INTERVAL) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use tokio::time::timeout;

    use super::*;

    /// The time after which a call is abandoned, if another request misses its deadline after a second.
    async fn time_to_abandon(
        call_timeout: CallTimeout<'_>,
        missed: &Notify,
        expected: Option<Duration>,
    ) -> Duration {
        let started = Instant::now();
        let others = async {
            timeout(Duration::from_secs(1), pending::<()>())
                .await
                .unwrap_err();
            missed.notify_waiters();
        };
        tokio::join!(call_timeout.abandoned(expected), others);
        started.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn hung_first_call_is_abandoned_before_the_deadline() {
        let missed = Notify::new();
        let call_timeout =
            CallTimeout::from(Instant::now() + 100 * FIRST_CALL_THRESHOLD).with_miss_signal(&missed);
        let first = time_to_abandon(call_timeout, &missed, None).await;
        assert!(
            (FIRST_CALL_THRESHOLD..2 * FIRST_CALL_THRESHOLD).contains(&first),
            "{first:?}"
        );
        let measured = Duration::from_millis(500);
        let later = time_to_abandon(call_timeout, &missed, Some(measured)).await;
        assert!(
            (SLOW_FACTOR * measured..FIRST_CALL_THRESHOLD).contains(&later),
            "{later:?}"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn call_is_abandoned_when_no_caller_is_waiting() {
        let has_caller = AtomicBool::new(true);
        let is_awaited = || has_caller.load(Ordering::Relaxed);
        let call_timeout =
            CallTimeout::while_awaited(Instant::now() + 100 * FIRST_CALL_THRESHOLD, &is_awaited);
        let expected = Some(Duration::from_millis(1));
        assert!(
            timeout(FIRST_CALL_THRESHOLD, call_timeout.abandoned(expected))
                .await
                .is_err()
        );
        has_caller.store(false, Ordering::Relaxed);
        assert!(
            timeout(2 * SLOW_THRESHOLD_MIN, call_timeout.abandoned(expected))
                .await
                .is_ok()
        );
    }
}
