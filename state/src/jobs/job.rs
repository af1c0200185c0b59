//! Training jobs, dataset builds, batch predictions and custom jobs. Progress is stored in the log: one entry per step, fenced by
//! the coordinator's epoch.
//!
//! Invariants: the epoch only grows; only the current epoch's coordinator advances a job; a finished job never advances.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::id::{NodeId, Timestamp};
use crate::jobs::build_filter::BuildFilter;
use crate::jobs::custom_job::Program;
use crate::jobs::dataset::{DatasetManifest, DatasetPart, DatasetSpec, PinnedInputs};
use crate::jobs::replay::Replay;
use crate::machine::version::{ClusterFeature as Feature, ClusterVersion, needs};
use crate::record::Record;
use crate::registry::Artifact;
use crate::registry::output_files::Part;

/// The as-of time for a row's features.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum RowTime {
    #[n(0)]
    Column(#[n(0)] String),
    #[n(1)]
    Fixed(#[n(0)] Timestamp),
}

/// A batch prediction over a file. One model version scores all rows, even if the deployment changes.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct BatchPrediction {
    /// The deployment whose model is used.
    #[n(0)]
    pub deployment: String,
    /// The version of the model.
    #[n(1)]
    pub version: u64,
    /// One Parquet file, split into consecutive parts.
    #[n(2)]
    pub file: Vec<Artifact>,
    /// Rows in the file.
    #[n(3)]
    pub rows: u64,
    /// Rows per chunk, a node's unit of work; the last chunk may have fewer.
    #[n(4)]
    pub partition_rows: u64,
    /// Whether the rows hold the inputs of the model.
    #[n(5)]
    pub raw: bool,
    /// The as-of time for features; `None` uses the row's `event_time`, falling back to the submission time.
    #[n(6)]
    pub as_of: Option<RowTime>,
    /// The deployment's default service at submission.
    #[n(7)]
    pub service: Option<crate::serving::deployment::DefaultService>,
    /// The deployment at submission, with a version number for each model, if it has several models or outputs.
    #[n(8)]
    pub pinned_deployment: Option<Box<crate::serving::deployment::Deployment>>,
    /// The features that its files hold, or that its outputs derive from. Their PII restrictions apply to the files.
    #[cbor(n(9), skip_if = "Vec::is_empty")]
    pub sources: Vec<String>,
    /// Where a pipeline took the rows from.
    #[n(10)]
    pub input: Option<crate::jobs::pipeline::PredictInput>,
    /// Makes this a replay of the deployment's prediction log. It has no `file`, and `rows` is an estimate.
    #[n(11)]
    pub replay: Option<Box<Replay>>,
}

impl BatchPrediction {
    /// The oldest cluster version that can store it.
    #[rustfmt::skip]
    pub(crate) fn required_version(&self) -> ClusterVersion {
        let Self {
            deployment: _, version: _, file: _, rows: _, partition_rows: _, raw: _, as_of: _, service, pinned_deployment, sources: _, input,
            replay,
        } = self;
        needs([
            (Feature::BatchPrediction, true),
            (Feature::Revisions, service.is_some() || pinned_deployment.is_some()),
            (Feature::RulesService, pinned_deployment.iter().any(|it| it.rules_service.is_some())),
            (Feature::ScheduledPredictions, input.is_some()),
            (Feature::Replays, replay.is_some()),
        ])
    }

    pub const fn chunk_count(&self) -> u64 {
        match self.partition_rows {
            0 => 0,
            rows => self.rows.div_ceil(rows),
        }
    }
}

/// A training set build. Its inputs are fixed at submission, so any node can compute any part at any later time.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct DatasetBuild {
    /// The training set's specification.
    #[n(0)]
    pub spec: DatasetSpec,
    /// The log indexes, definitions and PII masks at submission.
    #[n(1)]
    pub pinned: PinnedInputs,
    /// The control group's log index at submission. A node with an older catalog may lack the pinned definitions.
    #[n(2)]
    pub catalog_index: u64,
    /// The number of examples.
    #[n(3)]
    pub rows: u64,
    /// The parts in row order. They may hold entity keys, so they are dropped when the job ends.
    #[n(4)]
    pub parts: Vec<DatasetPart>,
    /// Warnings about the examples.
    #[n(5)]
    pub warnings: Vec<String>,
    /// What erasures require of its result, in their order. They are dropped when the job ends. Since cluster version 5.
    #[cbor(n(6), skip_if = "Vec::is_empty")]
    pub filters: Vec<BuildFilter>,
}

impl DatasetBuild {
    /// The approximate number of finished rows after this many parts.
    pub fn rows_after(&self, parts: u64) -> u64 {
        let share = self
            .rows
            .saturating_mul(parts)
            .checked_div(self.parts.len() as u64);
        share.unwrap_or(0).min(self.rows)
    }
}

/// Registers the result of a build as a new version, at most once. The job must be in the same group as its dataset.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct RegisterBuild {
    /// The job.
    #[n(0)]
    pub id: String,
    /// The epoch of the coordinator.
    #[n(1)]
    pub epoch: u64,
    /// The new version.
    #[n(2)]
    pub manifest: DatasetManifest,
    /// Replaces the checkpoint, so that it no longer lists the chunks that the version now owns.
    #[cbor(n(3), with = "minicbor::bytes")]
    pub checkpoint: Vec<u8>,
    /// The result of the build's filters, if it has any. Since cluster version 5.
    #[n(4)]
    #[serde(skip)]
    pub filtered: Option<Filtered>,
}

/// The result of a build's filters.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Filtered {
    /// The number of filters that were applied.
    #[n(0)]
    pub filters: u64,
    /// Whether they matched. The version is then registered as erased.
    #[n(1)]
    pub is_erased: bool,
    /// The next version, which has the remaining examples and is the build's result.
    #[n(2)]
    pub successor: Option<DatasetManifest>,
}

/// Ends a batch prediction whose result can also be read as several files.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub struct FinishPrediction {
    /// The job.
    #[n(0)]
    pub id: String,
    /// The epoch of the coordinator.
    #[n(1)]
    pub epoch: u64,
    /// Row counts by name.
    #[n(2)]
    pub metrics: BTreeMap<String, f64>,
    /// The result as one Parquet file.
    #[n(3)]
    pub output: Artifact,
    /// The files within it.
    #[n(4)]
    #[serde(skip)]
    pub parts: Vec<Part>,
}

/// The search strategy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum SearchMethod {
    /// Every trial uses all rows.
    #[n(0)]
    Random,
    /// Successive halving: trials start with few rows, and the best get more.
    #[n(1)]
    Halving,
}

/// A hyperparameter search.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct SearchSpec {
    /// The search strategy.
    #[n(0)]
    pub method: SearchMethod,
    #[n(1)]
    pub trials: u32,
    /// The number of cross-validation folds.
    #[n(2)]
    pub folds: u32,
    /// The metric to optimize; `None` for the algorithm's loss.
    #[n(3)]
    pub metric: Option<String>,
    /// The range of each hyperparameter, as `0.01..0.3` or `15,31,63`; empty for the defaults.
    #[n(4)]
    pub ranges: BTreeMap<String, String>,
    /// The column to group folds by; `None` for a time-series split.
    #[n(5)]
    pub group_column: Option<String>,
}

/// A job's inputs, parameters and outputs.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub struct JobSpec {
    /// The dataset's name.
    #[n(0)]
    pub dataset: String,
    #[n(1)]
    pub dataset_version: u64,
    /// The algorithm, for instance `logistic_regression`.
    #[n(2)]
    pub algorithm: String,
    /// Hyperparameters by name.
    #[n(3)]
    pub parameters: BTreeMap<String, f64>,
    /// The random seed.
    #[n(4)]
    pub seed: u64,
    /// Features to exclude.
    #[n(5)]
    pub exclude: Vec<String>,
    /// The model to register the result under.
    #[n(6)]
    pub model: String,
    /// The alias to set on the new version, if any.
    #[n(7)]
    pub alias: Option<String>,
    /// Makes this a batch prediction job. Of the fields above, it uses only the model, and the dataset if that is its input.
    #[n(8)]
    #[serde(skip)]
    pub batch: Option<BatchPrediction>,
    /// String-valued hyperparameters, such as `objective`, by name.
    #[n(9)]
    #[cbor(skip_if = "BTreeMap::is_empty")]
    #[serde(skip)]
    pub text_parameters: BTreeMap<String, String>,
    /// An optional hyperparameter search before training.
    #[n(10)]
    #[serde(skip)]
    pub search: Option<SearchSpec>,
    /// Makes this a custom job, which uses none of the fields above.
    #[n(11)]
    #[serde(skip)]
    pub run: Option<Box<Program>>,
    /// Makes this a build of `dataset`. Of the other fields, it uses only `dataset_version`, which is 0 until the result is registered.
    #[n(12)]
    #[serde(skip)]
    pub build: Option<Box<DatasetBuild>>,
}

impl JobSpec {
    /// The oldest cluster version that can store it.
    #[rustfmt::skip]
    pub(crate) fn required_version(&self) -> ClusterVersion {
        let Self {
            dataset: _, dataset_version: _, algorithm: _, parameters: _, seed: _, exclude: _, model: _, alias: _, batch, text_parameters, search,
            run, build,
        } = self;
        let version = needs([
            (Feature::CustomJobs, run.is_some()),
            (Feature::ExtendedTraining, search.is_some() || !text_parameters.is_empty()),
            (Feature::DatasetBuilds, build.is_some()),
            (Feature::ExampleFilters, build.iter().any(|it| it.spec.filter.is_some())),
            (Feature::ComputedFeatures, build.iter().any(|it| it.spec.has_calendar())),
            (Feature::Projects, run.iter().any(|it| it.project.is_some())),
        ]);
        batch.iter().map(BatchPrediction::required_version).fold(version, Ord::max)
    }

    /// The job that runs a build.
    pub fn for_build(build: DatasetBuild) -> Self {
        Self {
            dataset: build.spec.name.clone(),
            dataset_version: 0,
            algorithm: String::new(),
            parameters: BTreeMap::new(),
            seed: 0,
            exclude: Vec::new(),
            model: String::new(),
            alias: None,
            batch: None,
            text_parameters: BTreeMap::new(),
            search: None,
            run: None,
            build: Some(Box::new(build)),
        }
    }

    /// Whether the job consists of parts that are computed independently and listed in its checkpoint.
    pub const fn has_parts(&self) -> bool {
        self.batch.is_some() || self.build.is_some()
    }

    /// The replay, if the job is one.
    pub fn replay(&self) -> Option<&Replay> {
        self.batch.as_ref()?.replay.as_deref()
    }

    /// Whether this is a built-in training job.
    pub const fn is_training(&self) -> bool {
        !self.has_parts() && self.run.is_none()
    }
}

/// How an unfinished job is run. The index of open jobs stores it, so that runners need not read the jobs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JobKind {
    Training,
    /// A batch prediction or a dataset build of this many rows.
    Partitioned(u64),
    /// A custom job that was submitted at this time.
    Custom(Timestamp),
}

impl JobKind {
    /// The kind of a job that is submitted `now`.
    pub fn of(spec: &JobSpec, now: Timestamp) -> Self {
        match (&spec.run, &spec.batch, &spec.build) {
            (Some(_), ..) => Self::Custom(now),
            (None, Some(batch), _) => Self::Partitioned(batch.rows),
            (None, None, Some(build)) => Self::Partitioned(build.rows),
            (None, None, None) => Self::Training,
        }
    }

    /// Its entry in the index.
    pub const fn to_record(self) -> Record {
        match self {
            Self::Training => Record::Marker,
            Self::Partitioned(rows) => Record::Number(rows),
            Self::Custom(submitted_at) => Record::Time(submitted_at),
        }
    }

    pub const fn from_record(record: &Record) -> Option<Self> {
        match *record {
            Record::Marker => Some(Self::Training),
            Record::Number(rows) => Some(Self::Partitioned(rows)),
            Record::Time(submitted_at) => Some(Self::Custom(submitted_at)),
            _ => None,
        }
    }
}

/// A job's lifecycle state.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub enum JobState {
    /// Waiting for a coordinator.
    #[n(0)]
    Pending,
    /// A coordinator is running it.
    #[n(1)]
    Running,
    /// Finished, with the model version that it produced or used, or the dataset version that it built.
    #[n(2)]
    Succeeded {
        /// The version's number; 0 for a custom job.
        #[n(0)]
        version: u64,
    },
    /// Ended without a result.
    #[n(3)]
    Failed {
        /// What went wrong.
        #[n(0)]
        reason: String,
    },
    /// Cancelled by a user.
    #[n(4)]
    Cancelled,
}

impl JobState {
    /// Whether the job has ended.
    pub const fn is_final(&self) -> bool {
        match self {
            Self::Pending | Self::Running => false,
            Self::Succeeded { .. } | Self::Failed { .. } | Self::Cancelled => true,
        }
    }
}

/// A stored job.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub struct Job {
    #[n(0)]
    pub id: String,
    #[n(1)]
    pub spec: JobSpec,
    /// Its lifecycle state.
    #[n(2)]
    pub state: JobState,
    /// Increments with each new coordinator; messages from older epochs are rejected.
    #[n(3)]
    pub epoch: u64,
    /// The node of the current coordinator.
    #[n(4)]
    pub coordinator: Option<NodeId>,
    /// Steps committed so far.
    #[n(5)]
    pub step: u64,
    /// The state after `step` steps, opaque here.
    #[cbor(n(6), with = "minicbor::bytes")]
    pub checkpoint: Vec<u8>,
    /// The loss of each training step, in order.
    #[n(7)]
    pub losses: Vec<f64>,
    /// Metrics of the result, by name.
    #[n(8)]
    pub metrics: BTreeMap<String, f64>,
    #[n(9)]
    pub submitted_at: Timestamp,
    /// When it last changed.
    #[n(10)]
    pub updated_at: Timestamp,
    #[n(11)]
    pub submitted_by: String,
    /// The result of a batch prediction: one Parquet file split into consecutive parts.
    #[n(12)]
    #[cbor(skip_if = "Vec::is_empty")]
    #[serde(skip)]
    pub output: Vec<Artifact>,
    /// When the files of a batch prediction were erased, because they held an entity that was erased.
    #[n(13)]
    #[serde(skip)]
    pub erased_at: Option<Timestamp>,
    /// Its owner, since cluster version 4.
    #[n(14)]
    #[serde(skip)]
    pub owner: Option<crate::access::WorkOwner>,
    /// The part files within its output, and where they were exported.
    #[n(20)]
    #[cbor(skip_if = "crate::registry::output_files::OutputFiles::is_empty")]
    #[serde(skip)]
    pub files: crate::registry::output_files::OutputFiles,
}

impl Job {
    /// The number of rows that a batch prediction has scored, or of logged decisions that a replay has read.
    pub fn result_rows(&self) -> u64 {
        match &self.spec.batch {
            Some(batch) if batch.replay.is_none() => batch.rows,
            Some(_) | None => self.count("rows"),
        }
    }

    /// A metric that is a count; 0 if the job lacks it.
    #[allow(
        clippy::cast_sign_loss,
        clippy::cast_possible_truncation,
        reason = "counts are integers below 2^53"
    )]
    pub fn count(&self, metric: &str) -> u64 {
        self.metrics.get(metric).map_or(0, |count| *count as u64)
    }
}
