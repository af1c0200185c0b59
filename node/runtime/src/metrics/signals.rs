//! Cluster-wide gauges. The control group's leader measures them in the background, and a scrape only formats the last values.

use std::collections::btree_map::{BTreeMap, Entry};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use prometheus::core::Collector as _;
use prometheus::proto::MetricFamily;
use prometheus::{GaugeVec, Opts};
use tokio::time::Instant;

/// A family of cluster-wide gauges.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SignalGauge {
    /// 1 if the last measurement of a cluster-wide signal succeeded. Labels: signal.
    SignalUp,
    /// 1 if the cluster is fenced and rejects writes.
    Fenced,
    /// 1 if the latest final window of a deployment has drifted. Labels: deployment, model, version.
    Drifted,
    /// Unix time at which the latest final drift window starts. Labels: deployment.
    DriftWindow,
    /// 1 if a feature has drifted in the latest final window. Labels: deployment, feature.
    FeatureDrifted,
    /// Drift score of a feature in the latest final window: psi, js or ks. Labels: deployment, feature, statistic.
    DriftScore,
    /// Live quality in the latest mature window with enough labels. Labels: deployment, model, version, metric.
    Quality,
    /// Lower or upper bound of the 95% confidence interval of live quality. Labels: deployment, model, version, metric, bound.
    QualityBound,
    /// Labels in the window that live quality is reported for. Labels: deployment, model, version.
    QualityLabels,
    /// Age of the newest row of a view in seconds. Labels: view.
    Freshness,
    /// Stored dead letters of a view. Labels: view.
    DeadLetters,
    /// 1 for the current state of a source: running, lagging, degraded or stopped. Labels: source, state.
    SourceState,
    /// Age of the oldest unread item of a source in seconds. Labels: source.
    SourceLag,
    /// Unread messages, files or table versions of a source. Labels: source, unit.
    SourcePending,
    /// Rollbacks of a deployment in the last day. Labels: deployment.
    Rollbacks,
    /// Jobs that failed in the last day: training, batch, custom or dataset. Labels: kind.
    FailedJobs,
    /// 1 if the last finished run of a pipeline failed. Labels: pipeline.
    PipelineFailed,
    /// Age of the data in the newest completed backup in seconds.
    BackupAge,
    /// 1 if the last attempt of a backup schedule failed. Labels: schedule.
    BackupFailed,
    /// 1 if a scheduled backup is overdue. Labels: schedule.
    BackupOverdue,
    /// Age of the newest recovery point that a mirror has reported, in seconds.
    MirrorLag,
}

/// One series with its value.
#[derive(Debug, Clone, PartialEq)]
pub struct Sample {
    /// Its family.
    pub gauge: SignalGauge,
    /// The label values, in the order that the family documents.
    pub labels: Vec<String>,
    pub value: f64,
}

/// The last samples of each signal.
#[derive(Debug, Default)]
pub struct SignalMetrics(Mutex<Published>);

#[derive(Debug, Default)]
struct Published {
    samples: BTreeMap<&'static str, Vec<Sample>>,
    scraped_at: Option<Instant>,
}

impl SignalMetrics {
    /// Replaces all series of a signal.
    pub fn publish(&self, signal: &'static str, samples: Vec<Sample>) {
        self.lock().samples.insert(signal, samples);
    }

    /// Removes all series.
    pub fn clear(&self) {
        self.lock().samples.clear();
    }

    /// Removes the published samples that `keep` rejects.
    pub fn retain(&self, keep: impl Fn(&Sample) -> bool) {
        for samples in self.lock().samples.values_mut() {
            samples.retain(&keep);
        }
    }

    /// Records that a client has scraped this node.
    pub fn record_scrape(&self) {
        self.lock().scraped_at = Some(Instant::now());
    }

    /// Whether a client has scraped this node within `period`.
    pub fn was_scraped_within(&self, period: Duration) -> bool {
        self.lock().scraped_at.is_some_and(|at| at.elapsed() < period)
    }

    pub(super) fn families(&self) -> prometheus::Result<Vec<MetricFamily>> {
        let published = self.lock();
        let mut families = BTreeMap::<SignalGauge, GaugeVec>::new();
        for sample in published.samples.values().flatten() {
            let family = match families.entry(sample.gauge) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(unknown) => unknown.insert(sample.gauge.create()?),
            };
            let labels: Vec<&str> = sample.labels.iter().map(String::as_str).collect();
            family
                .get_metric_with_label_values(labels.as_slice())?
                .set(sample.value);
        }
        Ok(families.values().flat_map(GaugeVec::collect).collect())
    }

    fn lock(&self) -> MutexGuard<'_, Published> {
        self.0.lock()
    }
}

impl SignalGauge {
    #[rustfmt::skip]
    fn create(self) -> prometheus::Result<GaugeVec> {
        let scalar = |name: &str, help: &str| GaugeVec::new(Opts::new(name, help), &[]);
        let gauge = |name: &str, help: &str, labels: &[&str]| GaugeVec::new(Opts::new(name, help), labels);
        match self {
            Self::SignalUp => gauge("covey_signal_up",
                "1 if the last measurement of a cluster-wide signal succeeded.",
                &["signal"]),
            Self::Fenced => scalar("covey_cluster_fenced",
                "1 if the cluster is fenced and rejects writes."),
            Self::Drifted => gauge("covey_drift_detected",
                "1 if the latest final window of a deployment has drifted.",
                &["deployment", "model", "version"]),
            Self::DriftWindow => gauge("covey_drift_window_start_timestamp_seconds",
                "Unix time at which the latest final drift window starts.",
                &["deployment"]),
            Self::FeatureDrifted => gauge("covey_drift_feature_detected",
                "1 if a feature has drifted in the latest final window.",
                &["deployment", "feature"]),
            Self::DriftScore => gauge("covey_drift_score",
                "Drift score of a feature in the latest final window: psi, js or ks.",
                &["deployment", "feature", "statistic"]),
            Self::Quality => gauge("covey_quality",
                "Live quality in the latest mature window with enough labels.",
                &["deployment", "model", "version", "metric"]),
            Self::QualityBound => gauge("covey_quality_bound",
                "Lower or upper bound of the 95% confidence interval of live quality.",
                &["deployment", "model", "version", "metric", "bound"]),
            Self::QualityLabels => gauge("covey_quality_labels",
                "Labels in the window that live quality is reported for.",
                &["deployment", "model", "version"]),
            Self::Freshness => gauge("covey_view_freshness_seconds",
                "Age of the newest row of a view in seconds.",
                &["view"]),
            Self::DeadLetters => gauge("covey_dead_letters",
                "Stored dead letters of a view.",
                &["view"]),
            Self::SourceState => gauge("covey_source_state",
                "1 for the current state of a source: running, lagging, degraded or stopped.",
                &["source", "state"]),
            Self::SourceLag => gauge("covey_source_lag_seconds",
                "Age of the oldest unread item of a source in seconds.",
                &["source"]),
            Self::SourcePending => gauge("covey_source_pending",
                "Unread messages, files or table versions of a source.",
                &["source", "unit"]),
            Self::Rollbacks => gauge("covey_recent_rollbacks",
                "Rollbacks of a deployment in the last day.",
                &["deployment"]),
            Self::FailedJobs => gauge("covey_recent_failed_jobs",
                "Jobs that failed in the last day: training, batch, custom or dataset.",
                &["kind"]),
            Self::PipelineFailed => gauge("covey_pipeline_failed",
                "1 if the last finished run of a pipeline failed.",
                &["pipeline"]),
            Self::BackupAge => scalar("covey_backup_age_seconds",
                "Age of the data in the newest completed backup in seconds."),
            Self::BackupFailed => gauge("covey_backup_failed",
                "1 if the last attempt of a backup schedule failed.",
                &["schedule"]),
            Self::BackupOverdue => gauge("covey_backup_overdue",
                "1 if a scheduled backup is overdue.",
                &["schedule"]),
            Self::MirrorLag => scalar("covey_mirror_lag_seconds",
                "Age of the newest recovery point that a mirror has reported, in seconds."),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::Metrics;

    #[test]
    fn publishing_replaces_the_series_of_one_signal_and_clearing_removes_all() {
        let sample = |gauge, labels: &[&str]| Sample {
            gauge,
            labels: labels.iter().map(|label| (*label).to_owned()).collect(),
            value: 7.0,
        };
        let metrics = Metrics::new().unwrap();
        metrics
            .signals
            .publish("backup", vec![sample(SignalGauge::BackupAge, &[])]);
        for view in ["deleted", "trips"] {
            metrics
                .signals
                .publish("freshness", vec![sample(SignalGauge::Freshness, &[view])]);
        }
        let text = metrics.text().unwrap();
        assert!(text.contains("\ncovey_backup_age_seconds 7\n"), "{text}");
        assert!(
            text.contains("{view=\"trips\"} 7") && !text.contains("\"deleted\""),
            "{text}"
        );
        metrics.signals.clear();
        assert!(!metrics.text().unwrap().contains("covey_backup_age_seconds"));
    }
}
