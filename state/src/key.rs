//! The keys of a group's replicated map.
//!
//! Invariant: the derived order of keys is the order of their stored bytes, so a scan means the same in memory and on
//! disk. Variants are therefore never reordered, only appended.

use std::cmp::Reverse;

use serde::{Deserialize, Serialize};

use crate::catalog::window::Hop;
use crate::entity::EntityKey;
use crate::id::{Digest, GroupId, NodeId, Timestamp, ViewId};
use crate::machine::expiry::Expiry;
use crate::machine::request::RequestId;
use crate::registry::VersionId;
use crate::registry::tracking::{IndexValue, MetricValue, PointKey, RunKind, RunPart};
use crate::row::RowVersion;

/// The column family of a key: rows, history and tiles are stored separately from small records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Table {
    /// Small records.
    Records,
    /// The current row per entity and view.
    Latest,
    /// Every row, newest first, and the versions of events that were replaced.
    History,
    /// Window tiles.
    Tiles,
}

/// A key of a group's replicated map.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Key {
    /// The group's own clock: the maximum timestamp of any entry.
    Clock,
    /// A request's cached response, at cluster version 1.
    Request(RequestId),
    /// Those requests by age, the order in which their responses are deleted.
    RequestAge(Timestamp, RequestId),
    /// Per producer, the sequence number up to which its responses have been deleted.
    ProducerFloor(String),
    /// Control: the cluster.
    Cluster,
    /// Control: a node.
    Node(NodeId),
    /// Control: the desired members of a group.
    Placement(GroupId),
    /// Control: an entity.
    Entity(String),
    /// Control: a feature view.
    View(String),
    /// Control: a feature service.
    Service(String),
    /// Control: a deployment.
    Deployment(String),
    /// Control: a monitor.
    Monitor(String),
    /// Control: a pipeline.
    Pipeline(String),
    /// Control: a namespace.
    Namespace(String),
    /// Data: one installed version of a view's schema.
    Schema(ViewId, u32),
    /// Data: a view's newest installed schema version.
    SchemaHead(ViewId),
    /// Data: a rejected row: view, log index, position in the entry.
    DeadLetter(ViewId, u64, u32),
    /// Data: a model.
    Model(String),
    /// Data: a model version.
    ModelVersion(String, u64),
    /// Data: where an alias points now.
    Alias(String, String),
    /// Data: each move of an alias, by log index.
    AliasMove(String, String, u64),
    /// Data: a dataset version.
    Dataset(String, u64),
    /// Data: a job.
    Job(String),
    /// Data: a drift window: deployment, start, version that was serving.
    DriftWindow(String, Timestamp, VersionId),
    /// Data: the last flush of a node: deployment, node.
    DriftFlush(String, NodeId),
    /// Data: a window's drift report.
    DriftReport(String, Timestamp, VersionId),
    /// Data: an alert on a window.
    Alert(String, Timestamp, VersionId),
    /// Data: a prediction by its id: deployment, id.
    Prediction(String, String),
    /// Data: a prediction with its label: deployment, start of the window, id.
    Outcome(String, Timestamp, String),
    /// Data: a pipeline run.
    PipelineRun(String, u64),
    /// Data: the current row of an entity in a view.
    Latest(EntityKey, ViewId),
    /// Data: a row or a block of rows of an entity in a view, newest first; see [`crate::rows::history`].
    History(EntityKey, ViewId, Reverse<RowVersion>),
    /// Data: one tile of an entity in a view, oldest first.
    Tile(EntityKey, ViewId, Hop, Timestamp),
    /// Data: counts of a deployment's stored drift records.
    DriftSummary(String),
    /// Data: a drift window with unscored rows.
    DriftOpen(String, Timestamp, VersionId),
    /// Data: predictions by age, the order in which they are deleted: deployment, event time, id.
    PredictionAge(String, Timestamp, String),
    /// Data: an unfinished job. The value is empty (training), the row count (batch prediction) or the submission time (custom
    /// job).
    OpenJob(String),
    /// Data: an unfinished pipeline run.
    OpenRun(String, u64),
    /// Raw bytes as key and value, for a plain key-value store on the same Raft host. Covey itself stores none.
    Plain(Vec<u8>),
    /// A cached response: start of its time bucket, request.
    Response(Timestamp, RequestId),
    /// A scheduled deletion: due time, target.
    Due(Timestamp, Expiry),
    /// Data: a row of an entity in a view that a later version of its event has replaced, newest first.
    Replaced(EntityKey, ViewId, Reverse<RowVersion>),
    /// Data: the versions of one event of an entity in a view, by the values of the view's event key.
    Event(EntityKey, ViewId, EntityKey),
    /// Data: the last time that an event of an entity in a view was replaced.
    Replacement(EntityKey, ViewId),
    /// Data: the prediction log: deployment, day of the event times, log index of the flush, position in it.
    Served(String, Timestamp, u64, u32),
    /// Data: a label awaiting its prediction: deployment, start of its arrival bucket, id.
    EarlyLabel(String, Timestamp, String),
    /// Control: a user-defined role.
    Role(String),
    /// Control: a role binding.
    RoleBinding(String),
    /// Control: an API token.
    Token(String),
    /// Control: authentication and audit settings.
    AccessSettings,
    /// An audit record, by number.
    Audit(u64),
    /// The bounds of the audit log.
    AuditBounds,
    /// Requests being aggregated into an audit record: start of the time bucket, aggregation key.
    AuditCount(Timestamp, Digest),
    /// Control: an experiment, by its number.
    Experiment(u64),
    /// Control: the number of the experiment with this name.
    ExperimentName(String),
    /// Control: the next experiment number.
    NextExperiment,
    /// Data: a part of a run.
    Run(String, RunPart),
    /// Data: a file of a run, by its path.
    RunFile(String, String),
    /// Data: a point of a metric: run, metric, time, step, value.
    RunPoint(String, String, PointKey),
    /// Data: the run search index: kind, experiment, value, run.
    RunIndex(RunKind, u64, IndexValue, String),
    /// Data: a model version's notes; the model's own notes use version 0.
    Notes(String, u64),
    /// Control: an alert rule, with its alerts.
    AlertRule(String),
    /// Data: the count of a caller's rows that expire on one day: [`crate::access::Method::account`], end of that day. Also
    /// the count of a view's rows; see [`crate::rows::count::RowCount`].
    StoredRows(String, Timestamp),
    /// Control: records that a transformation (first name) was derived from a feature (second name). With the first name
    /// `OBJECT/LIST`, it keeps a part of the [lineage](crate::governance::lineage) of a service or deployment.
    Derived(String, String),
    /// Data: a source.
    Source(String),
    /// Data: a source's read offset in a file or partition.
    SourceMark(String, String),
    /// Data: the state of the rows under a view id retired by a load.
    Retired(ViewId),
    /// Control: a revision of a feature service.
    Revision(String, u64),
    /// Control: a deleted view whose rows or PII marks remain.
    DeletedView(ViewId),
    /// Data: the position of a view's backfill.
    Backfill(ViewId),
    /// The last version number of an object whose versions may have gaps, by `KIND/NAME`.
    LastNumber(String),
    /// Data: for each added or dropped column of a view, the last log index that stored nulls in place of omitted values.
    Omissions(ViewId),
    /// Data: the drift report of one segment: deployment, segment, start of the window, version.
    DriftSegment(String, String, Timestamp, VersionId),
    /// Data: describes the score pairs of a deployment's rollout.
    PairSet(String),
    /// Data: the predictions of both versions in a rollout: deployment, prediction id.
    ScorePair(String, String),
    /// Data: when each day of a deployment's prediction log last changed.
    LogChanges(String),
    /// Data: the number and size of a view's dead letters.
    LetterCounts(ViewId),
    /// Data: a note about a dead letter or its replay: start of its time bucket, id.
    Receipt(Timestamp, Digest),
    /// Data: marks a view that was created at cluster version 3 or has been converted since. Its tiles of all widths are usable.
    /// See also [`crate::catalog::load::NO_ROWS`].
    Columnar(ViewId),
    /// Data: the slots that the group owns, if it has been part of a split.
    Shard,
    /// Control: the splits of all namespaces.
    SlotTable,
    /// The hash keys and the revision of the suppression list, or of a data group's copy.
    SuppressionList,
    /// An entry of the suppression list, by the keyed hash of its entity.
    Suppression(Digest),
    /// Control: a project.
    Project(String),
    /// Control: the projects that a view is shared with.
    Share(String),
    /// Control: the first group of a deleted project's home. Its remaining records stay there, and do not pass to the default project.
    DeletedProject(String),
    /// Control: marks an alias as protected: model, alias. See [`crate::serving::approval`].
    ProtectedAlias(String, String),
    /// Data: the merged provenance of a model's deleted versions, whose predictions may still be logged.
    DeletedVersions(String),
    /// The usage of a view (control) or a model (data), by `KIND/NAME`.
    Usage(String),
    /// Data: events of a stored stream that its views may lack, by log index. See [`crate::rows::derivation`].
    Outbox(ViewId, u64),
    /// Data: the oldest catalog from which a view accepts derived rows, or a stored stream acknowledgments.
    CatalogFloor(ViewId),
    /// Data: the position of a pass for a derived view (first ID) over its stream's events or its own (second ID).
    Derivation(ViewId, ViewId),
    /// A log entry that was skipped, by its index. See [`crate::topology::skip`].
    Skipped(u64),
    /// Data: an unfinished erasure, by its ID. See [`crate::governance::erasure::job`].
    Erasure(String),
}

impl Key {
    /// The column family it belongs to.
    #[rustfmt::skip]
    pub const fn table(&self) -> Table {
        match self {
            Self::Clock | Self::Request(_) | Self::RequestAge(..) | Self::ProducerFloor(_) | Self::Cluster
            | Self::Node(_) | Self::Placement(_) | Self::Entity(_) | Self::View(_) | Self::Service(_)
            | Self::Deployment(_) | Self::Monitor(_) | Self::Pipeline(_) | Self::Namespace(_) | Self::Schema(..)
            | Self::SchemaHead(_) | Self::Retired(_) | Self::DeadLetter(..) | Self::Model(_)
            | Self::ModelVersion(..) | Self::Alias(..) | Self::AliasMove(..) | Self::Dataset(..) | Self::Job(_)
            | Self::DriftWindow(..) | Self::DriftFlush(..) | Self::DriftReport(..) | Self::Alert(..)
            | Self::Prediction(..) | Self::Outcome(..) | Self::PipelineRun(..) | Self::DriftSummary(_)
            | Self::DriftSegment(..)
            | Self::DriftOpen(..) | Self::PredictionAge(..) | Self::OpenJob(_) | Self::OpenRun(..)
            | Self::Plain(_) | Self::Response(..) | Self::Due(..) | Self::Served(..) | Self::EarlyLabel(..)
            | Self::LogChanges(_)
            | Self::Role(_) | Self::RoleBinding(_) | Self::Token(_) | Self::AccessSettings | Self::Audit(_)
            | Self::AuditBounds | Self::AuditCount(..) | Self::Experiment(_) | Self::ExperimentName(_)
            | Self::NextExperiment | Self::Run(..) | Self::RunFile(..) | Self::RunPoint(..) | Self::RunIndex(..)
            | Self::Notes(..) | Self::AlertRule(_) | Self::Derived(..) | Self::Source(_) | Self::SourceMark(..)
            | Self::StoredRows(..) | Self::Revision(..) | Self::DeletedView(_) | Self::Backfill(_)
            | Self::PairSet(_) | Self::ScorePair(..)
            | Self::Shard | Self::SlotTable | Self::SuppressionList | Self::Suppression(_)
            | Self::Project(_) | Self::Share(_) | Self::DeletedProject(_) | Self::Usage(_)
            | Self::Omissions(_) | Self::LastNumber(_) | Self::DeletedVersions(_) | Self::ProtectedAlias(..)
            | Self::Outbox(..) | Self::CatalogFloor(_) | Self::Derivation(..)
            | Self::LetterCounts(_) | Self::Receipt(..) | Self::Columnar(_) | Self::Skipped(_) | Self::Erasure(_) => Table::Records,
            Self::Latest(..) => Table::Latest,
            Self::History(..) | Self::Replaced(..) | Self::Event(..) | Self::Replacement(..) => {
                Table::History
            }
            Self::Tile(..) => Table::Tiles,
        }
    }

    /// The name that the key begins with, if any: that of a model, a deployment or a view, for instance.
    #[rustfmt::skip]
    pub const fn name(&self) -> Option<&String> {
        match self {
            Self::ProducerFloor(name)
            | Self::Entity(name)
            | Self::View(name)
            | Self::Service(name)
            | Self::Deployment(name)
            | Self::Monitor(name)
            | Self::Pipeline(name)
            | Self::Namespace(name)
            | Self::Model(name)
            | Self::ModelVersion(name, _)
            | Self::Alias(name, _) | Self::ProtectedAlias(name, _)
            | Self::AliasMove(name, ..)
            | Self::Dataset(name, _)
            | Self::Job(name)
            | Self::DriftWindow(name, ..)
            | Self::DriftFlush(name, _)
            | Self::DriftReport(name, ..)
            | Self::DriftSegment(name, ..)
            | Self::Alert(name, ..)
            | Self::Prediction(name, _)
            | Self::Outcome(name, ..)
            | Self::PipelineRun(name, _)
            | Self::DriftSummary(name)
            | Self::DriftOpen(name, ..)
            | Self::PredictionAge(name, ..)
            | Self::OpenJob(name)
            | Self::OpenRun(name, _)
            | Self::Served(name, ..)
            | Self::EarlyLabel(name, ..)
            | Self::LogChanges(name)
            | Self::Role(name)
            | Self::RoleBinding(name)
            | Self::Token(name)
            | Self::ExperimentName(name)
            | Self::Run(name, _)
            | Self::RunFile(name, _)
            | Self::RunPoint(name, ..)
            | Self::Notes(name, _)
            | Self::AlertRule(name)
            | Self::Derived(name, _)
            | Self::Source(name)
            | Self::SourceMark(name, _)
            | Self::StoredRows(name, _)
            | Self::Project(name) | Self::Share(name) | Self::DeletedProject(name) | Self::Usage(name)
            | Self::PairSet(name) | Self::ScorePair(name, _) | Self::DeletedVersions(name)
            | Self::Revision(name, _) | Self::LastNumber(name) => Some(name),
            Self::Clock | Self::Request(_) | Self::RequestAge(..) | Self::Cluster
            | Self::Node(_) | Self::Placement(_) | Self::Schema(..) | Self::SchemaHead(_)
            | Self::Retired(_) | Self::DeadLetter(..) | Self::Latest(..) | Self::History(..)
            | Self::Tile(..) | Self::Plain(_) | Self::Response(..) | Self::Due(..)
            | Self::Replaced(..) | Self::Event(..) | Self::Replacement(..) | Self::AccessSettings
            | Self::Audit(_) | Self::AuditBounds | Self::AuditCount(..) | Self::Experiment(_)
            | Self::NextExperiment | Self::RunIndex(..) | Self::Shard | Self::SlotTable
            | Self::DeletedView(_) | Self::Backfill(_) | Self::Omissions(_)
            | Self::SuppressionList | Self::Suppression(_)
            | Self::Outbox(..) | Self::CatalogFloor(_) | Self::Derivation(..)
            | Self::LetterCounts(_) | Self::Receipt(..) | Self::Columnar(_) | Self::Skipped(_) | Self::Erasure(_) => None,
        }
    }

    /// The view whose rows, events or tiles the key has.
    pub const fn view_of_rows(&self) -> Option<ViewId> {
        match self {
            Self::Latest(_, view)
            | Self::History(_, view, _)
            | Self::Tile(_, view, ..)
            | Self::Replaced(_, view, _)
            | Self::Event(_, view, _)
            | Self::Replacement(_, view) => Some(*view),
            _ => None,
        }
    }

    /// The first key of a run's metric points.
    pub const fn first_point(run: String) -> Self {
        Self::RunPoint(run, String::new(), (Timestamp::MIN, i64::MIN, MetricValue::MIN))
    }

    /// The newest possible history key of an entity in a view at or before `at`: where an as-of read begins.
    pub fn history_from(entity: EntityKey, view: ViewId, at: Timestamp) -> Self {
        Self::History(entity, view, Reverse(RowVersion::newest_at(at)))
    }

    /// The key of the log index at which a root group last learned of an erasure in a project.
    pub fn last_erasure(project: &str) -> Self {
        Self::LastNumber(format!("erasure/{project}"))
    }

    /// Like [`Self::last_erasure`], for the erasures that have filtered the running builds.
    pub fn last_filtered_erasure(project: &str) -> Self {
        Self::LastNumber(format!("filtered erasure/{project}"))
    }

    /// The key of an object's last version number.
    pub fn last_number(kind: crate::governance::graph::Kind, name: &str) -> Self {
        Self::LastNumber(kind.named(name).to_string())
    }
}
