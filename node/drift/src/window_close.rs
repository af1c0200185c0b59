//! Decides when an event-time window closes, which makes its verdict final. Pure.
//!
//! A window closes shortly after its end, once all nodes have flushed. A historical window that a replay is filling also requires
//! that a later window has begun, or that no counters have arrived for a while.

use std::time::Duration;

use covey_state::Timestamp;
use covey_state::monitoring::monitor::DriftSummary;
use tokio::time::Instant;

/// The minimum delay between a window's end and its close. Nodes flush every two seconds.
const GRACE: Duration = Duration::from_secs(10);
/// How long a later window must exist before the earlier ones close: other nodes may be a little behind.
const SETTLED_AFTER: Duration = Duration::from_secs(5);
/// How long a deployment must be idle before its newest window closes, if that window is in the past.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// How often open windows are checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Which open windows get a verdict.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Due {
    /// All windows, on request. Those that have not ended get a preliminary verdict.
    All,
    /// Windows that have ended and start before this time.
    Before(Timestamp),
}

/// Whether a window with this start is over by the clock.
pub(super) fn is_over(start: Timestamp, window_micros: i64, now: Timestamp) -> bool {
    let grace = i64::try_from(GRACE.as_micros()).unwrap_or(i64::MAX);
    start.plus_micros(window_micros).plus_micros(grace) <= now
}

/// Tracks one deployment's flushes.
#[derive(Debug, Clone, Copy)]
pub(super) struct FlushTracker {
    /// How many flushes the log has counted.
    flushes: u64,
    /// When that last changed.
    changed: Instant,
    /// The newest window, and when it was first seen.
    newest: (Timestamp, Instant),
    /// Windows before this one have been followed by a later one for long enough.
    settled: Timestamp,
    /// When to check the open windows next, if there may be any.
    next_check: Option<Instant>,
}

impl FlushTracker {
    /// The state before the first observation.
    pub(super) const fn new(now: Instant) -> Self {
        Self {
            flushes: 0,
            changed: now,
            newest: (Timestamp::MIN, now),
            settled: Timestamp::MIN,
            next_check: None,
        }
    }

    /// Records what the log has counted. Returns the windows that are due, if it is time to check them.
    pub(super) fn observe(&mut self, book: &DriftSummary, now: Instant) -> Option<Due> {
        if book.flushes != self.flushes {
            self.flushes = book.flushes;
            self.changed = now;
            self.next_check = self.next_check.or(Some(now));
        }
        if self.newest.1 + SETTLED_AFTER <= now {
            self.settled = self.newest.0;
        }
        if self.newest.0 <= self.settled && book.newest > self.newest.0 {
            self.newest = (book.newest, now);
        }
        self.next_check.filter(|at| *at <= now)?;
        self.next_check = Some(now + CHECK_INTERVAL);
        let is_idle = self.changed + IDLE_TIMEOUT <= now;
        Some(Due::Before(if is_idle { Timestamp::MAX } else { self.settled }))
    }

    /// Whether observing the last summary again would have no effect, at any later time.
    pub(super) fn is_idle(&self) -> bool {
        self.next_check.is_none() && self.is_settled()
    }

    /// Whether the newest window has existed for long enough to close the earlier ones.
    pub(super) fn is_settled(&self) -> bool {
        self.settled == self.newest.0
    }

    /// Suspends checks until more counters arrive, because no window is open.
    pub(super) const fn suspend(&mut self) {
        self.next_check = None;
    }
}

#[cfg(test)]
mod tests {
    use covey_state::time_span::{DAY, HOUR};

    use super::*;

    fn book(flushes: u64, newest: i64) -> DriftSummary {
        DriftSummary {
            flushes,
            newest: Timestamp::from_micros(newest),
            ..DriftSummary::default()
        }
    }

    #[test]
    fn tracker_is_idle_only_without_open_or_unsettled_windows() {
        let started = Instant::now();
        let at = |seconds| started + Duration::from_secs(seconds);
        let mut tracker = FlushTracker::new(started);
        tracker.observe(&book(1, 10), at(0));
        tracker.suspend();
        assert!(!tracker.is_idle());
        tracker.observe(&book(1, 10), at(5));
        assert!(tracker.is_idle());
        assert_eq!(tracker.observe(&book(1, 10), at(1_000)), None);
        assert!(tracker.observe(&book(2, 10), at(1_001)).is_some() && !tracker.is_idle());
    }

    #[test]
    fn daily_window_closes_shortly_after_midnight() {
        let start = Timestamp::from_micros(DAY);
        let over = |now| is_over(start, DAY, Timestamp::from_micros(now));
        assert!(!over(DAY + 20 * HOUR) && !over(2 * DAY) && over(2 * DAY + 10_000_000));
    }

    #[test]
    fn historical_window_closes_once_a_later_one_has_settled() {
        let started = Instant::now();
        let at = |seconds| started + Duration::from_secs(seconds);
        let before = |micros| Some(Due::Before(Timestamp::from_micros(micros)));
        let mut tracker = FlushTracker::new(started);
        assert_eq!(tracker.observe(&book(0, 0), at(0)), None, "no flush yet");
        assert_eq!(
            tracker.observe(&book(1, 10), at(1)),
            Some(Due::Before(Timestamp::MIN))
        );
        assert_eq!(
            tracker.observe(&book(2, 20), at(3)),
            Some(Due::Before(Timestamp::MIN))
        );
        assert_eq!(tracker.observe(&book(3, 30), at(6)), before(0));
        assert_eq!(tracker.observe(&book(4, 40), at(12)), before(30));
        assert_eq!(tracker.observe(&book(4, 40), at(30)), before(40));
        assert_eq!(
            tracker.observe(&book(4, 40), at(72)),
            Some(Due::Before(Timestamp::MAX)),
            "the deployment is idle"
        );
        tracker.suspend();
        assert_eq!(tracker.observe(&book(4, 40), at(90)), None);
        assert_eq!(
            tracker.observe(&book(5, 40), at(91)),
            before(40),
            "a new flush arrived"
        );
    }
}
