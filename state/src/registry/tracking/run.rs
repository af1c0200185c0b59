//! Runs and their parts.

use std::collections::BTreeMap;
use std::fmt;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::id::Timestamp;
use crate::registry::Artifact;
use crate::registry::tracking::MetricValue;

/// The kinds of objects stored as runs.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize, Encode, Decode,
)]
#[cbor(index_only)]
pub enum RunKind {
    /// One execution, such as a training or evaluation.
    #[default]
    #[n(0)]
    Run,
    /// A model logged by a run, which does not register it. It is running while its files upload, and finished once it is ready.
    #[n(1)]
    Model,
}

/// A run's status.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Encode, Decode,
)]
#[cbor(index_only)]
pub enum RunStatus {
    /// In progress.
    #[n(0)]
    Running,
    /// Waiting to start.
    #[n(1)]
    Scheduled,
    /// Completed successfully.
    #[n(2)]
    Finished,
    /// Ended with an error.
    #[n(3)]
    Failed,
    /// Stopped by a user.
    #[n(4)]
    Killed,
}

impl RunStatus {
    /// All statuses.
    pub const ALL: [Self; 5] = [
        Self::Running,
        Self::Scheduled,
        Self::Finished,
        Self::Failed,
        Self::Killed,
    ];

    /// Whether the run has ended.
    pub const fn is_final(self) -> bool {
        match self {
            Self::Running | Self::Scheduled => false,
            Self::Finished | Self::Failed | Self::Killed => true,
        }
    }

    /// Its name in filters.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Running => "RUNNING",
            Self::Scheduled => "SCHEDULED",
            Self::Finished => "FINISHED",
            Self::Failed => "FAILED",
            Self::Killed => "KILLED",
        }
    }
}

impl fmt::Display for RunStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// How many parts a run has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, Encode, Decode)]
pub struct RunCounts {
    #[n(0)]
    pub params: u64,
    #[n(1)]
    pub tags: u64,
    /// Metrics, by name.
    #[n(2)]
    pub metrics: u64,
    /// Points of all metrics.
    #[n(3)]
    pub points: u64,
    /// Datasets, and models that it has read or written.
    #[n(4)]
    pub links: u64,
    #[n(5)]
    pub files: u64,
}

/// A run's metadata.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct Run {
    #[n(0)]
    pub id: String,
    /// Run or logged model.
    #[n(1)]
    pub kind: RunKind,
    /// The number of its experiment.
    #[n(2)]
    pub experiment: u64,
    /// Human-readable name; not necessarily unique.
    #[n(3)]
    pub name: String,
    /// The owning user, as reported by the client.
    #[n(4)]
    pub user: String,
    #[n(5)]
    pub status: RunStatus,
    /// When it began, by the client's clock.
    #[n(6)]
    pub started_at: Timestamp,
    /// When it ended, by the client's clock.
    #[n(7)]
    pub ended_at: Option<Timestamp>,
    /// When it was created, by the group's clock.
    #[n(8)]
    pub created_at: Timestamp,
    /// When any part of it last changed, by the group's clock.
    #[n(9)]
    pub updated_at: Timestamp,
    /// When it was deleted, if it is.
    #[n(10)]
    pub deleted_at: Option<Timestamp>,
    /// For a logged model, the run that logged it.
    #[n(11)]
    pub source: Option<String>,
    /// For a logged model, its client-defined type.
    #[n(12)]
    pub model_type: String,
    /// How many parts it has.
    #[n(13)]
    pub counts: RunCounts,
    /// Its artifact location, if outside the cluster: a URI or path that nodes never open.
    #[n(14)]
    #[serde(skip)]
    pub files_at: Option<String>,
}

/// A client's reference to a dataset.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct DatasetRef {
    #[n(0)]
    pub name: String,
    /// Identifies its version.
    #[n(1)]
    pub digest: String,
}

/// The value of a metric at one point in time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct Point {
    /// The name of the metric.
    #[n(0)]
    pub metric: String,
    #[n(1)]
    pub value: MetricValue,
    /// When it was measured, by the client's clock.
    #[n(2)]
    pub at: Timestamp,
    /// The step of the run.
    #[n(3)]
    pub step: i64,
    /// The model that was measured; for a point of a model, the run that has measured it.
    #[n(4)]
    pub other: Option<String>,
    /// The dataset that it was measured on.
    #[n(5)]
    pub dataset: Option<DatasetRef>,
}

/// A point's position in its metric's history: time, step and value. Points with the same key are duplicates.
pub type PointKey = (Timestamp, i64, MetricValue);

impl Point {
    /// Its position in its metric's history.
    pub const fn key(&self) -> PointKey {
        (self.at, self.step, self.value)
    }

    /// The ordering that determines a metric's latest point.
    pub const fn recency(&self) -> (i64, Timestamp, MetricValue) {
        (self.step, self.at, self.value)
    }
}

/// A run's input dataset.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, Encode, Decode)]
pub struct DatasetInput {
    #[n(0)]
    pub name: String,
    /// Identifies its version.
    #[n(1)]
    pub digest: String,
    #[n(2)]
    pub source_type: String,
    #[n(3)]
    pub source: String,
    /// Its columns, as the client describes them.
    #[n(4)]
    pub schema: String,
    /// Its statistics, as the client describes them.
    #[n(5)]
    pub profile: String,
    /// Tags by name; [`DatasetInput::CONTEXT`] records what the dataset was used for.
    #[n(6)]
    pub tags: BTreeMap<String, String>,
}

impl DatasetInput {
    /// The name of the tag that says what a dataset was used for.
    pub const CONTEXT: &str = "mlflow.data.context";
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct RunFile {
    /// Its content. The name is the last part of its path.
    #[n(0)]
    pub content: Artifact,
    /// When it was written, by the group's clock.
    #[n(1)]
    pub at: Timestamp,
}

/// A part of a run. Files and metric points are stored separately: see [`crate::Key::RunFile`] and [`crate::Key::RunPoint`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum RunPart {
    /// Its metadata.
    Head,
    /// A parameter, by its name.
    Param(String),
    /// A tag, by its name.
    Tag(String),
    /// The newest point of a metric, by its name.
    Metric(String),
    /// An input dataset, by name and digest.
    Dataset(String, String),
    /// An input model, by id.
    ModelInput(String),
    /// An output model, by id.
    ModelOutput(String),
}
