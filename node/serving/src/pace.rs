//! A model's measured cost, which determines how many queued requests are batched into one call.
//!
//! A call has a fixed cost and a per-row cost. Both are estimated from moving averages of single-row and multi-row calls.
//! Batching requests also has a cost.
//!
//! Invariants: a batch never waits for future requests. A request joins a batch only if that saves the queued requests more time
//! than it costs those already in the batch, and none of those misses its deadline as a result.

use std::time::Duration;

/// The maximum number of rows in a batch.
pub(super) const ROWS_TOGETHER_MAX: usize = 1_024;
/// The approximate round-trip time of handing a request to a replica.
const HANDOVER: Duration = Duration::from_micros(10);
/// The weight of the newest call in a moving average.
const SHARE: f64 = 1.0 / 16.0;
/// Samples are capped at this multiple of the average, because the thread may have been preempted.
const OUTLIER: f64 = 4.0;

/// A version's measured costs, in nanoseconds.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub(super) struct Pace {
    /// The duration of a single-row call; 0 until one is measured.
    one: f64,
    /// The row count and duration of a multi-row call.
    several: (f64, f64),
    /// The cost of adding one request to a batch.
    joining: f64,
}

/// A queued request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Waiting {
    /// Its rows.
    pub(super) rows: usize,
    /// The time until its deadline.
    pub(super) left: Duration,
}

impl Pace {
    /// Records a call's duration.
    pub(super) fn called(&mut self, rows: usize, took: Duration) {
        let took = took.as_nanos() as f64;
        match rows {
            0 => {}
            1 => self.one = average(self.one, took),
            rows => {
                let (of, nanos) = self.several;
                // Outliers are capped per row, because calls differ in size.
                let expected = if of > 0.0 { nanos / of * rows as f64 } else { 0.0 };
                let took = if expected > 0.0 {
                    took.min(expected * OUTLIER)
                } else {
                    took
                };
                let share = if of > 0.0 { SHARE } else { 1.0 };
                self.several = (of + (rows as f64 - of) * share, nanos + (took - nanos) * share);
            }
        }
    }

    /// Records the time taken to batch `requests` requests.
    pub(super) fn joined(&mut self, requests: usize, took: Duration) {
        self.joining = average(self.joining, took.as_nanos() as f64 / requests.max(1) as f64);
    }

    /// The fixed and per-row costs of a call.
    fn costs(&self) -> (f64, f64) {
        let (rows, nanos) = self.several;
        match (self.one > 0.0, rows > 1.0) {
            (true, true) => {
                let row = ((nanos - self.one) / (rows - 1.0)).clamp(0.0, self.one);
                (self.one - row, row)
            }
            (false, true) => (0.0, nanos / rows),
            (_, false) => (0.0, self.one),
        }
    }

    /// How long a call with this many rows takes; `None` if nothing was measured yet.
    pub(super) fn expected(&self, rows: usize) -> Option<Duration> {
        let (call, row) = self.costs();
        let nanos = call + row * rows as f64;
        (nanos > 0.0).then(|| Duration::from_secs_f64(nanos / 1e9))
    }

    /// Whether a request finishes sooner inline than on a replica, and within `limit`. Batching on a replica could only save the
    /// fixed cost.
    pub(super) fn is_short(&self, rows: usize, limit: Duration) -> bool {
        let (call, row) = self.costs();
        let all = call + row * rows as f64;
        all > 0.0 && all <= limit.as_nanos() as f64 && call <= HANDOVER.as_nanos() as f64
    }

    /// How many requests from the front of the queue go into the next batch: at least one, if there are any.
    pub(super) fn together(&self, waiting: &[Waiting]) -> usize {
        let Some(first) = waiting.first() else {
            return 0;
        };
        let (call, row) = self.costs();
        let (mut rows, mut end) = (first.rows, call + row * first.rows as f64);
        // The tightest deadline among the requests that can still meet theirs.
        let mut tightest = f64::INFINITY;
        for (before, next) in waiting.iter().enumerate().skip(1) {
            let left = waiting[before - 1].left.as_nanos() as f64;
            if left >= end {
                tightest = tightest.min(left);
            }
            let own = row * next.rows as f64;
            // The first one must be copied, too, as soon as there is a second.
            let copied = if before == 1 { 2.0 } else { 1.0 } * self.joining;
            let spared = (waiting.len() - before) as f64 * call;
            let taken = before as f64 * own + waiting.len() as f64 * copied;
            rows += next.rows;
            end += own + copied;
            if rows > ROWS_TOGETHER_MAX || spared <= taken || end > tightest {
                return before;
            }
        }
        waiting.len()
    }
}

fn average(known: f64, newest: f64) -> f64 {
    match known > 0.0 {
        true => known + (newest.min(known * OUTLIER) - known) * SHARE,
        false => newest,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A cost model with these fixed, per-row and batching costs, in microseconds.
    fn pace(call: u64, row: u64, joining: u64) -> Pace {
        let mut pace = Pace::default();
        pace.called(1, Duration::from_micros(call + row));
        pace.called(11, Duration::from_micros(call + 11 * row));
        pace.joined(1, Duration::from_micros(joining));
        pace
    }

    fn waiting(count: usize, left: u64) -> Vec<Waiting> {
        let left = Duration::from_micros(left);
        vec![Waiting { rows: 1, left }; count]
    }

    #[test]
    fn a_call_and_its_rows_are_told_apart() {
        let (call, row) = pace(90, 10, 0).costs();
        assert!(
            (call - 90_000.0).abs() < 1.0 && (row - 10_000.0).abs() < 1.0,
            "{call} {row}"
        );
        let expected = pace(90, 10, 0).expected(5).unwrap();
        assert!(expected.abs_diff(Duration::from_micros(140)) < Duration::from_nanos(10));
        assert_eq!(Pace::default().expected(5), None);
    }

    #[test]
    fn the_pace_follows_the_calls_and_not_a_single_interruption() {
        let mut pace = pace(0, 10, 0);
        pace.called(1, Duration::from_secs(1));
        assert!(pace.expected(1).unwrap() < Duration::from_micros(12));
        for _ in 0..200 {
            pace.called(1, Duration::from_micros(50));
        }
        let learned = pace.expected(1).unwrap();
        assert!(
            learned.abs_diff(Duration::from_micros(50)) < Duration::from_micros(1),
            "{learned:?}"
        );
    }

    #[test]
    fn requests_are_scored_together_where_calls_are_dear_and_rows_are_cheap() {
        assert_eq!(pace(90, 1, 1).together(&waiting(20, 1_000_000)), 20);
        assert_eq!(pace(0, 50, 1).together(&waiting(20, 1_000_000)), 1);
        assert_eq!(pace(1, 1, 20).together(&waiting(20, 1_000_000)), 1);
        assert_eq!(pace(90, 1, 1).together(&[]), 0);
    }

    #[test]
    fn only_a_request_that_no_company_would_make_quicker_is_answered_where_it_is() {
        let limit = Duration::from_micros(200);
        assert!(pace(3, 1, 1).is_short(1, limit) && pace(3, 1, 1).is_short(150, limit));
        assert!(!pace(3, 1, 1).is_short(250, limit), "it holds up others");
        assert!(!pace(90, 1, 1).is_short(1, limit), "the fixed cost is high");
        assert!(!Pace::default().is_short(1, limit), "nothing was measured");
    }

    #[test]
    fn many_rows_do_not_hold_up_a_small_request() {
        let mut all = waiting(5, 1_000_000);
        all[2].rows = 500;
        assert_eq!(pace(90, 1, 1).together(&all), 2);
    }

    #[test]
    fn nobody_misses_a_deadline_for_others() {
        let mut all = waiting(20, 1_000_000);
        all[0].left = Duration::from_micros(105);
        let count = pace(90, 1, 1).together(&all);
        assert!((2..10).contains(&count), "{count}");
        // A request that will be late anyway does not limit the batch.
        all[0].left = Duration::from_micros(50);
        assert_eq!(pace(90, 1, 1).together(&all), 20);
    }

    #[test]
    fn a_call_has_no_more_rows_than_it_may() {
        let left = Duration::from_secs(9);
        let all = vec![Waiting { rows: 400, left }; 5];
        assert_eq!(pace(1_000_000, 1, 1).together(&all), 2);
    }
}
