//! Drift monitoring: windows of counters that nodes flush through the log, their scores, alerts, and delayed labels.
//!
//! Invariant: a window's counters are the sum over sources of the deltas with distinct sequence numbers, so a flush that
//! is sent twice counts once.

mod checks;
mod details;

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

pub use self::checks::{RETAINED_WINDOWS_MAX, check_window};
pub use self::details::{
    DriftReason, DriftReference, DriftStatus, InputFault, MeasuredNoise, MonitorDefaults, ReportDetails,
    SEGMENT_COLUMNS_MAX, ScoreEvidence, UNSEEN_HASHES_MAX, WINDOW_SEGMENTS_MAX, WindowDetails,
    segment_column,
};
use crate::id::{NodeId, Timestamp};
use crate::machine::version::{ClusterFeature as Feature, ClusterFeature, ClusterVersion, needs};
use crate::monitoring::prediction_log::{EarlyLabels, LogSpread, ServedPrediction};
use crate::registry::VersionId;

/// The value of [`Monitor::rows_min`] if a definition omits it.
pub const ROWS_MIN_DEFAULT: u64 = 200;
/// The value of [`Monitor::psi_threshold`] if a definition omits it.
pub const PSI_THRESHOLD_DEFAULT: f64 = 0.25;
/// The value of [`Monitor::js_threshold`] if a definition omits it.
pub const JS_THRESHOLD_DEFAULT: f64 = 0.2;
/// The value of [`Monitor::drift_share`] if a definition omits it.
pub const DRIFT_SHARE_DEFAULT: f64 = 0.5;

/// A drift monitor's declaration.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub struct Monitor {
    #[n(0)]
    pub name: String,
    #[n(1)]
    pub deployment: String,
    /// Length of a window of event time, in microseconds.
    #[n(2)]
    pub window_micros: i64,
    /// Minimum rows for a window to be scored.
    #[n(3)]
    pub rows_min: u64,
    /// A significant change is drift when its population stability index reaches this.
    #[n(4)]
    pub psi_threshold: f64,
    /// A significant change is drift when its Jensen-Shannon distance reaches this.
    #[n(5)]
    pub js_threshold: f64,
    /// A significant change is drift when its Kolmogorov-Smirnov statistic reaches this; `None`: no threshold.
    #[n(6)]
    pub ks_threshold: Option<f64>,
    /// A significant rise in categories unseen in training is drift when it reaches this fraction of rows; `None`: no threshold.
    #[n(7)]
    pub new_category_share: Option<f64>,
    /// The window has drifted when this fraction of the features has.
    #[n(8)]
    pub drift_share: f64,
    /// Features whose drift alone marks the window as drifted.
    #[n(9)]
    pub watch: Vec<String>,
    /// The pipeline that an alert starts, if any.
    #[n(10)]
    pub pipeline: Option<String>,
    /// Model inputs by whose values the rows are also evaluated separately.
    #[n(11)]
    #[cbor(skip_if = "Vec::is_empty")]
    #[serde(skip)]
    pub segments: Vec<String>,
    /// What windows are compared with; `None`: the training data.
    #[n(12)]
    #[serde(skip)]
    pub reference: Option<DriftReference>,
    /// The settings that the definition leaves out.
    #[n(13)]
    #[cbor(skip_if = "MonitorDefaults::is_empty")]
    #[serde(skip)]
    pub defaults: MonitorDefaults,
    /// What live quality reports in addition to its defaults.
    #[n(20)]
    #[serde(skip)]
    pub quality: Option<crate::monitoring::quality::QualitySettings>,
}

impl Monitor {
    /// The oldest cluster version that can store it.
    #[rustfmt::skip]
    pub(crate) fn required_version(&self) -> ClusterVersion {
        let Self {
            name: _, deployment: _, window_micros: _, rows_min: _, psi_threshold: _, js_threshold: _, ks_threshold: _, new_category_share: _,
            drift_share: _, watch: _, pipeline: _, segments, reference, defaults, quality,
        } = self;
        needs([
            (Feature::DriftDetails, !segments.is_empty() || reference.is_some() || !defaults.is_empty()),
            (Feature::LabelPolicies, quality.is_some()),
        ])
    }

    /// The monitor as a cluster at `version` stores it. Before version 3, the numeric defaults apply.
    pub fn for_cluster(mut self, version: ClusterVersion) -> Self {
        if version.lacks(ClusterFeature::DriftDetails) {
            self.defaults = MonitorDefaults::default();
        }
        self
    }
}

/// Counters of one feature, or of the predictions, on the version's fixed bin edges.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct FeatureCounts {
    /// Rows per bin.
    pub bins: Vec<u64>,
    /// Rows per category.
    pub named: BTreeMap<String, u64>,
    /// Rows without a value.
    pub missing: u64,
    /// Rows whose category exceeded the capacity of `named`. For numbers, the rows that are far outside the bins.
    pub other: u64,
}

/// Counters of a window: one entry per feature in signature order, then one for the predictions.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct WindowCounts {
    pub rows: u64,
    /// Per feature.
    pub features: Vec<FeatureCounts>,
}

/// Maximum distinct categories counted per feature and window.
pub const TRACKED_CATEGORIES_MAX: usize = 1_000;
/// Maximum names of unseen categories stored per feature and window, since cluster version 3.
pub const NAMED_CATEGORIES_MAX: usize = 16;

impl WindowCounts {
    /// Adds every counter of `delta`.
    pub fn merge(&mut self, delta: &Self) {
        self.rows = self.rows.saturating_add(delta.rows);
        if self.features.len() < delta.features.len() {
            self.features
                .resize(delta.features.len(), FeatureCounts::default());
        }
        for (total, added) in self.features.iter_mut().zip(&delta.features) {
            total.merge(added);
        }
    }

    /// Keeps the first category names in byte order, which do not depend on the order of the deltas.
    pub fn trim_names(&mut self) {
        for feature in &mut self.features {
            while feature.named.len() > NAMED_CATEGORIES_MAX {
                feature.named.pop_last();
            }
        }
    }
}

impl FeatureCounts {
    fn merge(&mut self, delta: &Self) {
        if self.bins.len() < delta.bins.len() {
            self.bins.resize(delta.bins.len(), 0);
        }
        for (total, added) in self.bins.iter_mut().zip(&delta.bins) {
            *total = total.saturating_add(*added);
        }
        for (name, count) in &delta.named {
            if let Some(existing) = self.named.get_mut(name) {
                *existing = existing.saturating_add(*count);
            } else if self.named.len() < TRACKED_CATEGORIES_MAX {
                self.named.insert(name.clone(), *count);
            } else {
                self.other = self.other.saturating_add(*count);
            }
        }
        self.missing = self.missing.saturating_add(delta.missing);
        self.other = self.other.saturating_add(delta.other);
    }
}

/// The sender of a delta. Sequence numbers increase within one incarnation of a node.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Encode, Decode,
)]
pub struct FlushSource {
    #[n(0)]
    pub node: NodeId,
    /// Increments each time the node starts.
    #[n(1)]
    pub incarnation: u64,
}

/// A node's last applied flush. Flushes up to this mark are ignored: they are duplicates, or come from an earlier incarnation,
/// whose unapplied flushes are lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Encode, Decode)]
pub struct FlushMark {
    /// The node's incarnation.
    #[n(0)]
    pub incarnation: u64,
    /// The flush's sequence number within the incarnation.
    #[n(1)]
    pub sequence: u64,
}

/// Counts of a deployment's stored drift records. Each kind has a limit, beyond which the oldest are deleted first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, Encode, Decode)]
pub struct DriftSummary {
    /// Applied flushes.
    #[n(0)]
    pub flushes: u64,
    /// Start of the newest window that has been seen.
    #[n(1)]
    pub newest: Timestamp,
    /// Stored windows.
    #[n(2)]
    pub windows: u64,
    /// Predictions stored without their features, with or without a label.
    #[n(3)]
    pub predictions: u64,
    /// Stored outcomes.
    #[n(4)]
    pub outcomes: u64,
    /// Labels that arrived before their predictions, if there were any.
    #[n(5)]
    #[serde(skip)]
    pub early_labels: Option<EarlyLabels>,
    /// Set in the home group once new prediction ids are spread over groups.
    #[n(6)]
    #[serde(skip)]
    pub spread: Option<LogSpread>,
}

/// The merged counters of one window of one version.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, Encode, Decode)]
pub struct DriftWindow {
    /// The merged counters.
    #[cbor(n(0), with = "crate::machine::packed")]
    pub counts: WindowCounts,
    /// Rows that the last report covers. A window with more rows is open: it is scored again.
    #[n(1)]
    pub scored_rows: u64,
    /// Its length and segments; `None` if all rows were counted before cluster version 3.
    #[n(2)]
    #[serde(skip)]
    pub details: Option<Box<WindowDetails>>,
}

impl DriftWindow {
    /// The length of the window, if it was recorded.
    pub fn window_micros(&self) -> Option<i64> {
        self.details.as_ref().map(|details| details.window_micros)
    }
}

/// The score of one feature in one window against the version's reference profile.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub struct FeatureScore {
    /// The feature's name, or `prediction`.
    #[n(0)]
    pub feature: String,
    /// Population stability index.
    #[n(1)]
    pub psi: f64,
    /// Jensen-Shannon distance, natural logarithm.
    #[n(2)]
    pub js: f64,
    /// Kolmogorov-Smirnov statistic over the bins; `None` for categories.
    #[n(3)]
    pub ks: Option<f64>,
    /// Fraction of rows whose category is not in the reference.
    #[n(4)]
    pub new_categories: f64,
    /// Whether the change is both significant and material.
    #[n(5)]
    pub drifted: bool,
    /// The basis of that decision, since cluster version 3.
    #[n(6)]
    #[serde(skip)]
    pub evidence: Option<ScoreEvidence>,
}

/// A drift statistic.
#[derive(Debug, Clone, Copy)]
pub struct Statistic {
    /// Its name in listings.
    pub name: &'static str,
    /// The monitor field that holds its threshold.
    pub field: &'static str,
    /// Its threshold; `None` if it is not used to flag drift.
    pub threshold: fn(&Monitor) -> Option<f64>,
    /// Its value; `None` for features that have none.
    pub value: fn(&FeatureScore) -> Option<f64>,
}

/// All drift statistics, in display order. See [`FeatureScore`] for their meanings.
pub const STATISTICS: [Statistic; 4] = [
    Statistic {
        name: "psi",
        field: "psi_threshold",
        threshold: |monitor| Some(monitor.psi_threshold),
        value: |score| Some(score.psi),
    },
    Statistic {
        name: "js",
        field: "js_threshold",
        threshold: |monitor| Some(monitor.js_threshold),
        value: |score| Some(score.js),
    },
    Statistic {
        name: "ks",
        field: "ks_threshold",
        threshold: |monitor| monitor.ks_threshold,
        value: |score| score.ks,
    },
    Statistic {
        name: "new categories",
        field: "new_category_share",
        threshold: |monitor| monitor.new_category_share,
        value: |score| Some(score.new_categories),
    },
];

/// The drift report for one window.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub struct DriftReport {
    /// Rows scored.
    #[n(0)]
    pub rows: u64,
    /// Per feature.
    #[n(1)]
    pub scores: Vec<FeatureScore>,
    /// Whether the window as a whole, or one of its segments, has drifted.
    #[n(2)]
    pub drifted: bool,
    #[n(3)]
    pub scored_at: Timestamp,
    /// Whether the window had not ended yet: then no alert is raised, and the window is scored again. `None` means no.
    #[n(4)]
    #[serde(skip)]
    pub preliminary: Option<bool>,
    /// Its status, ranking and segments, since cluster version 3.
    #[n(5)]
    #[serde(skip)]
    pub details: Option<Box<ReportDetails>>,
}

impl DriftReport {
    /// Whether the window had not ended yet.
    pub fn is_preliminary(&self) -> bool {
        self.preliminary.unwrap_or_default()
    }

    pub fn segments(&self) -> &[(String, Self)] {
        match &self.details {
            Some(details) => &details.segments,
            None => &[],
        }
    }

    /// The drifted features, most important first.
    pub fn drifted_features(&self) -> Vec<String> {
        if let Some(details) = &self.details {
            return details.features.clone();
        }
        let mut drifted: Vec<&FeatureScore> = self.scores.iter().filter(|score| score.drifted).collect();
        drifted.sort_by(|left, right| right.psi.total_cmp(&left.psi));
        drifted.into_iter().map(|score| score.feature.clone()).collect()
    }

    /// The broken inputs, in all rows or in a segment.
    pub fn faults(&self) -> &[String] {
        match &self.details {
            Some(details) => &details.faults,
            None => &[],
        }
    }

    /// Removes the results that need cluster version 4.
    pub fn remove_v4_results(&mut self) {
        for evidence in self.scores.iter_mut().filter_map(|score| score.evidence.as_mut()) {
            evidence.fault = None;
            evidence.is_usual = false;
        }
        if let Some(details) = &mut self.details {
            details.noise = None;
            details.effective_rows = None;
            details.faults.clear();
            details
                .segments
                .iter_mut()
                .for_each(|(_, part)| part.remove_v4_results());
        }
    }

    /// Whether it has results that need cluster version 4.
    pub(crate) fn has_v4_results(&self) -> bool {
        let mut evidence = self.scores.iter().filter_map(|score| score.evidence);
        evidence.any(|it| it.fault.is_some() || it.is_usual)
            || self
                .details
                .iter()
                .any(|it| it.noise.is_some() || it.effective_rows.is_some() || !it.faults.is_empty())
            || self.segments().iter().any(|(_, part)| part.has_v4_results())
    }

    /// Whether it has results that need cluster version 3.
    pub(crate) fn has_v3_results(&self) -> bool {
        self.details.is_some() || self.scores.iter().any(|score| score.evidence.is_some())
    }
}

/// An alert raised on a window.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct Alert {
    /// The monitor that raised it.
    #[n(0)]
    pub monitor: String,
    /// The version that was serving.
    #[n(1)]
    pub version: VersionId,
    /// Start of the window.
    #[n(2)]
    pub window: Timestamp,
    /// The features that drifted in the window or in a segment, most important first.
    #[n(3)]
    pub features: Vec<String>,
    /// When it was raised.
    #[n(4)]
    pub at: Timestamp,
    /// The segments that drifted, each with its drifted features.
    #[n(5)]
    #[cbor(skip_if = "Vec::is_empty")]
    #[serde(skip)]
    pub segments: Vec<(String, Vec<String>)>,
    /// The broken inputs among the features, since cluster version 4.
    #[n(6)]
    #[cbor(skip_if = "Vec::is_empty")]
    #[serde(skip)]
    pub faults: Vec<String>,
    /// Since cluster version 5.
    #[n(7)]
    #[serde(skip)]
    pub action: Option<Box<AlertAction>>,
}

/// What an alert has done about the drift.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct AlertAction {
    /// The start of the first of the consecutive windows with an alert.
    #[n(0)]
    pub drift_start: Timestamp,
    /// The run of the monitor's pipeline that it started, or why it started none.
    #[n(1)]
    pub run: Result<u64, String>,
}

impl Alert {
    /// The run that it is known to have started.
    pub fn run(&self) -> Option<u64> {
        self.action.as_ref()?.run.as_ref().ok().copied()
    }
}

/// A prediction kept until its label arrives.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub struct LoggedPrediction {
    /// The caller's id of the prediction, unique within the deployment.
    #[n(0)]
    pub id: String,
    /// The version that made it.
    #[n(1)]
    pub version: VersionId,
    /// The predicted probability or value.
    #[n(2)]
    pub score: f64,
    /// The event time it was made for.
    #[n(3)]
    pub at: Timestamp,
}

/// The record stored under a prediction id.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub enum PredictionRecord {
    /// Awaiting its label.
    #[n(0)]
    Waiting(#[n(0)] LoggedPrediction),
    /// Its label has arrived. The id stays reserved, so that no other prediction or label is accepted under it.
    #[n(1)]
    Labelled,
    /// In the prediction log, with its label if it has arrived.
    #[n(2)]
    Served(#[n(0)] ServedPrediction),
}

/// A prediction joined with its delayed label.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub struct Outcome {
    /// The version that made the prediction.
    #[n(0)]
    pub version: VersionId,
    /// The predicted probability or value.
    #[n(1)]
    pub score: f64,
    /// The ground truth: 0 or 1 for classification, otherwise the value.
    #[n(2)]
    pub label: f64,
}
