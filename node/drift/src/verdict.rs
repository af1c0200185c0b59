//! Turns a window and its reference into a report and an alert. Pure.

mod convert;
mod impact;

use std::collections::BTreeMap;

use covey_ml::drift::reference::Reference;
use covey_ml::drift::score::{Conditions, FeatureDrift, PREDICTION, assess};
use covey_ml::profile::segments::Segmenter;
use covey_ml::{ReferenceProfile, Thresholds, Verdict};
use covey_state::Timestamp;
use covey_state::monitoring::monitor::{
    Alert, DriftReport, DriftStatus, FeatureScore, MeasuredNoise, Monitor, ReportDetails, segment_column,
};
use covey_state::registry::VersionId;

use self::convert::{feature_score, thresholds};
use super::counts::SegmentedCounts;
use super::first_windows::{REFERENCE_ROWS_MIN, is_replaced};
use super::references::Baseline;
use super::repetition::Repetition;

/// The value reported for a segment column that the version cannot be divided by.
const UNAVAILABLE: &str = "(unavailable)";
/// The distance from which two distributions barely overlap. Normal ones are then 2.6 standard deviations apart.
const GROSS_DISTANCE: f64 = 0.8;

/// A window with everything needed to score it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Comparison<'a> {
    pub(super) profile: &'a ReferenceProfile,
    pub(super) monitor: Option<&'a Monitor>,
    pub(super) baseline: &'a Baseline,
    pub(super) counts: &'a SegmentedCounts,
    pub(super) window_micros: i64,
    pub(super) repetition: Repetition,
    /// How much the model relies on the drifted inputs, once that is known.
    pub(super) reliance: Option<&'a BTreeMap<String, f64>>,
}

impl Comparison<'_> {
    /// The report of the window and its segments. Half of the significance level goes to the segments, if any can be compared.
    pub(super) fn report(&self) -> covey_ml::Result<DriftReport> {
        let mut thresholds = thresholds(self.monitor);
        let columns = self.monitor.map_or(&[][..], |monitor| &monitor.segments[..]);
        let mut segments: Vec<String> = self.counts.segments.keys().cloned().collect();
        segments.retain(|segment| columns.iter().any(|column| column == segment_column(segment)));
        let unavailable = columns
            .iter()
            .filter(|it| Segmenter::new(self.profile, it).is_none());
        segments.extend(unavailable.map(|column| format!("{column}={UNAVAILABLE}")));
        let statuses = segments
            .iter()
            .map(|it| self.status(Some(it), thresholds.rows_min));
        let compared = statuses.filter(|status| *status == DriftStatus::Compared).count();
        thresholds.weight = if compared == 0 { 1.0 } else { 0.5 };
        let mut report = self.part(None, &thresholds)?;
        thresholds.weight /= compared.max(1) as f64;
        for segment in segments {
            let part = self.part(Some(&segment), &thresholds)?;
            report.drifted |= part.drifted;
            if let Some(details) = &mut report.details {
                for fault in part.faults() {
                    if !details.faults.contains(fault) {
                        details.faults.push(fault.clone());
                    }
                }
                details.segments.push((segment, part));
            }
        }
        Ok(report)
    }

    fn status(&self, segment: Option<&str>, rows_min: u64) -> DriftStatus {
        let has_reference = match self.baseline.of(segment) {
            Some(Reference::Training(counts)) if segment.is_none() => !is_replaced(self.monitor, counts.rows),
            Some(reference) => reference.counts().rows >= rows_min,
            None => false,
        };
        if !has_reference {
            DriftStatus::NoReference
        } else if self.rows(segment) < rows_min {
            DriftStatus::TooFewRows
        } else {
            DriftStatus::Compared
        }
    }

    fn rows(&self, segment: Option<&str>) -> u64 {
        self.counts.of(segment).map_or(0, |counts| counts.rows)
    }

    /// The report of one segment, or of all rows: the features in signature order, then the prediction. A window with too few rows,
    /// or too few training rows, has scores, but such a segment has none.
    fn part(&self, segment: Option<&str>, thresholds: &Thresholds) -> covey_ml::Result<DriftReport> {
        let mut status = self.status(segment, thresholds.rows_min);
        let reference = self.baseline.of(segment);
        let is_scored = match status {
            DriftStatus::Compared => true,
            DriftStatus::TooFewRows => segment.is_none(),
            DriftStatus::NoReference => segment.is_none() && self.baseline.period.is_none(),
        };
        let learned = self.baseline.learned.as_ref();
        let conditions = Conditions {
            noise: learned.or_else(|| self.profile.noise(self.window_micros)),
            repetition: self.repetition.visits,
            assignment: self.repetition.assignment,
            reliance: self.reliance,
        };
        let mut scores: Vec<FeatureScore> = Vec::new();
        let mut drifted = false;
        if let (true, Some(reference), Some(counts)) = (is_scored, reference, self.counts.of(segment)) {
            let scored = assess(self.profile, reference, counts, thresholds, &conditions)?;
            scores.extend(
                scored
                    .features
                    .iter()
                    .chain([&scored.prediction])
                    .map(feature_score),
            );
            // A small reference cannot show that a window is stable, but it can show a gross change.
            if status == DriftStatus::NoReference
                && scored.verdict == Verdict::Drifted
                && reference.counts().rows >= REFERENCE_ROWS_MIN
                && scored.features.iter().chain([&scored.prediction]).any(is_gross)
            {
                status = DriftStatus::Compared;
            }
            drifted = status == DriftStatus::Compared && scored.verdict == Verdict::Drifted;
        }
        let rows = self.rows(segment);
        let repetition = conditions.repetition_in(rows);
        let broken = scores.iter().filter(|score| {
            status == DriftStatus::Compared && score.evidence.is_some_and(|it| it.fault.is_some())
        });
        let details = ReportDetails {
            window_micros: self.window_micros,
            status,
            reference_rows: reference.map_or(0, |reference| reference.counts().rows),
            period: self.baseline.period,
            features: ranking(&scores),
            segments: Vec::new(),
            noise: conditions.noise.map(|noise| MeasuredNoise {
                windows: noise.windows,
                is_learned: learned.is_some(),
            }),
            effective_rows: (thresholds.twofold_shares && repetition > 1.0)
                .then(|| (rows as f64 / repetition).round() as u64),
            faults: broken.map(|score| score.feature.clone()).collect(),
        };
        Ok(DriftReport {
            rows,
            scores,
            drifted,
            // The state machine sets the time.
            scored_at: Timestamp::default(),
            preliminary: None,
            details: Some(Box::new(details)),
        })
    }
}

/// Whether a change is too large to come from a reference that covers only part of the usual traffic.
fn is_gross(drift: &FeatureDrift) -> bool {
    let distance = drift.kolmogorov_smirnov.unwrap_or(drift.hellinger);
    drift.drifted && (drift.fault.is_some() || distance >= GROSS_DISTANCE)
}

/// Whether any input has drifted in the window or in a segment.
pub(super) fn has_drifted_inputs(report: &DriftReport) -> bool {
    let parts = report.segments().iter().map(|(_, part)| part);
    let mut scores = parts.chain([report]).flat_map(|part| &part.scores);
    scores.any(|score| score.drifted && score.feature != PREDICTION)
}

/// The alert that a monitor raises on a report, if it does.
pub(super) fn alert(
    monitor: &Monitor,
    (version, window): (VersionId, Timestamp),
    report: &DriftReport,
) -> Option<Alert> {
    if !report.drifted {
        return None;
    }
    let drifted = report.segments().iter().filter(|(_, part)| part.drifted);
    let segments: Vec<(String, Vec<String>)> = drifted
        .map(|(segment, part)| (segment.clone(), part.drifted_features()))
        .collect();
    let mut features = report.drifted_features();
    for feature in segments.iter().flat_map(|(_, features)| features) {
        if !features.contains(feature) {
            features.push(feature.clone());
        }
    }
    Some(Alert {
        monitor: monitor.name.clone(),
        version,
        window,
        features,
        at: Timestamp::default(),
        segments,
        faults: report.faults().to_vec(),
        action: None,
    })
}

/// Removes the results that a cluster before version 3 cannot store.
pub(super) fn remove_v3_results(report: &mut DriftReport) {
    report.details = None;
    report.scores.iter_mut().for_each(|score| score.evidence = None);
}

/// The drifted features: the prediction, then the inputs by the size of their effect, and then of their change.
fn ranking(scores: &[FeatureScore]) -> Vec<String> {
    let effect = |score: &FeatureScore| score.evidence.and_then(|it| it.effect).map_or(0.0, f64::abs);
    let change = |score: &FeatureScore| score.evidence.map_or(0.0, |it| it.excess_psi);
    let mut drifted: Vec<&FeatureScore> = scores.iter().filter(|score| score.drifted).collect();
    drifted.sort_by(|one, other| {
        (one.feature != PREDICTION)
            .cmp(&(other.feature != PREDICTION))
            .then(effect(other).total_cmp(&effect(one)))
            .then(change(other).total_cmp(&change(one)))
    });
    drifted.into_iter().map(|score| score.feature.clone()).collect()
}

#[cfg(test)]
mod tests {
    use covey_ml::ProfileCounts;
    use covey_state::monitoring::monitor::{MonitorDefaults, ROWS_MIN_DEFAULT};

    use super::*;
    use crate::counts::tests::{profile, rows};

    fn monitor() -> Monitor {
        Monitor {
            name: "watch".to_owned(),
            window_micros: 60_000_000,
            rows_min: 50,
            psi_threshold: 0.2,
            js_threshold: 0.9,
            drift_share: 0.5,
            ..Monitor::from(covey_proto::v1::Monitor::default())
        }
    }

    fn counts(count: u32, origin: &str) -> SegmentedCounts {
        let profile = profile();
        let mut whole = ProfileCounts::zero(&profile);
        whole
            .observe(&profile, &rows(count, origin), &vec![0.5; count as usize])
            .unwrap();
        SegmentedCounts {
            whole,
            segments: BTreeMap::new(),
        }
    }

    fn compared(monitor: &Monitor, baseline: &Baseline, counts: &SegmentedCounts) -> DriftReport {
        let comparison = Comparison {
            profile: &profile(),
            monitor: Some(monitor),
            baseline,
            counts,
            window_micros: monitor.window_micros,
            repetition: Repetition::NONE,
            reliance: None,
        };
        comparison.report().unwrap()
    }

    fn scored(monitor: &Monitor, count: u32, origin: &str) -> DriftReport {
        let training = Baseline {
            period: None,
            learned: None,
            counts: SegmentedCounts {
                whole: profile().reference,
                segments: BTreeMap::new(),
            },
        };
        compared(monitor, &training, &counts(count, origin))
    }

    fn status(report: &DriftReport) -> DriftStatus {
        report.details.as_ref().unwrap().status
    }

    #[test]
    fn an_alert_names_what_has_drifted_and_stable_windows_raise_none() {
        let version = VersionId {
            model: "m".to_owned(),
            number: 3,
        };
        let window = (version, Timestamp::from_micros(60));
        let report = scored(&monitor(), 100, "ORD");
        let alert = alert(&monitor(), window.clone(), &report).expect("every origin is new");
        assert!(alert.features.contains(&"origin".to_owned()), "{alert:?}");
        assert_eq!((alert.version, alert.window), window);
        assert_eq!(report.scores.len(), 3);
        assert!(report.drifted && report.scores[1].new_categories > 0.4);
        assert_eq!(
            super::alert(&monitor(), window, &scored(&monitor(), 100, "EWR")),
            None
        );
    }

    #[test]
    fn monitor_can_alert_on_ks_statistic_or_new_categories_alone() {
        let without_psi = Monitor {
            psi_threshold: 1e9,
            ..monitor()
        };
        let by_ks = Monitor {
            ks_threshold: Some(0.3),
            watch: vec!["wind".to_owned()],
            ..without_psi.clone()
        };
        let by_categories = Monitor {
            new_category_share: Some(0.3),
            watch: vec!["origin".to_owned()],
            ..without_psi.clone()
        };
        // Sixty rows contain only the lower part of the values of `wind`.
        let alerted = |monitor: &Monitor, count, origin: &str| {
            let report = scored(monitor, count, origin);
            let alert = alert(monitor, (VersionId::default(), Timestamp::default()), &report);
            alert.map(|alert| alert.features)
        };
        assert_eq!(alerted(&without_psi, 60, "ORD"), None);
        // The prediction is constant here, so it has drifted too.
        let both = ["prediction", "wind"].map(str::to_owned).to_vec();
        assert_eq!(alerted(&by_ks, 60, "EWR"), Some(both));
        assert_eq!(alerted(&by_ks, 100, "ORD"), None);
        assert_eq!(
            alerted(&by_categories, 100, "ORD"),
            Some(vec!["origin".to_owned()])
        );
        assert_eq!(alerted(&by_categories, 60, "EWR"), None);
    }

    #[test]
    fn too_few_rows_raise_no_alert() {
        let few = scored(&monitor(), 20, "ORD");
        assert_eq!(
            alert(&monitor(), (VersionId::default(), Timestamp::default()), &few),
            None
        );
        assert_eq!((few.drifted, status(&few)), (false, DriftStatus::TooFewRows));
    }

    #[test]
    fn a_monitor_without_settings_has_the_default_thresholds() {
        let unset = Monitor {
            rows_min: ROWS_MIN_DEFAULT,
            defaults: MonitorDefaults {
                thresholds: true,
                drift_share: true,
            },
            ..monitor()
        };
        assert_eq!(thresholds(Some(&unset)), Thresholds::default());
    }

    #[test]
    fn a_small_reference_period_and_an_unknown_segment_column_are_reported() {
        let monitor = Monitor {
            segments: vec!["orign".to_owned()],
            ..monitor()
        };
        for (rows, expected) in [(49, DriftStatus::NoReference), (100, DriftStatus::Compared)] {
            let earlier = Baseline {
                period: Some((Timestamp::MIN, Timestamp::MAX)),
                counts: counts(rows, "ORD"),
                learned: None,
            };
            let report = compared(&monitor, &earlier, &counts(100, "ORD"));
            assert_eq!((report.drifted, status(&report)), (false, expected));
            let [(segment, part)] = report.segments() else {
                panic!("{report:?}")
            };
            assert_eq!(
                (segment.as_str(), status(part)),
                ("orign=(unavailable)", DriftStatus::NoReference)
            );
        }
    }
}
