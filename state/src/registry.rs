//! The model registry: models, immutable versions, aliases moved by compare-and-set, and alias history.
//!
//! For example, a training job registers version 7 of `fraud`, and a user moves the alias `live` from 6 to 7. The move fails if another
//! one came first. Versions reference their files as artifacts, and [`tracking`] holds the experiments and runs that produced them.

pub mod component;
pub mod embedding;
mod inputs;
pub mod notes;
pub mod output_files;
pub mod tracking;
pub mod typed;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use self::typed::{OutputField, ScoreMeaning, TypedSignature};
use crate::catalog::rule_features::RuleFeatures;
use crate::id::{Digest, Timestamp};
use crate::machine::version::{ClusterFeature as Feature, ClusterVersion, needs};
use crate::value::{DataType, FeatureKind};

/// A registered model.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct Model {
    #[n(0)]
    pub name: String,
    #[n(1)]
    pub description: String,
    /// The next version number. Numbers start at 1 and are never reused.
    #[n(2)]
    pub next_version: u64,
    /// When it was registered.
    #[n(3)]
    pub created_at: Timestamp,
    /// The aliases that need two people to move.
    #[n(4)]
    #[cbor(skip_if = "BTreeMap::is_empty")]
    #[serde(skip)]
    pub protected: BTreeMap<String, Protection>,
    /// The newest version after a deletion, or 0 if none remains. Reset by the next registration.
    #[n(5)]
    #[serde(skip)]
    pub newest_remaining: Option<u64>,
}

impl Model {
    /// The newest existing version; 0 if there is none.
    pub fn newest_version(&self) -> u64 {
        self.newest_remaining
            .unwrap_or(self.next_version.saturating_sub(1))
    }
}

/// The state of a protected alias.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct Protection {
    /// The pending approval, which a different user must act on.
    #[n(0)]
    pub approval: Option<Approval>,
}

/// An approval for one alias move.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Approval {
    /// The approved version; `None` approves removing the alias.
    #[n(0)]
    pub version: Option<u64>,
    /// The approver.
    #[n(1)]
    pub by: String,
    /// The creators of the approver's token; see [`crate::governance::audit::Origin::creators`]. Empty in the default project.
    #[cbor(n(2), skip_if = "Vec::is_empty")]
    pub creators: Vec<String>,
}

/// A change to an alias's protection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct ProtectionCommand {
    /// The model's name.
    #[n(0)]
    pub model: String,
    /// The alias, which need not exist.
    #[n(1)]
    pub alias: String,
    /// The operation.
    #[n(2)]
    pub step: ProtectionStep,
}

/// An operation on an alias's protection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub enum ProtectionStep {
    /// Requires approval for future moves.
    #[n(0)]
    Protect,
    /// Stops requiring approval.
    #[n(1)]
    Unprotect,
    /// Approves moving it to this version, or removing it.
    #[n(2)]
    Approve(#[n(0)] Option<u64>),
}

/// A file that belongs to a version, stored as content-addressed chunks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct Artifact {
    /// File name, for instance `model.json`.
    #[n(0)]
    pub name: String,
    /// Size in bytes.
    #[n(1)]
    pub bytes: u64,
    /// SHA-256 of the whole file.
    #[n(2)]
    pub digest: Digest,
    /// SHA-256 of each chunk, in order.
    #[n(3)]
    pub chunks: Vec<Digest>,
}

/// One input of a model.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct SignatureField {
    /// The feature's name in the feature service.
    #[n(0)]
    pub name: String,
    /// How the model reads it.
    #[n(1)]
    pub kind: FeatureKind,
}

/// What a model version records about its training set, which a copy of the version cannot look up.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct TrainingLineage {
    /// The features that were masked in it. The version always receives null for them.
    #[n(0)]
    pub masked: Vec<String>,
    /// The views whose columns have supplied the request features of the same names.
    #[n(1)]
    pub spines: BTreeSet<String>,
    /// The views and columns that have supplied labels.
    #[n(2)]
    pub labels: BTreeSet<(String, String)>,
    /// The other services under which its examples were logged.
    #[n(3)]
    pub services: BTreeSet<String>,
    /// Whether it predates service revisions.
    #[n(4)]
    pub is_legacy: bool,
}

/// Where a version came from.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, Encode, Decode)]
pub struct Lineage {
    /// The job that trained it, if one did.
    #[n(0)]
    pub job: Option<String>,
    /// The dataset it was trained on, with its version.
    #[n(1)]
    pub dataset: Option<(String, u64)>,
    /// The schema version of each view its features came from.
    #[n(2)]
    pub view_versions: BTreeMap<String, u32>,
    /// What it records about that dataset; `None` before cluster version 3.
    #[n(3)]
    #[serde(skip)]
    pub training: Option<Box<TrainingLineage>>,
    /// For an imported model: the exclusive end of its training data in event time, if it was declared. Since cluster version 5.
    #[n(4)]
    #[serde(skip)]
    pub trained_until: Option<Timestamp>,
}

/// The content of a new version.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, Encode, Decode)]
pub struct VersionSpec {
    /// The files; the first one is the model itself.
    #[n(0)]
    pub artifacts: Vec<Artifact>,
    /// The algorithm, for instance `logistic_regression`.
    #[n(1)]
    pub algorithm: String,
    /// The inputs in order.
    #[n(2)]
    pub signature: Vec<SignatureField>,
    /// The feature service that yields the inputs, if any.
    #[n(3)]
    pub service: Option<String>,
    /// Where it came from.
    #[n(4)]
    pub lineage: Lineage,
    /// Metrics measured at training, by name.
    #[n(5)]
    pub metrics: BTreeMap<String, f64>,
    /// Digest of the sealed reference profile among `artifacts`, if there is one.
    #[n(6)]
    pub profile: Option<Digest>,
    /// A classifier's class names, in index order; empty for other models and for unnamed classes.
    #[n(7)]
    #[cbor(skip_if = "Vec::is_empty")]
    #[serde(skip)]
    pub classes: Vec<String>,
    /// The service revision that computes the inputs; see [`Self::pinned_service`].
    #[n(8)]
    #[serde(skip)]
    pub service_revision: Option<u64>,
    /// See [`crate::catalog::revision::ServiceRevision::inputs_digest`].
    #[n(9)]
    #[serde(skip)]
    pub inputs_digest: Option<Digest>,
    /// How an imported model was compared with its original, if it was.
    #[n(10)]
    #[serde(skip)]
    pub verification: Option<Box<Verification>>,
    /// What was recorded about an imported model's original; `None` before cluster version 4.
    #[n(11)]
    #[serde(skip)]
    pub typed: Option<Box<TypedSignature>>,
    /// The features that a deployment reads with the inputs. It is set only in the deployment's copy, and is never stored.
    #[cbor(skip)]
    #[serde(skip)]
    pub rules: Option<Box<RuleFeatures>>,
}

impl VersionSpec {
    /// The oldest cluster version that can store it.
    #[rustfmt::skip]
    pub(crate) fn required_version(&self) -> ClusterVersion {
        let Self {
            artifacts: _, algorithm: _, signature: _, service: _, lineage, metrics: _, profile: _, classes, service_revision, inputs_digest,
            verification, typed, rules: _,
        } = self;
        needs([
            (Feature::ExtendedTraining, !classes.is_empty()),
            (Feature::Lineage, lineage.training.is_some()),
            (Feature::RetrainingLoop, lineage.trained_until.is_some()),
            (Feature::ModelImports, verification.is_some()),
            (Feature::Revisions, service_revision.is_some() || inputs_digest.is_some()),
            (Feature::TypedModels, typed.is_some()),
            (Feature::DeclaredScores, typed.as_ref().is_some_and(|it| it.is_score_declared.is_some())),
        ])
    }

    /// The type in which a request gives one of the inputs.
    pub fn input_type(&self, field: &SignatureField) -> DataType {
        let recorded = self.typed.as_ref().and_then(|it| it.inputs.get(&field.name));
        recorded.copied().unwrap_or(match field.kind {
            FeatureKind::Numeric => DataType::Float64,
            FeatureKind::Categorical => DataType::String,
        })
    }

    /// The outputs that keep their type.
    pub fn columns(&self) -> &[OutputField] {
        self.typed.as_ref().map_or(&[], |it| &it.columns)
    }

    /// The names of the inference parameters.
    pub fn parameters(&self) -> &[String] {
        self.typed.as_ref().map_or(&[], |it| &it.parameters)
    }

    /// Whether the model's predictions are numbers.
    pub fn has_score(&self) -> bool {
        let typed = self.typed.as_ref();
        typed.is_none_or(|it| it.score.meaning != ScoreMeaning::Absent)
    }

    /// The files with input values from uploaded examples: the verification rows, and the drift reference of an import.
    pub fn example_files(&self) -> Vec<Digest> {
        let mut files: Vec<Digest> = self.verification.iter().map(|it| it.file).collect();
        if self.lineage.dataset.is_none() {
            files.extend(self.profile);
        }
        files
    }
}

/// The result of comparing an imported model with the outputs of its original.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct Verification {
    /// Digest of the inputs and expected outputs among the version's artifacts.
    #[n(0)]
    pub file: Digest,
    /// The number of compared rows.
    #[n(1)]
    pub rows: u64,
    /// The allowed difference, as a fraction of the expected value.
    #[n(2)]
    pub relative_tolerance: f64,
    /// The difference that is allowed in addition.
    #[n(3)]
    pub absolute_tolerance: f64,
    /// The largest absolute difference at registration.
    #[n(4)]
    pub largest_difference: f64,
}

/// An immutable version of a model.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub struct ModelVersion {
    /// The model's name.
    #[n(0)]
    pub model: String,
    /// The version's number, from 1.
    #[n(1)]
    pub number: u64,
    #[n(2)]
    pub spec: VersionSpec,
    /// When it was registered.
    #[n(3)]
    pub created_at: Timestamp,
    /// Who registered it.
    #[n(4)]
    pub created_by: String,
}

/// Identifies a model version. The number alone is ambiguous, since every model has a version 1.
#[derive(
    Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize, Encode, Decode,
)]
pub struct VersionId {
    /// The model's name.
    #[n(0)]
    pub model: String,
    #[n(1)]
    pub number: u64,
}

impl fmt::Display for VersionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.model, self.number)
    }
}

/// A movable name for a version, and one entry of its history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct AliasMove {
    /// The new target version; `None` if the alias was removed.
    #[n(0)]
    pub version: Option<u64>,
    /// The version it pointed to before.
    #[n(1)]
    pub previous: Option<u64>,
    /// When it was moved, by the cluster's clock.
    #[n(2)]
    pub at: Timestamp,
    #[n(3)]
    pub by: String,
    #[n(4)]
    pub reason: String,
}
