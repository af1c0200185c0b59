//! When a connection whose request was shed is read again.
//!
//! A rejection that interrupts other work runs with cold CPU caches, and needs its own system calls. All paused connections resume at the
//! same times, so that their requests are received and rejected together.

use std::sync::LazyLock;
use std::time::Duration;

use tokio::time::Instant;

/// The time between two resumptions.
const PERIOD: Duration = Duration::from_millis(4);
/// A deadline begins when its request is read. A pause would use up too much of a shorter timeout.
const TIMEOUT_MIN: Duration = Duration::from_millis(50);

static EPOCH: LazyLock<Instant> = LazyLock::new(Instant::now);

/// An extension of a response that pauses the reads of its connection.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ReadPause {
    pub(super) until: Instant,
}

impl ReadPause {
    /// The pause after a shed request with this timeout.
    pub(crate) fn after_shedding(now: Instant, timeout: Duration) -> Option<Self> {
        if timeout < TIMEOUT_MIN {
            return None;
        }
        let elapsed = now.saturating_duration_since(*EPOCH);
        let into_period = u64::try_from(elapsed.as_nanos() % PERIOD.as_nanos()).ok()?;
        let until = now + PERIOD - Duration::from_nanos(into_period);
        Some(Self { until })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_end_together_and_spare_short_timeouts() {
        let at = |micros| *EPOCH + Duration::from_micros(micros);
        let end = |micros, timeout| {
            let pause = ReadPause::after_shedding(at(micros), Duration::from_millis(timeout));
            pause.map(|it| it.until)
        };
        assert_eq!([end(4_000, 250), end(7_999, 250)], [Some(at(8_000)); 2]);
        assert_eq!(end(8_000, 250), Some(at(12_000)));
        assert_eq!(end(4_000, 20), None);
    }
}
