//! Runs and their parts.

use std::collections::BTreeMap;
use std::fmt;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::id::Timestamp;
use crate::registry::Artifact;
use crate::tracking::MetricValue;

/// What is kept as a run.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize, Encode, Decode,
)]
#[cbor(index_only)]
pub enum RunKind {
    /// One execution of something: a training, an evaluation.
    #[default]
    #[n(0)]
    Run,
    /// A model that a run has logged and that is not in the registry by that. It runs while its files are uploaded, and is finished when
    /// it is ready.
    #[n(1)]
    Model,
}

/// How far a run is.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Encode, Decode,
)]
#[cbor(index_only)]
pub enum RunStatus {
    /// It goes on.
    #[n(0)]
    Running,
    /// It waits.
    #[n(1)]
    Scheduled,
    /// It has ended well.
    #[n(2)]
    Finished,
    /// It has ended with an error.
    #[n(3)]
    Failed,
    /// Somebody has ended it.
    #[n(4)]
    Killed,
}

impl RunStatus {
    /// Every one.
    pub const ALL: [Self; 5] = [
        Self::Running,
        Self::Scheduled,
        Self::Finished,
        Self::Failed,
        Self::Killed,
    ];

    /// Whether it does not go on.
    pub const fn is_final(self) -> bool {
        match self {
            Self::Running | Self::Scheduled => false,
            Self::Finished | Self::Failed | Self::Killed => true,
        }
    }

    /// Its name, as filters have it.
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
    /// Parameters.
    #[n(0)]
    pub params: u64,
    /// Tags.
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
    /// Files.
    #[n(5)]
    pub files: u64,
}

/// What is known of a run as a whole.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct Run {
    /// Unique id.
    #[n(0)]
    pub id: String,
    /// What it is.
    #[n(1)]
    pub kind: RunKind,
    /// The number of its experiment.
    #[n(2)]
    pub experiment: u64,
    /// A name for people; several runs may have the same.
    #[n(3)]
    pub name: String,
    /// Who it is for, as the client says.
    #[n(4)]
    pub user: String,
    /// How far it is.
    #[n(5)]
    pub status: RunStatus,
    /// When it began, by the client's clock.
    #[n(6)]
    pub started_at: Timestamp,
    /// When it ended, by the client's clock.
    #[n(7)]
    pub ended_at: Option<Timestamp>,
    /// When it was made, by the group's clock.
    #[n(8)]
    pub created_at: Timestamp,
    /// When something of it was changed last, by the group's clock.
    #[n(9)]
    pub updated_at: Timestamp,
    /// When it was deleted, if it is.
    #[n(10)]
    pub deleted_at: Option<Timestamp>,
    /// The run that has logged this model, if it is one.
    #[n(11)]
    pub source: Option<String>,
    /// What kind of model it is, if it is one: a word of the client.
    #[n(12)]
    pub model_type: String,
    /// How many parts it has.
    #[n(13)]
    pub counts: RunCounts,
    /// Where clients keep its files, if not in the cluster: a URI or a path, which no node opens.
    #[n(14)]
    #[serde(skip)]
    pub files_at: Option<String>,
}

/// A dataset, as clients name one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct DatasetRef {
    /// Its name.
    #[n(0)]
    pub name: String,
    /// What tells its versions apart.
    #[n(1)]
    pub digest: String,
}

/// The value of a metric at one moment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct Point {
    /// The name of the metric.
    #[n(0)]
    pub metric: String,
    /// Its value.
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

/// Where a point stands in the history of its metric: time, step and value. Two points with the same place are one.
pub type PointPlace = (Timestamp, i64, MetricValue);

impl Point {
    /// Where it stands in the history of its metric.
    pub const fn place(&self) -> PointPlace {
        (self.at, self.step, self.value)
    }

    /// What determines which of two points of a metric is the newer one.
    pub const fn age(&self) -> (i64, Timestamp, MetricValue) {
        (self.step, self.at, self.value)
    }
}

/// A dataset that a run has read.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, Encode, Decode)]
pub struct DatasetInput {
    /// Its name.
    #[n(0)]
    pub name: String,
    /// What tells its versions apart.
    #[n(1)]
    pub digest: String,
    /// What kind of source it has.
    #[n(2)]
    pub source_type: String,
    /// Where it is from.
    #[n(3)]
    pub source: String,
    /// Its columns, as the client describes them.
    #[n(4)]
    pub schema: String,
    /// Its statistics, as the client describes them.
    #[n(5)]
    pub profile: String,
    /// Notes by name; that with the name [`DatasetInput::CONTEXT`] says what the dataset was used for.
    #[n(6)]
    pub tags: BTreeMap<String, String>,
}

impl DatasetInput {
    /// The name of the tag that says what a dataset was used for.
    pub const CONTEXT: &str = "mlflow.data.context";
}

/// A file of a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct RunFile {
    /// Its content. The name is the last part of its path.
    #[n(0)]
    pub content: Artifact,
    /// When it was written, by the group's clock.
    #[n(1)]
    pub at: Timestamp,
}

/// A part of a run. Only the files and the points of its metrics are apart: see [`crate::Key::RunFile`] and [`crate::Key::RunPoint`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum RunPart {
    /// What is known of it as a whole.
    Head,
    /// A parameter, by its name.
    Param(String),
    /// A tag, by its name.
    Tag(String),
    /// The newest point of a metric, by its name.
    Metric(String),
    /// A dataset that it has read, by name and digest.
    Dataset(String, String),
    /// A model that it has read, by its id.
    ModelInput(String),
    /// A model that it has written, by its id.
    ModelOutput(String),
}
