//! The retry policy of nodes and clients: capped exponential backoff, optionally with jitter.

use std::time::Duration;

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
