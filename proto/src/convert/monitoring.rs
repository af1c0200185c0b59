//! Drift monitors, their reports and alerts.

use covey_state::Timestamp;
use covey_state::monitoring::monitor::{
    Alert, DriftReason, DriftReference, DriftReport, DriftStatus, FeatureScore, InputFault, Monitor,
    MonitorDefaults, ScoreEvidence,
};
use covey_state::registry::VersionId;

use super::{convert_all, non_empty};
use crate::v1;
use crate::v1::drift_reference::Kind;

/// The name of each reason in the API.
const REASONS: [(DriftReason, &str); 5] = [
    (DriftReason::Distribution, "distribution"),
    (DriftReason::Tail, "tail"),
    (DriftReason::Value, "value"),
    (DriftReason::Missing, "missing"),
    (DriftReason::NewCategories, "new_categories"),
];
/// The name of each fault in the API.
const FAULTS: [(InputFault, &str); 3] = [
    (InputFault::UnitChange, "unit_change"),
    (InputFault::StuckValue, "stuck_value"),
    (InputFault::NullJump, "null_jump"),
];
/// The status of a drifted window or segment.
const DRIFTED: &str = "drifted";

impl From<v1::Monitor> for Monitor {
    fn from(monitor: v1::Monitor) -> Self {
        let defaults = monitor.defaults.unwrap_or_default();
        Self {
            name: monitor.name,
            deployment: monitor.deployment,
            window_micros: monitor.window_micros,
            rows_min: monitor.rows_min,
            psi_threshold: monitor.psi_threshold,
            js_threshold: monitor.js_threshold,
            ks_threshold: monitor.ks_threshold,
            new_category_share: monitor.new_category_share,
            drift_share: monitor.drift_share,
            watch: monitor.watch,
            quality: monitor.quality.map(Into::into),
            pipeline: non_empty(monitor.pipeline),
            segments: monitor.segments,
            reference: monitor.reference.and_then(|it| it.kind).map(DriftReference::from),
            defaults: MonitorDefaults {
                thresholds: defaults.thresholds,
                drift_share: defaults.drift_share,
            },
        }
    }
}

impl From<Monitor> for v1::Monitor {
    fn from(monitor: Monitor) -> Self {
        Self {
            name: monitor.name,
            deployment: monitor.deployment,
            window_micros: monitor.window_micros,
            rows_min: monitor.rows_min,
            psi_threshold: monitor.psi_threshold,
            js_threshold: monitor.js_threshold,
            ks_threshold: monitor.ks_threshold,
            new_category_share: monitor.new_category_share,
            drift_share: monitor.drift_share,
            watch: monitor.watch,
            quality: monitor.quality.map(Into::into),
            pipeline: monitor.pipeline.unwrap_or_default(),
            segments: monitor.segments,
            reference: monitor.reference.map(v1::DriftReference::from),
            defaults: Some(v1::MonitorDefaults {
                thresholds: monitor.defaults.thresholds,
                drift_share: monitor.defaults.drift_share,
            }),
        }
    }
}

impl From<Kind> for DriftReference {
    fn from(kind: Kind) -> Self {
        match kind {
            Kind::Period(period) => Self::Period {
                from: Timestamp::from_micros(period.from_micros),
                until: Timestamp::from_micros(period.until_micros),
            },
            Kind::PreviousMicros(offset_micros) => Self::Previous { offset_micros },
        }
    }
}

impl From<DriftReference> for v1::DriftReference {
    fn from(reference: DriftReference) -> Self {
        let kind = match reference {
            DriftReference::Period { from, until } => Kind::Period(period((from, until))),
            DriftReference::Previous { offset_micros } => Kind::PreviousMicros(offset_micros),
        };
        Self { kind: Some(kind) }
    }
}

impl From<FeatureScore> for v1::FeatureScore {
    fn from(score: FeatureScore) -> Self {
        let reason = score.evidence.and_then(|it| it.reason);
        let reason = REASONS.iter().find(|(each, _)| Some(*each) == reason);
        let fault = score.evidence.and_then(|it| it.fault);
        let fault = FAULTS.iter().find(|(each, _)| Some(*each) == fault);
        Self {
            feature: score.feature,
            psi: score.psi,
            js: score.js,
            ks: score.ks,
            new_categories: score.new_categories,
            drifted: score.drifted,
            masked: false,
            p_value: score.evidence.map(|it| it.p_value),
            excess_psi: score.evidence.map(|it| it.excess_psi),
            reason: reason.map_or("", |(_, name)| *name).to_owned(),
            effect: score.evidence.and_then(|it| it.effect),
            fault: fault.map_or("", |(_, name)| *name).to_owned(),
            usual: score.evidence.is_some_and(|it| it.is_usual),
        }
    }
}

impl From<v1::FeatureScore> for FeatureScore {
    fn from(score: v1::FeatureScore) -> Self {
        let reason = REASONS.iter().find(|(_, name)| *name == score.reason);
        let fault = FAULTS.iter().find(|(_, name)| *name == score.fault);
        let evidence = score
            .p_value
            .zip(score.excess_psi)
            .map(|(p_value, excess_psi)| ScoreEvidence {
                p_value,
                excess_psi,
                reason: reason.map(|(reason, _)| *reason),
                effect: score.effect,
                fault: fault.map(|(fault, _)| *fault),
                is_usual: score.usual,
            });
        Self {
            feature: score.feature,
            psi: score.psi,
            js: score.js,
            ks: score.ks,
            new_categories: score.new_categories,
            drifted: score.drifted,
            evidence,
        }
    }
}

/// Converts the served version, the window start and its drift report.
impl From<(VersionId, Timestamp, DriftReport)> for v1::DriftReport {
    fn from((version, window, report): (VersionId, Timestamp, DriftReport)) -> Self {
        let segment = |(segment, part): &(String, DriftReport)| v1::SegmentDrift {
            segment: segment.clone(),
            rows: part.rows,
            reference_rows: part.details.as_ref().map_or(0, |it| it.reference_rows),
            status: status(part).to_owned(),
            drifted: part.drifted,
            features: part.drifted_features(),
            masked: false,
        };
        let details = report.details.as_deref();
        let noise = details.and_then(|it| it.noise);
        Self {
            status: status(&report).to_owned(),
            window_micros: details.map_or(0, |it| it.window_micros),
            reference_rows: details.map_or(0, |it| it.reference_rows),
            reference_period: details.and_then(|it| it.period).map(period),
            drifted_features: report.drifted_features(),
            segments: report.segments().iter().map(segment).collect(),
            segment: String::new(),
            faults: report.faults().to_vec(),
            noise: noise
                .map_or("", |it| if it.is_learned { "learned" } else { "training" })
                .to_owned(),
            noise_windows: noise.map_or(0, |it| it.windows),
            effective_rows: details.and_then(|it| it.effective_rows),
            differs_from_stored: false,
            version: version.number,
            model: version.model,
            window_start_micros: window.micros(),
            rows: report.rows,
            preliminary: report.is_preliminary(),
            scores: convert_all(report.scores),
            drifted: report.drifted,
            scored_at_micros: report.scored_at.micros(),
        }
    }
}

impl From<Alert> for v1::Alert {
    fn from(alert: Alert) -> Self {
        let segment = |(segment, features)| v1::SegmentDrift {
            segment,
            status: DRIFTED.to_owned(),
            drifted: true,
            features,
            ..v1::SegmentDrift::default()
        };
        Self {
            run: alert.run(),
            skip_reason: alert.action.and_then(|it| it.run.err()).unwrap_or_default(),
            monitor: alert.monitor,
            version: alert.version.number,
            model: alert.version.model,
            window_start_micros: alert.window.micros(),
            features: alert.features,
            faults: alert.faults,
            at_micros: alert.at.micros(),
            segments: alert.segments.into_iter().map(segment).collect(),
            deployment: String::new(),
        }
    }
}

/// The status of a report in the API; empty if it was not recorded.
fn status(report: &DriftReport) -> &'static str {
    match report.details.as_ref().map(|details| details.status) {
        None => "",
        Some(DriftStatus::Compared) if report.drifted => DRIFTED,
        Some(DriftStatus::Compared) => "stable",
        Some(DriftStatus::TooFewRows) => "too_few_rows",
        Some(DriftStatus::NoReference) => "no_reference",
    }
}

const fn period((from, until): (Timestamp, Timestamp)) -> v1::DriftPeriod {
    v1::DriftPeriod {
        from_micros: from.micros(),
        until_micros: until.micros(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scores_round_trip() {
        for ks in [None, Some(0.3)] {
            let score = FeatureScore {
                feature: "temp".to_owned(),
                psi: 0.2,
                js: 0.1,
                ks,
                new_categories: 0.05,
                drifted: true,
                evidence: ks.map(|_| ScoreEvidence {
                    p_value: 1e-9,
                    excess_psi: 0.15,
                    reason: Some(DriftReason::Tail),
                    effect: Some(-0.02),
                    fault: Some(InputFault::StuckValue),
                    is_usual: true,
                }),
            };
            assert_eq!(FeatureScore::from(v1::FeatureScore::from(score.clone())), score);
        }
    }

    #[test]
    fn monitors_round_trip() {
        for pipeline in [None, Some("retrain".to_owned())] {
            let monitor = Monitor {
                name: "m".to_owned(),
                deployment: "d".to_owned(),
                window_micros: 60,
                rows_min: 100,
                psi_threshold: 0.2,
                js_threshold: 0.1,
                ks_threshold: pipeline.as_ref().map(|_| 0.3),
                new_category_share: pipeline.as_ref().map(|_| 0.05),
                drift_share: 0.5,
                watch: vec!["temp".to_owned()],
                segments: vec!["origin".to_owned()],
                reference: Some(match pipeline {
                    None => DriftReference::Previous { offset_micros: 120 },
                    Some(_) => DriftReference::Period {
                        from: Timestamp::from_micros(60),
                        until: Timestamp::from_micros(180),
                    },
                }),
                defaults: MonitorDefaults {
                    thresholds: pipeline.is_none(),
                    drift_share: pipeline.is_some(),
                },
                pipeline,
                quality: None,
            };
            assert_eq!(Monitor::from(v1::Monitor::from(monitor.clone())), monitor);
        }
    }
}
