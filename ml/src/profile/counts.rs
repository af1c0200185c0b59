//! Counters over a profile's bins, collected by each serving node and summed across the cluster.
//!
//! Invariants: counters are integers, so merging is exact in any order. Each feature's counters, without those of the tail, sum to
//! `rows`. Examples and hashes of new categories are the smallest ones, so they also merge in any order.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::dictionary::lookup_indices;
use crate::error::{Error, Result};
use crate::frame::Frame;

use super::tail::{self, BUCKETS, Frequency, Tail};
use super::{CategoricalShape, FeatureShape, NumericShape, ReferenceProfile, json_only};

/// Maximum examples of new categories per feature.
pub const NEW_EXAMPLES_MAX: usize = 16;
/// Maximum hashes of new categories per feature. Their distinct count is exact below this, and has a standard error of 13% above.
pub const NEW_HASHES_MAX: usize = 64;

/// The origin of the rows being counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rows {
    Served,
    /// The profile was built from them.
    Reference,
}

/// Counts for a numeric feature.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct NumericCounts {
    /// Below the first edge.
    pub under: u64,
    /// Per bin.
    pub bins: Vec<u64>,
    /// Above the last edge, or anywhere when there are no edges.
    pub over: u64,
    /// NaN or infinite.
    pub missing: u64,
    /// Those of `under` and `over` that are far from the training values.
    #[serde(default, skip_serializing_if = "json_only::is_default", with = "json_only")]
    pub far: u64,
}

impl NumericCounts {
    fn zero(shape: &NumericShape) -> NumericCounts {
        NumericCounts {
            bins: vec![0; shape.edges.len().saturating_sub(1)],
            ..NumericCounts::default()
        }
    }

    /// The counts from `under` to `over`.
    pub fn present(&self) -> Vec<u64> {
        [&[self.under], &self.bins[..], &[self.over]].concat()
    }

    fn observe(&mut self, shape: &NumericShape, value: f64) {
        let edges = &shape.edges;
        if !value.is_finite() {
            self.missing += 1;
            return;
        }
        let at_or_below = edges.partition_point(|edge| *edge <= value);
        if at_or_below == 0 && !edges.is_empty() {
            self.under += 1;
            self.far += u64::from(shape.is_far(value));
        } else if at_or_below < edges.len() {
            self.bins[at_or_below - 1] += 1;
        } else if edges.last() == Some(&value) {
            self.bins[at_or_below - 2] += 1;
        } else {
            self.over += 1;
            self.far += u64::from(shape.is_far(value));
        }
    }

    fn merge(&mut self, other: &NumericCounts) {
        self.under += other.under;
        self.over += other.over;
        self.far += other.far;
        self.missing += other.missing;
        add_counts(&mut self.bins, &other.bins);
    }
}

/// A breakdown of the rows outside the named categories, if the profile has a [`Tail`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct TailCounts {
    /// Rows per hash bucket, for both other and new categories.
    pub buckets: Vec<u64>,
    /// Reference rows whose category occurs only once in training. 0 for served rows.
    pub singletons: u64,
}

/// Counts for a categorical feature.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct CategoricalCounts {
    /// Per category of the profile.
    pub categories: Vec<u64>,
    /// Categories outside the profile, if it was truncated.
    pub other: u64,
    /// Categories not seen in training.
    pub new: u64,
    /// Examples of new categories. A truncated feature has none, because its values are likely to identify entities.
    pub new_examples: BTreeSet<String>,
    /// Missing values.
    pub missing: u64,
    /// The breakdown of `other` and `new`.
    #[serde(default, skip_serializing_if = "json_only::is_default", with = "json_only")]
    pub tail: TailCounts,
    /// The smallest hashes of new categories.
    #[serde(skip)]
    pub new_hashes: BTreeSet<u32>,
}

impl CategoricalCounts {
    fn zero(shape: &CategoricalShape) -> CategoricalCounts {
        CategoricalCounts {
            categories: vec![0; shape.categories.len()],
            tail: TailCounts {
                buckets: vec![0; if shape.tail.is_some() { BUCKETS } else { 0 }],
                singletons: 0,
            },
            ..CategoricalCounts::default()
        }
    }

    /// Whether every row outside the named categories was counted with a tail. Earlier releases count them all as `other`.
    pub(crate) fn has_tail(&self) -> bool {
        !self.tail.buckets.is_empty() && self.tail.buckets.iter().sum::<u64>() == self.other + self.new
    }

    /// The number of distinct new categories, estimated from the smallest hashes (Bar-Yossef et al. 2002).
    pub(crate) fn distinct_new(&self) -> u64 {
        match self.new_hashes.last() {
            Some(largest) if self.new_hashes.len() >= NEW_HASHES_MAX => {
                let estimate = ((NEW_HASHES_MAX as u64 - 1) << 32) / u64::from(*largest).max(1);
                estimate.max(NEW_HASHES_MAX as u64).min(self.new)
            }
            _ => self.new_hashes.len() as u64,
        }
    }

    /// Counts a value of a feature without a tail, given its category index if it has one.
    fn observe(&mut self, shape: &CategoricalShape, value: Option<&str>, index: Option<usize>) {
        match (value, index) {
            (None, _) => self.missing += 1,
            (_, Some(index)) => self.categories[index] += 1,
            _ if shape.cut => self.other += 1,
            (Some(value), None) => {
                self.observe_new(tail::hash(value));
                let examples = &mut self.new_examples;
                let is_small = examples.len() < NEW_EXAMPLES_MAX
                    || examples.last().is_some_and(|last| value < last.as_str());
                if is_small && !examples.contains(value) {
                    examples.insert(value.to_owned());
                    keep_smallest(examples, NEW_EXAMPLES_MAX);
                }
            }
        }
    }

    /// Counts a value of a feature with a tail.
    fn observe_with_tail(&mut self, names: &[String], known: &Tail, value: Option<&str>, rows: Rows) {
        let Some(value) = value else {
            self.missing += 1;
            return;
        };
        let hash = tail::hash(value);
        if let Some(index) = known.find(names, value, hash) {
            self.categories[index] += 1;
            return;
        }
        self.tail.buckets[tail::bucket(hash)] += 1;
        match known.frequency(hash) {
            Frequency::Never => self.observe_new(hash),
            frequency => {
                self.other += 1;
                self.tail.singletons += u64::from(frequency == Frequency::Once && rows == Rows::Reference);
            }
        }
    }

    fn observe_new(&mut self, hash: u64) {
        self.new += 1;
        let hash = (hash >> 32) as u32;
        let hashes = &mut self.new_hashes;
        if hashes.len() < NEW_HASHES_MAX || hashes.last().is_some_and(|last| hash < *last) {
            hashes.insert(hash);
            keep_smallest(hashes, NEW_HASHES_MAX);
        }
    }

    fn merge(&mut self, other: &CategoricalCounts) {
        self.other += other.other;
        self.new += other.new;
        self.missing += other.missing;
        self.tail.singletons += other.tail.singletons;
        self.new_examples.extend(other.new_examples.iter().cloned());
        keep_smallest(&mut self.new_examples, NEW_EXAMPLES_MAX);
        self.new_hashes.extend(&other.new_hashes);
        keep_smallest(&mut self.new_hashes, NEW_HASHES_MAX);
        add_counts(&mut self.categories, &other.categories);
        add_counts(&mut self.tail.buckets, &other.tail.buckets);
    }
}

/// Counts of one feature.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum FeatureCounts {
    Numeric(NumericCounts),
    Categorical(CategoricalCounts),
}

/// Counts of a set of rows on the bins of a profile.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ProfileCounts {
    pub rows: u64,
    /// One entry per feature, in profile order.
    pub features: Vec<FeatureCounts>,
    pub prediction: NumericCounts,
}

impl ProfileCounts {
    /// Zero counts for the bins of a profile.
    pub fn zero(profile: &ReferenceProfile) -> ProfileCounts {
        let zero = |shape: &FeatureShape| match shape {
            FeatureShape::Numeric(shape) => FeatureCounts::Numeric(NumericCounts::zero(shape)),
            FeatureShape::Categorical(shape) => FeatureCounts::Categorical(CategoricalCounts::zero(shape)),
        };
        ProfileCounts {
            rows: 0,
            features: profile
                .features
                .iter()
                .map(|feature| zero(&feature.shape))
                .collect(),
            prediction: NumericCounts::zero(&profile.prediction),
        }
    }

    /// The number of counters, as a measure of size. At least 1.
    pub fn counters(&self) -> usize {
        /// Stands for the counters outside the lists.
        const FIXED: usize = 4;
        let features = self.features.iter().map(|feature| match feature {
            FeatureCounts::Numeric(counts) => FIXED + counts.bins.len(),
            FeatureCounts::Categorical(counts) => FIXED + counts.categories.len() + counts.tail.buckets.len(),
        });
        features.sum::<usize>() + FIXED + self.prediction.bins.len()
    }

    /// Counts the rows of a frame with one prediction each. On an error nothing is counted.
    pub fn observe(&mut self, profile: &ReferenceProfile, frame: &Frame, predictions: &[f64]) -> Result<()> {
        check_predictions(frame, predictions)?;
        self.observe_inputs(profile, frame)?;
        self.observe_predictions(profile, predictions);
        Ok(())
    }

    /// Counts the rows of a frame without their predictions. On an error nothing is counted.
    pub(crate) fn observe_inputs(&mut self, profile: &ReferenceProfile, frame: &Frame) -> Result<()> {
        self.check_compatible(&profile.reference)?;
        check_frame(profile, frame)?;
        count_inputs(profile, frame, Rows::Served, std::slice::from_mut(self), |_| 0)
    }

    /// Counts predictions. The counters must be those of the profile.
    pub(crate) fn observe_predictions(&mut self, profile: &ReferenceProfile, predictions: &[f64]) {
        for prediction in predictions {
            self.prediction.observe(&profile.prediction, *prediction);
        }
    }

    /// Adds the counts of other rows on the same bins. On an error nothing is added.
    pub fn merge(&mut self, other: &ProfileCounts) -> Result<()> {
        self.check_compatible(other)?;
        self.rows += other.rows;
        for (own, more) in self.features.iter_mut().zip(&other.features) {
            match (own, more) {
                (FeatureCounts::Numeric(own), FeatureCounts::Numeric(more)) => own.merge(more),
                (FeatureCounts::Categorical(own), FeatureCounts::Categorical(more)) => own.merge(more),
                (FeatureCounts::Numeric(_), FeatureCounts::Categorical(_))
                | (FeatureCounts::Categorical(_), FeatureCounts::Numeric(_)) => return Err(kind_mismatch()),
            }
        }
        self.prediction.merge(&other.prediction);
        Ok(())
    }

    /// Checks that both counts use the same bins.
    pub(crate) fn check_compatible(&self, other: &ProfileCounts) -> Result<()> {
        check_len(
            "list of feature counts",
            self.features.len(),
            other.features.len(),
        )?;
        check_len(
            "list of prediction bins",
            self.prediction.bins.len(),
            other.prediction.bins.len(),
        )?;
        for pair in self.features.iter().zip(&other.features) {
            match pair {
                (FeatureCounts::Numeric(own), FeatureCounts::Numeric(more)) => {
                    check_len("list of bins", own.bins.len(), more.bins.len())?;
                }
                (FeatureCounts::Categorical(own), FeatureCounts::Categorical(more)) => {
                    check_len("list of categories", own.categories.len(), more.categories.len())?;
                    check_len("list of buckets", own.tail.buckets.len(), more.tail.buckets.len())?;
                }
                (FeatureCounts::Numeric(_), FeatureCounts::Categorical(_))
                | (FeatureCounts::Categorical(_), FeatureCounts::Numeric(_)) => return Err(kind_mismatch()),
            }
        }
        Ok(())
    }
}

/// Checks that there is one prediction per row.
pub(crate) fn check_predictions(frame: &Frame, predictions: &[f64]) -> Result<()> {
    check_len("prediction vector", frame.rows(), predictions.len())
}

/// Checks that a frame has every feature, with the right kind of values.
pub(super) fn check_frame(profile: &ReferenceProfile, frame: &Frame) -> Result<()> {
    for (position, feature) in profile.features.iter().enumerate() {
        let column = frame.column_near(&feature.name, position)?;
        match &feature.shape {
            FeatureShape::Numeric(_) => column.floats().map(drop)?,
            FeatureShape::Categorical(_) => column.texts().map(drop)?,
        }
    }
    Ok(())
}

/// Counts the inputs of each row in `targets[target_of(row)]`, which must have the counters of the profile.
pub(crate) fn count_inputs(
    profile: &ReferenceProfile,
    frame: &Frame,
    rows: Rows,
    targets: &mut [ProfileCounts],
    target_of: impl Fn(usize) -> usize,
) -> Result<()> {
    (0..frame.rows()).for_each(|row| targets[target_of(row)].rows += 1);
    for (position, feature) in profile.features.iter().enumerate() {
        let column = frame.column_near(&feature.name, position)?;
        let shape = match &feature.shape {
            FeatureShape::Categorical(shape) => shape,
            FeatureShape::Numeric(shape) => {
                for (row, value) in column.floats()?.iter().enumerate() {
                    if let FeatureCounts::Numeric(counts) = &mut targets[target_of(row)].features[position] {
                        counts.observe(shape, *value);
                    }
                }
                continue;
            }
        };
        let values = column.texts()?;
        if let Some(known) = shape.tail.as_deref() {
            for (row, value) in values.iter().enumerate() {
                if let FeatureCounts::Categorical(counts) = &mut targets[target_of(row)].features[position] {
                    counts.observe_with_tail(&shape.categories, known, value, rows);
                }
            }
            continue;
        }
        let indices = lookup_indices(&shape.categories, values);
        for (row, (value, index)) in values.iter().zip(indices).enumerate() {
            if let FeatureCounts::Categorical(counts) = &mut targets[target_of(row)].features[position] {
                counts.observe(shape, value, index);
            }
        }
    }
    Ok(())
}

fn keep_smallest<T: Ord>(items: &mut BTreeSet<T>, limit: usize) {
    while items.len() > limit {
        items.pop_last();
    }
}

fn check_len(what: &'static str, expected: usize, actual: usize) -> Result<()> {
    if expected == actual {
        Ok(())
    } else {
        Err(Error::Shape {
            what,
            expected,
            actual,
        })
    }
}

fn kind_mismatch() -> Error {
    let reason = "feature kinds do not match".to_owned();
    Error::Artifact {
        what: "profile counts",
        reason,
    }
}

fn add_counts(own: &mut [u64], more: &[u64]) {
    for (count, other) in own.iter_mut().zip(more) {
        *count += other;
    }
}
