//! The recent periods in which a node has shed requests, for `covey doctor`. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use covey_proto::node::v1 as node_v1;
use tokio::time::Instant;

/// A period is forgotten after this long without a shed request.
const OVERLOAD_RETENTION: Duration = Duration::from_secs(600);

/// The latest period by class and deployment.
#[derive(Debug, Default)]
pub(super) struct Overloads(BTreeMap<&'static str, BTreeMap<String, Period>>);

#[derive(Debug)]
struct Period {
    first: Instant,
    last: Instant,
    shed: u64,
}

impl Overloads {
    /// Counts a shed request. Only the first of a period allocates.
    pub(super) fn record(&mut self, class: &'static str, deployment: &str, now: Instant) {
        let periods = self.0.entry(class).or_default();
        if let Some(period) = periods.get_mut(deployment)
            && period.is_recent(now)
        {
            period.last = now;
            period.shed += 1;
            return;
        }
        periods.retain(|_, period| period.is_recent(now));
        let period = Period {
            first: now,
            last: now,
            shed: 1,
        };
        periods.insert(deployment.to_owned(), period);
    }

    pub(super) fn recent(&self, now: Instant) -> Vec<node_v1::Overload> {
        let mut found = Vec::new();
        for (class, periods) in &self.0 {
            for (deployment, period) in periods.iter().filter(|(_, it)| it.is_recent(now)) {
                found.push(node_v1::Overload {
                    class: (*class).to_owned(),
                    deployment: deployment.clone(),
                    shed: period.shed,
                    duration_seconds: period.last.saturating_duration_since(period.first).as_secs(),
                    quiet_seconds: now.saturating_duration_since(period.last).as_secs(),
                });
            }
        }
        found
    }
}

impl Period {
    fn is_recent(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.last) < OVERLOAD_RETENTION
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn period_is_forgotten_after_a_quiet_time_and_the_next_counts_from_one() {
        let start = Instant::now();
        let at = |seconds: u64| start + Duration::from_secs(seconds);
        let summary = |overloads: &Overloads, seconds: u64| -> Vec<(u64, u64, u64)> {
            let recent = overloads.recent(at(seconds)).into_iter();
            recent
                .map(|it| (it.shed, it.duration_seconds, it.quiet_seconds))
                .collect()
        };
        let mut overloads = Overloads::default();
        overloads.record("read", "live", at(0));
        overloads.record("write", "", at(10));
        overloads.record("read", "live", at(30));
        assert_eq!(summary(&overloads, 40), [(2, 30, 10), (1, 0, 30)]);
        assert_eq!(summary(&overloads, 620), [(2, 30, 590)]);
        assert!(summary(&overloads, 630).is_empty());
        overloads.record("read", "live", at(700));
        assert_eq!(summary(&overloads, 700), [(1, 0, 0)]);
    }
}
