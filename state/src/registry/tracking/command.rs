//! Commands for experiments and runs.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::id::Timestamp;
use crate::registry::Artifact;
use crate::registry::tracking::{DatasetInput, Experiment, Point, RunKind, RunStatus};

/// A change to an experiment (in the control group) or a run (in its data group).
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub enum TrackingCommand {
    /// Control: creates an experiment and returns its id.
    #[n(0)]
    CreateExperiment {
        #[n(0)]
        name: String,
        /// Tags by name.
        #[n(1)]
        tags: BTreeMap<String, String>,
        /// The artifact location of its runs, if outside the cluster.
        #[n(2)]
        #[serde(skip)]
        files_at: Option<String>,
    },
    /// Control: changes an experiment.
    #[n(1)]
    ChangeExperiment(#[n(0)] u64, #[n(1)] ExperimentChange),
    /// Data: creates a run, unless the id already exists.
    #[n(2)]
    CreateRun(#[n(0)] RunSpec),
    /// Data: changes a run.
    #[n(3)]
    ChangeRun(#[n(0)] String, #[n(1)] RunChange),
}

/// A change to an experiment.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub enum ExperimentChange {
    #[n(0)]
    Rename(#[n(0)] String),
    /// Sets or removes a tag.
    #[n(1)]
    SetTag(#[n(0)] String, #[n(1)] Option<String>),
    /// Deletes it. It can be restored for [`crate::registry::tracking::SOFT_DELETE_RETENTION_MICROS`].
    #[n(2)]
    Delete,
    #[n(3)]
    Restore,
}

/// A new run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub struct RunSpec {
    #[n(0)]
    pub id: String,
    /// Run or logged model.
    #[n(1)]
    pub kind: RunKind,
    /// The number of its experiment, which the caller has looked up.
    #[n(2)]
    pub experiment: u64,
    #[n(3)]
    pub name: String,
    /// The owning user.
    #[n(4)]
    pub user: String,
    /// When it began; `None` for now.
    #[n(5)]
    pub started_at: Option<Timestamp>,
    /// For a logged model, the run that logged it.
    #[n(6)]
    pub source: Option<String>,
    /// For a logged model, its type.
    #[n(7)]
    pub model_type: String,
    /// The initial parameters and tags.
    #[n(8)]
    pub logged: Batch,
    /// Its artifact location, if outside the cluster.
    #[n(9)]
    #[serde(skip)]
    pub files_at: Option<String>,
}

impl RunSpec {
    /// A run in the default experiment with no user, named after its id.
    pub fn new(id: String) -> Self {
        Self {
            name: id.clone(),
            id,
            kind: RunKind::Run,
            experiment: Experiment::DEFAULT,
            user: String::new(),
            started_at: None,
            source: None,
            model_type: String::new(),
            logged: Batch::default(),
            files_at: None,
        }
    }
}

/// Parameters, tags and points that are logged atomically.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, Encode, Decode)]
pub struct Batch {
    /// Parameter names and values. An existing parameter must have the same value.
    #[n(0)]
    pub params: Vec<(String, String)>,
    /// Tag names and values. For duplicate names, the last wins.
    #[n(1)]
    pub tags: Vec<(String, String)>,
    /// Metric points.
    #[n(2)]
    pub points: Vec<Point>,
}

/// A run's inputs and outputs.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, Encode, Decode)]
pub struct Links {
    #[n(0)]
    pub datasets: Vec<DatasetInput>,
    /// Input model ids.
    #[n(1)]
    pub read: Vec<String>,
    /// Output model ids, each with its step.
    #[n(2)]
    pub written: Vec<(String, i64)>,
}

/// An update to a run's metadata; `None` leaves a field unchanged.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, Encode, Decode)]
pub struct RunUpdate {
    #[n(0)]
    pub status: Option<RunStatus>,
    #[n(1)]
    pub ended_at: Option<Timestamp>,
    #[n(2)]
    pub name: Option<String>,
}

/// A change to a run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub enum RunChange {
    /// Adds parameters, tags and points.
    #[n(0)]
    Log(#[n(0)] Batch),
    /// Updates its metadata.
    #[n(1)]
    Update(#[n(0)] RunUpdate),
    #[n(2)]
    RemoveTag(#[n(0)] String),
    /// Adds datasets and models.
    #[n(3)]
    Link(#[n(0)] Links),
    /// Stores a file at a path, replacing any existing one.
    #[n(4)]
    PutFile(#[n(0)] String, #[n(1)] Artifact),
    /// Removes the file at a path, or a directory recursively.
    #[n(5)]
    RemoveFile(#[n(0)] String),
    /// Deletes it. It can be restored for [`crate::registry::tracking::SOFT_DELETE_RETENTION_MICROS`].
    #[n(6)]
    Delete,
    #[n(7)]
    Restore,
}
