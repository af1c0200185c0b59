//! Queueing delay and shed load between two samples, by class and deployment.

use std::collections::BTreeSet;

use covey_cli_core::output::Listing;
use covey_proto::v1;

use super::stats::{milliseconds, rounded};
use super::traffic::Traffic;

/// The queues in which a request has waited or was shed, summed over the nodes.
pub(super) fn listing(before: &[v1::NodeActivity], now: &[v1::NodeActivity], seconds: f64) -> Listing {
    let mut listing = Listing::new(&[
        "class",
        "deployment",
        "queued per s",
        "delay p50 ms",
        "delay p99 ms",
        "shed per s",
    ]);
    let queues = now.iter().flat_map(|node| &node.queues);
    let keys: BTreeSet<(&str, &str)> = queues
        .map(|it| (it.class.as_str(), it.deployment.as_str()))
        .collect();
    for (class, deployment) in keys {
        let traffic = Traffic::between(before, now, |node| counters(node, class, deployment));
        let (queued, shed) = traffic.per_second(seconds);
        if queued > 0.0 || shed > 0.0 {
            listing.row([
                class.into(),
                deployment.into(),
                rounded(queued),
                milliseconds(traffic.quantile_ms(0.5)),
                milliseconds(traffic.quantile_ms(0.99)),
                rounded(shed),
            ]);
        }
    }
    listing
}

/// A queue's waits as requests, and its shed requests as failures.
fn counters(node: &v1::NodeActivity, class: &str, deployment: &str) -> Traffic {
    let mut queues = node.queues.iter();
    let Some(queue) = queues.find(|it| it.class == class && it.deployment == deployment) else {
        return Traffic::default();
    };
    let ranges = queue.waits.iter().flat_map(|waits| &waits.ranges);
    let queued: u64 = ranges.map(|range| range.requests).sum();
    Traffic::new(queued, queue.shed, queue.waits.as_ref())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queue(class: &str, deployment: &str, queued: u64, shed: u64) -> v1::QueueActivity {
        let range = v1::durations::Range {
            seconds_max: 0.016,
            requests: queued,
        };
        v1::QueueActivity {
            class: class.to_owned(),
            deployment: deployment.to_owned(),
            waits: Some(v1::Durations {
                seconds: 0.0,
                ranges: vec![range],
            }),
            shed,
        }
    }

    fn node(name: &str, queues: Vec<v1::QueueActivity>) -> v1::NodeActivity {
        v1::NodeActivity {
            node: name.to_owned(),
            queues,
            ..v1::NodeActivity::default()
        }
    }

    #[test]
    fn queues_are_summed_over_nodes_and_idle_ones_are_omitted() {
        let before = [
            node(
                "n1",
                vec![queue("read", "live", 100, 10), queue("write", "", 5, 5)],
            ),
            node("n2", Vec::new()),
        ];
        let now = [
            node(
                "n1",
                vec![queue("read", "live", 120, 14), queue("write", "", 5, 5)],
            ),
            node("n2", vec![queue("read", "live", 10, 2)]),
        ];
        let found = listing(&before, &now, 2.0);
        assert_eq!(found.len(), 1);
        let rows = found.json();
        assert_eq!(rows[0]["class"], "read");
        assert_eq!(rows[0]["deployment"], "live");
        assert_eq!(rows[0]["queued_per_s"], 15.0);
        assert_eq!(rows[0]["delay_p50_ms"], 12.0);
        assert_eq!(rows[0]["shed_per_s"], 3.0);
    }
}
