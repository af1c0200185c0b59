//! Timeouts for model calls.
//!
//! Invariant: a call is awaited until the latest deadline of its requests. A call that is far slower than usual for its version
//! is abandoned earlier, when another request on its replica misses its deadline or no caller is waiting for it.

use std::future::pending;
use std::pin::pin;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

/// A call is slow if it takes this multiple of its expected duration.
const TIMES: u32 = 10;
/// The minimum threshold for a slow call: a busy machine preempts short calls for longer than they take.
const LEAST: Duration = Duration::from_secs(1);
/// The threshold before any call has been measured: the first one may need a lot of setup.
const UNMEASURED: Duration = Duration::from_secs(10);
/// How often to check whether a caller is still waiting.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// The conditions under which a call is abandoned.
#[derive(Clone, Copy)]
pub(super) struct Patience<'a> {
    /// The last deadline of its requests.
    pub(super) until: Instant,
    /// Notified when another request on the replica misses its deadline; `None` if the call blocks no other request.
    missed: Option<&'a Notify>,
    /// Whether a caller is waiting for the result; `None` if the call is dropped with its caller.
    is_wanted: Option<&'a (dyn Fn() -> bool + Sync)>,
    /// Whether even a short call runs in the compute pool, where it can be abandoned if it blocks.
    pub(super) is_strict: bool,
}

impl From<Instant> for Patience<'_> {
    fn from(until: Instant) -> Self {
        Self {
            until,
            missed: None,
            is_wanted: None,
            is_strict: false,
        }
    }
}

impl<'a> Patience<'a> {
    /// Waits until the deadline, as long as a caller is waiting.
    pub(super) const fn while_wanted(until: Instant, is_wanted: &'a (dyn Fn() -> bool + Sync)) -> Self {
        Self {
            until,
            missed: None,
            is_wanted: Some(is_wanted),
            is_strict: false,
        }
    }

    /// Also abandons a slow call when `missed` signals that another request missed its deadline.
    pub(super) const fn with_others(self, missed: &'a Notify) -> Self {
        let missed = Some(missed);
        Self { missed, ..self }
    }

    /// Sets whether the deadline must hold even if a normally short call blocks.
    pub(super) const fn strict(self, is_strict: bool) -> Self {
        Self { is_strict, ..self }
    }

    /// Whether a caller is waiting for the result.
    pub(super) fn is_wanted(self) -> bool {
        self.is_wanted.is_none_or(|is_wanted| is_wanted())
    }

    /// Resolves when a call that starts now should be abandoned before its deadline. `expected` is its estimated duration, if
    /// known.
    pub(super) async fn ends_early(self, expected: Option<Duration>) {
        if self.missed.is_none() && self.is_wanted.is_none() {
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
        let far = expected.map_or(UNMEASURED, |expected| expected.saturating_mul(TIMES).max(LEAST));
        // sleep: a call that takes its usual time does no harm.
        sleep(far).await;
        while self.is_wanted() {
            tokio::select! {
                () = &mut missed => return,
                // sleep: a caller that stops waiting sends no event.
                () = sleep(LOOK_EVERY) => {}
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
    async fn given_up(patience: Patience<'_>, missed: &Notify, expected: Option<Duration>) -> Duration {
        let begun = Instant::now();
        let others = async {
            timeout(Duration::from_secs(1), pending::<()>())
                .await
                .unwrap_err();
            missed.notify_waiters();
        };
        tokio::join!(patience.ends_early(expected), others);
        begun.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn a_first_call_that_never_ends_does_not_hold_its_replica_until_the_deadline() {
        let missed = Notify::new();
        let patience = Patience::from(Instant::now() + 100 * UNMEASURED).with_others(&missed);
        let first = given_up(patience, &missed, None).await;
        assert!((UNMEASURED..2 * UNMEASURED).contains(&first), "{first:?}");
        let measured = Duration::from_millis(500);
        let known = given_up(patience, &missed, Some(measured)).await;
        assert!((TIMES * measured..UNMEASURED).contains(&known), "{known:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_is_given_up_when_everybody_who_wanted_its_answer_has_left() {
        let is_there = AtomicBool::new(true);
        let is_wanted = || is_there.load(Ordering::Relaxed);
        let patience = Patience::while_wanted(Instant::now() + 100 * UNMEASURED, &is_wanted);
        let expected = Some(Duration::from_millis(1));
        assert!(timeout(UNMEASURED, patience.ends_early(expected)).await.is_err());
        is_there.store(false, Ordering::Relaxed);
        assert!(timeout(2 * LEAST, patience.ends_early(expected)).await.is_ok());
    }
}
