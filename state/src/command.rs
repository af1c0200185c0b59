//! The commands that a group accepts. Formatted manually to keep field numbers inline.

mod facts;

use std::collections::{BTreeMap, BTreeSet};

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

pub use self::facts::Stores;
use crate::catalog::{Entity, FeatureService, FeatureView, InstalledView, Removable};
use crate::jobs::pipeline::{Pipeline, Stage};
use crate::jobs::{dataset, job};
use crate::monitoring::monitor::{Alert, DriftReport, FlushSource, LoggedPrediction, Monitor, WindowCounts};
use crate::monitoring::prediction_log;
use crate::registry::{Artifact, VersionId, VersionSpec};
use crate::rows::marks::RowMarks;
use crate::serving::deployment;
use crate::topology::{NodeSpec, NodeState, Placement, namespace};
use crate::{GroupId, NodeId, Timestamp, ViewId, row};

/// A command to a group. Control commands go to group 0, the others to the group of the name or key they carry.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
#[rustfmt::skip]
pub enum Command {
    /// Control: creates the cluster, once; its first node is `first`.
    #[n(0)]
    InitCluster {
        /// Random identity.
        #[n(0)] id: u128,
        #[n(1)] name: String,
        /// Data groups, a power of two.
        #[n(2)] groups: u64,
        /// Voters per group when there are enough nodes.
        #[n(3)] replication_factor: u32,
        /// The bootstrap node.
        #[n(4)] first: NodeSpec,
    },
    /// Control: assigns a joining node its id.
    #[n(1)]
    RegisterNode(#[n(0)] NodeSpec),
    /// Control: a known node has new addresses, labels or a new binary.
    #[n(2)]
    UpdateNode(#[n(0)] NodeId, #[n(1)] NodeSpec),
    /// Control: changes a node's membership state.
    #[n(3)]
    SetNodeState(#[n(0)] NodeId, #[n(1)] NodeState),
    /// Control: sets the desired members of a group if its placement is still at `expected` (0 for none).
    #[n(4)]
    SetPlacement {
        #[n(0)] group: GroupId,
        /// The revision that this replaces.
        #[n(1)] expected: u64,
        /// The new placement; its revision is set by the decision.
        #[n(2)] placement: Placement,
    },
    /// Control: creates a namespace, or changes its placement policy.
    #[n(5)]
    PutNamespace {
        #[n(0)] name: String,
        /// The failures that its groups must survive.
        #[n(1)] policy: namespace::Policy,
        /// The number of groups, a power of two. `None` is one for a new namespace and no change for an existing one.
        #[n(2)] groups: Option<u64>,
        /// The regions that its data is restricted to. `None` is no restriction for a new namespace, and no change for an existing one.
        #[n(3)] #[serde(skip)] regions: Option<crate::topology::regions::Regions>,
    },
    /// Control: records that a group has been created by its only voter.
    #[n(6)]
    FoundGroup {
        #[n(0)] group: GroupId,
        /// The node that created it.
        #[n(1)] node: NodeId,
    },
    /// Control: declares an entity, or changes its description.
    #[n(7)]
    PutEntity(#[n(0)] Entity),
    /// Control: declares a view or a new schema version of it; it is installing until activated.
    #[n(8)]
    PutView(#[n(0)] FeatureView),
    /// Control: activates a schema version, which every data group has installed.
    #[n(9)]
    ActivateView {
        #[n(0)] name: String,
        /// The version that has been installed.
        #[n(1)] schema_version: u32,
    },
    /// Control: declares or changes a feature service.
    #[n(10)]
    PutService(#[n(0)] FeatureService),
    /// Control: declares or changes a deployment.
    #[n(11)]
    PutDeployment(#[n(0)] deployment::Deployment),
    /// Control: sets where replicas run if the deployment is still at this revision.
    #[n(12)]
    PlaceDeployment {
        #[n(0)] name: String,
        /// The revision that this replaces.
        #[n(1)] expected: u64,
        /// One node per replica.
        #[n(2)] placement: Vec<NodeId>,
    },
    /// Control: declares or changes a monitor.
    #[n(13)]
    PutMonitor(#[n(0)] Monitor),
    /// Control: declares or changes a pipeline.
    #[n(14)]
    PutPipeline(#[n(0)] Pipeline),
    /// Control: removes an object.
    #[n(15)]
    Remove(#[n(0)] Removable, #[n(1)] String),
    /// Data: installs a view's schema in this group.
    #[n(16)]
    InstallSchema(#[n(0)] InstalledView),
    /// Data: stores rows of one view; this group holds all their entities.
    #[n(17)]
    PushRows {
        #[n(0)] view: ViewId,
        /// The schema version that the values follow.
        #[n(1)] schema_version: u32,
        /// The rows; each is accepted or rejected individually.
        #[cbor(n(2), with = "crate::machine::packed")] rows: Vec<row::IncomingRow>,
        /// Rows to reject regardless of schema, by position, with a reason such as a missing timestamp.
        #[cbor(n(3), skip_if = "BTreeMap::is_empty")]
        #[serde(skip)]
        faults: BTreeMap<u32, String>,
        /// Each row's rank among identical rows in the upload, from 1; it is stored only if fewer exist. Empty to store all.
        #[cbor(n(4), skip_if = "Vec::is_empty")]
        #[serde(skip)]
        copies: Vec<u32>,
        /// Positions of the rows that delete their event, in a view with an event key.
        #[cbor(n(5), skip_if = "BTreeSet::is_empty")]
        #[serde(skip)]
        deleted: BTreeSet<u32>,
        /// Positions of the columns that the client did not send, in a view that has changed or in a partial push.
        #[cbor(n(6), skip_if = "BTreeSet::is_empty")] #[serde(skip)] omitted: BTreeSet<usize>,
        /// Whether the omitted columns [keep their values](crate::partial).
        #[cbor(n(7), skip_if = "crate::machine::request::is_false")] #[serde(skip)] partial: bool,
        #[cbor(n(8), skip_if = "RowMarks::is_empty")] #[serde(skip)] marks: RowMarks,
    },
    /// Data: registers a model.
    #[n(18)]
    CreateModel {
        #[n(0)] name: String,
        /// What it predicts.
        #[n(1)] description: String,
    },
    /// Data: registers a version of a model.
    #[n(19)]
    CreateVersion {
        /// The model's name.
        #[n(0)] model: String,
        #[n(1)] spec: VersionSpec,
    },
    /// Data: moves an alias if it still points to `expected` (`None` skips this check).
    #[n(20)]
    SetAlias {
        /// The model's name.
        #[n(0)] model: String,
        #[n(1)] alias: String,
        /// The version to point to; `None` removes the alias.
        #[n(2)] version: Option<u64>,
        /// The version that it must point to; `Some(None)` means that the alias must not be set.
        #[cbor(n(3), with = "crate::machine::packed")] expected: Option<Option<u64>>,
        #[n(4)] reason: String,
    },
    /// Data: registers a built dataset; its version and time are set by the decision.
    #[n(21)]
    PutDataset(#[n(0)] dataset::DatasetManifest),
    /// Data: submits a job.
    #[n(22)]
    SubmitJob {
        #[n(0)] id: String,
        #[n(1)] spec: job::JobSpec,
    },
    /// Data: a coordinator takes a job over and gets the next epoch.
    #[n(23)]
    ClaimJob {
        /// The job.
        #[n(0)] id: String,
        /// The coordinator's node.
        #[n(1)] node: NodeId,
    },
    /// Data: commits one iterate.
    #[n(24)]
    AdvanceJob {
        /// The job.
        #[n(0)] id: String,
        /// The epoch of the coordinator.
        #[n(1)] epoch: u64,
        /// The number of this iterate: one more than the last.
        #[n(2)] step: u64,
        /// The resulting trainer state, or its new suffix.
        #[cbor(n(3), with = "minicbor::bytes")] checkpoint: Vec<u8>,
        /// The resulting loss.
        #[n(4)] loss: f64,
        /// Length of the previous checkpoint's prefix to keep before these bytes.
        #[cbor(n(5), skip_if = "crate::machine::request::is_zero")]
        #[serde(skip)]
        kept: u64,
    },
    /// Data: completes a job.
    #[n(25)]
    FinishJob {
        /// The job.
        #[n(0)] id: String,
        /// The epoch of the coordinator.
        #[n(1)] epoch: u64,
        /// The version that it produced, or used for prediction.
        #[n(2)] version: u64,
        /// Metrics by name.
        #[n(3)] metrics: BTreeMap<String, f64>,
        /// The output files of a batch prediction.
        #[cbor(n(4), skip_if = "Vec::is_empty")]
        #[serde(skip)]
        output: Vec<Artifact>,
    },
    /// Data: marks a job as failed.
    #[n(26)]
    FailJob {
        /// The job.
        #[n(0)] id: String,
        /// The epoch of the coordinator.
        #[n(1)] epoch: u64,
        /// What went wrong.
        #[n(2)] reason: String,
    },
    /// Data: cancels a job permanently.
    #[n(27)]
    CancelJob {
        /// The job.
        #[n(0)] id: String,
    },
    /// Data: adds a delta of counters to drift windows.
    #[n(28)]
    FlushDrift {
        #[n(0)] deployment: String,
        /// The node that collected the counters.
        #[n(1)] source: FlushSource,
        /// Increases with every flush of the source; a flush whose number is not larger than the last one is ignored.
        #[n(2)] sequence: u64,
        /// The deltas: version, start of window, counters.
        #[cbor(n(3), with = "crate::machine::packed")] windows: Vec<(VersionId, Timestamp, WindowCounts)>,
        /// Predictions to keep until their labels arrive.
        #[n(4)] predictions: Vec<LoggedPrediction>,
        /// Predictions to keep together with their features.
        #[n(5)]
        #[serde(skip)]
        served: Option<prediction_log::ServedBatch>,
        /// The length and segments of each delta, since cluster version 3.
        #[n(6)]
        #[cbor(skip_if = "Vec::is_empty")]
        #[serde(skip)]
        details: Vec<crate::monitoring::monitor::WindowDetails>,
    },
    /// Data: stores a window's drift report and alert, if any.
    #[n(29)]
    ReportDrift {
        #[n(0)] deployment: String,
        #[n(1)] version: VersionId,
        /// Start of the window.
        #[n(2)] window: Timestamp,
        #[n(3)] report: DriftReport,
        /// The alert to raise; one per window and version is kept.
        #[n(4)] alert: Option<Alert>,
    },
    /// Data: joins labels to predictions by id.
    #[n(30)]
    RecordLabels {
        #[n(0)] deployment: String,
        /// Length of the time windows that outcomes are grouped by, in microseconds.
        #[n(1)] window_micros: i64,
        /// Prediction id and label.
        #[n(2)] labels: Vec<(String, f64)>,
    },
    /// Data: starts a run unless one is open or the last one is too recent.
    #[n(31)]
    StartPipeline {
        /// The declaration.
        #[n(0)] pipeline: Pipeline,
        #[n(1)] trigger: String,
        /// The event time it is started at.
        #[n(2)] as_of: Timestamp,
        /// Since cluster version 5.
        #[n(3)] #[serde(skip)] cause: Option<crate::jobs::pipeline::Cause>,
    },
    /// Data: advances a run if it is still at the stage of rank `from`.
    #[n(32)]
    AdvancePipeline {
        #[n(0)] name: String,
        /// The run.
        #[n(1)] number: u64,
        /// The rank of the stage it leaves.
        #[n(2)] from: u8,
        /// The stage it enters.
        #[n(3)] stage: Stage,
    },
    /// Control: upgrades to the cluster version in this entry, which every node must support.
    #[n(33)]
    RaiseVersion,
    /// Control: changes access control.
    #[n(34)]
    Access(#[n(0)] crate::access::AccessCommand),
    /// Adds non-mutating requests to the audit log.
    #[n(35)]
    Observe(#[n(0)] Vec<crate::governance::audit::Observation>),
    /// Data: erases some of an entity's data from the group.
    #[n(36)]
    Erase(#[n(0)] crate::governance::erasure::Erasure),
    /// Changes experiments or runs.
    #[n(37)]
    Track(#[n(0)] crate::registry::tracking::TrackingCommand),
    /// Data: sets and removes notes on a model or a version.
    #[n(38)]
    Note(#[n(0)] crate::registry::notes::NotesChange),
    /// Control: advances a deployment's rollout.
    #[n(39)]
    Rollout(#[n(0)] String, #[n(1)] crate::serving::rollout::RolloutChange),
    /// Control: sets the replica count of an autoscaled deployment.
    #[n(40)]
    Scale(#[n(0)] String, #[n(1)] crate::serving::scaling::ScalingChange),
    /// Control: changes alert rules or alert state.
    #[n(41)]
    Alert(#[n(0)] crate::monitoring::alerting::AlertCommand),
    /// Data: changes a source or its read offsets.
    #[n(42)]
    Source(#[n(0)] crate::rows::source::SourceCommand),
    /// Control: changes how many voters a group has; the placements follow.
    #[n(43)]
    SetReplicationFactor(#[n(0)] u32),
    /// Performs a step of a bulk load.
    #[n(44)]
    Load(#[n(0)] crate::catalog::load::LoadCommand),
    /// Fences the group so that it rejects writes, or lifts the fence.
    #[n(45)]
    Fence(#[n(0)] bool),
    /// Data: protects an alias, or approves moving it.
    #[n(46)]
    Protect(#[n(0)] crate::registry::ProtectionCommand),
    /// Control: changes a backup schedule, or records one of its attempts.
    #[n(145)] Backup(#[n(0)] Box<crate::topology::backup::BackupCommand>),
    /// Pins, changes or deletes definitions.
    #[n(47)] Lifecycle(#[n(0)] crate::governance::lifecycle::LifecycleCommand),
    /// Data: like [`Self::PushRows`], for the rows of a source or of replayed dead letters.
    #[n(54)] PushTraced(#[n(0)] Box<crate::rows::dead_letter::TracedPush>),
    /// Data: deletes dead letters or changes their reasons.
    #[n(55)] UpdateLetters(#[n(0)] crate::rows::dead_letter::LetterUpdate),
    /// Data: adds or discards the score pairs of a rollout.
    #[n(50)] ScorePairs(#[n(0)] crate::serving::comparison::PairCommand),
    /// Data: ends a pipeline run with the result of its gate.
    #[n(51)] FinishGate(#[n(0)] crate::jobs::pipeline::FinishGate),
    /// Data: joins labels that are class names or corrections to predictions.
    #[n(52)] SubmitLabels(#[n(0)] crate::serving::labels::LabelBatch),
    /// Data: registers the result of a dataset build as a version.
    #[n(62)] RegisterBuild(#[n(0)] Box<job::RegisterBuild>),
    /// Data: like [`Self::FinishJob`], for a batch prediction whose result consists of several files.
    #[n(63)] FinishPrediction(#[n(0)] Box<job::FinishPrediction>),
    /// Data: like [`Self::PushRows`], with the rows encoded by column.
    #[n(60)] PushColumns(#[n(0)] Box<crate::rows::columnar_push::ColumnarPush>),
    /// Data: stores only its response, which is the first receipt under its request id.
    #[n(109)] KeepReceipt(#[n(0)] crate::serving::receipt::Receipt),
    /// Data: spreads a prediction log over groups, or stores a group's part of a flush.
    #[n(140)] Log(#[n(0)] prediction_log::LogCommand),
    /// Performs a step of a shard split.
    #[n(130)] Split(#[n(0)] crate::topology::split::SplitCommand),
    /// Changes the suppression list, or a data group's copy of it.
    #[n(169)] Suppress(#[n(0)] crate::rows::suppression::SuppressionCommand),
    /// Control: changes a project, or the projects that a view is shared with.
    #[n(170)] Project(#[n(0)] crate::access::project::ProjectCommand),
    /// Control: approves a change of a deployment, or publishes the protection of an alias.
    #[n(153)] Approval(#[n(0)] crate::serving::approval::ApprovalCommand),
    /// Transfers an object to another owner.
    #[n(190)] Owner(#[n(0)] crate::access::OwnerCommand),
    /// Control: performs a step of the recovery of lost groups.
    #[n(191)] Recover(#[n(0)] Box<crate::topology::recovery::RecoveryCommand>),
    /// Performs a step of deriving views from a stored stream.
    #[n(192)] Stream(#[n(0)] crate::rows::derivation::StreamCommand),
    /// Performs a step of skipping a log entry.
    #[n(193)] Skip(#[n(0)] crate::topology::skip::SkipCommand),
    /// Data: returns a claim on a producer's sequence number for these rows. The response cache keeps the first one.
    #[n(194)] ClaimSequence(#[n(0)] crate::rows::sequence_claim::RowsDigest),
    /// Control: removes and fences a node, and gives its replicas to a joining node with the same peer address.
    #[n(195)] ReplaceNode(#[n(0)] NodeId, #[n(1)] NodeSpec),
    /// Data: applies several requests, or none of them.
    #[n(196)] Combine(#[n(0)] crate::machine::combined::Combined),
}
