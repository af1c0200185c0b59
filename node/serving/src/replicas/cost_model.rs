//! A model's measured cost, which determines how many queued requests are batched into one call.
//!
//! A call has a fixed cost and a per-row cost. Both are estimated from moving averages of single-row and multi-row calls.
//! Batching requests also has a cost.
//!
//! Invariant: a request joins a batch only if that saves the queued requests more time than it costs those already in the batch,
//! and none of those misses its deadline as a result.

use std::time::Duration;

/// The maximum number of rows in a batch.
pub(crate) const BATCH_ROWS_MAX: usize = 1_024;
/// The approximate round-trip time of handing a request to a replica.
const HANDOFF_TIME: Duration = Duration::from_micros(10);
/// The lowest fixed cost for which a replica waits for a batch, because timers have a resolution of one millisecond.
const WAIT_COST_MIN: Duration = Duration::from_millis(2);
/// The weight of the newest call in a moving average.
const EWMA_ALPHA: f64 = 1.0 / 16.0;
/// Samples are capped at this multiple of the average, because the thread may have been preempted.
const OUTLIER_FACTOR: f64 = 4.0;

/// A version's measured costs, in nanoseconds.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub(crate) struct CostModel {
    /// The duration of a single-row call; 0 until one is measured.
    single_row: f64,
    /// The row count and duration of a multi-row call.
    multi_row: (f64, f64),
    /// The cost of adding one request to a batch.
    batching: f64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct QueuedRequest {
    pub(crate) rows: usize,
    /// The time until its deadline.
    pub(crate) time_left: Duration,
}

impl CostModel {
    /// Records a call's duration.
    pub(crate) fn record_call(&mut self, rows: usize, elapsed: Duration) {
        let elapsed = elapsed.as_nanos() as f64;
        match rows {
            0 => {}
            1 => self.single_row = average(self.single_row, elapsed),
            rows => {
                let (mean_rows, nanos) = self.multi_row;
                // Outliers are capped per row, because calls differ in size.
                let expected = if mean_rows > 0.0 { nanos / mean_rows * rows as f64 } else { 0.0 };
                let elapsed = if expected > 0.0 { elapsed.min(expected * OUTLIER_FACTOR) } else { elapsed };
                let alpha = if mean_rows > 0.0 { EWMA_ALPHA } else { 1.0 };
                self.multi_row = (
                    mean_rows + (rows as f64 - mean_rows) * alpha,
                    nanos + (elapsed - nanos) * alpha,
                );
            }
        }
    }

    /// Records the time taken to batch `requests` requests.
    pub(crate) fn record_batching(&mut self, requests: usize, elapsed: Duration) {
        self.batching = average(self.batching, elapsed.as_nanos() as f64 / requests.max(1) as f64);
    }

    /// The fixed and per-row costs of a call.
    fn costs(&self) -> (f64, f64) {
        let (rows, nanos) = self.multi_row;
        match (self.single_row > 0.0, rows > 1.0) {
            (true, true) => {
                let row = ((nanos - self.single_row) / (rows - 1.0)).clamp(0.0, self.single_row);
                (self.single_row - row, row)
            }
            (false, true) => (0.0, nanos / rows),
            (_, false) => (0.0, self.single_row),
        }
    }

    /// How long a call with this many rows takes; `None` if nothing was measured yet.
    pub(crate) fn estimate(&self, rows: usize) -> Option<Duration> {
        let (call, row) = self.costs();
        let nanos = call + row * rows as f64;
        (nanos > 0.0).then(|| Duration::from_secs_f64(nanos / 1e9))
    }

    /// The fixed cost of a call, if it is high enough to wait for a larger batch.
    pub(crate) fn high_fixed_cost(&self) -> Option<Duration> {
        Some(Duration::from_secs_f64(self.costs().0 / 1e9)).filter(|cost| *cost >= WAIT_COST_MIN)
    }

    /// Whether a request finishes sooner inline than on a replica, and within `limit`. Batching on a replica could only save the
    /// fixed cost.
    pub(crate) fn should_inline(&self, rows: usize, limit: Duration) -> bool {
        let (call, row) = self.costs();
        let total = call + row * rows as f64;
        total > 0.0 && total <= limit.as_nanos() as f64 && call <= HANDOFF_TIME.as_nanos() as f64
    }

    /// How many requests from the front of the queue go into the next batch: at least one, if there are any.
    pub(crate) fn batch_size(&self, waiting: &[QueuedRequest]) -> usize {
        let Some(first) = waiting.first() else {
            return 0;
        };
        let (call, row) = self.costs();
        let mut rows = first.rows;
        let mut end = call + row * first.rows as f64;
        // The tightest deadline among the requests that can still meet theirs.
        let mut tightest = f64::INFINITY;
        for (batched, next) in waiting.iter().enumerate().skip(1) {
            let time_left = waiting[batched - 1].time_left.as_nanos() as f64;
            if time_left >= end {
                tightest = tightest.min(time_left);
            }
            let rows_cost = row * next.rows as f64;
            // The first one must be copied, too, as soon as there is a second.
            let copy_cost = if batched == 1 { 2.0 } else { 1.0 } * self.batching;
            let saved = (waiting.len() - batched) as f64 * call;
            let added = batched as f64 * rows_cost + waiting.len() as f64 * copy_cost;
            rows += next.rows;
            end += rows_cost + copy_cost;
            if rows > BATCH_ROWS_MAX || saved <= added || end > tightest {
                return batched;
            }
        }
        waiting.len()
    }
}

fn average(mean: f64, newest: f64) -> f64 {
    if mean > 0.0 {
        mean + (newest.min(mean * OUTLIER_FACTOR) - mean) * EWMA_ALPHA
    } else {
        newest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A cost model with these fixed, per-row and batching costs, in microseconds.
    fn with_costs(call: u64, row: u64, batching: u64) -> CostModel {
        let mut model = CostModel::default();
        model.record_call(1, Duration::from_micros(call + row));
        model.record_call(11, Duration::from_micros(call + 11 * row));
        model.record_batching(1, Duration::from_micros(batching));
        model
    }

    fn waiting(count: usize, time_left: u64) -> Vec<QueuedRequest> {
        let time_left = Duration::from_micros(time_left);
        vec![QueuedRequest { rows: 1, time_left }; count]
    }

    #[test]
    fn fixed_and_per_row_costs_are_separated() {
        let (call, row) = with_costs(90, 10, 0).costs();
        assert!(
            (call - 90_000.0).abs() < 1.0 && (row - 10_000.0).abs() < 1.0,
            "{call} {row}"
        );
        let expected = with_costs(90, 10, 0).estimate(5).unwrap();
        assert!(expected.abs_diff(Duration::from_micros(140)) < Duration::from_nanos(10));
        assert_eq!(CostModel::default().estimate(5), None);
    }

    #[test]
    fn estimate_tracks_calls_and_ignores_one_outlier() {
        let mut model = with_costs(0, 10, 0);
        model.record_call(1, Duration::from_secs(1));
        assert!(model.estimate(1).unwrap() < Duration::from_micros(12));
        for _ in 0..200 {
            model.record_call(1, Duration::from_micros(50));
        }
        let learned = model.estimate(1).unwrap();
        assert!(
            learned.abs_diff(Duration::from_micros(50)) < Duration::from_micros(1),
            "{learned:?}"
        );
    }

    #[test]
    fn requests_are_batched_when_calls_are_expensive_and_rows_are_cheap() {
        assert_eq!(with_costs(90, 1, 1).batch_size(&waiting(20, 1_000_000)), 20);
        assert_eq!(with_costs(0, 50, 1).batch_size(&waiting(20, 1_000_000)), 1);
        assert_eq!(with_costs(1, 1, 20).batch_size(&waiting(20, 1_000_000)), 1);
        assert_eq!(with_costs(90, 1, 1).batch_size(&[]), 0);
    }

    #[test]
    fn request_runs_inline_only_if_batching_cannot_help() {
        let limit = Duration::from_micros(200);
        assert!(with_costs(3, 1, 1).should_inline(1, limit) && with_costs(3, 1, 1).should_inline(150, limit));
        assert!(
            !with_costs(3, 1, 1).should_inline(250, limit),
            "it holds up others"
        );
        assert!(
            !with_costs(90, 1, 1).should_inline(1, limit),
            "the fixed cost is high"
        );
        assert!(
            !CostModel::default().should_inline(1, limit),
            "nothing was measured"
        );
    }

    #[test]
    fn many_rows_do_not_hold_up_a_small_request() {
        let mut queue = waiting(5, 1_000_000);
        queue[2].rows = 500;
        assert_eq!(with_costs(90, 1, 1).batch_size(&queue), 2);
    }

    #[test]
    fn batching_does_not_cause_missed_deadlines() {
        let mut queue = waiting(20, 1_000_000);
        queue[0].time_left = Duration::from_micros(105);
        let count = with_costs(90, 1, 1).batch_size(&queue);
        assert!((2..10).contains(&count), "{count}");
        // A request that will be late anyway does not limit the batch.
        queue[0].time_left = Duration::from_micros(50);
        assert_eq!(with_costs(90, 1, 1).batch_size(&queue), 20);
    }

    #[test]
    fn batch_respects_the_row_limit() {
        let time_left = Duration::from_secs(9);
        let queue = vec![QueuedRequest { rows: 400, time_left }; 5];
        assert_eq!(with_costs(1_000_000, 1, 1).batch_size(&queue), 2);
    }
}
