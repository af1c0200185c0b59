//! Decides which features of a window have drifted from a reference.
//!
//! A feature has drifted if its change is both significant and material. The significance level holds for the window as a whole,
//! whatever the number of features. Thresholds apply to distances less their expectation without drift.
//!
//! A vector is one feature. Its components divide its part of the significance level (Bonferroni), which is valid however they are
//! correlated. It has drifted if a component has: a distance between two vector distributions is at least that of any component.
//!
//! Invariants: counts must use the profile's bins. Below `rows_min` rows, statistics are reported without a verdict.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::evidence::{Excess, Reason, Test, run_tests};
use super::mean;
use super::raw::Distances;
use super::reference::{Counts, Reference};
use super::table::{Cell, Table};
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
/// The expected square of the Kolmogorov-Smirnov statistic without drift, per unit of 1/n + 1/m.
const KOLMOGOROV_SQUARE: f64 = std::f64::consts::PI * std::f64::consts::PI / 12.0;
/// The smallest material share of rows that move from known to unseen categories. Where unseen categories are already common, that
/// does not double their odds.
const MOVED_SHARE_MIN: f64 = 0.05;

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
    /// then follow only `new_category_share`, if that is set.
    pub twofold_shares: bool,
    /// Minimum fraction of drifted features for dataset drift.
    pub drift_share: f64,
    /// Whether a drifted prediction, or a rise in missing values or unseen categories, makes the dataset drifted. If the reference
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
}

impl FeatureDrift {
    /// Whether the change points to broken or outdated input data.
    fn is_critical(&self) -> bool {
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
    let (inputs, outputs) = reference.pair(profile, counts)?;
    let monitored = profile.monitored();
    let prediction_weight = PREDICTION_WEIGHT_MIN.max(1.0 / (monitored.len() + 1) as f64);
    let feature_weight = (1.0 - prediction_weight) / monitored.len().max(1) as f64;
    let scored = monitored
        .iter()
        .filter_map(|feature| most_changed(feature, &inputs, thresholds, feature_weight));
    let features: Vec<FeatureDrift> = scored.map(|(_, drift)| drift).collect();
    let prediction = feature_drift(PREDICTION, &outputs, thresholds, prediction_weight);
    let drifted = features.iter().filter(|drift| drift.drifted).count();
    let drifted_share = drifted as f64 / features.len().max(1) as f64;
    let alarming = |drift: &&FeatureDrift| drift.drifted && thresholds.watched.contains(&drift.feature);
    let named = features.iter().chain([&prediction]).filter(alarming);
    let watched_drifted: Vec<String> = named.map(|drift| drift.feature.clone()).collect();
    let is_held_out = profile.held_out || matches!(reference, Reference::Served(_));
    let has_risen = mean::has_risen(
        &profile.prediction,
        &reference.counts().prediction,
        &counts.prediction,
    );
    let is_critical = (prediction.drifted && (is_held_out || has_risen || drifted > 0))
        || features.iter().any(FeatureDrift::is_critical);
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
    Ok(DriftReport {
        rows: counts.rows,
        features,
        prediction,
        drifted_share,
        watched_drifted,
        verdict,
    })
}

/// The position and the statistics of a feature's most changed input, with the smallest p-value of all. The inputs share `weight`.
pub(super) fn most_changed(
    feature: &Monitored<'_>,
    inputs: &[Counts<'_>],
    thresholds: &Thresholds,
    weight: f64,
) -> Option<(usize, FeatureDrift)> {
    let weight = weight / feature.positions.len() as f64;
    let score = |position: &usize| {
        (
            *position,
            feature_drift(feature.name, &inputs[*position], thresholds, weight),
        )
    };
    let scored: Vec<(usize, FeatureDrift)> = feature.positions.iter().map(score).collect();
    let p_value = scored.iter().map(|(_, drift)| drift.p_value).fold(1.0, f64::min);
    let severity = |drift: &FeatureDrift| (drift.is_critical(), drift.drifted);
    let (position, drift) = scored.into_iter().max_by(|(_, one), (_, other)| {
        let by_distance = one.psi_surplus.total_cmp(&other.psi_surplus);
        severity(one).cmp(&severity(other)).then(by_distance)
    })?;
    Some((position, FeatureDrift { p_value, ..drift }))
}

/// Scores one feature, which may spend `weight` of the comparison's significance level.
fn feature_drift(name: &str, counts: &Counts<'_>, thresholds: &Thresholds, weight: f64) -> FeatureDrift {
    let (table, raw, new_categories) = match counts {
        Counts::Numeric(shape, reference, current) => (
            Table::numeric(shape, reference, current),
            Distances::numeric(shape, reference, current),
            Vec::new(),
        ),
        Counts::Categorical(counts) => (
            Table::categorical(counts),
            Distances::categorical(counts.reference, counts.current),
            counts.current.new_examples.iter().cloned().collect(),
        ),
    };
    let pooled = table.pooled();
    let mut tests = run_tests(&table, &pooled);
    for test in &mut tests {
        test.p_value = (test.p_value / (weight * thresholds.weight)).min(1.0);
    }
    let p_value = tests.iter().map(|test| test.p_value).fold(1.0, f64::min);
    tests.retain(|test| test.p_value <= SIGNIFICANCE_LEVEL);
    let mut excess = Excess::of(&pooled);
    if !(thresholds.twofold_shares && thresholds.new_category_share.is_some()) {
        let unseen = Excess::of_unseen(&table);
        excess.psi += unseen.psi;
        excess.divergence += unseen.divergence;
    }
    let is_distant = reaches(excess.psi, thresholds.psi)
        || reaches(excess.divergence.sqrt(), thresholds.jensen_shannon)
        || reaches(excess_gap(&table, &raw), thresholds.kolmogorov_smirnov);
    let reason = reason(&table, &tests, is_distant, thresholds);
    FeatureDrift {
        feature: name.to_owned(),
        psi: raw.psi,
        psi_surplus: excess.psi,
        jensen_shannon: raw.jensen_shannon,
        hellinger: raw.hellinger,
        kolmogorov_smirnov: raw.kolmogorov_smirnov,
        wasserstein: raw.wasserstein,
        new_category_share: table
            .unseen
            .map_or(0.0, |share| (share.current() * table.unseen_scale).min(1.0)),
        new_categories,
        missing_share_reference: table.missing.reference(),
        missing_share: table.missing.current(),
        p_value,
        reason,
        drifted: reason.is_some(),
    }
}

/// Why a feature has drifted, if it has, given its significant tests and whether a distance reaches its threshold.
fn reason(table: &Table, significant: &[Test], is_distant: bool, thresholds: &Thresholds) -> Option<Reason> {
    let new_share = table
        .unseen
        .map_or(0.0, |share| share.change() * table.unseen_scale);
    let seen_share = table.unseen.map_or(1.0, |share| {
        1.0 - (share.reference() * table.unseen_scale).min(1.0)
    });
    let has_moved = thresholds.twofold_shares && new_share >= MOVED_SHARE_MIN * seen_share;
    // With explicit thresholds, a twofold change only explains a distance.
    let shares_count = thresholds.twofold_shares || is_distant;
    let is_material = |test: &&Test| match (test.reason, thresholds.new_category_share) {
        (Reason::NewCategories, Some(min)) => new_share >= min,
        (Reason::NewCategories, None) if has_moved => true,
        _ => test.is_material && shares_count,
    };
    let is_about_values = |test: &Test| !matches!(test.reason, Reason::Missing | Reason::NewCategories);
    let best = significant.iter().filter(is_material).min_by(|one, other| {
        let by_kind = is_about_values(one).cmp(&is_about_values(other));
        by_kind.then(one.p_value.total_cmp(&other.p_value))
    });
    let by_distance = (is_distant && !significant.is_empty()).then_some(Reason::Distribution);
    best.map(|test| test.reason).or(by_distance)
}

/// The Kolmogorov-Smirnov statistic without the part that chance explains; 0 if there is none.
fn excess_gap(table: &Table, raw: &Distances) -> f64 {
    let rows = Cell::sum(&table.cells);
    let expected = KOLMOGOROV_SQUARE * (1.0 / rows.reference as f64 + 1.0 / rows.current as f64);
    raw.kolmogorov_smirnov
        .map_or(0.0, |gap| (gap * gap - expected).max(0.0).sqrt())
}

fn reaches(value: f64, threshold: Option<f64>) -> bool {
    threshold.is_some_and(|min| value >= min)
}
