//! Pipelines that retrain a model (dataset, training, gate, promotion) or write batch predictions to a view. Every step is an
//! entry in the log.
//!
//! Invariants: a pipeline has at most one open run, except that one more can wait behind a retest; stages only move forward; a
//! stale driver's transition is rejected, because each transition names its source stage.

mod cause;

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::access::{Object, ObjectKind, WorkOwner};
use crate::id::Timestamp;
use crate::jobs::custom_job::Program;
use crate::machine::version::{ClusterFeature as Feature, ClusterVersion, needs};
use crate::serving::comparison::{Comparison, Outcome};
use crate::topology::schedule::Schedule;

pub use self::cause::{Cause, Retest};

/// The metrics that a gate can compare below cluster version 3.
pub const LEGACY_GATE_METRICS: [&str; 11] = [
    "auc",
    "log_loss",
    "brier",
    "accuracy",
    "average_precision",
    "recall_at_0.1_percent",
    "recall_at_1_percent",
    "recall_at_5_percent",
    "rmse",
    "mae",
    "r2",
];

/// A pipeline as declared.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub struct Pipeline {
    #[n(0)]
    pub name: String,
    /// The model that is retrained.
    #[n(1)]
    pub model: String,
    /// The alias to assign to a better version.
    #[n(2)]
    pub alias: String,
    /// The name of the dataset to rebuild; its newest spec is used with a new time range.
    #[n(3)]
    pub dataset: String,
    /// How much event time before the trigger the new set covers, in microseconds; `None` for everything.
    #[n(4)]
    pub lookback_micros: Option<i64>,
    #[n(5)]
    pub algorithm: String,
    /// Hyperparameters by name.
    #[n(6)]
    pub parameters: BTreeMap<String, f64>,
    /// The random seed.
    #[n(7)]
    pub seed: u64,
    /// Features to exclude.
    #[n(8)]
    pub exclude: Vec<String>,
    /// The most recent part of the set, held out for the gate, in microseconds of event time.
    #[n(9)]
    pub holdout_micros: i64,
    /// The name of the gate's metric, which nodes parse.
    #[n(10)]
    pub gate_metric: String,
    /// The improvement required of the candidate; a negative value tolerates a regression.
    #[n(11)]
    pub gate_margin: f64,
    /// Minimum number of days that the compared rows must cover. Since cluster version 4.
    #[n(20)]
    #[serde(skip)]
    pub gate_days_min: Option<u32>,
    /// Event time that must pass between two runs, in microseconds.
    #[n(12)]
    pub cooldown_micros: i64,
    /// String-valued hyperparameters, such as `objective`, by name.
    #[n(13)]
    #[cbor(skip_if = "BTreeMap::is_empty")]
    #[serde(skip)]
    pub text_parameters: BTreeMap<String, String>,
    /// The schedule for automatic runs.
    #[n(14)]
    #[serde(skip)]
    pub schedule: Option<Schedule>,
    /// A custom job that trains and registers the candidate, instead of a built-in algorithm.
    #[n(15)]
    #[serde(skip)]
    pub run: Option<Box<Program>>,
    /// How long labels take to become final, in microseconds of event time. Runs do not use newer rows.
    #[n(16)]
    #[serde(skip)]
    pub label_maturity_micros: Option<i64>,
    /// A batch prediction to run instead of retraining.
    #[n(17)]
    #[serde(skip)]
    pub predict: Option<Box<Predict>>,
    /// Whether the schedule starts no runs.
    #[n(18)]
    #[cbor(skip_if = "std::ops::Not::not")]
    #[serde(skip)]
    pub paused: bool,
    /// Whether a drift alert with a broken input starts no run.
    #[n(21)]
    #[cbor(skip_if = "std::ops::Not::not")]
    #[serde(skip)]
    pub skip_faults: bool,
    /// The owner of a retraining pipeline, since cluster version 4. Read it with [`Self::owner()`].
    #[n(19)]
    #[serde(skip)]
    pub owner: Option<WorkOwner>,
    /// The deployment whose label policy, rollouts and input faults apply to the runs. Since cluster version 5.
    #[n(22)]
    #[serde(skip)]
    pub deployment: Option<String>,
    /// Whether the candidate gets the champion's features instead of the service's current ones. Since cluster version 5.
    #[n(23)]
    #[cbor(skip_if = "std::ops::Not::not")]
    #[serde(skip)]
    pub champion_features: bool,
    /// When it was created, if that was with a `deployment`. It tells its runs from those of a deleted pipeline of the same name.
    #[n(24)]
    #[serde(skip)]
    pub incarnation: Option<Timestamp>,
}

/// A batch prediction whose result is written to a view, or a replay.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Predict {
    /// The deployment whose models and outputs are used.
    #[n(0)]
    pub deployment: String,
    /// The rows to score.
    #[n(1)]
    pub input: PredictInput,
    /// The view to write; empty for a replay.
    #[n(2)]
    pub into: String,
    /// The user whose permissions apply to each run; `None` if authentication was off.
    #[n(3)]
    pub declared_by: Option<WorkOwner>,
}

/// The rows that a pipeline scores.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum PredictInput {
    /// The newest row of each entity in this view.
    #[n(0)]
    Entities(#[n(0)] String),
    /// The entities and horizons of this dataset's grid spine, at the run's forecast origin.
    #[n(1)]
    Grid(#[n(0)] String),
    /// The decisions of this many microseconds before the run, which are replayed with today's data. Since cluster version 5.
    #[n(2)]
    Replay(#[n(0)] i64),
}

impl PredictInput {
    /// The object that a reader of these rows needs permission for, other than the deployment.
    pub fn object(&self) -> Option<Object> {
        match self {
            Self::Entities(view) => Some(Object::named(ObjectKind::View, view)),
            Self::Grid(dataset) => Some(Object::named(ObjectKind::Dataset, dataset)),
            Self::Replay(_) => None,
        }
    }
}

impl Pipeline {
    /// The oldest cluster version that can store it.
    #[rustfmt::skip]
    pub(crate) fn required_version(&self) -> ClusterVersion {
        let Self {
            name: _, model: _, alias: _, dataset: _, lookback_micros: _, algorithm: _, parameters: _, seed: _, exclude: _, holdout_micros: _,
            gate_metric, gate_margin: _, gate_days_min, cooldown_micros: _, text_parameters, schedule, run, label_maturity_micros, predict, paused, skip_faults, owner,
            deployment, champion_features, incarnation,
        } = self;
        needs([
            (Feature::ClusteredComparisons, gate_days_min.is_some()),
            (Feature::CustomJobs, run.is_some()),
            (Feature::DriftNoise, *skip_faults),
            (Feature::ExtendedTraining, !text_parameters.is_empty()),
            (Feature::Schedules, schedule.is_some() || !["auc", "log_loss"].contains(&gate_metric.as_str())),
            (Feature::LabelPolicies, label_maturity_micros.is_some()),
            (Feature::Projects, run.iter().any(|it| it.project.is_some())),
            (Feature::ScheduledPredictions, predict.is_some() || *paused || !LEGACY_GATE_METRICS.contains(&gate_metric.as_str())),
            (Feature::Replays, self.is_replay()),
            (Feature::RetrainingLoop, deployment.is_some() || *champion_features || incarnation.is_some()),
            (Feature::Owners, owner.is_some() || self.owner().is_some_and(|it| it.secret().is_some())),
        ])
    }

    /// Whether its runs replay a prediction log.
    pub fn is_replay(&self) -> bool {
        let input = self.predict.as_ref().map(|it| &it.input);
        matches!(input, Some(PredictInput::Replay(_)))
    }

    /// The name of the dataset that has the holdout sets.
    pub fn holdout_dataset(&self) -> String {
        format!("{}-holdout", self.dataset)
    }

    /// The owner, whose permissions apply to each run.
    pub fn owner(&self) -> Option<&WorkOwner> {
        match &self.predict {
            Some(predict) => predict.declared_by.as_ref(),
            None => self.owner.as_ref(),
        }
    }

    /// The field that holds the owner.
    pub fn owner_mut(&mut self) -> &mut Option<WorkOwner> {
        match &mut self.predict {
            Some(predict) => &mut predict.declared_by,
            None => &mut self.owner,
        }
    }
}

/// How a candidate compared with the champion on the holdout set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct GateResult {
    /// The champion's version.
    #[n(0)]
    pub champion: u64,
    #[n(1)]
    pub comparison: Comparison,
    /// Since cluster version 5.
    #[n(2)]
    #[serde(skip)]
    pub holdout: Option<Holdout>,
}

/// The holdout set of a gate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub struct Holdout {
    /// The version of the dataset [`Pipeline::holdout_dataset`].
    #[n(0)]
    pub version: u64,
    /// Where it begins, and where the candidate's training period ends.
    #[n(1)]
    pub from: Timestamp,
}

/// Ends a run that is at its gate.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub struct FinishGate {
    /// The pipeline's name.
    #[n(0)]
    pub name: String,
    /// The run.
    #[n(1)]
    pub number: u64,
    /// [`Stage::Promoted`] if the candidate passed, otherwise [`Stage::Kept`].
    #[n(2)]
    pub stage: Stage,
    /// The result to record.
    #[n(3)]
    pub result: GateResult,
}

/// The stage of a run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub enum Stage {
    /// Building the dataset, or the input of a batch prediction.
    #[n(0)]
    Dataset,
    /// Training on it.
    #[n(1)]
    Training {
        #[n(0)]
        dataset_version: u64,
        #[n(1)]
        job: String,
    },
    /// Comparing the new version with the champion.
    #[n(2)]
    Gate {
        #[n(0)]
        dataset_version: u64,
        /// The new version.
        #[n(1)]
        candidate: u64,
    },
    /// The new version has the alias.
    #[n(3)]
    Promoted {
        /// The new version.
        #[n(0)]
        candidate: u64,
        /// The version it replaced.
        #[n(1)]
        champion: Option<u64>,
        /// The gate metric of candidate and champion.
        #[n(2)]
        evidence: (f64, f64),
    },
    /// The champion was retained.
    #[n(4)]
    Kept {
        /// The version that did not pass the gate.
        #[n(0)]
        candidate: u64,
        /// The gate metric of candidate and champion.
        #[n(1)]
        evidence: (f64, f64),
    },
    /// The run ended with an error.
    #[n(5)]
    Failed {
        /// What went wrong.
        #[n(0)]
        reason: String,
    },
    /// Running a batch prediction and writing its result.
    #[n(6)]
    Predicting {
        #[n(0)]
        job: String,
    },
    /// The predictions are in the view, or the replay has ended.
    #[n(7)]
    Written {
        #[n(0)]
        job: String,
        /// The number of rows that the view has from this run, or of the decisions that a replay has changed.
        #[n(1)]
        rows: u64,
        /// The number of rows without a prediction, that the view rejected, or that could not be replayed.
        #[n(2)]
        skipped_rows: u64,
    },
}

impl Stage {
    /// Position in the order of stages; a run only moves forward.
    pub const fn rank(&self) -> u8 {
        match self {
            Self::Dataset => 0,
            Self::Training { .. } | Self::Predicting { .. } => 1,
            Self::Gate { .. } => 2,
            Self::Promoted { .. } | Self::Kept { .. } | Self::Failed { .. } | Self::Written { .. } => 3,
        }
    }

    /// Whether the run has ended.
    pub const fn is_final(&self) -> bool {
        self.rank() == 3
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub struct PipelineRun {
    /// The pipeline's declaration when the run started.
    #[n(0)]
    pub pipeline: Pipeline,
    /// The run's number, from 1.
    #[n(1)]
    pub number: u64,
    /// Human-readable description of the trigger.
    #[n(2)]
    pub trigger: String,
    /// The event time it was started at: the new dataset ends here.
    #[n(3)]
    pub as_of: Timestamp,
    /// The stage that it has reached.
    #[n(4)]
    pub stage: Stage,
    /// When it was started, by the cluster's clock.
    #[n(5)]
    pub started_at: Timestamp,
    /// When its stage last changed.
    #[n(6)]
    pub updated_at: Timestamp,
    /// The gate's result; `None` before it, without a champion, and below cluster version 3.
    #[n(7)]
    #[serde(skip)]
    pub gate: Option<GateResult>,
    /// The user who started it; `None` for a schedule or a monitor, and below cluster version 3.
    #[n(8)]
    #[serde(skip)]
    pub started_by: Option<String>,
    /// `None` below cluster version 5.
    #[n(9)]
    #[serde(skip)]
    pub cause: Option<Cause>,
    /// The run that has tested its candidate again.
    #[n(10)]
    #[serde(skip)]
    pub retested_by: Option<u64>,
}

impl PipelineRun {
    /// What it tests again, if it is a retest.
    pub const fn retest(&self) -> Option<Retest> {
        match self.cause {
            Some(Cause::Retest(retest)) => Some(retest),
            Some(Cause::User | Cause::Schedule | Cause::Drift { .. }) | None => None,
        }
    }

    /// How often its candidate has been tested, including this run.
    pub fn look(&self) -> u32 {
        self.retest().map_or(1, |retest| retest.look)
    }

    /// Whether drift or a schedule has started the run that trained its candidate.
    pub fn is_automatic(&self) -> bool {
        self.cause.is_some_and(Cause::is_automatic)
    }

    /// The retest that can follow it, if its gate was undecided and none has followed yet.
    pub fn next_retest(&self) -> Option<Retest> {
        let Stage::Kept { candidate, .. } = self.stage else {
            return None;
        };
        let gate = self.gate.as_ref()?;
        if gate.comparison.outcome != Outcome::Insufficient || self.retested_by.is_some() {
            return None;
        }
        Some(Retest {
            of: self.number,
            candidate,
            look: self.look() + 1,
            holdout: gate.holdout?,
            is_automatic: self.is_automatic(),
        })
    }

    /// The exclusive end of the candidate's training period. Without a recorded holdout set, it follows from the declaration.
    pub fn training_end(&self) -> Timestamp {
        if let Some(holdout) = self.gate.as_ref().and_then(|gate| gate.holdout) {
            return holdout.from;
        }
        let maturity = self.pipeline.label_maturity_micros.unwrap_or(0);
        let holdout_end = self.as_of.plus_micros(-maturity);
        holdout_end.plus_micros(-self.pipeline.holdout_micros)
    }
}
