//! The retry policy of nodes and clients: capped exponential backoff, optionally with jitter, and a budget for retries under overload.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

/// A [`RetryBudget`] earns one retry with this many requests, and saves up to `SAVED_RETRIES_MAX`.
const REQUESTS_PER_RETRY: u32 = 10;
const SAVED_RETRIES_MAX: u32 = 10;

/// The least delays between the attempts of a request that a busy node keeps rejecting.
const BUSY: RetryPolicy = RetryPolicy::new(Duration::from_millis(10), Duration::from_millis(500));

/// Limits the retries of shed requests to a tenth of all requests, so that they cannot multiply an overload.
#[derive(Debug, Default)]
pub struct RetryBudget {
    /// The requests that are needed to earn back the recent retries.
    debt: AtomicU32,
}

impl RetryBudget {
    /// Counts the first attempt of a request.
    pub fn deposit(&self) {
        // An error means that there is no debt.
        let _ = self
            .debt
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, |debt| debt.checked_sub(1));
    }

    /// Whether a retry is allowed, which is then counted.
    pub fn withdraw(&self) -> bool {
        let add =
            |debt| Some(debt + REQUESTS_PER_RETRY).filter(|it| *it <= REQUESTS_PER_RETRY * SAVED_RETRIES_MAX);
        let added = self.debt.fetch_update(Ordering::Relaxed, Ordering::Relaxed, add);
        added.is_ok()
    }
}

/// The delay before a retry for which a busy node has asked to wait this long. It is up to half longer, so that callers that were rejected
/// together do not return together.
pub fn busy_delay(requested: Duration, retries: u32) -> Duration {
    let delay = requested.max(BUSY.delay(retries));
    delay.mul_f64(rand::random::<f64>().mul_add(0.5, 1.0))
}

/// Delays that begin at `first` and double up to `max`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RetryPolicy {
    pub first: Duration,
    pub max: Duration,
}

/// The delays of one sequence of attempts.
#[derive(Debug, Clone)]
pub struct Backoff {
    policy: RetryPolicy,
    retries: u32,
}

impl RetryPolicy {
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self { first, max }
    }

    /// A delay that does not grow, for a condition that ends at a time that the number of attempts says nothing about.
    pub const fn constant(delay: Duration) -> Self {
        Self::new(delay, delay)
    }

    /// The delay before the next retry, given the number of earlier ones.
    pub fn delay(self, retries: u32) -> Duration {
        self.first
            .saturating_mul(2_u32.saturating_pow(retries))
            .min(self.max)
    }

    /// Between 50% and 100% of [`Self::delay`], so that callers that failed together do not retry together.
    pub fn jittered(self, retries: u32) -> Duration {
        self.delay(retries)
            .mul_f64(rand::random::<f64>().mul_add(0.5, 0.5))
    }

    /// Starts a sequence of jittered delays.
    pub const fn backoff(self) -> Backoff {
        Backoff {
            policy: self,
            retries: 0,
        }
    }
}

impl Backoff {
    pub fn next_delay(&mut self) -> Duration {
        self.retries = self.retries.saturating_add(1);
        self.policy.jittered(self.retries - 1)
    }

    /// Returns to the first delay, after a success.
    pub const fn reset(&mut self) {
        self.retries = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retries_under_overload_are_a_tenth_of_the_requests() {
        let budget = RetryBudget::default();
        let mut retries = 0;
        for _ in 0..1_001 {
            budget.deposit();
            while budget.withdraw() {
                retries += 1;
            }
        }
        assert_eq!(retries, 10 + 100);
    }

    #[test]
    fn a_busy_node_is_retried_no_earlier_than_it_asks() {
        let ms = Duration::from_millis;
        assert!((ms(100)..=ms(150)).contains(&busy_delay(ms(100), 0)));
        assert!((ms(500)..=ms(750)).contains(&busy_delay(ms(100), 20)));
    }

    #[test]
    fn delays_grow_to_the_limit_and_reset() {
        let policy = RetryPolicy::new(Duration::from_millis(20), Duration::from_millis(100));
        let mut backoff = policy.backoff();
        for (retries, limit) in (0..).zip([20, 40, 80, 100, 100].map(Duration::from_millis)) {
            assert_eq!(policy.delay(retries), limit);
            assert!((limit / 2..=limit).contains(&backoff.next_delay()));
        }
        assert_eq!(policy.delay(u32::MAX), policy.max);
        backoff.reset();
        assert!(backoff.next_delay() <= policy.first);
    }
}
