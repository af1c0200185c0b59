//! The drift signal: each deployment's latest final window.

use covey_auth::PiiPolicy;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::metrics::SignalGauge;
use covey_state::Timestamp;
use covey_state::monitoring::monitor::{DriftReport, FeatureScore, segment_column};
use covey_state::registry::VersionId;

use super::{Observation, Readings, Scope, caller, flag, served};

/// The maximum number of features per deployment whose scores are exported.
const EXPORTED_FEATURES_MAX: usize = 50;
/// The maximum number of features in an alert's details.
const NAMED_FEATURES_MAX: usize = 10;

pub(super) async fn measure(context: &Context, scope: Scope<'_>) -> Result<Readings, Failure> {
    let catalog = context.control.current();
    let mut readings = Readings::default();
    for name in scope.names(&catalog.deployments) {
        let verdicts = covey_drift::recent_verdicts(context, &caller(), &name).await?;
        for (start, version, report) in verdicts {
            let Some(stored) = served::version(context, &name, &version.model, version.number).await? else {
                continue;
            };
            let policy = PiiPolicy::for_unknown_readers(context.control.current());
            let in_model = if report.segments().iter().any(|(_, part)| part.drifted) {
                Some(
                    policy
                        .hidden_in_results(context, &caller(), &name, &stored)
                        .await?,
                )
            } else {
                None
            };
            let is_hidden = |column: &str| policy.hides_input(in_model.as_ref(), column);
            add_samples(&mut readings, &name, start, &version, &report);
            let mut observation = observe(is_hidden, &name, start, &version, &report);
            let monitor = catalog
                .monitors
                .values()
                .find(|monitor| monitor.deployment == name);
            if let Some(pipeline) = monitor.and_then(|monitor| monitor.pipeline.as_ref())
                && !report.faults().is_empty()
                && catalog.pipelines.get(pipeline).is_some_and(|it| it.skip_faults)
            {
                observation.description +=
                    &format!("; pipeline `{pipeline}` does not retrain on broken inputs");
                observation = observation.with("skipped_pipeline", pipeline);
            }
            readings.observations.push(observation);
            break;
        }
    }
    Ok(readings)
}

fn add_samples(
    readings: &mut Readings,
    name: &str,
    start: Timestamp,
    version: &VersionId,
    report: &DriftReport,
) {
    let number = version.number.to_string();
    readings.sample(
        SignalGauge::Drifted,
        &[name, &version.model, &number],
        flag(report.drifted),
    );
    readings.sample(SignalGauge::DriftWindow, &[name], start.micros() as f64 / 1e6);
    let mut scores: Vec<&FeatureScore> = report.scores.iter().collect();
    scores.sort_by(|one, other| {
        other
            .drifted
            .cmp(&one.drifted)
            .then(other.psi.total_cmp(&one.psi))
    });
    for score in scores.into_iter().take(EXPORTED_FEATURES_MAX) {
        readings.sample(
            SignalGauge::FeatureDrifted,
            &[name, &score.feature],
            flag(score.drifted),
        );
        for (statistic, value) in [("psi", Some(score.psi)), ("js", Some(score.js)), ("ks", score.ks)] {
            if let Some(value) = value {
                readings.sample(SignalGauge::DriftScore, &[name, &score.feature, statistic], value);
            }
        }
    }
}

fn observe(
    is_hidden: impl Fn(&str) -> bool,
    name: &str,
    start: Timestamp,
    version: &VersionId,
    report: &DriftReport,
) -> Observation {
    let drifted = if report.details.is_some() {
        format!(
            "{} (version {} of model `{}`, window from {})",
            covey_drift::describe_drift(report, &is_hidden),
            version.number,
            version.model,
            covey_files::format_timestamp(start.micros())
        )
    } else {
        // A report from before cluster version 3 has no ranking, and its alert keeps the released text.
        let scores = report.scores.iter().filter(|score| score.drifted);
        let names: Vec<&str> = scores.map(|score| score.feature.as_str()).collect();
        names.join(", ")
    };
    let description = format!("its data has drifted: {drifted}");
    let mut observation = Observation::new(format!("deployment/{name}"), flag(report.drifted), description)
        .with("deployment", name)
        .with("model", &version.model)
        .with("version", version.number)
        .with("window_start_micros", start.micros());
    let whole = features(report);
    if !whole.is_empty() {
        observation = observation.with("features", whole);
    }
    if let Some((segment, part)) = report.segments().iter().find(|(_, part)| part.drifted) {
        let column = segment_column(segment);
        observation = observation
            .with("segment_column", column)
            .with("segment_features", features(part));
        if !is_hidden(column) {
            observation = observation.with("segment", segment);
        }
    }
    observation
}

fn features(report: &DriftReport) -> String {
    let mut features = report.drifted_features();
    features.truncate(NAMED_FEATURES_MAX);
    features.join(",")
}

#[cfg(test)]
mod tests {
    use covey_state::monitoring::monitor::{DriftStatus, ReportDetails};

    use super::*;

    /// A report in which only the last of this many features has drifted.
    fn report(features: usize) -> DriftReport {
        let score = |number: usize| FeatureScore {
            feature: format!("f{number}"),
            psi: 1.0 / number as f64,
            js: 0.0,
            ks: None,
            new_categories: 0.0,
            drifted: number == features,
            evidence: None,
        };
        DriftReport {
            rows: 100,
            scores: (1..=features).map(score).collect(),
            drifted: true,
            scored_at: Timestamp::default(),
            preliminary: None,
            details: None,
        }
    }

    fn version() -> VersionId {
        VersionId {
            model: "fraud".to_owned(),
            number: 3,
        }
    }

    #[test]
    fn exported_features_are_limited_and_include_the_drifted_ones() {
        let mut readings = Readings::default();
        add_samples(
            &mut readings,
            "live",
            Timestamp::default(),
            &version(),
            &report(500),
        );
        readings
            .samples
            .retain(|sample| sample.gauge == SignalGauge::FeatureDrifted);
        assert_eq!(readings.samples.len(), EXPORTED_FEATURES_MAX);
        assert_eq!(readings.samples[0].labels, ["live", "f500"]);
    }

    #[test]
    fn alert_names_the_version_window_and_drifted_segment() {
        let details = ReportDetails {
            window_micros: 1,
            status: DriftStatus::Compared,
            reference_rows: 100,
            period: None,
            features: Vec::new(),
            segments: vec![("country=DE".to_owned(), report(2))],
            noise: None,
            effective_rows: None,
            faults: Vec::new(),
        };
        let whole = DriftReport {
            details: Some(Box::new(details)),
            ..report(0)
        };
        let found = observe(|_| false, "live", Timestamp::from_micros(7), &version(), &whole);
        let names = [
            "deployment",
            "version",
            "window_start_micros",
            "segment",
            "segment_features",
        ];
        assert_eq!(
            names.map(|name| found.details[name].as_str()),
            ["live", "3", "7", "country=DE", "f2"]
        );
        assert!(!found.details.contains_key("features"));
        assert!(found.description.contains("version 3 of model `fraud`"));
    }

    #[test]
    fn hidden_segments_are_described_once_and_without_values() {
        let segments = [("country=DE", 2), ("country=FR", 2), ("country=IT", 1)];
        let details = ReportDetails {
            window_micros: 1,
            status: DriftStatus::Compared,
            reference_rows: 100,
            period: None,
            features: Vec::new(),
            segments: segments
                .map(|(name, features)| (name.to_owned(), report(features)))
                .into(),
            noise: None,
            effective_rows: None,
            faults: Vec::new(),
        };
        let whole = DriftReport {
            details: Some(Box::new(details)),
            ..report(0)
        };
        let found = observe(|_| true, "live", Timestamp::default(), &version(), &whole);
        let expected = "its data has drifted: f2, f1 for one or more values of country (";
        assert!(found.description.starts_with(expected), "{found:?}");
        assert!(!found.details.contains_key("segment"));
    }
}
