//! Key decoding.

use std::cmp::Reverse;

use covey_state::due::Due;
use covey_state::entity::{EntityKey, KeyPart};
use covey_state::registry::VersionId;
use covey_state::row::RowVersion;
use covey_state::tracking::{Indexed, MetricValue, PointPlace, RunKind, RunPart, TextField};
use covey_state::window::Hop;
use covey_state::{Digest, GroupId, Key, NodeId, RequestId, Timestamp, ViewId};

use super::memcomparable::{Malformed, Reader};
use super::tag;

/// Encoded length of a row version.
const ROW_VERSION_BYTES: usize = 28;
/// Encoded length of a timestamp.
const TIMESTAMP_BYTES: usize = 8;

/// Decodes a key whose prefix has been stripped.
pub fn decode(bytes: &[u8]) -> Result<Key, Malformed> {
    let mut from = Reader::new(bytes);
    let key = read(&mut from)?;
    from.finish()?;
    Ok(key)
}

fn read(from: &mut Reader<'_>) -> Result<Key, Malformed> {
    Ok(match from.u8()? {
        tag::CLOCK => Key::Clock,
        tag::REQUEST => Key::Request(request(from)?),
        tag::REQUEST_AGE => Key::RequestAge(timestamp(from)?, request(from)?),
        tag::PRODUCER_FLOOR => Key::ProducerFloor(from.text()?),
        tag::CLUSTER => Key::Cluster,
        tag::NODE => Key::Node(NodeId::new(from.u64()?)),
        tag::PLACEMENT => Key::Placement(GroupId::new(from.u64()?)),
        tag::ENTITY => Key::Entity(from.text()?),
        tag::VIEW => Key::View(from.text()?),
        tag::SERVICE => Key::Service(from.text()?),
        tag::DEPLOYMENT => Key::Deployment(from.text()?),
        tag::MONITOR => Key::Monitor(from.text()?),
        tag::PIPELINE => Key::Pipeline(from.text()?),
        tag::NAMESPACE => Key::Namespace(from.text()?),
        tag::SCHEMA => Key::Schema(view(from)?, from.u32()?),
        tag::SCHEMA_HEAD => Key::SchemaHead(view(from)?),
        tag::DEAD_LETTER => Key::DeadLetter(view(from)?, from.u64()?, from.u32()?),
        tag::MODEL => Key::Model(from.text()?),
        tag::MODEL_VERSION => Key::ModelVersion(from.text()?, from.u64()?),
        tag::ALIAS => Key::Alias(from.text()?, from.text()?),
        tag::ALIAS_MOVE => Key::AliasMove(from.text()?, from.text()?, from.u64()?),
        tag::DATASET => Key::Dataset(from.text()?, from.u64()?),
        tag::JOB => Key::Job(from.text()?),
        tag::DRIFT_WINDOW => Key::DriftWindow(from.text()?, timestamp(from)?, version(from)?),
        tag::DRIFT_FLUSH => Key::DriftFlush(from.text()?, NodeId::new(from.u64()?)),
        tag::DRIFT_REPORT => Key::DriftReport(from.text()?, timestamp(from)?, version(from)?),
        tag::ALERT => Key::Alert(from.text()?, timestamp(from)?, version(from)?),
        tag::PREDICTION => Key::Prediction(from.text()?, from.text()?),
        tag::OUTCOME => Key::Outcome(from.text()?, timestamp(from)?, from.text()?),
        tag::PIPELINE_RUN => Key::PipelineRun(from.text()?, from.u64()?),
        tag::DRIFT_BOOK => Key::DriftBook(from.text()?),
        tag::DRIFT_OPEN => Key::DriftOpen(from.text()?, timestamp(from)?, version(from)?),
        tag::PREDICTION_AGE => Key::PredictionAge(from.text()?, timestamp(from)?, from.text()?),
        tag::OPEN_JOB => Key::OpenJob(from.text()?),
        tag::OPEN_RUN => Key::OpenRun(from.text()?, from.u64()?),
        tag::LATEST => Key::Latest(entity(from)?, view(from)?),
        tag::HISTORY => Key::History(entity(from)?, view(from)?, newest_first(from)?),
        tag::TILE => Key::Tile(entity(from)?, view(from)?, hop(from)?, timestamp(from)?),
        tag::PLAIN => Key::Plain(from.bytes()?),
        tag::ANSWER => Key::Answer(timestamp(from)?, request(from)?),
        tag::DUE => Key::Due(timestamp(from)?, due(from)?),
        tag::REPLACED => Key::Replaced(entity(from)?, view(from)?, newest_first(from)?),
        tag::EVENT => Key::Event(entity(from)?, view(from)?, entity(from)?),
        tag::REPLACEMENT => Key::Replacement(entity(from)?, view(from)?),
        tag::SERVED => Key::Served(from.text()?, timestamp(from)?, from.u64()?, from.u32()?),
        tag::EARLY_LABEL => Key::EarlyLabel(from.text()?, timestamp(from)?, from.text()?),
        tag::ROLE => Key::Role(from.text()?),
        tag::ROLE_BINDING => Key::RoleBinding(from.text()?),
        tag::TOKEN => Key::Token(from.text()?),
        tag::ACCESS_SETTINGS => Key::AccessSettings,
        tag::AUDIT => Key::Audit(from.u64()?),
        tag::AUDIT_BOOK => Key::AuditBook,
        tag::AUDIT_COUNT => Key::AuditCount(timestamp(from)?, digest(from)?),
        tag @ tag::EXPERIMENT..=tag::RUN_INDEX => tracking(tag, from)?,
        tag::NOTES => Key::Notes(from.text()?, from.u64()?),
        tag::ALERT_RULE => Key::AlertRule(from.text()?),
        tag::STORED_ROWS => Key::StoredRows(from.text()?, timestamp(from)?),
        tag::DERIVED => Key::Derived(from.text()?, from.text()?),
        tag::SOURCE => Key::Source(from.text()?),
        tag::RETIRED => Key::Retired(view(from)?),
        tag::SOURCE_MARK => Key::SourceMark(from.text()?, from.text()?),
        unknown => return Err(Malformed::Tag(unknown)),
    })
}

/// The keys of experiments and runs.
fn tracking(tag: u8, from: &mut Reader<'_>) -> Result<Key, Malformed> {
    Ok(match tag {
        tag::EXPERIMENT => Key::Experiment(from.u64()?),
        tag::EXPERIMENT_NAME => Key::ExperimentName(from.text()?),
        tag::NEXT_EXPERIMENT => Key::NextExperiment,
        tag::RUN => Key::Run(from.text()?, part(from)?),
        tag::RUN_FILE => Key::RunFile(from.text()?, from.text()?),
        tag::RUN_POINT => Key::RunPoint(from.text()?, from.text()?, point(from)?),
        tag::RUN_INDEX => Key::RunIndex(kind(from)?, from.u64()?, indexed(from)?, from.text()?),
        unknown => return Err(Malformed::Tag(unknown)),
    })
}

fn point(from: &mut Reader<'_>) -> Result<PointPlace, Malformed> {
    Ok((
        timestamp(from)?,
        from.i64()?,
        from.u64().map(MetricValue::from_bits)?,
    ))
}

fn part(from: &mut Reader<'_>) -> Result<RunPart, Malformed> {
    Ok(match from.u8()? {
        tag::PART_HEAD => RunPart::Head,
        tag::PART_PARAM => RunPart::Param(from.text()?),
        tag::PART_TAG => RunPart::Tag(from.text()?),
        tag::PART_METRIC => RunPart::Metric(from.text()?),
        tag::PART_DATASET => RunPart::Dataset(from.text()?, from.text()?),
        tag::PART_MODEL_INPUT => RunPart::ModelInput(from.text()?),
        tag::PART_MODEL_OUTPUT => RunPart::ModelOutput(from.text()?),
        unknown => return Err(Malformed::Tag(unknown)),
    })
}

fn kind(from: &mut Reader<'_>) -> Result<RunKind, Malformed> {
    match from.u8()? {
        tag::KIND_RUN => Ok(RunKind::Run),
        tag::KIND_MODEL => Ok(RunKind::Model),
        unknown => Err(Malformed::Tag(unknown)),
    }
}

fn indexed(from: &mut Reader<'_>) -> Result<Indexed, Malformed> {
    Ok(match from.u8()? {
        tag::INDEXED_STARTED => {
            Indexed::Started(from.descending::<TIMESTAMP_BYTES, _>(|from| timestamp(from).map(Reverse))?)
        }
        tag::INDEXED_METRIC => Indexed::Metric(from.text()?, from.u64().map(MetricValue::from_bits)?),
        tag::INDEXED_TEXT => Indexed::Text(field(from)?, from.text()?, from.text()?),
        unknown => return Err(Malformed::Tag(unknown)),
    })
}

fn field(from: &mut Reader<'_>) -> Result<TextField, Malformed> {
    match from.u8()? {
        tag::FIELD_PARAM => Ok(TextField::Param),
        tag::FIELD_TAG => Ok(TextField::Tag),
        tag::FIELD_ATTRIBUTE => Ok(TextField::Attribute),
        tag::FIELD_DATASET => Ok(TextField::Dataset),
        unknown => Err(Malformed::Tag(unknown)),
    }
}

fn timestamp(from: &mut Reader<'_>) -> Result<Timestamp, Malformed> {
    from.i64().map(Timestamp::from_micros)
}

fn view(from: &mut Reader<'_>) -> Result<ViewId, Malformed> {
    from.u32().map(ViewId::new)
}

fn digest(from: &mut Reader<'_>) -> Result<Digest, Malformed> {
    let bytes = from.bytes()?.try_into();
    bytes.map(Digest::new).map_err(|_| Malformed::Short)
}

fn request(from: &mut Reader<'_>) -> Result<RequestId, Malformed> {
    match from.u8()? {
        tag::REQUEST_UNIQUE => Ok(RequestId::Unique(from.u128()?, from.u32()?)),
        tag::REQUEST_PRODUCER => Ok(RequestId::Producer(from.text()?, from.u64()?, from.u32()?)),
        unknown => Err(Malformed::Tag(unknown)),
    }
}

fn due(from: &mut Reader<'_>) -> Result<Due, Malformed> {
    Ok(match from.u8()? {
        tag::DUE_ANSWERS => Due::Answers(timestamp(from)?),
        tag::DUE_EARLY_ANSWERS => Due::EarlyAnswers,
        tag::DUE_PRODUCER => Due::Producer(from.text()?),
        tag::DUE_DEAD_LETTERS => Due::DeadLetters(view(from)?, from.u64()?),
        tag::DUE_JOB => Due::Job(from.text()?),
        tag::DUE_PIPELINE_RUN => Due::PipelineRun(from.text()?, from.u64()?),
        tag::DUE_SERVED => Due::Served(from.text()?, timestamp(from)?, from.u64()?),
        tag::DUE_EARLY_LABELS => Due::EarlyLabels(from.text()?, timestamp(from)?),
        tag::DUE_AUDIT_COUNTS => Due::AuditCounts(timestamp(from)?),
        tag::DUE_AUDIT => Due::Audit(from.u64()?),
        tag::DUE_TOKEN => Due::Token(from.text()?),
        tag::DUE_EXPERIMENT => Due::Experiment(from.u64()?, timestamp(from)?),
        tag::DUE_RUN => Due::Run(from.text()?, timestamp(from)?),
        tag::DUE_STORED_ROWS => Due::StoredRows(from.text()?),
        unknown => return Err(Malformed::Tag(unknown)),
    })
}

fn version(from: &mut Reader<'_>) -> Result<VersionId, Malformed> {
    Ok(VersionId {
        model: from.text()?,
        number: from.u64()?,
    })
}

fn entity(from: &mut Reader<'_>) -> Result<EntityKey, Malformed> {
    let mut parts = Vec::new();
    loop {
        parts.push(match from.u8()? {
            tag::PARTS_END => return Ok(EntityKey(parts)),
            tag::PART_INT64 => KeyPart::Int64(from.i64()?),
            tag::PART_STRING => KeyPart::String(from.text()?),
            unknown => return Err(Malformed::Tag(unknown)),
        });
    }
}

fn newest_first(from: &mut Reader<'_>) -> Result<Reverse<RowVersion>, Malformed> {
    from.descending::<ROW_VERSION_BYTES, _>(row_version)
}

fn row_version(from: &mut Reader<'_>) -> Result<Reverse<RowVersion>, Malformed> {
    Ok(Reverse(RowVersion {
        event_time: timestamp(from)?,
        created_time: timestamp(from)?,
        log_index: from.u64()?,
        ordinal: from.u32()?,
    }))
}

fn hop(from: &mut Reader<'_>) -> Result<Hop, Malformed> {
    match from.u8()? {
        tag::HOP_FIVE_MINUTES => Ok(Hop::FiveMinutes),
        tag::HOP_HOUR => Ok(Hop::Hour),
        tag::HOP_DAY => Ok(Hop::Day),
        unknown => Err(Malformed::Tag(unknown)),
    }
}
