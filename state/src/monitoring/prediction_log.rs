//! The prediction log. For each prediction id, it stores the request's join keys, the features as scored, and the label.
//!
//! The predictions of one flush for one day of event time are stored together, column by column. In addition, each id has a small
//! record of its own, which its label is joined to. From cluster version 3, a flush is divided among groups by id (`docs/internals/design/monitoring.md`).
//!
//! Invariant: the predictions of one flush expire together, so deleting them costs as little as storing them.

pub(crate) mod encoding;
mod fingerprints;
mod layout;
mod parts;
mod sample;

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::id::Timestamp;
use crate::monitoring::monitor::Outcome;
use crate::registry::VersionId;
use crate::serving::labels::{JoinedLabel, LabelSource, SubmittedLabel};
use crate::serving::outputs::parse_logged_name;
use crate::time_span::DAY;
use crate::value::{DataType, Value};

pub use self::fingerprints::{Fingerprint, LoggedDefinitions};
pub use self::layout::{LOG_SLOTS, LogLayout, slot_of_prediction};
pub use self::parts::{FlushPart, LogBatch, LogCommand, LogSpread, LogTable};
pub use self::sample::{LogSample, SAMPLE_COLUMN};

/// Width of an early label bucket, in microseconds. A bucket's labels expire together, at least one bucket later.
pub const EARLY_LABEL_BUCKET_MICROS: i64 = DAY;
/// Maximum number of corrections per prediction.
pub const CORRECTIONS_MAX: usize = 16;
/// Maximum number of days that [`LogChanges`] tracks individually.
pub const CHANGED_DAYS_MAX: usize = 256;

/// One column of the prediction log.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ServedColumn {
    pub name: String,
    /// The type of its values.
    pub data_type: DataType,
    /// One per prediction.
    pub values: Vec<Value>,
}

/// Predictions of one version with the same columns, whose event times are on the same day.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ServedRows {
    /// The version that made them.
    pub version: VersionId,
    /// The caller's id of each.
    pub ids: Vec<String>,
    /// The event time that each was made for.
    pub at: Vec<Timestamp>,
    /// The predicted probabilities or values.
    pub scores: Vec<f64>,
    /// The join keys of the requests.
    pub keys: Vec<ServedColumn>,
    /// The features as the model scored them, including those that the caller supplied, and then the deployment's outputs under
    /// their [logged names](crate::serving::outputs::logged_name).
    pub features: Vec<ServedColumn>,
    /// Set if these are one group's rows of a flush. Such rows are encoded in column blocks.
    #[serde(skip)]
    pub part: Option<Box<FlushPart>>,
}

/// The predictions that a flush adds to the prediction log.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub struct ServedBatch {
    /// Retention, in microseconds.
    #[n(0)]
    pub kept_micros: i64,
    /// The predictions.
    #[cbor(n(1), with = "crate::machine::packed")]
    pub rows: Vec<ServedRows>,
}

/// The record stored under a logged prediction's id.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub struct ServedPrediction {
    /// The version that made it.
    #[n(0)]
    pub version: VersionId,
    /// The predicted probability or value.
    #[n(1)]
    pub score: f64,
    /// The event time it was made for.
    #[n(2)]
    pub at: Timestamp,
    /// When it expires; from then on it counts as deleted.
    #[n(3)]
    pub until: Timestamp,
    /// Its current label, once one has arrived.
    #[n(4)]
    pub label: Option<JoinedLabel>,
    /// The labels that corrections have replaced, oldest first.
    #[cbor(n(5), skip_if = "Vec::is_empty")]
    #[serde(skip)]
    pub replaced: Vec<JoinedLabel>,
}

/// A label that waits for its prediction.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub struct EarlyLabel {
    /// The ground truth.
    #[n(0)]
    pub label: f64,
    /// Length of the time windows that outcomes are grouped by, in microseconds.
    #[n(1)]
    pub window_micros: i64,
    /// The class name, if the label was given as one.
    #[n(2)]
    #[serde(skip)]
    pub class: Option<String>,
}

/// The number of early labels in the newest non-empty bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct EarlyLabels {
    /// The start of the bucket.
    #[n(0)]
    pub span: Timestamp,
    /// The number received in it, including those since joined.
    #[n(1)]
    pub count: u64,
}

/// When a deployment's predictions and labels last changed, so that readers can cache results. Changes are numbered from 1. Expiry and
/// erasure are not recorded: see [`ServedPrediction::until`] and [`crate::machine::clock::GroupClock::erased`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, Encode, Decode)]
pub struct LogChanges {
    /// The last changes to any day.
    #[n(0)]
    pub newest: LastChanges,
    /// The last changes to each recently changed day of event time.
    #[n(1)]
    pub days: BTreeMap<Timestamp, LastChanges>,
    /// An upper bound for the last changes to all other days.
    #[n(2)]
    pub others: LastChanges,
}

/// The numbers of the last changes to a part of the prediction log; 0 if there was none.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, Encode, Decode)]
pub struct LastChanges {
    /// The last change to predictions or labels.
    #[n(0)]
    pub any: u64,
    #[n(1)]
    pub labels: u64,
}

impl ServedColumn {
    /// The name that users see, which differs from the stored one for a deployment's output.
    pub fn export_name(&self) -> &str {
        parse_logged_name(&self.name).map_or(self.name.as_str(), |(name, _)| name)
    }
}

impl ServedPrediction {
    /// Whether an outcome under the same id is this prediction's, and not that of an earlier one which has expired.
    pub fn has_outcome(&self, outcome: &Outcome) -> bool {
        self.label.is_some()
            && self.version == outcome.version
            && self.score.to_bits() == outcome.score.to_bits()
    }

    /// Whether this correction would exceed [`CORRECTIONS_MAX`].
    pub fn rejects_correction(&self, correction: &SubmittedLabel) -> bool {
        let differs = |label: &JoinedLabel| correction.differs(label.label, label.class.as_ref());
        self.replaced.len() >= CORRECTIONS_MAX && self.label.as_ref().is_some_and(differs)
    }

    /// Its label as it was after the log entry `through`.
    pub fn label_as_of(&self, through: u64) -> Option<(&JoinedLabel, LabelSource)> {
        let history = self.replaced.iter().chain(&self.label).enumerate();
        let visible = history.take_while(|(_, label)| label.log_index <= through);
        visible.last().map(|(position, label)| match position {
            0 => (label, LabelSource::Reported),
            _ => (label, LabelSource::Corrected),
        })
    }
}

impl LastChanges {
    fn latest(self, other: Self) -> Self {
        Self {
            any: self.any.max(other.any),
            labels: self.labels.max(other.labels),
        }
    }
}

impl LogChanges {
    /// Records one change to these days, each with whether its labels changed.
    pub fn record(&mut self, days: &BTreeMap<Timestamp, bool>) {
        let number = self.newest.any + 1;
        for (day, has_labels) in days {
            let change = LastChanges {
                any: number,
                labels: if *has_labels { number } else { 0 },
            };
            let last = self.days.entry(*day).or_insert(self.others);
            *last = last.latest(change);
            self.newest = self.newest.latest(change);
        }
        let surplus = self.days.len().saturating_sub(CHANGED_DAYS_MAX);
        if surplus > 0 {
            let mut oldest: Vec<_> = self.days.iter().map(|(day, last)| (*day, *last)).collect();
            oldest.sort_by_key(|(day, last)| (last.any, *day));
            for (day, last) in oldest.into_iter().take(surplus) {
                self.days.remove(&day);
                self.others = self.others.latest(last);
            }
        }
    }

    /// An upper bound for the last changes to event times from `from` (inclusive) to `until` (exclusive).
    pub fn between(&self, from: Timestamp, until: Timestamp) -> LastChanges {
        let days = self.days.range(from.floor_to(DAY)..);
        let days = days.take_while(|(day, _)| **day < until);
        days.fold(self.others, |all, (_, last)| all.latest(*last))
    }
}

impl ServedRows {
    /// Encodes predictions for another node. No predictions take no bytes.
    pub fn encode_all(all: &[Self]) -> Vec<u8> {
        match all {
            [] => Vec::new(),
            all => postcard::to_allocvec(all)
                .expect("predictions contain only types that postcard can serialize"),
        }
    }

    /// Decodes the result of [`Self::encode_all`].
    pub fn decode_all(bytes: &[u8]) -> Result<Vec<Self>, String> {
        match bytes {
            [] => Ok(Vec::new()),
            bytes => postcard::from_bytes(bytes).map_err(|error| error.to_string()),
        }
    }

    /// An empty batch for a version, with the names and types of these columns.
    pub fn empty_like(version: VersionId, keys: &[ServedColumn], features: &[ServedColumn]) -> Self {
        let empty = |column: &ServedColumn| ServedColumn {
            name: column.name.clone(),
            data_type: column.data_type,
            values: Vec::new(),
        };
        Self {
            version,
            ids: Vec::new(),
            at: Vec::new(),
            scores: Vec::new(),
            keys: keys.iter().map(empty).collect(),
            features: features.iter().map(empty).collect(),
            part: None,
        }
    }

    /// The number of predictions.
    pub const fn len(&self) -> usize {
        self.ids.len()
    }

    /// Whether there are no predictions.
    pub const fn is_empty(&self) -> bool {
        self.ids.is_empty()
    }

    /// The day of the event times, if there is a prediction.
    pub fn day(&self) -> Option<Timestamp> {
        self.at.first().map(|at| at.floor_to(DAY))
    }

    /// Whether all columns are equally long and all event times on one day.
    pub fn is_consistent(&self) -> bool {
        let rows = self.len();
        let columns = self.keys.iter().chain(&self.features);
        let lengths = columns.map(|column| column.values.len());
        let day = self.day();
        lengths
            .chain([self.at.len(), self.scores.len()])
            .chain(self.part.iter().map(|part| part.positions.len()))
            .all(|length| length == rows)
            && self.at.iter().all(|at| Some(at.floor_to(DAY)) == day)
    }

    /// Removes and returns up to `rows` predictions from the front.
    #[must_use]
    pub fn take_first(&mut self, rows: usize) -> Self {
        let rows = rows.min(self.len());
        let mut first = Self::empty_like(self.version.clone(), &self.keys, &self.features);
        first.ids.extend(self.ids.drain(..rows));
        first.at.extend(self.at.drain(..rows));
        first.scores.extend(self.scores.drain(..rows));
        first.part = self.part.as_mut().map(|part| {
            Box::new(FlushPart {
                log_index: part.log_index,
                positions: part.positions.drain(..rows).collect(),
            })
        });
        let taken = first.keys.iter_mut().chain(&mut first.features);
        let remaining = self.keys.iter_mut().chain(&mut self.features);
        for (taken, remaining) in taken.zip(remaining) {
            taken.values.extend(remaining.values.drain(..rows));
        }
        first
    }

    /// Keeps only the predictions selected by `mask`.
    pub fn retain_by_mask(&mut self, mask: &[bool]) {
        retain(&mut self.ids, mask);
        retain(&mut self.at, mask);
        retain(&mut self.scores, mask);
        if let Some(part) = &mut self.part {
            retain(&mut part.positions, mask);
        }
        for column in self.keys.iter_mut().chain(&mut self.features) {
            retain(&mut column.values, mask);
        }
    }
}

fn retain<T>(values: &mut Vec<T>, mask: &[bool]) {
    let mut marks = mask.iter();
    values.retain(|_| marks.next().is_some_and(|mark| *mark));
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) fn rows(count: i64) -> ServedRows {
        let column = |name: &str| ServedColumn {
            name: name.to_owned(),
            data_type: DataType::Int64,
            values: (0..count).map(Value::Int64).collect(),
        };
        ServedRows {
            version: VersionId::default(),
            ids: (0..count).map(|row| row.to_string()).collect(),
            at: (0..count).map(Timestamp::from_micros).collect(),
            scores: vec![0.5; usize::try_from(count).unwrap_or(0)],
            keys: vec![column("card")],
            features: vec![column("amount")],
            part: None,
        }
    }

    #[test]
    fn take_and_retain_apply_to_all_columns() {
        let mut remaining = rows(5);
        let first = remaining.take_first(2);
        assert_eq!(first, rows(2));
        assert!(remaining.is_consistent() && first.is_consistent());
        remaining.retain_by_mask(&[false, true, false]);
        assert_eq!(
            (remaining.ids.as_slice(), remaining.len()),
            (["3".to_owned()].as_slice(), 1)
        );
        assert_eq!(remaining.features[0].values, [Value::Int64(3)]);
        assert_eq!(remaining.take_first(9).len(), 1);
        assert!(remaining.is_empty() && remaining.day().is_none());
    }

    #[test]
    fn change_is_never_forgotten_when_its_day_is_no_longer_tracked() {
        let day = |number: i64| Timestamp::from_micros(number * DAY);
        let mut changes = LogChanges::default();
        changes.record(&BTreeMap::from([(day(0), true)]));
        changes.record(&BTreeMap::from([(day(1), false)]));
        let last = |changes: &LogChanges, from, until| {
            let last = changes.between(day(from), day(until));
            (last.any, last.labels)
        };
        assert_eq!(last(&changes, 0, 1), (1, 1));
        assert_eq!(last(&changes, 1, 2), (2, 0));
        assert_eq!(last(&changes, 2, 9), (0, 0));
        changes.record(&(2..1_000).map(|number| (day(number), false)).collect());
        assert_eq!(changes.days.len(), CHANGED_DAYS_MAX);
        assert_eq!(last(&changes, 0, 1), (3, 1));
        assert_eq!((changes.newest.any, changes.newest.labels), (3, 1));
    }

    #[test]
    fn rows_spanning_days_or_with_a_short_column_are_inconsistent() {
        let mut two_days = rows(2);
        two_days.at[1] = Timestamp::from_micros(DAY);
        assert!(!two_days.is_consistent());
        let mut short = rows(2);
        short.features[0].values.pop();
        assert!(!short.is_consistent());
    }
}
