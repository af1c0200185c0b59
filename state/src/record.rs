//! The values of a group's replicated map, one variant per kind of key.

mod codec;

use std::collections::BTreeMap;
use std::convert::identity;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::access::project::{Project, Share};
use crate::access::usage::Usage;
use crate::access::{AccessSettings, ApiToken, Role, RoleBinding};
use crate::catalog::backfill::BackfillCursor;
use crate::catalog::revision::ServiceRevision;
use crate::catalog::{Entity, FeatureService, InstalledView};
use crate::governance::audit::{AuditBounds, AuditRecord, SealedRecord};
use crate::governance::erasure::job::ErasureJob;
use crate::governance::lineage::Provenance;
use crate::id::Timestamp;
use crate::jobs::dataset::DatasetManifest;
use crate::jobs::job::Job;
use crate::jobs::pipeline::{Pipeline, PipelineRun};
use crate::machine::clock::GroupClock;
use crate::machine::output::CommandOutput;
use crate::machine::rejection::Rejection;
use crate::machine::request::{LegacyResponse, Producer};
use crate::monitoring::alerting::AlertRuleState;
use crate::monitoring::monitor::{
    Alert, DriftReport, DriftSummary, DriftWindow, FlushMark, Monitor, Outcome, PredictionRecord,
};
use crate::monitoring::prediction_log::{EarlyLabel, LogChanges, ServedRows};
use crate::registry::notes::Notes;
use crate::registry::tracking::{DatasetInput, Experiment, Point, Run, RunFile};
use crate::registry::{AliasMove, Model, ModelVersion};
use crate::row::{IncomingRow, Row};
use crate::rows::block::Block;
use crate::rows::dead_letter::{LetterCounts, LetterDetail, Receipt};
use crate::rows::derivation::{DerivationCursor, LogTime, OutboxEntry};
use crate::rows::event::{Event, Replacement};
use crate::rows::source::{Mark, SourceRecord};
use crate::rows::suppression::{Suppression, SuppressionList};
use crate::rows::tile::Tile;
use crate::serving::comparison::{PairSet, ScorePair};
use crate::serving::deployment::DeploymentRecord;
use crate::topology::namespace::Namespace;
use crate::topology::skip::SkippedEntry;
use crate::topology::split::{ShardState, SlotTable};
use crate::topology::{Cluster, Node, Placement};

/// A rejected row, with the reason.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub struct DeadLetter {
    /// The row as received.
    #[cbor(n(0), with = "crate::machine::packed")]
    pub row: IncomingRow,
    /// Why it was rejected, naming field and value.
    #[n(1)]
    pub reason: String,
    /// When it was rejected, by the group's clock.
    #[n(2)]
    pub at: Timestamp,
    /// Its origin, and what a replay needs; since cluster version 3.
    #[n(3)]
    #[serde(skip)]
    pub detail: Option<Box<LetterDetail>>,
}

/// A cached response; see [`crate::Key::Response`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub struct CachedResponse {
    /// The response or rejection.
    #[n(0)]
    pub outcome: Result<CommandOutput, Rejection>,
}

/// A value of a group's replicated map. Variants larger than a tile are boxed, because a push moves thousands of records.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub enum Record {
    /// No value; only the key matters.
    #[n(0)]
    Marker,
    /// A number: a schema version, a sequence number.
    #[n(1)]
    Number(#[n(0)] u64),
    /// A timestamp.
    #[n(2)]
    Time(#[n(0)] Timestamp),
    /// See [`crate::Key::Request`].
    #[n(3)]
    Request(#[n(0)] LegacyResponse),
    /// See [`crate::Key::Cluster`].
    #[n(4)]
    Cluster(#[n(0)] Cluster),
    /// See [`crate::Key::Node`].
    #[n(5)]
    Node(#[n(0)] Node),
    /// See [`crate::Key::Placement`].
    #[n(6)]
    Placement(#[n(0)] Placement),
    /// See [`crate::Key::Entity`].
    #[n(7)]
    Entity(#[n(0)] Entity),
    /// See [`crate::Key::View`] and [`crate::Key::Schema`].
    #[n(8)]
    View(#[n(0)] Box<InstalledView>),
    /// See [`crate::Key::Service`].
    #[n(9)]
    Service(#[n(0)] FeatureService),
    /// See [`crate::Key::Deployment`].
    #[n(10)]
    Deployment(#[n(0)] Box<DeploymentRecord>),
    /// See [`crate::Key::Monitor`].
    #[n(11)]
    Monitor(#[n(0)] Box<Monitor>),
    /// See [`crate::Key::Pipeline`].
    #[n(12)]
    Pipeline(#[n(0)] Box<Pipeline>),
    /// See [`crate::Key::Namespace`].
    #[n(13)]
    Namespace(#[n(0)] Namespace),
    /// See [`crate::Key::DeadLetter`].
    #[n(14)]
    DeadLetter(#[n(0)] DeadLetter),
    /// See [`crate::Key::Model`].
    #[n(15)]
    Model(#[n(0)] Model),
    /// See [`crate::Key::ModelVersion`].
    #[n(16)]
    ModelVersion(#[n(0)] Box<ModelVersion>),
    /// See [`crate::Key::Alias`] and [`crate::Key::AliasMove`].
    #[n(17)]
    AliasMove(#[n(0)] AliasMove),
    /// See [`crate::Key::Dataset`].
    #[n(18)]
    Dataset(#[n(0)] Box<DatasetManifest>),
    /// See [`crate::Key::Job`].
    #[n(19)]
    Job(#[n(0)] Box<Job>),
    /// See [`crate::Key::DriftWindow`].
    #[n(20)]
    DriftWindow(#[n(0)] DriftWindow),
    /// See [`crate::Key::DriftReport`] and [`crate::Key::DriftSegment`].
    #[n(21)]
    DriftReport(#[n(0)] DriftReport),
    /// See [`crate::Key::Alert`].
    #[n(22)]
    Alert(#[n(0)] Alert),
    /// See [`crate::Key::Prediction`].
    #[n(23)]
    Prediction(#[n(0)] PredictionRecord),
    /// See [`crate::Key::Outcome`].
    #[n(24)]
    Outcome(#[n(0)] Outcome),
    /// See [`crate::Key::PipelineRun`].
    #[n(25)]
    PipelineRun(#[n(0)] Box<PipelineRun>),
    /// See [`crate::Key::Latest`] and [`crate::Key::History`].
    #[n(26)]
    Row(#[cbor(n(0), with = "crate::machine::packed::row")] Row),
    /// See [`crate::Key::Tile`].
    #[n(27)]
    Tile(#[cbor(n(0), with = "crate::machine::packed")] Tile),
    /// See [`crate::Key::DriftSummary`].
    #[n(28)]
    DriftSummary(#[n(0)] DriftSummary),
    /// See [`crate::Key::DriftFlush`].
    #[n(29)]
    DriftFlush(#[n(0)] FlushMark),
    /// See [`crate::Key::Plain`].
    #[n(30)]
    Plain(#[cbor(n(0), with = "minicbor::bytes")] Vec<u8>),
    /// See [`crate::Key::Clock`].
    #[n(31)]
    Clock(#[n(0)] GroupClock),
    /// See [`crate::Key::Response`].
    #[n(32)]
    CachedResponse(#[n(0)] CachedResponse),
    /// See [`crate::Key::ProducerFloor`].
    #[n(33)]
    Producer(#[n(0)] Producer),
    /// See [`crate::Key::Event`].
    #[n(40)]
    Event(#[cbor(n(0), with = "crate::machine::packed::event")] Event),
    /// See [`crate::Key::Replacement`].
    #[n(41)]
    Replacement(#[cbor(n(0), with = "crate::machine::packed")] Replacement),
    /// See [`crate::Key::Served`].
    #[n(34)]
    Served(#[cbor(n(0), with = "crate::monitoring::prediction_log::encoding")] ServedRows),
    /// See [`crate::Key::EarlyLabel`].
    #[n(35)]
    EarlyLabel(#[n(0)] EarlyLabel),
    /// See [`crate::Key::Role`].
    #[n(36)]
    Role(#[n(0)] Role),
    /// See [`crate::Key::RoleBinding`].
    #[n(37)]
    RoleBinding(#[n(0)] RoleBinding),
    /// See [`crate::Key::Token`].
    #[n(38)]
    Token(#[n(0)] Box<ApiToken>),
    /// See [`crate::Key::AccessSettings`].
    #[n(39)]
    AccessSettings(#[n(0)] AccessSettings),
    /// See [`crate::Key::Audit`].
    #[n(42)]
    Audit(#[n(0)] Box<SealedRecord>),
    /// See [`crate::Key::AuditBounds`].
    #[n(43)]
    AuditBounds(#[n(0)] AuditBounds),
    /// See [`crate::Key::AuditCount`].
    #[n(44)]
    AuditCount(#[n(0)] Box<AuditRecord>),
    /// A string, such as the value of a parameter.
    #[n(45)]
    Text(#[n(0)] String),
    /// The step at which a run has written a model.
    #[n(46)]
    Step(#[n(0)] i64),
    /// See [`crate::Key::Experiment`].
    #[n(47)]
    Experiment(#[n(0)] Experiment),
    /// See [`crate::registry::tracking::RunPart::Head`].
    #[n(48)]
    Run(#[n(0)] Box<Run>),
    /// See [`crate::Key::RunPoint`] and [`crate::registry::tracking::RunPart::Metric`].
    #[n(49)]
    Point(#[n(0)] Point),
    /// See [`crate::registry::tracking::RunPart::Dataset`].
    #[n(50)]
    DatasetInput(#[n(0)] DatasetInput),
    /// See [`crate::Key::RunFile`].
    #[n(51)]
    RunFile(#[n(0)] RunFile),
    /// See [`crate::Key::Notes`].
    #[n(52)]
    Notes(#[n(0)] Notes),
    /// See [`crate::Key::AlertRule`].
    #[n(53)]
    AlertRule(#[n(0)] Box<AlertRuleState>),
    /// See [`crate::Key::Source`].
    #[n(54)]
    Source(#[n(0)] Box<SourceRecord>),
    /// See [`crate::Key::SourceMark`].
    #[n(55)]
    SourceMark(#[n(0)] Mark),
    /// See [`crate::Key::Revision`].
    #[n(56)]
    Revision(#[n(0)] Box<ServiceRevision>),
    /// See [`crate::Key::Backfill`].
    #[n(57)]
    Backfill(#[n(0)] BackfillCursor),
    /// See [`crate::Key::Omissions`].
    #[n(58)]
    Omissions(#[n(0)] BTreeMap<usize, u64>),
    /// See [`crate::Key::PairSet`].
    #[n(62)]
    PairSet(#[n(0)] PairSet),
    /// See [`crate::Key::ScorePair`].
    #[n(63)]
    ScorePair(#[n(0)] ScorePair),
    /// See [`crate::Key::LogChanges`].
    #[n(65)]
    LogChanges(#[n(0)] LogChanges),
    /// See [`crate::Key::LetterCounts`].
    #[n(68)]
    LetterCounts(#[n(0)] LetterCounts),
    /// See [`crate::Key::Receipt`].
    #[n(69)]
    Receipt(#[n(0)] Receipt),
    /// Sealed rows under a [`crate::Key::History`].
    #[n(70)]
    Block(#[n(0)] Block),
    /// See [`crate::Key::Shard`].
    #[n(130)]
    Shard(#[n(0)] Box<ShardState>),
    /// See [`crate::Key::SlotTable`].
    #[n(131)]
    SlotTable(#[n(0)] Box<SlotTable>),
    /// See [`crate::Key::SuppressionList`].
    #[n(169)]
    SuppressionList(#[n(0)] Box<SuppressionList>),
    /// See [`crate::Key::Suppression`].
    #[n(170)]
    Suppression(#[n(0)] Suppression),
    /// See [`crate::Key::Project`].
    #[n(171)]
    Project(#[n(0)] Box<Project>),
    /// See [`crate::Key::Share`].
    #[n(172)]
    Share(#[n(0)] Box<Share>),
    /// See [`crate::Key::DeletedVersions`].
    #[n(173)]
    Provenance(#[n(0)] Box<Provenance>),
    /// See [`crate::Key::Usage`].
    #[n(174)]
    Usage(#[n(0)] Usage),
    /// See [`crate::Key::Outbox`].
    #[n(175)]
    Outbox(#[n(0)] OutboxEntry),
    /// See [`crate::Key::CatalogFloor`].
    #[n(176)]
    LogTime(#[n(0)] LogTime),
    /// See [`crate::Key::Derivation`].
    #[n(177)]
    Derivation(#[n(0)] Box<DerivationCursor>),
    /// See [`crate::Key::Skipped`].
    #[n(178)]
    Skipped(#[n(0)] Box<SkippedEntry>),
    /// See [`crate::Key::Erasure`].
    #[n(179)]
    Erasure(#[n(0)] Box<ErasureJob>),
}

/// A record's kind does not match its key: the map is corrupt.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("unexpected record kind in the map: expected {expected}")]
pub struct WrongKind {
    pub expected: &'static str,
}

macro_rules! kinds {
    ($($variant:ident($inner:ty);)*) => {
        kinds!(@held identity, identity, $($variant($inner);)*);
    };
    (boxed: $($variant:ident($inner:ty);)*) => {
        kinds!(@held Box::new, |boxed: Box<_>| *boxed, $($variant($inner);)*);
    };
    (@held $wrap:expr, $unwrap:expr, $($variant:ident($inner:ty);)*) => {$(
        impl From<$inner> for Record {
            #[inline]
            fn from(inner: $inner) -> Self {
                Self::$variant($wrap(inner))
            }
        }

        impl TryFrom<Record> for $inner {
            type Error = WrongKind;

            #[inline]
            fn try_from(record: Record) -> Result<Self, WrongKind> {
                if let Record::$variant(inner) = record {
                    Ok($unwrap(inner))
                } else {
                    Err(WrongKind { expected: stringify!($variant) })
                }
            }
        }
    )*};
}

kinds! {
    Number(u64);
    Time(Timestamp);
    Request(LegacyResponse);
    Cluster(Cluster);
    Node(Node);
    Placement(Placement);
    Entity(Entity);
    Service(FeatureService);
    Namespace(Namespace);
    DeadLetter(DeadLetter);
    LetterCounts(LetterCounts);
    Receipt(Receipt);
    Model(Model);
    AliasMove(AliasMove);
    DriftWindow(DriftWindow);
    DriftReport(DriftReport);
    Alert(Alert);
    Prediction(PredictionRecord);
    DriftSummary(DriftSummary);
    DriftFlush(FlushMark);
    Outcome(Outcome);
    Row(Row);
    Block(Block);
    Tile(Tile);
    Plain(Vec<u8>);
    CachedResponse(CachedResponse);
    Producer(Producer);
    Event(Event);
    Replacement(Replacement);
    Served(ServedRows);
    EarlyLabel(EarlyLabel);
    LogChanges(LogChanges);
    Role(Role);
    RoleBinding(RoleBinding);
    AccessSettings(AccessSettings);
    AuditBounds(AuditBounds);
    Text(String);
    Step(i64);
    Experiment(Experiment);
    Point(Point);
    DatasetInput(DatasetInput);
    RunFile(RunFile);
    Notes(Notes);
    SourceMark(Mark);
    Backfill(BackfillCursor);
    PairSet(PairSet);
    ScorePair(ScorePair);
    Suppression(Suppression);
    Usage(Usage);
    Outbox(OutboxEntry);
    LogTime(LogTime);
    Omissions(BTreeMap<usize, u64>);
}

kinds! {
    boxed:
    View(InstalledView);
    Deployment(DeploymentRecord);
    Monitor(Monitor);
    Pipeline(Pipeline);
    ModelVersion(ModelVersion);
    Dataset(DatasetManifest);
    Job(Job);
    PipelineRun(PipelineRun);
    Token(ApiToken);
    Audit(SealedRecord);
    AuditCount(AuditRecord);
    Run(Run);
    Source(SourceRecord);
    AlertRule(AlertRuleState);
    Revision(ServiceRevision);
    Provenance(Provenance);
    Shard(ShardState);
    SlotTable(SlotTable);
    Project(Project);
    Share(Share);
    Derivation(DerivationCursor);
    Skipped(SkippedEntry);
    Erasure(ErasureJob);
    SuppressionList(SuppressionList);
}

const _: () = assert!(size_of::<Record>() <= size_of::<Tile>() + size_of::<u64>());
