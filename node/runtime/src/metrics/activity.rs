//! Summarizes request and prediction metrics in the form that nodes report to peers and clients.

use std::collections::BTreeMap;

use covey_proto::v1;
use covey_proto::v1::durations::Range;
use prometheus::core::Collector as _;
use prometheus::proto::{Histogram, Metric, MetricFamily};

use super::Metrics;

/// The service that only nodes use.
const PEER_SERVICE_PREFIX: &str = "covey.node.v1.";

/// Health probes. They do not count as load, and a busy node must still respond, or the prober restarts it.
pub const PROBES: [&str; 9] = [
    "deployments/{model}/ping",
    "health",
    "inference.GRPCInferenceService/ServerLive",
    "inference.GRPCInferenceService/ServerReady",
    "inference.GRPCInferenceService/ModelReady",
    "v2/health/live",
    "v2/health/ready",
    "v2/models/{model}/ready",
    "v2/models/{model}/versions/{version}/ready",
];

/// The client requests and predictions that this node has served.
#[derive(Debug, Default, PartialEq)]
pub struct ActivitySummary {
    pub calls: Vec<v1::CallActivity>,
    pub deployments: Vec<v1::DeploymentActivity>,
}

impl Metrics {
    /// The client activity on this node since it started.
    pub fn activity(&self) -> ActivitySummary {
        ActivitySummary::from_families(&self.registry.gather())
    }

    /// The deployments of [`Self::activity`] without queue depths and compute times, which needs only a few metrics.
    pub fn traffic(&self) -> Vec<v1::DeploymentActivity> {
        let serving = &self.serving;
        let mut families = serving.seconds.collect();
        for counter in [&serving.failed, &serving.rejected, &serving.predictions] {
            families.extend(counter.collect());
        }
        ActivitySummary::from_families(&families).deployments
    }
}

impl ActivitySummary {
    fn from_families(families: &[MetricFamily]) -> Self {
        let mut calls = BTreeMap::new();
        let mut deployments = BTreeMap::new();
        for family in families {
            for metric in family.get_metric() {
                match family.name() {
                    "covey_request_duration_seconds" => count_call(&mut calls, metric),
                    name => count_prediction(&mut deployments, name, metric),
                }
            }
        }
        Self {
            calls: calls.into_values().collect(),
            deployments: deployments.into_values().collect(),
        }
    }
}

fn count_call(calls: &mut BTreeMap<String, v1::CallActivity>, metric: &Metric) {
    let call = label(metric, "method");
    let histogram = metric.get_histogram();
    let requests = histogram.get_sample_count();
    if call.starts_with(PEER_SERVICE_PREFIX) || PROBES.contains(&call) || requests == 0 {
        return;
    }
    let entry = calls.entry(call.to_owned()).or_default();
    call.clone_into(&mut entry.call);
    entry.requests += requests;
    if label(metric, "code") != "Ok" {
        entry.failed += requests;
    }
    add_histogram(entry.durations.get_or_insert_default(), histogram);
}

fn count_prediction(deployments: &mut BTreeMap<String, v1::DeploymentActivity>, name: &str, metric: &Metric) {
    let deployment = match name {
        // Triton's name for a deployment.
        "nv_inference_compute_infer_duration_us" => label(metric, "model"),
        "covey_prediction_duration_seconds"
        | "covey_predictions_failed_total"
        | "covey_predictions_refused_total"
        | "covey_predictions_total"
        | "covey_replica_queue_depth" => label(metric, "deployment"),
        _ => return,
    };
    let entry = deployments.entry(deployment.to_owned()).or_default();
    deployment.clone_into(&mut entry.deployment);
    let count = metric.get_counter().get_value();
    match name {
        "covey_prediction_duration_seconds" => {
            entry.requests = metric.get_histogram().get_sample_count();
            add_histogram(entry.durations.get_or_insert_default(), metric.get_histogram());
        }
        "covey_predictions_refused_total" => entry.refused = to_count(count),
        "covey_predictions_failed_total" => entry.failed = to_count(count),
        "covey_predictions_total" => version_entry(entry, metric).rows = to_count(count),
        "covey_replica_queue_depth" => entry.waiting = to_count(metric.get_gauge().get_value()),
        _ => version_entry(entry, metric).computed_seconds = count / 1e6,
    }
}

/// The entry for the version in a metric's labels.
fn version_entry<'a>(
    deployment: &'a mut v1::DeploymentActivity,
    metric: &Metric,
) -> &'a mut v1::VersionActivity {
    let number = label(metric, "version").parse().unwrap_or(0);
    let index = match deployment
        .versions
        .binary_search_by_key(&number, |entry| entry.version)
    {
        Ok(index) => index,
        Err(index) => {
            let new = v1::VersionActivity {
                version: number,
                ..v1::VersionActivity::default()
            };
            deployment.versions.insert(index, new);
            index
        }
    };
    &mut deployment.versions[index]
}

pub(super) fn label<'a>(metric: &'a Metric, name: &str) -> &'a str {
    let mut labels = metric.get_label().iter();
    labels
        .find(|label| label.name() == name)
        .map_or("", |label| label.value())
}

/// Adds the requests of a cumulative histogram.
pub(super) fn add_histogram(durations: &mut v1::Durations, histogram: &Histogram) {
    durations.seconds += histogram.get_sample_sum();
    let ranges = histogram.get_bucket().iter();
    let ranges = ranges.map(|range| (range.upper_bound(), range.cumulative_count()));
    let total = histogram.get_sample_count();
    let mut previous = 0;
    for (seconds_max, cumulative) in ranges.chain([(f64::INFINITY, total)]) {
        let requests = cumulative.saturating_sub(previous);
        previous = cumulative.max(previous);
        if requests == 0 {
            continue;
        }
        let buckets = &mut durations.ranges;
        match buckets.binary_search_by(|range| range.seconds_max.total_cmp(&seconds_max)) {
            Ok(index) => buckets[index].requests += requests,
            Err(index) => buckets.insert(
                index,
                Range {
                    seconds_max,
                    requests,
                },
            ),
        }
    }
}

#[allow(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "a count is a non-negative integer stored in a float"
)]
pub(super) fn to_count(count: f64) -> u64 {
    count as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_aggregate_status_codes_and_exclude_peer_requests() {
        let metrics = Metrics::new().unwrap();
        let observe = |method: &str, code: &str, seconds: f64| {
            let durations = metrics.request_seconds.with_label_values(&[method, code]);
            durations.observe(seconds);
        };
        observe("covey.v1.Features/Push", "Ok", 0.001_5);
        observe("covey.v1.Features/Push", "Ok", 0.001_6);
        observe("covey.v1.Features/Push", "Unavailable", 0.001_7);
        observe("covey.v1.Features/Push", "Unavailable", 1e9);
        observe("covey.node.v1.NodePeer/Report", "Ok", 0.001);
        let calls = metrics.activity().calls;
        let [push] = calls.as_slice() else {
            panic!("{calls:?}");
        };
        assert_eq!(
            (push.call.as_str(), push.requests, push.failed),
            ("covey.v1.Features/Push", 4, 2)
        );
        let range = |seconds_max, requests| Range {
            seconds_max,
            requests,
        };
        let expected = [range(0.002, 3), range(f64::INFINITY, 1)];
        assert_eq!(push.durations.as_ref().unwrap().ranges, expected);
    }

    #[test]
    fn health_probes_are_not_counted() {
        let metrics = Metrics::new().unwrap();
        for probe in ["health", "v2/health/ready"] {
            metrics
                .request_seconds
                .with_label_values(&[probe, "Ok"])
                .observe(0.001);
        }
        assert_eq!(metrics.activity().calls, []);
    }

    #[test]
    fn deployment_activity_includes_requests_and_versions() {
        let metrics = Metrics::new().unwrap();
        let serving = &metrics.serving;
        serving.seconds.with_label_values(&["fraud"]).observe(0.01);
        serving.rejected.with_label_values(&["fraud"]).inc_by(2);
        serving.queue_depth.with_label_values(&["fraud"]).set(3);
        for (version, rows) in [("10", 5), ("9", 7)] {
            serving
                .predictions
                .with_label_values(&["fraud", version])
                .inc_by(rows);
        }
        let stats = super::super::InferenceStats {
            rows: 7,
            compute_time: std::time::Duration::from_millis(250),
            ..super::super::InferenceStats::default()
        };
        metrics.inference.meter("fraud", 9).record_inference(&stats);
        let served = metrics.activity().deployments;
        let [fraud] = served.as_slice() else {
            panic!("{served:?}");
        };
        assert_eq!((fraud.requests, fraud.refused, fraud.waiting), (1, 2, 3));
        let activity = |version, rows, computed_seconds| v1::VersionActivity {
            version,
            rows,
            computed_seconds,
        };
        assert_eq!(fraud.versions, [activity(9, 7, 0.25), activity(10, 5, 0.0)]);
    }
}
