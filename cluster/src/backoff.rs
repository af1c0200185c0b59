//! Capped exponential backoff with jitter.

use std::time::Duration;

use rand::RngExt as _;

/// Computes delays that grow with every failure.
#[derive(Debug, Clone)]
pub(crate) struct Backoff {
    min: Duration,
    max: Duration,
    next: Duration,
}

impl Backoff {
    pub(crate) fn new(min: Duration, max: Duration) -> Self {
        Self { min, max, next: min }
    }

    /// Returns a random delay between 50% and 100% of the current step, so that callers that failed together do not retry
    /// together.
    pub(crate) fn next_delay(&mut self) -> Duration {
        let step = self.next;
        self.next = (step * 2).min(self.max);
        step.mul_f64(rand::rng().random_range(0.5..=1.0))
    }

    /// Resets to the minimum delay after a success.
    pub(crate) fn reset(&mut self) {
        self.next = self.min;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_grow_to_the_limit_and_reset() {
        let (min, max) = (Duration::from_millis(20), Duration::from_millis(100));
        let mut backoff = Backoff::new(min, max);
        for limit in [20, 40, 80, 100, 100] {
            let delay = backoff.next_delay();
            assert!(
                delay >= Duration::from_millis(limit / 2) && delay <= Duration::from_millis(limit),
                "{delay:?}"
            );
        }
        backoff.reset();
        assert!(backoff.next_delay() <= min);
    }
}
