//! Request statistics for the last minute, derived from the nodes' cumulative counters. Pure.
//!
//! Invariant: deltas are computed per node, so a node that is down or restarts does not affect the others' counts.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use covey_proto::v1::{Durations, NodeActivity};
use tokio::time::Instant;

/// The sliding window for rates and latencies.
const SPAN: Duration = Duration::from_secs(60);
/// The minimum sample size for an error rate or a quantile.
const REQUESTS_MIN: u64 = 20;
/// The reported latency quantile.
const COVERED: f64 = 0.99;

/// Recent request statistics.
#[derive(Debug, Default)]
pub(super) struct Load {
    /// When the nodes were first polled.
    begun: Option<Instant>,
    /// Each node's last reported uptime in seconds and counters.
    told: BTreeMap<String, (f64, Counted)>,
    /// The increase between consecutive polls, oldest first.
    came: VecDeque<(Instant, Counted)>,
}

/// Request counts, failures and latency histograms by subject.
type Counted = BTreeMap<String, Requests>;

#[derive(Debug, Clone, Default)]
struct Requests {
    all: u64,
    failed: u64,
    /// Counts by bucket upper bound, in microseconds.
    ranges: BTreeMap<u64, u64>,
}

impl Load {
    /// Records the nodes' reports and drops samples outside the window.
    pub(super) fn take(&mut self, nodes: &[NodeActivity], now: Instant) {
        self.begun.get_or_insert(now);
        let mut came = Counted::new();
        for node in nodes {
            let counted = counted(node);
            if let Some((had_run, before)) = self.told.get(&node.node) {
                // A restarted node counts from zero.
                let goes_on = node.running_seconds >= *had_run;
                for (subject, all) in &counted {
                    let before = before.get(subject).filter(|_| goes_on);
                    let new = before.map_or_else(|| all.clone(), |before| all.since(before));
                    came.entry(subject.clone()).or_default().join(&new);
                }
            }
            self.told
                .insert(node.node.clone(), (node.running_seconds, counted));
        }
        self.came.push_back((now, came));
        self.came.retain(|(at, _)| *at + SPAN > now);
    }

    /// Whether a full window has been observed.
    pub(super) fn is_whole(&self) -> bool {
        let ends = self.begun.zip(self.came.back());
        ends.is_some_and(|(begun, (newest, _))| begun + SPAN <= *newest)
    }

    /// The error rate by subject.
    pub(super) fn failed(&self) -> Vec<(String, f64)> {
        let share = |requests: Requests| requests.failed as f64 / requests.all as f64;
        self.recent(|requests| requests.all)
            .map(|(subject, requests)| (subject, share(requests)))
            .collect()
    }

    /// The p99 latency in seconds by subject, rounded up to the bucket's upper bound.
    pub(super) fn latency(&self) -> Vec<(String, f64)> {
        let answered = |requests: &Requests| requests.ranges.values().sum::<u64>();
        let latency = |requests: Requests| {
            let covered = answered(&requests) as f64 * COVERED;
            let mut seen = 0;
            let reached = requests.ranges.iter().find(|(_, count)| {
                seen += **count;
                seen as f64 >= covered
            });
            reached.map_or(0.0, |(micros, _)| *micros as f64 / 1e6)
        };
        self.recent(answered)
            .map(|(subject, requests)| (subject, latency(requests)))
            .collect()
    }

    /// The window's totals for subjects with enough samples.
    fn recent(&self, enough: impl Fn(&Requests) -> u64) -> impl Iterator<Item = (String, Requests)> {
        let mut all = Counted::new();
        for (subject, requests) in self.came.iter().flat_map(|(_, came)| came) {
            all.entry(subject.clone()).or_default().join(requests);
        }
        all.into_iter()
            .filter(move |(_, requests)| enough(requests) >= REQUESTS_MIN)
    }
}

impl Requests {
    fn join(&mut self, more: &Self) {
        self.all += more.all;
        self.failed += more.failed;
        for (longest, count) in &more.ranges {
            *self.ranges.entry(*longest).or_default() += count;
        }
    }

    fn since(&self, before: &Self) -> Self {
        let ranges = self.ranges.iter().map(|(longest, count)| {
            let known = before.ranges.get(longest).copied().unwrap_or(0);
            (*longest, count.saturating_sub(known))
        });
        Self {
            all: self.all.saturating_sub(before.all),
            failed: self.failed.saturating_sub(before.failed),
            ranges: ranges.collect(),
        }
    }
}

/// A node's cumulative counts since startup.
fn counted(node: &NodeActivity) -> Counted {
    let mut counted = Counted::new();
    for call in &node.calls {
        let to = counted.entry(format!("call/{}", call.call)).or_default();
        add(to, (call.requests, call.failed), call.durations.as_ref());
    }
    for each in &node.deployments {
        let subject = format!("deployment/{}", each.deployment);
        let (to, lost) = (counted.entry(subject).or_default(), each.refused + each.failed);
        add(to, (each.requests + lost, lost), each.durations.as_ref());
    }
    counted
}

fn add(to: &mut Requests, (all, failed): (u64, u64), durations: Option<&Durations>) {
    to.all += all;
    to.failed += failed;
    for range in durations.into_iter().flat_map(|durations| &durations.ranges) {
        let longest = Duration::try_from_secs_f64(range.seconds_max).unwrap_or(Duration::MAX);
        let longest = u64::try_from(longest.as_micros()).unwrap_or(u64::MAX);
        *to.ranges.entry(longest).or_default() += range.requests;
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
        let (mut load, begin) = (Load::default(), Instant::now());
        let at = |seconds| begin + Duration::from_secs(seconds);
        load.take(&[node(1_000, 1_000, 500)], at(0));
        assert_eq!(load.failed(), [], "no requests since the first report");
        load.take(&[node(1_100, 1_000, 510)], at(30));
        assert_eq!(load.failed(), [("call/Predict".to_owned(), 0.1)]);
        assert_eq!(load.latency(), [("call/Predict".to_owned(), 0.001)]);
        load.take(&[node(1_190, 1_010, 510)], at(91));
        assert_eq!(load.failed(), [("call/Predict".to_owned(), 0.0)]);
        assert_eq!(load.latency(), [("call/Predict".to_owned(), 0.5)]);
    }

    #[test]
    fn a_model_that_fails_counts_like_a_full_queue() {
        let told = |requests, refused, failed| NodeActivity {
            deployments: vec![DeploymentActivity {
                deployment: "live".to_owned(),
                requests,
                refused,
                failed,
                ..DeploymentActivity::default()
            }],
            ..NodeActivity::default()
        };
        let (mut load, now) = (Load::default(), Instant::now());
        load.take(&[told(0, 0, 0)], now);
        load.take(&[told(75, 5, 20)], now);
        assert_eq!(load.failed(), [("deployment/live".to_owned(), 0.25)]);
    }

    #[test]
    fn a_few_requests_say_nothing() {
        let (mut load, now) = (Load::default(), Instant::now());
        load.take(&[node(0, 0, 0)], now);
        load.take(&[node(0, 19, 19)], now);
        assert_eq!((load.failed(), load.latency()), (vec![], vec![]));
    }
}
