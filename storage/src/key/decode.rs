//! Key decoding.

use std::cmp::Reverse;

use covey_state::catalog::window::Hop;
use covey_state::entity::{EntityKey, KeyPart};
use covey_state::machine::expiry::Expiry;
use covey_state::registry::VersionId;
use covey_state::registry::tracking::{IndexValue, MetricValue, PointKey, RunKind, RunPart, TextField};
use covey_state::row::RowVersion;
use covey_state::{Digest, GroupId, Key, NodeId, RequestId, Timestamp, ViewId};

use super::memcomparable::{KeyDecodeError, Reader};
use super::tag;

/// Encoded length of a row version.
const ROW_VERSION_BYTES: usize = 28;
/// Encoded length of a timestamp.
const TIMESTAMP_BYTES: usize = 8;

/// Decodes a key whose prefix has been stripped.
pub fn decode(bytes: &[u8]) -> Result<Key, KeyDecodeError> {
    let mut reader = Reader::new(bytes);
    let key = read(&mut reader)?;
    reader.finish()?;
    Ok(key)
}

fn read(reader: &mut Reader<'_>) -> Result<Key, KeyDecodeError> {
    Ok(match reader.u8()? {
        tag::CLOCK => Key::Clock,
        tag::REQUEST => Key::Request(request(reader)?),
        tag::REQUEST_AGE => Key::RequestAge(timestamp(reader)?, request(reader)?),
        tag::PRODUCER_FLOOR => Key::ProducerFloor(reader.text()?),
        tag::CLUSTER => Key::Cluster,
        tag::NODE => Key::Node(NodeId::new(reader.u64()?)),
        tag::PLACEMENT => Key::Placement(GroupId::new(reader.u64()?)),
        tag::ENTITY => Key::Entity(reader.text()?),
        tag::VIEW => Key::View(reader.text()?),
        tag::SERVICE => Key::Service(reader.text()?),
        tag::DEPLOYMENT => Key::Deployment(reader.text()?),
        tag::MONITOR => Key::Monitor(reader.text()?),
        tag::PIPELINE => Key::Pipeline(reader.text()?),
        tag::NAMESPACE => Key::Namespace(reader.text()?),
        tag::SCHEMA => Key::Schema(view(reader)?, reader.u32()?),
        tag::SCHEMA_HEAD => Key::SchemaHead(view(reader)?),
        tag::DEAD_LETTER => Key::DeadLetter(view(reader)?, reader.u64()?, reader.u32()?),
        tag @ (tag::MODEL..=tag::ALIAS_MOVE | tag::PROTECTED_ALIAS) => registry(tag, reader)?,
        tag::DATASET => Key::Dataset(reader.text()?, reader.u64()?),
        tag::JOB => Key::Job(reader.text()?),
        tag::DRIFT_WINDOW => Key::DriftWindow(reader.text()?, timestamp(reader)?, version(reader)?),
        tag::DRIFT_FLUSH => Key::DriftFlush(reader.text()?, NodeId::new(reader.u64()?)),
        tag::DRIFT_REPORT => Key::DriftReport(reader.text()?, timestamp(reader)?, version(reader)?),
        tag::DRIFT_SEGMENT => drift_segment(reader)?,
        tag::ALERT => Key::Alert(reader.text()?, timestamp(reader)?, version(reader)?),
        tag::PREDICTION => Key::Prediction(reader.text()?, reader.text()?),
        tag::OUTCOME => Key::Outcome(reader.text()?, timestamp(reader)?, reader.text()?),
        tag::PIPELINE_RUN => Key::PipelineRun(reader.text()?, reader.u64()?),
        tag::LOG_CHANGES => Key::LogChanges(reader.text()?),
        tag::DRIFT_BOOK => Key::DriftSummary(reader.text()?),
        tag::DRIFT_OPEN => Key::DriftOpen(reader.text()?, timestamp(reader)?, version(reader)?),
        tag::PREDICTION_AGE => Key::PredictionAge(reader.text()?, timestamp(reader)?, reader.text()?),
        tag::OPEN_JOB => Key::OpenJob(reader.text()?),
        tag::OPEN_RUN => Key::OpenRun(reader.text()?, reader.u64()?),
        tag::LATEST => Key::Latest(entity(reader)?, view(reader)?),
        tag::HISTORY => Key::History(entity(reader)?, view(reader)?, newest_first(reader)?),
        tag::TILE => Key::Tile(entity(reader)?, view(reader)?, hop(reader)?, timestamp(reader)?),
        tag::PLAIN => Key::Plain(reader.bytes()?),
        tag::RESPONSE => Key::Response(timestamp(reader)?, request(reader)?),
        tag::DUE => Key::Due(timestamp(reader)?, due(reader)?),
        tag::REPLACED => Key::Replaced(entity(reader)?, view(reader)?, newest_first(reader)?),
        tag::EVENT => Key::Event(entity(reader)?, view(reader)?, entity(reader)?),
        tag::REPLACEMENT => Key::Replacement(entity(reader)?, view(reader)?),
        tag::SERVED => Key::Served(reader.text()?, timestamp(reader)?, reader.u64()?, reader.u32()?),
        tag::EARLY_LABEL => Key::EarlyLabel(reader.text()?, timestamp(reader)?, reader.text()?),
        tag @ (tag::ROLE..=tag::TOKEN | tag::PROJECT..=tag::DELETED_PROJECT) => access(tag, reader)?,
        tag::ACCESS_SETTINGS => Key::AccessSettings,
        tag::AUDIT => Key::Audit(reader.u64()?),
        tag::AUDIT_BOOK => Key::AuditBounds,
        tag::AUDIT_COUNT => Key::AuditCount(timestamp(reader)?, digest(reader)?),
        tag @ tag::EXPERIMENT..=tag::RUN_INDEX => tracking(tag, reader)?,
        tag::NOTES => Key::Notes(reader.text()?, reader.u64()?),
        tag::ALERT_RULE => Key::AlertRule(reader.text()?),
        tag::STORED_ROWS => Key::StoredRows(reader.text()?, timestamp(reader)?),
        tag::DERIVED => Key::Derived(reader.text()?, reader.text()?),
        tag::RETIRED => Key::Retired(view(reader)?),
        tag @ (tag::REVISION..=tag::OMISSIONS | tag::DELETED_VERSIONS | tag::USAGE) => {
            lifecycle(tag, reader)?
        }
        tag @ (tag::PAIR_SET | tag::SCORE_PAIR) => score_pairs(tag, reader)?,
        tag @ (tag::SOURCE | tag::SOURCE_MARK | tag::LETTER_COUNTS | tag::RECEIPT) => ingestion(tag, reader)?,
        tag @ (tag::COLUMNAR | tag::SHARD..=tag::SUPPRESSION | tag::OUTBOX..=tag::DERIVATION) => {
            layout(tag, reader)?
        }
        tag::SKIPPED => Key::Skipped(reader.u64()?),
        tag::ERASURE => Key::Erasure(reader.text()?),
        unknown => return Err(KeyDecodeError::Tag(unknown)),
    })
}

fn layout(tag: u8, reader: &mut Reader<'_>) -> Result<Key, KeyDecodeError> {
    Ok(match tag {
        tag::SHARD => Key::Shard,
        tag::SLOT_TABLE => Key::SlotTable,
        tag::SUPPRESSION_LIST => Key::SuppressionList,
        tag::SUPPRESSION => Key::Suppression(digest(reader)?),
        tag::OUTBOX => Key::Outbox(view(reader)?, reader.u64()?),
        tag::CATALOG_FLOOR => Key::CatalogFloor(view(reader)?),
        tag::DERIVATION => Key::Derivation(view(reader)?, view(reader)?),
        _ => Key::Columnar(view(reader)?),
    })
}

/// The keys that authorization reads.
fn access(tag: u8, reader: &mut Reader<'_>) -> Result<Key, KeyDecodeError> {
    Ok(match tag {
        tag::ROLE => Key::Role(reader.text()?),
        tag::ROLE_BINDING => Key::RoleBinding(reader.text()?),
        tag::TOKEN => Key::Token(reader.text()?),
        tag::PROJECT => Key::Project(reader.text()?),
        tag::SHARE => Key::Share(reader.text()?),
        tag::DELETED_PROJECT => Key::DeletedProject(reader.text()?),
        unknown => return Err(KeyDecodeError::Tag(unknown)),
    })
}

fn registry(tag: u8, reader: &mut Reader<'_>) -> Result<Key, KeyDecodeError> {
    let model = reader.text()?;
    Ok(match tag {
        tag::MODEL => Key::Model(model),
        tag::MODEL_VERSION => Key::ModelVersion(model, reader.u64()?),
        tag::ALIAS => Key::Alias(model, reader.text()?),
        tag::ALIAS_MOVE => Key::AliasMove(model, reader.text()?, reader.u64()?),
        _ => Key::ProtectedAlias(model, reader.text()?),
    })
}

fn drift_segment(reader: &mut Reader<'_>) -> Result<Key, KeyDecodeError> {
    Ok(Key::DriftSegment(
        reader.text()?,
        reader.text()?,
        timestamp(reader)?,
        version(reader)?,
    ))
}

/// The keys of sources and dead letters.
fn ingestion(tag: u8, reader: &mut Reader<'_>) -> Result<Key, KeyDecodeError> {
    Ok(match tag {
        tag::SOURCE => Key::Source(reader.text()?),
        tag::SOURCE_MARK => Key::SourceMark(reader.text()?, reader.text()?),
        tag::LETTER_COUNTS => Key::LetterCounts(view(reader)?),
        tag::RECEIPT => Key::Receipt(timestamp(reader)?, digest(reader)?),
        unknown => return Err(KeyDecodeError::Tag(unknown)),
    })
}

/// The keys of revisions, schema changes, deletions and usage.
fn lifecycle(tag: u8, reader: &mut Reader<'_>) -> Result<Key, KeyDecodeError> {
    Ok(match tag {
        tag::REVISION => Key::Revision(reader.text()?, reader.u64()?),
        tag::DELETED_VIEW => Key::DeletedView(view(reader)?),
        tag::BACKFILL => Key::Backfill(view(reader)?),
        tag::OMISSIONS => Key::Omissions(view(reader)?),
        tag::LAST_NUMBER => Key::LastNumber(reader.text()?),
        tag::DELETED_VERSIONS => Key::DeletedVersions(reader.text()?),
        tag::USAGE => Key::Usage(reader.text()?),
        unknown => return Err(KeyDecodeError::Tag(unknown)),
    })
}

/// The keys of a rollout's score pairs.
fn score_pairs(tag: u8, reader: &mut Reader<'_>) -> Result<Key, KeyDecodeError> {
    Ok(match tag {
        tag::PAIR_SET => Key::PairSet(reader.text()?),
        tag::SCORE_PAIR => Key::ScorePair(reader.text()?, reader.text()?),
        unknown => return Err(KeyDecodeError::Tag(unknown)),
    })
}

/// The keys of experiments and runs.
fn tracking(tag: u8, reader: &mut Reader<'_>) -> Result<Key, KeyDecodeError> {
    Ok(match tag {
        tag::EXPERIMENT => Key::Experiment(reader.u64()?),
        tag::EXPERIMENT_NAME => Key::ExperimentName(reader.text()?),
        tag::NEXT_EXPERIMENT => Key::NextExperiment,
        tag::RUN => Key::Run(reader.text()?, part(reader)?),
        tag::RUN_FILE => Key::RunFile(reader.text()?, reader.text()?),
        tag::RUN_POINT => Key::RunPoint(reader.text()?, reader.text()?, point(reader)?),
        tag::RUN_INDEX => Key::RunIndex(kind(reader)?, reader.u64()?, indexed(reader)?, reader.text()?),
        unknown => return Err(KeyDecodeError::Tag(unknown)),
    })
}

fn point(reader: &mut Reader<'_>) -> Result<PointKey, KeyDecodeError> {
    Ok((
        timestamp(reader)?,
        reader.i64()?,
        reader.u64().map(MetricValue::from_bits)?,
    ))
}

fn part(reader: &mut Reader<'_>) -> Result<RunPart, KeyDecodeError> {
    Ok(match reader.u8()? {
        tag::PART_HEAD => RunPart::Head,
        tag::PART_PARAM => RunPart::Param(reader.text()?),
        tag::PART_TAG => RunPart::Tag(reader.text()?),
        tag::PART_METRIC => RunPart::Metric(reader.text()?),
        tag::PART_DATASET => RunPart::Dataset(reader.text()?, reader.text()?),
        tag::PART_MODEL_INPUT => RunPart::ModelInput(reader.text()?),
        tag::PART_MODEL_OUTPUT => RunPart::ModelOutput(reader.text()?),
        unknown => return Err(KeyDecodeError::Tag(unknown)),
    })
}

fn kind(reader: &mut Reader<'_>) -> Result<RunKind, KeyDecodeError> {
    match reader.u8()? {
        tag::KIND_RUN => Ok(RunKind::Run),
        tag::KIND_MODEL => Ok(RunKind::Model),
        unknown => Err(KeyDecodeError::Tag(unknown)),
    }
}

fn indexed(reader: &mut Reader<'_>) -> Result<IndexValue, KeyDecodeError> {
    Ok(match reader.u8()? {
        tag::INDEXED_STARTED => IndexValue::Started(
            reader.descending::<TIMESTAMP_BYTES, _>(|reader| timestamp(reader).map(Reverse))?,
        ),
        tag::INDEXED_METRIC => IndexValue::Metric(reader.text()?, reader.u64().map(MetricValue::from_bits)?),
        tag::INDEXED_TEXT => IndexValue::Text(field(reader)?, reader.text()?, reader.text()?),
        unknown => return Err(KeyDecodeError::Tag(unknown)),
    })
}

fn field(reader: &mut Reader<'_>) -> Result<TextField, KeyDecodeError> {
    match reader.u8()? {
        tag::FIELD_PARAM => Ok(TextField::Param),
        tag::FIELD_TAG => Ok(TextField::Tag),
        tag::FIELD_ATTRIBUTE => Ok(TextField::Attribute),
        tag::FIELD_DATASET => Ok(TextField::Dataset),
        unknown => Err(KeyDecodeError::Tag(unknown)),
    }
}

fn timestamp(reader: &mut Reader<'_>) -> Result<Timestamp, KeyDecodeError> {
    reader.i64().map(Timestamp::from_micros)
}

fn view(reader: &mut Reader<'_>) -> Result<ViewId, KeyDecodeError> {
    reader.u32().map(ViewId::new)
}

fn digest(reader: &mut Reader<'_>) -> Result<Digest, KeyDecodeError> {
    let bytes = reader.bytes()?.try_into();
    bytes.map(Digest::new).map_err(|_| KeyDecodeError::Truncated)
}

fn request(reader: &mut Reader<'_>) -> Result<RequestId, KeyDecodeError> {
    match reader.u8()? {
        tag::REQUEST_UNIQUE => Ok(RequestId::Unique(reader.u128()?, reader.u32()?)),
        tag::REQUEST_PRODUCER => Ok(RequestId::Producer(reader.text()?, reader.u64()?, reader.u32()?)),
        unknown => Err(KeyDecodeError::Tag(unknown)),
    }
}

fn due(reader: &mut Reader<'_>) -> Result<Expiry, KeyDecodeError> {
    Ok(match reader.u8()? {
        tag::DUE_RESPONSES => Expiry::Responses(timestamp(reader)?),
        tag::DUE_EARLY_RESPONSES => Expiry::EarlyResponses,
        tag::DUE_PRODUCER => Expiry::Producer(reader.text()?),
        tag::DUE_DEAD_LETTERS => Expiry::DeadLetters(view(reader)?, reader.u64()?),
        tag::DUE_RECEIPTS => Expiry::Receipts(timestamp(reader)?),
        tag::DUE_JOB => Expiry::Job(reader.text()?),
        tag::DUE_PIPELINE_RUN => Expiry::PipelineRun(reader.text()?, reader.u64()?),
        tag::DUE_SERVED => Expiry::Served(reader.text()?, timestamp(reader)?, reader.u64()?),
        tag::DUE_EARLY_LABELS => Expiry::EarlyLabels(reader.text()?, timestamp(reader)?),
        tag::DUE_AUDIT_COUNTS => Expiry::AuditCounts(timestamp(reader)?),
        tag::DUE_AUDIT => Expiry::Audit(reader.u64()?),
        tag::DUE_TOKEN => Expiry::Token(reader.text()?),
        tag::DUE_EXPERIMENT => Expiry::Experiment(reader.u64()?, timestamp(reader)?),
        tag::DUE_RUN => Expiry::Run(reader.text()?, timestamp(reader)?),
        tag::DUE_STORED_ROWS => Expiry::StoredRows(reader.text()?),
        tag::DUE_SCORE_PAIRS => Expiry::ScorePairs(reader.text()?),
        unknown => return Err(KeyDecodeError::Tag(unknown)),
    })
}

fn version(reader: &mut Reader<'_>) -> Result<VersionId, KeyDecodeError> {
    Ok(VersionId {
        model: reader.text()?,
        number: reader.u64()?,
    })
}

fn entity(reader: &mut Reader<'_>) -> Result<EntityKey, KeyDecodeError> {
    let mut parts = Vec::new();
    loop {
        parts.push(match reader.u8()? {
            tag::PARTS_END => return Ok(EntityKey(parts)),
            tag::PART_INT64 => KeyPart::Int64(reader.i64()?),
            tag::PART_STRING => KeyPart::String(reader.text()?),
            unknown => return Err(KeyDecodeError::Tag(unknown)),
        });
    }
}

fn newest_first(reader: &mut Reader<'_>) -> Result<Reverse<RowVersion>, KeyDecodeError> {
    reader.descending::<ROW_VERSION_BYTES, _>(row_version)
}

fn row_version(reader: &mut Reader<'_>) -> Result<Reverse<RowVersion>, KeyDecodeError> {
    Ok(Reverse(RowVersion {
        event_time: timestamp(reader)?,
        created_time: timestamp(reader)?,
        log_index: reader.u64()?,
        ordinal: reader.u32()?,
    }))
}

fn hop(reader: &mut Reader<'_>) -> Result<Hop, KeyDecodeError> {
    match reader.u8()? {
        tag::HOP_FIVE_MINUTES => Ok(Hop::FiveMinutes),
        tag::HOP_HOUR => Ok(Hop::Hour),
        tag::HOP_DAY => Ok(Hop::Day),
        tag::HOP_FIFTEEN_SECONDS => Ok(Hop::FifteenSeconds),
        tag::HOP_SECOND => Ok(Hop::Second),
        unknown => Err(KeyDecodeError::Tag(unknown)),
    }
}
