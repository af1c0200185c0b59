//! What changes experiments and runs.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::id::Timestamp;
use crate::registry::Artifact;
use crate::tracking::{DatasetInput, Experiment, Point, RunKind, RunStatus};

/// A change of experiments, in the control group, or of runs, in the data group of the run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub enum TrackingCommand {
    /// Control: makes an experiment and answers with its number.
    #[n(0)]
    CreateExperiment {
        /// Unique name.
        #[n(0)]
        name: String,
        /// Notes by name.
        #[n(1)]
        tags: BTreeMap<String, String>,
        /// Where clients keep the files of its runs, if not in the cluster.
        #[n(2)]
        #[serde(skip)]
        files_at: Option<String>,
    },
    /// Control: changes an experiment.
    #[n(1)]
    ChangeExperiment(#[n(0)] u64, #[n(1)] ExperimentChange),
    /// Data: makes a run. If there is one with this id, nothing changes.
    #[n(2)]
    CreateRun(#[n(0)] RunSpec),
    /// Data: changes a run.
    #[n(3)]
    ChangeRun(#[n(0)] String, #[n(1)] RunChange),
}

/// A change of an experiment.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub enum ExperimentChange {
    /// Gives it another name.
    #[n(0)]
    Rename(#[n(0)] String),
    /// Sets a tag, or takes it away.
    #[n(1)]
    SetTag(#[n(0)] String, #[n(1)] Option<String>),
    /// Deletes it. It can be restored for [`crate::tracking::DELETED_KEPT_MICROS`].
    #[n(2)]
    Delete,
    /// Restores it.
    #[n(3)]
    Restore,
}

/// A new run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub struct RunSpec {
    /// Unique id.
    #[n(0)]
    pub id: String,
    /// What it is.
    #[n(1)]
    pub kind: RunKind,
    /// The number of its experiment, which the caller has looked up.
    #[n(2)]
    pub experiment: u64,
    /// A name for people.
    #[n(3)]
    pub name: String,
    /// Who it is for.
    #[n(4)]
    pub user: String,
    /// When it began; `None` for now.
    #[n(5)]
    pub started_at: Option<Timestamp>,
    /// The run that has logged this model, if it is one.
    #[n(6)]
    pub source: Option<String>,
    /// What kind of model it is, if it is one.
    #[n(7)]
    pub model_type: String,
    /// The first parameters and tags.
    #[n(8)]
    pub logged: Batch,
    /// Where clients keep its files, if not in the cluster.
    #[n(9)]
    #[serde(skip)]
    pub files_at: Option<String>,
}

impl RunSpec {
    /// A run of nobody in the experiment that is always there, with its id as its name.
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

/// Parameters, tags and points that are logged together: all or nothing.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, Encode, Decode)]
pub struct Batch {
    /// Parameters with their names. One that is there already must have the same value.
    #[n(0)]
    pub params: Vec<(String, String)>,
    /// Tags with their names. Of several with one name, the last one stays.
    #[n(1)]
    pub tags: Vec<(String, String)>,
    /// Points of metrics.
    #[n(2)]
    pub points: Vec<Point>,
}

/// What a run has read and written.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, Encode, Decode)]
pub struct Links {
    /// Datasets that it has read.
    #[n(0)]
    pub datasets: Vec<DatasetInput>,
    /// The ids of models that it has read.
    #[n(1)]
    pub read: Vec<String>,
    /// The ids of models that it has written, each with the step at which it did.
    #[n(2)]
    pub written: Vec<(String, i64)>,
}

/// What is new about a run as a whole; `None` leaves it as it is.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, Encode, Decode)]
pub struct RunUpdate {
    /// How far it is.
    #[n(0)]
    pub status: Option<RunStatus>,
    /// When it ended.
    #[n(1)]
    pub ended_at: Option<Timestamp>,
    /// Its name.
    #[n(2)]
    pub name: Option<String>,
}

/// A change of a run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub enum RunChange {
    /// Adds parameters, tags and points.
    #[n(0)]
    Log(#[n(0)] Batch),
    /// Changes what is known of it as a whole.
    #[n(1)]
    Update(#[n(0)] RunUpdate),
    /// Takes a tag away.
    #[n(2)]
    RemoveTag(#[n(0)] String),
    /// Adds datasets and models.
    #[n(3)]
    Link(#[n(0)] Links),
    /// Stores a file under a path. One that was there is replaced.
    #[n(4)]
    PutFile(#[n(0)] String, #[n(1)] Artifact),
    /// Takes the file at a path away, or everything in a folder.
    #[n(5)]
    RemoveFile(#[n(0)] String),
    /// Deletes it. It can be restored for [`crate::tracking::DELETED_KEPT_MICROS`].
    #[n(6)]
    Delete,
    /// Restores it.
    #[n(7)]
    Restore,
}
