//! Request statistics for the last minute, derived from the nodes' cumulative counters. Pure.
//!
//! Invariant: deltas are computed per node, so a node that is down or restarts does not affect the others' counts.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use covey_proto::v1::{Durations, NodeActivity};
use tokio::time::Instant;

/// The sliding window for rates and latencies.
const WINDOW: Duration = Duration::from_secs(60);
/// The minimum sample size for an error rate or a quantile.
const REQUESTS_MIN: u64 = 20;
/// The reported latency quantile.
const LATENCY_QUANTILE: f64 = 0.99;

/// Recent request statistics.
#[derive(Debug, Default)]
pub(super) struct RequestWindow {
    /// When the nodes were first polled.
    started_at: Option<Instant>,
    /// Each node's last reported uptime in seconds and counters.
    last_reports: BTreeMap<String, (f64, CountsBySubject)>,
    /// The increase between consecutive polls, oldest first.
    deltas: VecDeque<(Instant, CountsBySubject)>,
}

/// Request counts, failures and latency histograms by subject.
type CountsBySubject = BTreeMap<String, RequestCounts>;

#[derive(Debug, Clone, Default)]
struct RequestCounts {
    total: u64,
    failed: u64,
    /// Counts by bucket upper bound, in microseconds.
    buckets: BTreeMap<u64, u64>,
}

impl RequestWindow {
    /// Records the nodes' reports and drops samples outside the window.
    pub(super) fn record(&mut self, nodes: &[NodeActivity], now: Instant) {
        self.started_at.get_or_insert(now);
        let mut delta = CountsBySubject::new();
        for node in nodes {
            let counts = cumulative_counts(node);
            if let Some((last_uptime, before)) = self.last_reports.get(&node.node) {
                // A restarted node counts from zero.
                let is_same_process = node.running_seconds >= *last_uptime;
                for (subject, all) in &counts {
                    let new = match before.get(subject) {
                        Some(before) if is_same_process => all.since(before),
                        _ => all.clone(),
                    };
                    delta.entry(subject.clone()).or_default().merge(&new);
                }
            }
            self.last_reports
                .insert(node.node.clone(), (node.running_seconds, counts));
        }
        self.deltas.push_back((now, delta));
        self.deltas.retain(|(at, _)| *at + WINDOW > now);
    }

    /// Whether a full window has been observed.
    pub(super) fn is_full(&self) -> bool {
        let ends = self.started_at.zip(self.deltas.back());
        ends.is_some_and(|(started_at, (newest, _))| started_at + WINDOW <= *newest)
    }

    /// The error rate by subject.
    pub(super) fn error_rates(&self) -> Vec<(String, f64)> {
        let error_rate = |requests: RequestCounts| requests.failed as f64 / requests.total as f64;
        self.recent(|requests| requests.total)
            .map(|(subject, requests)| (subject, error_rate(requests)))
            .collect()
    }

    /// The p99 latency in seconds by subject, rounded up to the bucket's upper bound.
    pub(super) fn latency(&self) -> Vec<(String, f64)> {
        let completed = |requests: &RequestCounts| requests.buckets.values().sum::<u64>();
        let latency = |requests: RequestCounts| {
            let covered = completed(&requests) as f64 * LATENCY_QUANTILE;
            let mut seen = 0;
            let reached = requests.buckets.iter().find(|(_, count)| {
                seen += **count;
                seen as f64 >= covered
            });
            reached.map_or(0.0, |(micros, _)| *micros as f64 / 1e6)
        };
        self.recent(completed)
            .map(|(subject, requests)| (subject, latency(requests)))
            .collect()
    }

    /// The window's totals for subjects with enough samples.
    fn recent(
        &self,
        sample_size: impl Fn(&RequestCounts) -> u64,
    ) -> impl Iterator<Item = (String, RequestCounts)> {
        let mut all = CountsBySubject::new();
        for (subject, requests) in self.deltas.iter().flat_map(|(_, delta)| delta) {
            all.entry(subject.clone()).or_default().merge(requests);
        }
        all.into_iter()
            .filter(move |(_, requests)| sample_size(requests) >= REQUESTS_MIN)
    }
}

impl RequestCounts {
    fn merge(&mut self, other: &Self) {
        self.total += other.total;
        self.failed += other.failed;
        for (upper_bound, count) in &other.buckets {
            *self.buckets.entry(*upper_bound).or_default() += count;
        }
    }

    fn since(&self, before: &Self) -> Self {
        let buckets = self.buckets.iter().map(|(upper_bound, count)| {
            let previous = before.buckets.get(upper_bound).copied().unwrap_or(0);
            (*upper_bound, count.saturating_sub(previous))
        });
        Self {
            total: self.total.saturating_sub(before.total),
            failed: self.failed.saturating_sub(before.failed),
            buckets: buckets.collect(),
        }
    }
}

/// A node's cumulative counts since startup.
fn cumulative_counts(node: &NodeActivity) -> CountsBySubject {
    let mut counts = CountsBySubject::new();
    for call in &node.calls {
        let to = counts.entry(format!("call/{}", call.call)).or_default();
        add(to, call.requests, call.failed, call.durations.as_ref());
    }
    for each in &node.deployments {
        let subject = format!("deployment/{}", each.deployment);
        let to = counts.entry(subject).or_default();
        let lost = each.refused + each.failed;
        add(to, each.requests + lost, lost, each.durations.as_ref());
    }
    counts
}

fn add(to: &mut RequestCounts, all: u64, failed: u64, durations: Option<&Durations>) {
    to.total += all;
    to.failed += failed;
    for range in durations.into_iter().flat_map(|durations| &durations.ranges) {
        let upper_bound = Duration::try_from_secs_f64(range.seconds_max).unwrap_or(Duration::MAX);
        let upper_bound = u64::try_from(upper_bound.as_micros()).unwrap_or(u64::MAX);
        *to.buckets.entry(upper_bound).or_default() += range.requests;
    }
}

#[cfg(test)]
mod tests {
    use covey_proto::v1::durations::Range;
    use covey_proto::v1::{CallActivity, DeploymentActivity};

    use super::*;

    /// A node's activity for one RPC, with the given numbers of fast, slow and failed requests.
    fn node(quick: u64, slow: u64, failed: u64) -> NodeActivity {
        let range = |seconds_max, requests| Range {
            seconds_max,
            requests,
        };
        let call = CallActivity {
            call: "Predict".to_owned(),
            requests: quick + slow,
            failed,
            durations: Some(Durations {
                seconds: 0.0,
                ranges: vec![range(0.001, quick), range(0.5, slow)],
            }),
        };
        NodeActivity {
            calls: vec![call],
            ..NodeActivity::default()
        }
    }

    #[test]
    fn only_the_requests_of_the_last_minute_count() {
        let mut load = RequestWindow::default();
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        load.record(&[node(1_000, 1_000, 500)], at(0));
        assert_eq!(load.error_rates(), [], "no requests since the first report");
        load.record(&[node(1_100, 1_000, 510)], at(30));
        assert_eq!(load.error_rates(), [("call/Predict".to_owned(), 0.1)]);
        assert_eq!(load.latency(), [("call/Predict".to_owned(), 0.001)]);
        load.record(&[node(1_190, 1_010, 510)], at(91));
        assert_eq!(load.error_rates(), [("call/Predict".to_owned(), 0.0)]);
        assert_eq!(load.latency(), [("call/Predict".to_owned(), 0.5)]);
    }

    #[test]
    fn model_failures_and_queue_rejections_count_as_errors() {
        let activity = |requests, refused, failed| NodeActivity {
            deployments: vec![DeploymentActivity {
                deployment: "live".to_owned(),
                requests,
                refused,
                failed,
                ..DeploymentActivity::default()
            }],
            ..NodeActivity::default()
        };
        let mut load = RequestWindow::default();
        let now = Instant::now();
        load.record(&[activity(0, 0, 0)], now);
        load.record(&[activity(75, 5, 20)], now);
        assert_eq!(load.error_rates(), [("deployment/live".to_owned(), 0.25)]);
    }

    #[test]
    fn small_samples_are_not_reported() {
        let mut load = RequestWindow::default();
        let now = Instant::now();
        load.record(&[node(0, 0, 0)], now);
        load.record(&[node(0, 19, 19)], now);
        assert_eq!((load.error_rates(), load.latency()), (vec![], vec![]));
    }
}
