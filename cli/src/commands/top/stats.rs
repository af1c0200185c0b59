//! Statistics for the interval between two samples, as text or JSON.

use covey_cli_core::output::{Listing, Output, number, print_json, print_line};
use covey_proto::v1;
use serde_json::{Value as Json, json};

use super::traffic::Traffic;
use super::{Sample, queues};
use crate::commands::status::state_text;

/// Calls made by operators, this command and the web UI, which are excluded from the traffic.
const OPERATOR_CALLS: [&str; 7] = [
    "covey.v1.Cluster/",
    "covey.v1.Admin/",
    "covey.v1.Access/",
    "covey.v1.Audit/",
    "covey.v1.Serving/ListDeployments",
    "covey.v1.Monitoring/ListAlerts",
    "covey.v1.Training/ListJobs",
];

/// Statistics for an interval of about one second.
pub(super) struct IntervalStats {
    name: String,
    requests: f64,
    failed: f64,
    p50: Option<f64>,
    p99: Option<f64>,
    replicas: (u64, u64),
    nodes: Listing,
    deployments: Listing,
    queues: Listing,
    moving: Listing,
}

impl IntervalStats {
    /// Computes the statistics between two samples.
    pub(super) fn between(before: &Sample, now: &Sample) -> Self {
        let seconds = (now.at - before.at).as_secs_f64().max(1e-3);
        let traffic = Traffic::between(&before.nodes, &now.nodes, client_traffic);
        let (requests, failed) = traffic.per_second(seconds);
        Self {
            name: now.status.name.clone(),
            requests,
            failed,
            p50: traffic.quantile_ms(0.5),
            p99: traffic.quantile_ms(0.99),
            replicas: (now.status.members_in_place, now.status.members_wanted),
            nodes: nodes(before, now, seconds),
            deployments: deployments(before, now, seconds),
            queues: queues::listing(&before.nodes, &now.nodes, seconds),
            moving: moving(&now.replicas),
        }
    }

    /// Prints them once.
    pub(super) fn print(&self, output: Output) {
        match output {
            Output::Table => print_line(&self.text()),
            Output::Json => print_json(&json!({
                "cluster": self.name,
                "requests_per_second": rounded(self.requests),
                "failed_per_second": rounded(self.failed),
                "p50_ms": milliseconds(self.p50),
                "p99_ms": milliseconds(self.p99),
                "replicas_in_place": self.replicas.0,
                "replicas_wanted": self.replicas.1,
                "nodes": self.nodes.json(),
                "deployments": self.deployments.json(),
                "queues": self.queues.json(),
                "moving": self.moving.json(),
            })),
        }
    }

    /// Formats the statistics as text.
    pub(super) fn text(&self) -> String {
        let (in_place, desired) = self.replicas;
        let time = |ms: Option<f64>| ms.map_or_else(|| "-".to_owned(), |ms| format!("{ms:.1} ms"));
        let mut text = format!(
            "{}: {in_place} of {desired} replicas in place\n{:.1} requests/s, {:.1} failed/s, p50 {}, p99 {}\n\n{}",
            self.name,
            self.requests,
            self.failed,
            time(self.p50),
            time(self.p99),
            self.nodes.table()
        );
        for listing in [&self.deployments, &self.queues, &self.moving] {
            if !listing.is_empty() {
                text = format!("{text}\n\n{}", listing.table());
            }
        }
        text
    }
}

/// A node's client traffic, excluding operator calls.
fn client_traffic(node: &v1::NodeActivity) -> Traffic {
    let mut all = Traffic::default();
    for call in &node.calls {
        if !OPERATOR_CALLS.iter().any(|prefix| call.call.starts_with(prefix)) {
            all.add(&Traffic::new(call.requests, call.failed, call.durations.as_ref()));
        }
    }
    all
}

fn nodes(before: &Sample, now: &Sample, seconds: f64) -> Listing {
    let mut listing = Listing::new(&[
        "node",
        "state",
        "region",
        "zone",
        "leads",
        "requests per s",
        "cpu percent",
        "memory mib",
    ]);
    let present = now.status.nodes.iter();
    for node in present.filter(|node| node.state() != v1::NodeState::Removed) {
        let found = |sample: &Sample| {
            sample
                .nodes
                .iter()
                .find(|activity| activity.node == node.id)
                .cloned()
        };
        let earlier = found(before);
        let activity = found(now);
        let to_vec =
            |sample: Option<&v1::NodeActivity>| sample.map(std::slice::from_ref).unwrap_or_default().to_vec();
        let traffic = Traffic::between(
            &to_vec(earlier.as_ref()),
            &to_vec(activity.as_ref()),
            client_traffic,
        );
        let cpu_seconds = earlier
            .zip(activity.as_ref())
            .map(|(earlier, activity)| (activity.processor_seconds - earlier.processor_seconds).max(0.0));
        listing.row([
            node.id.clone().into(),
            if node.reachable { state_text(node.state) } else { "silent".into() },
            node.region.clone().into(),
            node.zone.clone().into(),
            format!("{} of {}", node.leaders, node.replicas).into(),
            rounded(traffic.per_second(seconds).0),
            cpu_seconds.map_or(Json::Null, |cpu_seconds| rounded(100.0 * cpu_seconds / seconds)),
            activity.map_or(Json::Null, |activity| (activity.memory_bytes >> 20).into()),
        ]);
    }
    listing
}

fn deployments(before: &Sample, now: &Sample, seconds: f64) -> Listing {
    let mut listing = Listing::new(&[
        "deployment",
        "model",
        "versions",
        "ready",
        "requests per s",
        "failed per s",
        "p50 ms",
        "p99 ms",
        "waiting",
    ]);
    for deployment in &now.deployments {
        let spec = deployment.spec.clone().unwrap_or_default();
        let activity_of = |node: &v1::NodeActivity| {
            node.deployments
                .iter()
                .find(|activity| activity.deployment == spec.name)
                .cloned()
                .unwrap_or_default()
        };
        let traffic = Traffic::between(&before.nodes, &now.nodes, |node| {
            let activity = activity_of(node);
            Traffic::new(
                activity.requests,
                activity.refused + activity.failed,
                activity.durations.as_ref(),
            )
        });
        let (requests, failed) = traffic.per_second(seconds);
        let ready = deployment
            .replicas
            .iter()
            .filter(|replica| replica.state == "ready");
        let mut versions: Vec<u64> = ready.clone().map(|replica| replica.version).collect();
        versions.sort_unstable();
        versions.dedup();
        listing.row([
            spec.name.clone().into(),
            spec.model.clone().into(),
            versions.into(),
            format!(
                "{} of {}",
                ready.count(),
                crate::commands::deploy::desired_replicas(deployment)
            )
            .into(),
            rounded(requests),
            rounded(failed),
            milliseconds(traffic.quantile_ms(0.5)),
            milliseconds(traffic.quantile_ms(0.99)),
            now.nodes
                .iter()
                .map(|node| activity_of(node).waiting)
                .sum::<u64>()
                .into(),
        ]);
    }
    listing
}

/// The groups whose leaders report a membership change or a lagging member.
fn moving(replicas: &[v1::list_groups_reply::Replica]) -> Listing {
    let mut listing = Listing::new(&["group on the move", "leader", "voters", "catching up"]);
    for leader in replicas.iter().filter(|replica| replica.role == "leader") {
        let members = leader.voters.iter().chain(&leader.learners);
        let behind: Vec<String> = members
            .filter(|node| !leader.caught_up.contains(node))
            .cloned()
            .collect();
        if leader.joint || !behind.is_empty() {
            listing.row([
                format!("g{}", leader.group).into(),
                leader.node.clone().into(),
                leader.voters.clone().into(),
                behind.into(),
            ]);
        }
    }
    listing
}

/// A number with one decimal place.
pub(super) fn rounded(value: f64) -> Json {
    number((value * 10.0).round() / 10.0)
}

pub(super) fn milliseconds(value: Option<f64>) -> Json {
    value.map_or(Json::Null, rounded)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::Instant;

    use super::*;

    fn call(call: &str, requests: u64) -> v1::CallActivity {
        v1::CallActivity {
            call: call.to_owned(),
            requests,
            ..v1::CallActivity::default()
        }
    }

    fn sample(at: Instant, running_seconds: f64, predictions: u64) -> Sample {
        let activity = v1::NodeActivity {
            node: "n1".to_owned(),
            running_seconds,
            processor_seconds: running_seconds / 2.0,
            calls: vec![
                call("covey.v1.Serving/Predict", predictions),
                call("covey.v1.Cluster/GetStatus", 10 * predictions),
            ],
            ..v1::NodeActivity::default()
        };
        let node = v1::Node {
            id: "n1".to_owned(),
            state: v1::NodeState::Active.into(),
            reachable: true,
            ..v1::Node::default()
        };
        Sample {
            at,
            status: v1::ClusterStatus {
                name: "shop".to_owned(),
                nodes: vec![node],
                ..v1::ClusterStatus::default()
            },
            nodes: vec![activity],
            replicas: Vec::new(),
            deployments: Vec::new(),
        }
    }

    #[test]
    fn request_rate_excludes_operator_calls() {
        let started = Instant::now();
        let before = sample(started, 10.0, 100);
        let now = sample(started + Duration::from_secs(2), 12.0, 150);
        let stats = IntervalStats::between(&before, &now);
        assert!((stats.requests - 25.0).abs() < 1e-9);
        assert_eq!(stats.nodes.json()[0]["cpu_percent"], 50.0);
        assert!(stats.text().contains("25.0 requests/s"), "{}", stats.text());
    }

    #[test]
    fn a_group_moves_until_every_member_has_caught_up() {
        let leader = |caught_up: &[&str]| v1::list_groups_reply::Replica {
            role: "leader".to_owned(),
            group: 3,
            voters: vec!["n1".to_owned(), "n2".to_owned()],
            caught_up: caught_up.iter().map(|node| (*node).to_owned()).collect(),
            ..v1::list_groups_reply::Replica::default()
        };
        assert_eq!(moving(&[leader(&["n1", "n2"])]).len(), 0);
        assert_eq!(moving(&[leader(&["n1"])]).json()[0]["catching_up"], json!(["n2"]));
    }
}
