//! Decides which features of a window have drifted from a reference.
//!
//! A feature has drifted if its change is both significant and material. The significance level holds for the window as a whole,
//! whatever the number of features. Thresholds apply to distances less their expectation without drift.
//!
//! A vector is one feature. Its components divide its part of the significance level (Bonferroni), which is valid however they are
//! correlated. It has drifted if a component has: a distance between two vector distributions is at least that of any component.
//!
//! Invariants: counts must use the profile's bins. Below `rows_min` rows, statistics are reported without a verdict.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::evidence::Reason;
use super::fault::Fault;
use super::feature::Rule;
use super::mean;
use super::noise::Noise;
use super::reference::{Counts, Reference};
use crate::error::Result;
use crate::profile::ReferenceProfile;
use crate::profile::counts::ProfileCounts;
use crate::profile::vectors::Monitored;

/// The name under which the prediction is scored.
pub const PREDICTION: &str = "prediction";
/// The largest adjusted p-value of a drifted feature. It bounds the probability that a window without drift has any.
pub const SIGNIFICANCE_LEVEL: f64 = 0.004;
/// The smallest part of the significance level that is spent on the prediction. The features share the rest.
const PREDICTION_WEIGHT_MIN: f64 = 0.1;
/// Repeated visits never reduce a sample below this many rows, so that one dominant entity cannot hide a change.
const EFFECTIVE_ROWS_MIN: f64 = 20.0;
/// The model uses an input if its [reliance](super::effect::reliance) is at least this.
const USED_RELIANCE: f64 = 0.02;
/// From this reliance on, a large shift of an input marks the window.
const IMPORTANT_RELIANCE: f64 = 0.15;

/// What makes a significant change material, and a window drifted. Unset thresholds are not applied. The default is that of a
/// monitor without settings.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Thresholds {
    /// Minimum population stability index above its expectation without drift.
    pub psi: Option<f64>,
    /// Minimum Jensen-Shannon distance above its expectation without drift.
    pub jensen_shannon: Option<f64>,
    /// Minimum Kolmogorov-Smirnov statistic above its expectation without drift, for numeric features.
    pub kolmogorov_smirnov: Option<f64>,
    /// Minimum fraction of rows with a category not seen in training, above its expectation without drift.
    pub new_category_share: Option<f64>,
    /// Whether a twofold change in the share of a tail, a value, missing values or unseen categories is material. Unseen categories
    /// then follow only `new_category_share`, if that is set. This default rule also allows for the [`Conditions`].
    pub twofold_shares: bool,
    /// Minimum fraction of drifted features for dataset drift.
    pub drift_share: f64,
    /// Whether a drifted prediction, a broken input, a large shift or unseen categories make the dataset drifted. If the reference
    /// predictions may be in-sample, the prediction counts only with a clearly higher mean or a drifted feature.
    pub critical_changes: bool,
    /// Features (or `prediction`) whose drift alone makes the dataset drifted.
    pub watched: BTreeSet<String>,
    /// Minimum rows for a verdict.
    pub rows_min: u64,
    /// The part of the significance level that this comparison may spend. The parts of a window and its segments sum to 1.
    pub weight: f64,
}

impl Default for Thresholds {
    fn default() -> Thresholds {
        Thresholds {
            psi: Some(0.1),
            jensen_shannon: None,
            kolmogorov_smirnov: None,
            new_category_share: None,
            twofold_shares: true,
            drift_share: 0.5,
            critical_changes: true,
            watched: BTreeSet::new(),
            rows_min: 200,
            weight: 1.0,
        }
    }
}

/// What is known about the traffic and the model. The default is independent rows, and a model that relies on every input.
#[derive(Debug, Clone, Copy, Default)]
pub struct Conditions<'a> {
    /// How much ordinary windows differ.
    pub noise: Option<&'a Noise>,
    /// The number of rows that [count as one](super::entities::EntityCounts::repetition). Less than 1 means 1.
    pub repetition: f64,
    /// The same for the [assignment](super::entities::EntityCounts::assignment) of entities to versions, which can leave one row.
    pub assignment: f64,
    /// The model's [reliance](super::effect::reliance) on features, where it is known.
    pub reliance: Option<&'a BTreeMap<String, f64>>,
}

impl Conditions<'_> {
    /// The repetition that applies to a sample of this size.
    pub fn repetition_in(&self, rows: u64) -> f64 {
        let by_visits = self.repetition.min(rows as f64 / EFFECTIVE_ROWS_MIN);
        by_visits.max(self.assignment.min(rows as f64)).max(1.0)
    }

    fn is_used(&self, drift: &FeatureDrift) -> bool {
        let reliance = self.reliance.and_then(|known| known.get(&drift.feature));
        reliance.is_none_or(|reliance| *reliance >= USED_RELIANCE)
    }

    /// Clears the findings that do not matter to the model. Reliance is measured within the training range, but a linear model
    /// extrapolates. So far values still count if the prediction has drifted and no used input explains that.
    fn weigh(&self, mut drift: FeatureDrift, is_unexplained: bool) -> FeatureDrift {
        if let Some(reliance) = self.reliance.and_then(|known| known.get(&drift.feature)) {
            let is_used = *reliance >= USED_RELIANCE;
            if !is_used {
                drift.fault = None;
            }
            drift.has_far_values &= is_used || is_unexplained;
            drift.is_large_shift &= *reliance >= IMPORTANT_RELIANCE;
        }
        drift
    }
}

/// The drift statistics of one feature.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct FeatureDrift {
    /// The feature, or `prediction`.
    pub feature: String,
    /// Population stability index over all bins, missing values included.
    pub psi: f64,
    /// The index over pooled bins, above its expectation without drift.
    pub psi_surplus: f64,
    /// Jensen-Shannon distance over all bins.
    pub jensen_shannon: f64,
    /// Hellinger distance over all bins.
    pub hellinger: f64,
    /// Kolmogorov-Smirnov statistic of the non-missing values, for numeric features.
    pub kolmogorov_smirnov: Option<f64>,
    /// Binned Wasserstein distance divided by the reference's standard deviation. Values are clamped to the outer edges.
    pub wasserstein: Option<f64>,
    /// Fraction of rows with a category not seen in training.
    pub new_category_share: f64,
    /// Examples of unseen categories.
    pub new_categories: Vec<String>,
    /// Fraction of missing values in the reference.
    pub missing_share_reference: f64,
    /// Fraction of missing values in the window.
    pub missing_share: f64,
    /// The p-value of the hypothesis that nothing has changed, adjusted for all tests, features and segments.
    pub p_value: f64,
    /// Why the feature has drifted, if it has.
    pub reason: Option<Reason>,
    /// Whether the change is significant and material.
    pub drifted: bool,
    /// How it is broken, if it is a drifted input that the model uses.
    pub fault: Option<Fault>,
    /// Whether the change would be drift in independent rows, but is ordinary for this traffic.
    pub is_usual: bool,
    /// Whether it is far outside its measured range, and important to the model.
    pub is_large_shift: bool,
    /// Whether the model uses it, and some values are far outside the training range.
    pub has_far_values: bool,
}

impl FeatureDrift {
    /// Whether the change points to broken or outdated input data.
    fn is_critical(&self, thresholds: &Thresholds) -> bool {
        if thresholds.twofold_shares {
            return self.fault.is_some() || self.is_large_shift || self.reason == Some(Reason::NewCategories);
        }
        match self.reason {
            Some(Reason::NewCategories) => true,
            Some(Reason::Missing) => self.missing_share > self.missing_share_reference,
            Some(Reason::Distribution | Reason::Tail | Reason::Value) | None => false,
        }
    }
}

/// The verdict on the whole dataset in one window.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Verdict {
    TooFewRows,
    /// Not drifted.
    Stable,
    Drifted,
}

/// The drift statistics of a window.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct DriftReport {
    /// Number of rows in the window.
    pub rows: u64,
    /// One entry per feature, in signature order. A vector has one entry.
    pub features: Vec<FeatureDrift>,
    /// The predictions; not part of `drifted_share`.
    pub prediction: FeatureDrift,
    /// Fraction of features that drifted.
    pub drifted_share: f64,
    /// Drifted features that are watched.
    pub watched_drifted: Vec<String>,
    pub verdict: Verdict,
}

/// Compares a window with the training data.
///
/// # Errors
/// If the counts are not over the profile's bins.
pub fn score(
    profile: &ReferenceProfile,
    counts: &ProfileCounts,
    thresholds: &Thresholds,
) -> Result<DriftReport> {
    compare(
        profile,
        Reference::Training(&profile.reference),
        counts,
        thresholds,
    )
}

/// Compares a window with any reference.
///
/// # Errors
/// As [`score`].
pub fn compare(
    profile: &ReferenceProfile,
    reference: Reference<'_>,
    counts: &ProfileCounts,
    thresholds: &Thresholds,
) -> Result<DriftReport> {
    assess(profile, reference, counts, thresholds, &Conditions::default())
}

/// Compares a window of real traffic with any reference.
///
/// # Errors
/// As [`score`].
pub fn assess(
    profile: &ReferenceProfile,
    reference: Reference<'_>,
    counts: &ProfileCounts,
    thresholds: &Thresholds,
    conditions: &Conditions<'_>,
) -> Result<DriftReport> {
    let (inputs, outputs) = reference.pair(profile, counts)?;
    let monitored = profile.monitored();
    let prediction_weight = PREDICTION_WEIGHT_MIN.max(1.0 / (monitored.len() + 1) as f64);
    let mut rule = Rule::new(thresholds);
    rule.weight = (1.0 - prediction_weight) / monitored.len().max(1) as f64;
    rule.repetition.1 = conditions.repetition_in(counts.rows);
    if let Reference::Served(served) = reference {
        rule.repetition.0 = conditions.repetition_in(served.rows);
    }
    let scored = monitored
        .iter()
        .filter_map(|feature| most_changed(feature, &inputs, rule, conditions.noise));
    let scored: Vec<FeatureDrift> = scored.map(|(_, drift)| drift).collect();
    rule.weight = prediction_weight;
    rule.range = conditions.noise.and_then(|noise| noise.range(inputs.len()));
    let (prediction, is_held_out) = score_prediction(profile, reference, counts, &outputs, rule);
    let is_unexplained = prediction.drifted
        && !scored
            .iter()
            .any(|drift| drift.drifted && conditions.is_used(drift));
    let mut features: Vec<FeatureDrift> = scored
        .into_iter()
        .map(|drift| conditions.weigh(drift, is_unexplained))
        .collect();
    let drifted = features.iter().filter(|drift| drift.drifted).count();
    let drifted_share = drifted as f64 / features.len().max(1) as f64;
    let alarming = |drift: &&FeatureDrift| drift.drifted && thresholds.watched.contains(&drift.feature);
    let named = features.iter().chain([&prediction]).filter(alarming);
    let watched_drifted: Vec<String> = named.map(|drift| drift.feature.clone()).collect();
    let has_risen = mean::has_risen(
        &profile.prediction,
        &reference.counts().prediction,
        &counts.prediction,
    );
    let is_critical = (prediction.drifted && (is_held_out || has_risen || drifted > 0))
        || features.iter().any(|drift| drift.is_critical(thresholds));
    let is_drifted = drifted_share >= thresholds.drift_share
        || !watched_drifted.is_empty()
        || (thresholds.critical_changes && is_critical);
    let verdict = if counts.rows < thresholds.rows_min {
        Verdict::TooFewRows
    } else if is_drifted {
        Verdict::Drifted
    } else {
        Verdict::Stable
    };
    // Too few far values to raise an alert still explain one, so that the first window of a fault starts no retraining.
    for drift in &mut features {
        if is_drifted && drift.drifted && drift.has_far_values {
            drift.fault = drift.fault.or(Some(Fault::UnitChange));
        }
    }
    Ok(DriftReport {
        rows: counts.rows,
        features,
        prediction,
        drifted_share,
        watched_drifted,
        verdict,
    })
}

/// The drift of the predictions, and whether their reference is representative of new rows.
///
/// Held-out rows are the newest, so they may be from one season. Predictions that are like those of the whole training period have
/// not drifted.
fn score_prediction(
    profile: &ReferenceProfile,
    reference: Reference<'_>,
    counts: &ProfileCounts,
    outputs: &Counts<'_>,
    rule: Rule<'_>,
) -> (FeatureDrift, bool) {
    let mut drift = FeatureDrift {
        fault: None,
        ..rule.score(PREDICTION, outputs)
    };
    let Reference::Training(training) = reference else {
        return (drift, true);
    };
    let applies = drift.drifted && rule.thresholds.twofold_shares;
    let period = profile.history.predictions.as_ref();
    let Some(period) = period.filter(|it| applies && it.bins.len() == counts.prediction.bins.len()) else {
        return (drift, profile.held_out);
    };
    let differs = |rule: Rule<'_>, rows: &ProfileCounts| {
        let pair = Counts::Numeric(&profile.prediction, period, &rows.prediction);
        rule.score(PREDICTION, &pair).drifted
    };
    if training.rows != profile.reference.rows {
        // The predictions of the period are not recorded by segment.
        return (drift, !differs(Rule::new(rule.thresholds), &profile.reference));
    }
    if !differs(rule, counts) {
        drift.drifted = false;
        drift.reason = None;
        drift.is_usual = true;
    }
    (drift, profile.held_out)
}

/// The position and the statistics of a feature's most changed input, with the smallest p-value of all. The inputs share the weight.
pub(super) fn most_changed(
    feature: &Monitored<'_>,
    inputs: &[Counts<'_>],
    rule: Rule<'_>,
    noise: Option<&Noise>,
) -> Option<(usize, FeatureDrift)> {
    let weight = rule.weight / feature.positions.len() as f64;
    let score = |position: &usize| {
        let range = noise.and_then(|noise| noise.range(*position));
        let rule = Rule {
            weight,
            range,
            ..rule
        };
        (*position, rule.score(feature.name, &inputs[*position]))
    };
    let scored: Vec<(usize, FeatureDrift)> = feature.positions.iter().map(score).collect();
    let p_value = scored.iter().map(|(_, drift)| drift.p_value).fold(1.0, f64::min);
    let severity = |drift: &FeatureDrift| {
        (
            drift.fault.is_some(),
            drift.is_critical(rule.thresholds),
            drift.drifted,
        )
    };
    let (position, drift) = scored.into_iter().max_by(|(_, one), (_, other)| {
        let by_distance = one.psi_surplus.total_cmp(&other.psi_surplus);
        severity(one).cmp(&severity(other)).then(by_distance)
    })?;
    Some((position, FeatureDrift { p_value, ..drift }))
}
