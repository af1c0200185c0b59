//! Request statistics between two samples, derived from the nodes' cumulative counters.

use std::collections::BTreeMap;
use std::time::Duration;

use covey_proto::v1;

/// Request counts for a set of calls or a deployment.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Traffic {
    requests: u64,
    failed: u64,
    /// A latency histogram, keyed by bucket upper bound in nanoseconds.
    buckets: BTreeMap<u128, u64>,
}

impl Traffic {
    /// Sums the change in the counters that `pick` selects on each node. A node without an earlier sample is skipped, and a
    /// restarted node counts from its restart.
    pub(super) fn between(
        before: &[v1::NodeActivity],
        now: &[v1::NodeActivity],
        pick: impl Fn(&v1::NodeActivity) -> Self,
    ) -> Self {
        let mut all = Self::default();
        for node in now {
            let Some(earlier) = before.iter().find(|earlier| earlier.node == node.node) else {
                continue;
            };
            let is_same_start = earlier.running_seconds <= node.running_seconds;
            let counters = pick(node);
            all.add(&if is_same_start { counters.since(&pick(earlier)) } else { counters });
        }
        all
    }

    /// Builds the statistics from one set of counters.
    pub(super) fn new(requests: u64, failed: u64, durations: Option<&v1::Durations>) -> Self {
        let ranges = durations.iter().flat_map(|durations| &durations.ranges);
        let range = |range: &v1::durations::Range| {
            let upper_bound = Duration::try_from_secs_f64(range.seconds_max).unwrap_or(Duration::MAX);
            (upper_bound.as_nanos(), range.requests)
        };
        Self {
            requests,
            failed,
            buckets: ranges.map(range).collect(),
        }
    }

    /// Adds other requests.
    pub(super) fn add(&mut self, other: &Self) {
        self.requests += other.requests;
        self.failed += other.failed;
        for (upper_bound, requests) in &other.buckets {
            *self.buckets.entry(*upper_bound).or_default() += requests;
        }
    }

    fn since(mut self, before: &Self) -> Self {
        self.requests = self.requests.saturating_sub(before.requests);
        self.failed = self.failed.saturating_sub(before.failed);
        for (upper_bound, requests) in &before.buckets {
            if let Some(range) = self.buckets.get_mut(upper_bound) {
                *range = range.saturating_sub(*requests);
            }
        }
        self
    }

    /// Requests and failures per second.
    #[allow(clippy::cast_precision_loss, reason = "requests of a few seconds")]
    pub(super) fn per_second(&self, seconds: f64) -> (f64, f64) {
        (self.requests as f64 / seconds, self.failed as f64 / seconds)
    }

    /// The latency in milliseconds at this quantile, interpolated within its bucket. `None` without requests.
    #[allow(
        clippy::cast_precision_loss,
        reason = "a bucket is only accurate to a factor of two"
    )]
    pub(super) fn quantile_ms(&self, quantile: f64) -> Option<f64> {
        let all: u64 = self.buckets.values().sum();
        let mut rank = quantile * all as f64;
        for (upper_bound, requests) in self.buckets.iter().filter(|(_, requests)| **requests > 0) {
            let upper_bound = *upper_bound as f64 / 1e6;
            let requests = *requests as f64;
            if rank <= requests {
                return Some(upper_bound / 2.0 * (1.0 + rank / requests));
            }
            rank -= requests;
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use v1::durations::Range;

    use super::*;

    fn node(name: &str, running_seconds: f64, requests: u64) -> v1::NodeActivity {
        v1::NodeActivity {
            node: name.to_owned(),
            running_seconds,
            memory_bytes: requests,
            ..v1::NodeActivity::default()
        }
    }

    #[test]
    fn only_requests_between_samples_count() {
        let before = [node("n1", 10.0, 100), node("n2", 10.0, 50)];
        // The second node restarted, and the third is new.
        let now = [node("n1", 11.0, 130), node("n2", 0.5, 7), node("n3", 9.0, 1_000)];
        let counters = |node: &v1::NodeActivity| Traffic::new(node.memory_bytes, 0, None);
        let found = Traffic::between(&before, &now, counters);
        assert_eq!(found.per_second(1.0), (37.0, 0.0));
    }

    #[test]
    fn quantile_falls_within_its_bucket() {
        let range = |seconds_max, requests| Range {
            seconds_max,
            requests,
        };
        let durations = v1::Durations {
            seconds: 0.0,
            ranges: vec![range(0.002, 98), range(0.064, 2)],
        };
        let traffic = Traffic::new(100, 0, Some(&durations));
        let within = |quantile, low, high| (low..=high).contains(&traffic.quantile_ms(quantile).unwrap());
        assert!(within(0.5, 1.0, 2.0) && within(0.99, 32.0, 64.0));
        assert_eq!(Traffic::default().quantile_ms(0.5), None);
    }
}
