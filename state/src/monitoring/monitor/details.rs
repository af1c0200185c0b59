//! The parts of monitors, drift windows and reports that need cluster version 3 or later.
//!
//! A segment is identified by the string `COLUMN=VALUE`.
//!
//! Invariant: merging the details of windows gives the same result in any order.

use std::collections::{BTreeMap, BTreeSet};

use minicbor::{Decode, Encode};

use super::{DriftReport, WindowCounts};
use crate::id::Timestamp;

/// Maximum number of segment columns of a monitor.
pub const SEGMENT_COLUMNS_MAX: usize = 4;
/// Maximum number of segments stored per window. Only repeated changes of the monitor within one window can reach it.
pub const WINDOW_SEGMENTS_MAX: usize = 512;
/// The number of smallest hashes kept per feature, from which the number of distinct unseen categories is estimated.
pub const UNSEEN_HASHES_MAX: usize = 64;

pub fn segment_column(segment: &str) -> &str {
    segment.split_once('=').map_or(segment, |(column, _)| column)
}

/// The settings that a monitor's definition leaves out. Their numeric fields hold the defaults of release 0.2, for older clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Encode, Decode)]
pub struct MonitorDefaults {
    /// Neither `psi_threshold` nor `js_threshold` is set, so the default rule decides whether a change is material.
    #[n(0)]
    pub thresholds: bool,
    /// `drift_share` is not set, so a drifted prediction and a rise in missing values or unseen categories also mark a window.
    #[n(1)]
    pub drift_share: bool,
}

impl MonitorDefaults {
    /// Whether the numeric fields of the monitor apply as they are.
    pub const fn is_empty(&self) -> bool {
        !self.thresholds && !self.drift_share
    }
}

/// Served rows of the same version that a window is compared with, instead of the training data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum DriftReference {
    /// The windows within a fixed period.
    #[n(0)]
    Period {
        /// The inclusive start.
        #[n(0)]
        from: Timestamp,
        /// The exclusive end.
        #[n(1)]
        until: Timestamp,
    },
    /// An earlier window.
    #[n(1)]
    Previous {
        /// The time between the starts of both windows.
        #[n(0)]
        offset_micros: i64,
    },
}

impl DriftReference {
    /// The start and end of the reference period of a window.
    pub const fn period(self, start: Timestamp, window_micros: i64) -> (Timestamp, Timestamp) {
        match self {
            Self::Period { from, until } => (from, until),
            Self::Previous { offset_micros } => {
                let from = start
                    .floor_to(window_micros)
                    .plus_micros(offset_micros.saturating_neg());
                (from, from.plus_micros(window_micros))
            }
        }
    }
}

/// Additional counters of a window, or of a delta.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct WindowDetails {
    /// The length of the window.
    #[n(0)]
    pub window_micros: i64,
    /// The smallest hashes of unseen categories, by feature position.
    #[n(1)]
    pub unseen: BTreeMap<u32, BTreeSet<u32>>,
    /// The counters of each segment that has rows.
    #[cbor(n(2), with = "crate::machine::packed")]
    pub segments: BTreeMap<String, WindowCounts>,
    /// The rows per hash bucket of each join key, since cluster version 4.
    #[n(3)]
    #[cbor(skip_if = "Vec::is_empty")]
    pub entities: Vec<Vec<u64>>,
}

impl WindowDetails {
    /// Adds the counters of `delta`, and takes its length.
    pub fn merge(&mut self, delta: &Self) {
        self.window_micros = delta.window_micros;
        for (feature, hashes) in &delta.unseen {
            let smallest = self.unseen.entry(*feature).or_default();
            smallest.extend(hashes);
            while smallest.len() > UNSEEN_HASHES_MAX {
                smallest.pop_last();
            }
        }
        self.entities
            .resize(self.entities.len().max(delta.entities.len()), Vec::new());
        for (totals, added) in self.entities.iter_mut().zip(&delta.entities) {
            totals.resize(totals.len().max(added.len()), 0);
            for (total, rows) in totals.iter_mut().zip(added) {
                *total = total.saturating_add(*rows);
            }
        }
        for (segment, counts) in &delta.segments {
            self.segments.entry(segment.clone()).or_default().merge(counts);
        }
        while self.segments.len() > WINDOW_SEGMENTS_MAX {
            self.segments.pop_last();
        }
    }
}

/// The kind of change for which a feature is reported as drifted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum DriftReason {
    /// The distribution as a whole.
    #[n(0)]
    Distribution,
    /// More very small or very large values.
    #[n(1)]
    Tail,
    /// The share of one value or category.
    #[n(2)]
    Value,
    /// The share of missing values.
    #[n(3)]
    Missing,
    /// More categories that training did not see.
    #[n(4)]
    NewCategories,
}

/// A way in which an input is broken.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum InputFault {
    /// The values have another order of magnitude.
    #[n(0)]
    UnitChange,
    /// Nearly all rows have one value.
    #[n(1)]
    StuckValue,
    /// More values are missing.
    #[n(2)]
    NullJump,
}

/// The windows from which the usual range of each feature was measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct MeasuredNoise {
    #[n(0)]
    pub windows: u32,
    /// Whether they are the first served windows, instead of those of the training period.
    #[n(1)]
    pub is_learned: bool,
}

/// The basis of the decision on one feature.
#[derive(Debug, Clone, Copy, PartialEq, Encode, Decode)]
pub struct ScoreEvidence {
    /// The p-value, adjusted for all features and segments of the window.
    #[n(0)]
    pub p_value: f64,
    /// The population stability index above its expectation without drift.
    #[n(1)]
    pub excess_psi: f64,
    /// Why the feature has drifted, if it has.
    #[n(2)]
    pub reason: Option<DriftReason>,
    /// The estimated change in the mean prediction that is due to this feature. For classes and clusters, the fraction of
    /// predictions that change.
    #[n(3)]
    pub effect: Option<f64>,
    /// How it is broken, if the model uses it. This and the next field need cluster version 4.
    #[n(4)]
    pub fault: Option<InputFault>,
    /// Whether the change would be drift in independent rows, but is ordinary for this traffic.
    #[n(5)]
    #[cbor(skip_if = "std::ops::Not::not")]
    pub is_usual: bool,
}

/// Whether a window or segment could be evaluated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum DriftStatus {
    /// It was compared with its reference.
    #[n(0)]
    Compared,
    /// It has fewer than `rows_min` rows.
    #[n(1)]
    TooFewRows,
    /// Its reference is missing or too small.
    #[n(2)]
    NoReference,
}

/// Additional results of a window or segment.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct ReportDetails {
    /// The length of the window.
    #[n(0)]
    pub window_micros: i64,
    /// Whether it could be evaluated.
    #[n(1)]
    pub status: DriftStatus,
    #[n(2)]
    pub reference_rows: u64,
    /// The start and end of the reference period; `None` for the training data.
    #[n(3)]
    pub period: Option<(Timestamp, Timestamp)>,
    /// The drifted features: the prediction, then the inputs by their effect on it.
    #[n(4)]
    pub features: Vec<String>,
    /// The report of each segment. A stored report omits their scores, which are under [`crate::Key::DriftSegment`].
    #[n(5)]
    pub segments: Vec<(String, DriftReport)>,
    /// `None` if no range was measured. This and the following fields need cluster version 4.
    #[n(6)]
    pub noise: Option<MeasuredNoise>,
    /// The sample size of the tests, if repeated entities have reduced it.
    #[n(7)]
    pub effective_rows: Option<u64>,
    /// The broken inputs, including those of the segments.
    #[n(8)]
    #[cbor(skip_if = "Vec::is_empty")]
    pub faults: Vec<String>,
}
