//! Jobs: trainings, batch predictions and programs. A job's progress is in the log: one entry per step, fenced by the epoch of its
//! coordinator.
//!
//! Invariants: the epoch only grows; only the coordinator of the current epoch moves a job; a finished job never moves.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::id::{NodeId, Timestamp};
use crate::program::Program;
use crate::registry::Artifact;

/// As of when the features of a row are read.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum RowTime {
    /// The time in this column of the row.
    #[n(0)]
    Column(#[n(0)] String),
    /// This moment, for every row.
    #[n(1)]
    Moment(#[n(0)] Timestamp),
}

/// The rows of a file for which a model predicts. One version answers for all of them, whatever happens to the deployment.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct BatchPrediction {
    /// The deployment whose model predicts.
    #[n(0)]
    pub deployment: String,
    /// The version of the model.
    #[n(1)]
    pub version: u64,
    /// One Parquet file in parts: their bytes follow each other.
    #[n(2)]
    pub file: Vec<Artifact>,
    /// Rows in the file.
    #[n(3)]
    pub rows: u64,
    /// Rows of each piece that one node does at a time; the last piece may have fewer.
    #[n(4)]
    pub piece_rows: u64,
    /// Whether the rows hold the inputs of the model.
    #[n(5)]
    pub raw: bool,
    /// As of when features are read; `None` for the row's `event_time`, or else for the time at which the job was submitted.
    #[n(6)]
    pub as_of: Option<RowTime>,
}

impl BatchPrediction {
    /// The number of pieces.
    pub const fn pieces(&self) -> u64 {
        match self.piece_rows {
            0 => 0,
            rows => self.rows.div_ceil(rows),
        }
    }
}

/// How settings are tried.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum SearchMethod {
    /// Each with all rows.
    #[n(0)]
    Random,
    /// All with few rows, and the best of them with more.
    #[n(1)]
    Halving,
}

/// A search for good hyper-parameters.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct SearchSpec {
    /// How settings are tried.
    #[n(0)]
    pub method: SearchMethod,
    /// The number of settings.
    #[n(1)]
    pub trials: u32,
    /// Parts of the rows that judge in turn.
    #[n(2)]
    pub folds: u32,
    /// The metric that decides; `None` for the loss of the algorithm.
    #[n(3)]
    pub metric: Option<String>,
    /// The values of each hyper-parameter, as `0.01..0.3` or `15,31,63`; empty for the usual ones.
    #[n(4)]
    pub ranges: BTreeMap<String, String>,
    /// The column whose values stay together; `None` if later rows judge earlier ones.
    #[n(5)]
    pub group_column: Option<String>,
}

/// What to train, on what, and what to do with the result; or what to predict.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub struct JobSpec {
    /// The dataset's name.
    #[n(0)]
    pub dataset: String,
    /// The dataset's version.
    #[n(1)]
    pub dataset_version: u64,
    /// The algorithm, for instance `logistic_regression`.
    #[n(2)]
    pub algorithm: String,
    /// Hyper-parameters by name.
    #[n(3)]
    pub parameters: BTreeMap<String, f64>,
    /// Seeds everything random.
    #[n(4)]
    pub seed: u64,
    /// Features to leave out.
    #[n(5)]
    pub exclude: Vec<String>,
    /// The model that the result becomes a version of.
    #[n(6)]
    pub model: String,
    /// The alias to set on the new version, if any.
    #[n(7)]
    pub alias: Option<String>,
    /// The rows to predict for. Such a job trains nothing: of the fields above only the model counts, and the dataset if the rows
    /// are from one.
    #[n(8)]
    #[serde(skip)]
    pub batch: Option<BatchPrediction>,
    /// Hyper-parameters that are words, such as `objective`, by name.
    #[n(9)]
    #[cbor(skip_if = "BTreeMap::is_empty")]
    #[serde(skip)]
    pub text_parameters: BTreeMap<String, String>,
    /// How good hyper-parameters are looked for before the training, if at all.
    #[n(10)]
    #[serde(skip)]
    pub search: Option<SearchSpec>,
    /// The program to run. Such a job has none of the fields above.
    #[n(11)]
    #[serde(skip)]
    pub run: Option<Box<Program>>,
}

impl JobSpec {
    /// Whether Covey itself trains a model for it.
    pub const fn is_training(&self) -> bool {
        self.batch.is_none() && self.run.is_none()
    }
}

/// How far a job has come.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub enum JobState {
    /// Waiting for a coordinator.
    #[n(0)]
    Pending,
    /// A coordinator is at work.
    #[n(1)]
    Running,
    /// Done: the model version that it made, or that has predicted.
    #[n(2)]
    Succeeded {
        /// The version's number; 0 for a program.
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
    /// Stopped by a person.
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

/// A job as the cluster holds it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub struct Job {
    /// Unique id.
    #[n(0)]
    pub id: String,
    /// What to do.
    #[n(1)]
    pub spec: JobSpec,
    /// How far it has come.
    #[n(2)]
    pub state: JobState,
    /// Counts the coordinators it has had; messages of an older one are refused.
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
    /// The loss of each step of a training, in order.
    #[n(7)]
    pub losses: Vec<f64>,
    /// Metrics of the result, by name.
    #[n(8)]
    pub metrics: BTreeMap<String, f64>,
    /// When it was submitted.
    #[n(9)]
    pub submitted_at: Timestamp,
    /// When it last changed.
    #[n(10)]
    pub updated_at: Timestamp,
    /// Who submitted it.
    #[n(11)]
    pub submitted_by: String,
    /// The result of a batch prediction: one Parquet file in parts, whose bytes follow each other.
    #[n(12)]
    #[cbor(skip_if = "Vec::is_empty")]
    #[serde(skip)]
    pub output: Vec<Artifact>,
    /// When the files of a batch prediction were erased, because they held an entity that was erased.
    #[n(13)]
    #[serde(skip)]
    pub erased_at: Option<Timestamp>,
}
