//! A model's reference profile: the training distribution of its inputs and predictions, over fixed bins. It is stored with the
//! model version. Serving nodes count into the same bins, so counts merge exactly.
//!
//! Invariants: edges ascend strictly; a bin is `[edge, next edge)`, the last one closed; categories are
//! sorted; the reference counts have the shape of the profile. Earlier releases can read a profile and count into its bins.

pub mod counts;
pub(crate) mod edges;
mod json_only;
pub mod segments;
pub mod tail;
pub mod vectors;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::drift::history::History;
use crate::error::{Error, Result};
use crate::feature::FeatureSpec;
use crate::frame::Frame;
use crate::preprocess::CATEGORIES_MAX;
use crate::preprocess::sums::{CategoricalSums, FeatureSums, NumericSums, PreprocessSums};
use crate::training::TrainingSpec;
use counts::{FeatureCounts, ProfileCounts};
use tail::{Tail, TailSurvey};

/// The frozen shape of a numeric distribution.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NumericShape {
    /// Ascending bin edges; empty when training saw no value.
    pub edges: Vec<f64>,
    /// Number of training values.
    pub count: u64,
    pub mean: f64,
    /// Their population standard deviation.
    pub standard_deviation: f64,
    pub min: f64,
    pub max: f64,
}

impl NumericShape {
    /// Freezes the bins of a feature or of the predictions.
    pub(crate) fn of(sums: &NumericSums) -> NumericShape {
        NumericShape {
            edges: edges::choose(sums),
            count: sums.count,
            mean: sums.mean,
            standard_deviation: sums.variance().sqrt(),
            min: sums.min,
            max: sums.max,
        }
    }

    /// Whether a value outside the edges is too far from them for a trend or a season.
    fn is_far(&self, value: f64) -> bool {
        /// The distance from the mean, in standard deviations.
        const DEVIATIONS: f64 = 10.0;
        /// For a feature without negative values, the factor below its minimum.
        const FACTOR: f64 = 5.0;
        let is_tiny = value >= 0.0 && FACTOR * value < self.min;
        // A count cannot become negative, but a temperature can.
        let is_sentinel = (self.min == 0.0 && value < 0.0) || (self.min > 0.0 && value == -1.0);
        let is_distant = (value - self.mean).abs() > DEVIATIONS * self.standard_deviation;
        self.min < self.max && (is_tiny || is_sentinel || is_distant)
    }

    fn check(&self, name: &str) -> Result<()> {
        let numbers = [self.mean, self.standard_deviation, self.min, self.max];
        if !self.edges.iter().chain(&numbers).all(|number| number.is_finite()) {
            return Err(Error::NotFinite {
                what: "a profile value",
            });
        }
        let ascending = self.edges.windows(2).all(|pair| pair[0] < pair[1]);
        if !ascending || self.edges.len() == 1 {
            return Err(invalid_profile(format!("bin edges of {name:?} are invalid")));
        }
        Ok(())
    }
}

/// The frozen shape of a categorical distribution.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CategoricalShape {
    /// The retained categories, sorted by bytes.
    pub categories: Vec<String>,
    /// Whether training had more categories.
    pub cut: bool,
    /// Those categories. Without it, as in profiles before release 0.3, they are indistinguishable from new ones.
    #[serde(default, skip_serializing_if = "json_only::is_default", with = "json_only")]
    pub tail: Option<Box<Tail>>,
}

impl CategoricalShape {
    fn of(sums: &CategoricalSums, rows: u64) -> CategoricalShape {
        let retained = sums.most_frequent(CATEGORIES_MAX);
        CategoricalShape {
            cut: sums.others(&retained, rows) > 0,
            categories: retained.into_keys().collect(),
            tail: None,
        }
    }
}

/// The frozen shape of one feature.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum FeatureShape {
    Numeric(NumericShape),
    Categorical(CategoricalShape),
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct FeatureProfile {
    /// The feature, and the column it is read from.
    pub name: String,
    /// Its bins.
    pub shape: FeatureShape,
}

/// The training run behind a profile, from which the reference of a segment can be counted later.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct TrainingSource {
    /// Selects the reference rows.
    pub spec: TrainingSpec,
    /// The SHA-256 of the training set, in hexadecimal. Empty if omitted, because it could confirm a guess of masked values.
    pub dataset_sha256: String,
}

/// The bins of each feature and the training row counts in them.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ReferenceProfile {
    /// One entry per feature, in signature order.
    pub features: Vec<FeatureProfile>,
    /// The bins of the predictions.
    pub prediction: NumericShape,
    /// The counts of the training rows. The predictions can be those of other, held-out rows.
    pub reference: ProfileCounts,
    /// Whether the predictions are known to be for rows that the model was not fitted to.
    #[serde(default, skip_serializing_if = "json_only::is_default", with = "json_only")]
    pub held_out: bool,
    /// The training run, for a model trained by Covey since release 0.3.
    #[serde(default, skip_serializing_if = "json_only::is_default", with = "json_only")]
    pub training: Option<Box<TrainingSource>>,
    /// The counts of segments by name, for a model whose reference rows are not kept.
    #[serde(default, skip_serializing_if = "json_only::is_default", with = "json_only")]
    pub segments: BTreeMap<String, ProfileCounts>,
    /// The vectors whose components, the features named `vector[index]`, are monitored together.
    #[serde(default, skip_serializing_if = "json_only::is_default", with = "json_only")]
    pub vectors: BTreeSet<String>,
    /// How the windows of the training period differ. Empty without timestamps, and before release 0.4.
    #[serde(default, skip_serializing_if = "json_only::is_default", with = "json_only")]
    pub history: Box<History>,
}

impl ReferenceProfile {
    /// A profile with its bins frozen and nothing counted yet.
    pub fn new(features: Vec<FeatureProfile>, prediction: NumericShape) -> ReferenceProfile {
        let reference = ProfileCounts::default();
        let mut profile = ReferenceProfile {
            features,
            prediction,
            reference,
            held_out: false,
            training: None,
            segments: BTreeMap::new(),
            vectors: BTreeSet::new(),
            history: Box::default(),
        };
        profile.reference = ProfileCounts::zero(&profile);
        profile
    }

    /// The position of a feature.
    pub fn position(&self, name: &str) -> Option<usize> {
        self.features.iter().position(|feature| feature.name == name)
    }

    /// Whether the features of these rows have the same counts as the reference rows.
    pub fn describes(&self, frame: &Frame) -> Result<bool> {
        let mut counts = ProfileCounts::zero(self);
        counts.observe(self, frame, &vec![0.0; frame.rows()])?;
        let mut pairs = counts.features.iter().zip(&self.reference.features);
        Ok(counts.rows == self.reference.rows
            && pairs.all(|pair| match pair {
                (FeatureCounts::Categorical(one), FeatureCounts::Categorical(other)) => {
                    one.categories == other.categories && one.missing == other.missing
                }
                (one, other) => one == other,
            }))
    }

    /// Adds the counts of the reference rows.
    pub fn seal(&mut self, counts: ProfileCounts) -> Result<()> {
        self.reference.merge(&counts)
    }

    /// The canonical bytes: JSON, like those of a model.
    pub fn to_bytes(&self) -> Result<Vec<u8>> {
        self.check()?;
        serde_json::to_vec(self).map_err(|error| invalid_profile(error.to_string()))
    }

    /// Parses and validates canonical bytes.
    pub fn from_bytes(bytes: &[u8]) -> Result<ReferenceProfile> {
        let profile: ReferenceProfile =
            serde_json::from_slice(bytes).map_err(|error| invalid_profile(error.to_string()))?;
        profile.check()?;
        Ok(profile)
    }

    /// Checks that the profile is internally consistent.
    pub fn check(&self) -> Result<()> {
        self.prediction.check("prediction")?;
        for feature in &self.features {
            match &feature.shape {
                FeatureShape::Numeric(shape) => shape.check(&feature.name)?,
                FeatureShape::Categorical(shape) => {
                    if !shape.categories.windows(2).all(|pair| pair[0] < pair[1]) {
                        return Err(invalid_profile(format!(
                            "categories of {:?} are not sorted",
                            feature.name
                        )));
                    }
                }
            }
        }
        ProfileCounts::zero(self).check_compatible(&self.reference)
    }

    /// Profiles a single frame. The predictions are taken to be held out; clear [`ReferenceProfile::held_out`] otherwise.
    pub fn build(features: &[FeatureSpec], frame: &Frame, predictions: &[f64]) -> Result<ReferenceProfile> {
        let shapes = shape_features(features, &PreprocessSums::of(features, frame)?);
        let mut profile = ReferenceProfile::new(shapes, NumericShape::of(&NumericSums::of(predictions)));
        let mut counts = ProfileCounts::zero(&profile);
        counts.observe(&profile, frame, predictions)?;
        profile.seal(counts)?;
        if let Some(mut survey) = TailSurvey::new(&profile) {
            survey.add(&profile, frame)?;
            survey.finish(&mut profile);
        }
        profile.held_out = true;
        Ok(profile)
    }
}

fn invalid_profile(reason: String) -> Error {
    Error::Artifact {
        what: "reference profile",
        reason,
    }
}

impl FeatureProfile {
    /// Freezes the bins of a feature from its sums over `rows` rows.
    pub(crate) fn of(spec: &FeatureSpec, sums: &FeatureSums, rows: u64) -> FeatureProfile {
        FeatureProfile {
            name: spec.name.clone(),
            shape: match sums {
                FeatureSums::Numeric(sums) => FeatureShape::Numeric(NumericShape::of(sums)),
                FeatureSums::Categorical(sums) => FeatureShape::Categorical(CategoricalShape::of(sums, rows)),
            },
        }
    }
}

/// Freezes the bins of every feature.
pub fn shape_features(features: &[FeatureSpec], sums: &PreprocessSums) -> Vec<FeatureProfile> {
    let shape = |(spec, feature_sums)| FeatureProfile::of(spec, feature_sums, sums.rows);
    features.iter().zip(&sums.features).map(shape).collect()
}
