//! Scores the drift of a window of counts against a model's reference profile.
//!
//! The PSI of two samples of one distribution is not 0 but about (bins − 1)(1/n + 1/m), and the square of their Jensen-Shannon
//! distance about an eighth of that. These expectations are subtracted before thresholds are applied, and an empty bin then
//! counts as half a row, so small windows raise no false alarms. The Kolmogorov-Smirnov gap is read at the bin edges, so it is
//! never above that of the raw values.
//!
//! Invariants: counts must use the profile's bins. Below `rows_min` rows, statistics are reported without a verdict.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::error::Result;
use crate::profile::counts::{CategoricalCounts, FeatureCounts, NumericCounts, ProfileCounts};
use crate::profile::{FeatureShape, NumericShape, ReferenceProfile};

use super::distance::{hellinger, jensen_shannon, psi, shares};
use super::proportion::{chi_squared_p, two_proportion_p};
use super::sample::asymptotic_p;

/// The name under which the prediction is scored.
pub const PREDICTION: &str = "prediction";

/// Drift thresholds for features and for the dataset. Unset thresholds are not applied.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Thresholds {
    /// Minimum population stability index above its expectation without drift.
    pub psi: Option<f64>,
    /// Minimum Jensen-Shannon distance above its expectation without drift.
    pub jensen_shannon: Option<f64>,
    /// Minimum Kolmogorov-Smirnov statistic, for numeric features.
    pub kolmogorov_smirnov: Option<f64>,
    /// Minimum fraction of rows with a category not seen in training.
    pub new_category_share: Option<f64>,
    /// Minimum fraction of drifted features for dataset drift.
    pub drift_share: f64,
    /// Features (or `prediction`) whose drift alone makes the dataset drifted.
    pub watched: BTreeSet<String>,
    /// Minimum rows for a verdict.
    pub rows_min: u64,
}

impl Default for Thresholds {
    fn default() -> Thresholds {
        Thresholds {
            psi: Some(0.1),
            jensen_shannon: None,
            kolmogorov_smirnov: None,
            new_category_share: Some(0.05),
            drift_share: 0.5,
            watched: BTreeSet::new(),
            rows_min: 500,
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
    /// The expected PSI without drift.
    pub psi_expected: f64,
    /// The index above that expectation, with an empty bin counted as half a row. The threshold applies to this value.
    pub psi_surplus: f64,
    /// Jensen-Shannon distance over the same bins.
    pub jensen_shannon: f64,
    /// Hellinger distance over the same bins.
    pub hellinger: f64,
    /// Kolmogorov-Smirnov statistic of the non-missing values, for numeric features.
    pub kolmogorov_smirnov: Option<f64>,
    /// Its p-value.
    pub kolmogorov_smirnov_p: Option<f64>,
    /// Binned Wasserstein distance divided by the reference's standard deviation. Values are clamped to the outer edges.
    pub wasserstein: Option<f64>,
    /// Chi-squared p-value, for categorical features.
    pub chi_squared_p: Option<f64>,
    /// Fraction of rows with a category not seen in training.
    pub new_category_share: f64,
    /// Examples of unseen categories.
    pub new_categories: Vec<String>,
    /// Fraction of missing values in training.
    pub missing_share_reference: f64,
    /// Fraction of missing values in the window.
    pub missing_share: f64,
    /// p-value of the hypothesis that both missing rates are equal.
    pub missing_p: f64,
    /// Whether a threshold is reached.
    pub drifted: bool,
}

/// The verdict on the whole dataset in one window.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Verdict {
    /// Too few rows for a verdict.
    TooFewRows,
    /// Not drifted.
    Stable,
    /// Drifted.
    Drifted,
}

/// The drift statistics of a window.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct DriftReport {
    /// Number of rows in the window.
    pub rows: u64,
    /// One entry per feature, in signature order.
    pub features: Vec<FeatureDrift>,
    /// The predictions; not part of `drifted_share`.
    pub prediction: FeatureDrift,
    /// Fraction of features that drifted.
    pub drifted_share: f64,
    /// Drifted features that are watched.
    pub watched_drifted: Vec<String>,
    /// The verdict.
    pub verdict: Verdict,
}

/// Scores a window.
pub fn score(
    profile: &ReferenceProfile,
    counts: &ProfileCounts,
    thresholds: &Thresholds,
) -> Result<DriftReport> {
    profile.reference.check_compatible(counts)?;
    let pairs = profile.reference.features.iter().zip(&counts.features);
    let mut features = Vec::with_capacity(profile.features.len());
    for (feature, pair) in profile.features.iter().zip(pairs) {
        let mut drift = match (&feature.shape, pair) {
            (
                FeatureShape::Numeric(shape),
                (FeatureCounts::Numeric(baseline), FeatureCounts::Numeric(window)),
            ) => numeric_drift(&feature.name, shape, baseline, window),
            (_, (FeatureCounts::Categorical(baseline), FeatureCounts::Categorical(window))) => {
                categorical_drift(&feature.name, baseline, window)?
            }
            (FeatureShape::Categorical(_), (FeatureCounts::Numeric(_), _))
            | (_, (FeatureCounts::Numeric(_), FeatureCounts::Categorical(_)))
            | (_, (FeatureCounts::Categorical(_), FeatureCounts::Numeric(_))) => {
                unreachable!("feature kinds were checked against the profile")
            }
        };
        drift.drifted = is_drifted(&drift, thresholds);
        features.push(drift);
    }
    let mut prediction = numeric_drift(
        PREDICTION,
        &profile.prediction,
        &profile.reference.prediction,
        &counts.prediction,
    );
    prediction.drifted = is_drifted(&prediction, thresholds);
    let drifted = features.iter().filter(|drift| drift.drifted).count();
    let drifted_share = drifted as f64 / features.len().max(1) as f64;
    let alarming = |drift: &&FeatureDrift| drift.drifted && thresholds.watched.contains(&drift.feature);
    let named = features.iter().chain([&prediction]).filter(alarming);
    let watched_drifted: Vec<String> = named.map(|drift| drift.feature.clone()).collect();
    let verdict = if counts.rows < thresholds.rows_min {
        Verdict::TooFewRows
    } else if drifted_share >= thresholds.drift_share || !watched_drifted.is_empty() {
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

fn is_drifted(drift: &FeatureDrift, thresholds: &Thresholds) -> bool {
    let reached = |value: f64, threshold: Option<f64>| threshold.is_some_and(|min| value >= min);
    let distance = drift.jensen_shannon * drift.jensen_shannon - drift.psi_expected / 8.0;
    reached(drift.psi_surplus, thresholds.psi)
        || reached(distance.max(0.0).sqrt(), thresholds.jensen_shannon)
        || drift
            .kolmogorov_smirnov
            .is_some_and(|gap| reached(gap, thresholds.kolmogorov_smirnov))
        || reached(drift.new_category_share, thresholds.new_category_share)
}

fn numeric_drift(
    name: &str,
    shape: &NumericShape,
    baseline: &NumericCounts,
    window: &NumericCounts,
) -> FeatureDrift {
    let cells =
        |counts: &NumericCounts| [&[counts.under], &counts.bins[..], &[counts.over, counts.missing]].concat();
    let mut drift = binned_drift(
        name,
        &cells(baseline),
        &cells(window),
        baseline.missing,
        window.missing,
    );
    let present = |counts: &NumericCounts| counts.under + counts.over + counts.bins.iter().sum::<u64>();
    let (rows, window_rows) = (present(baseline), present(window));
    if rows == 0 || window_rows == 0 {
        return drift;
    }
    let (mut cumulative, mut window_cumulative) = (baseline.under, window.under);
    let (mut gap_max, mut area): (f64, f64) = (
        (window_cumulative as f64 / window_rows as f64 - cumulative as f64 / rows as f64).abs(),
        0.0,
    );
    for (bin, edges) in shape.edges.windows(2).enumerate() {
        let gap_before = cumulative as f64 / rows as f64 - window_cumulative as f64 / window_rows as f64;
        cumulative += baseline.bins[bin];
        window_cumulative += window.bins[bin];
        let gap = cumulative as f64 / rows as f64 - window_cumulative as f64 / window_rows as f64;
        gap_max = gap_max.max(gap.abs());
        area += trapezium(gap_before, gap) * (edges[1] - edges[0]);
    }
    drift.kolmogorov_smirnov = Some(gap_max);
    drift.kolmogorov_smirnov_p = Some(asymptotic_p(rows, window_rows, gap_max));
    drift.wasserstein = Some(area / shape.standard_deviation.max(0.001));
    drift
}

/// Mean absolute value of a gap that changes linearly from one value to another.
fn trapezium(from: f64, to: f64) -> f64 {
    if from * to >= 0.0 {
        return (from.abs() + to.abs()) / 2.0;
    }
    (from * from + to * to) / (from.abs() + to.abs()) / 2.0
}

fn categorical_drift(
    name: &str,
    baseline: &CategoricalCounts,
    window: &CategoricalCounts,
) -> Result<FeatureDrift> {
    let cells = |counts: &CategoricalCounts| {
        [
            &counts.categories[..],
            &[counts.other, counts.new, counts.missing],
        ]
        .concat()
    };
    let (reference, current) = (cells(baseline), cells(window));
    let mut drift = binned_drift(name, &reference, &current, baseline.missing, window.missing);
    drift.chi_squared_p = Some(chi_squared_p(&reference, &current)?);
    let rows: u64 = current.iter().sum();
    drift.new_category_share = if rows == 0 {
        0.0
    } else {
        window.new as f64 / rows as f64
    };
    drift.new_categories = window.new_examples.iter().cloned().collect();
    Ok(drift)
}

/// Raises each proportion to at least half a row: an empty bin shows that its proportion is small, but not how small.
fn floor_at_half_row(shares: &[f64], rows: u64) -> Vec<f64> {
    shares.iter().map(|share| share.max(0.5 / rows as f64)).collect()
}

/// The statistics common to numeric and categorical features, over their bins and missing values. Bins that are empty on both
/// sides are skipped.
fn binned_drift(
    name: &str,
    baseline: &[u64],
    window: &[u64],
    baseline_missing: u64,
    window_missing: u64,
) -> FeatureDrift {
    let used = || {
        baseline
            .iter()
            .zip(window)
            .filter(|(left, right)| **left + **right > 0)
    };
    let reference: Vec<u64> = used().map(|(count, _)| *count).collect();
    let current: Vec<u64> = used().map(|(_, count)| *count).collect();
    let (rows, window_rows): (u64, u64) = (reference.iter().sum(), current.iter().sum());
    let share = |count: u64, rows: u64| {
        if rows == 0 {
            0.0
        } else {
            count as f64 / rows as f64
        }
    };
    let comparable = rows > 0 && window_rows > 0;
    let (left, right) = (shares(&reference), shares(&current));
    let statistic =
        |distance: fn(&[f64], &[f64]) -> f64| if comparable { distance(&left, &right) } else { 0.0 };
    let dof = reference.len().saturating_sub(1) as f64;
    let (mut psi_expected, mut psi_surplus) = (0.0, 0.0);
    if comparable {
        psi_expected = dof * (1.0 / rows as f64 + 1.0 / window_rows as f64);
        psi_surplus = psi(
            &floor_at_half_row(&left, rows),
            &floor_at_half_row(&right, window_rows),
        );
        psi_surplus -= psi_expected;
    }
    FeatureDrift {
        feature: name.to_owned(),
        psi: statistic(psi),
        psi_expected,
        psi_surplus,
        jensen_shannon: statistic(jensen_shannon),
        hellinger: statistic(hellinger),
        kolmogorov_smirnov: None,
        kolmogorov_smirnov_p: None,
        wasserstein: None,
        chi_squared_p: None,
        new_category_share: 0.0,
        new_categories: Vec::new(),
        missing_share_reference: share(baseline_missing, rows),
        missing_share: share(window_missing, window_rows),
        missing_p: two_proportion_p(baseline_missing, rows, window_missing, window_rows),
        drifted: false,
    }
}
