//! Key encoding.

use covey_state::catalog::window::Hop;
use covey_state::entity::{EntityKey, KeyPart};
use covey_state::machine::expiry::Expiry;
use covey_state::registry::VersionId;
use covey_state::registry::tracking::{IndexValue, PointKey, RunKind, RunPart, TextField};
use covey_state::row::RowVersion;
use covey_state::{Digest, Key, RequestId, Timestamp, ViewId};

use super::memcomparable::Writer;
use super::tag;

/// Appends the encoded `key` to `prefix`. The encoding preserves order within a table.
pub fn encode(prefix: Vec<u8>, key: &Key) -> Vec<u8> {
    let mut out = Writer::with_prefix(prefix);
    write(&mut out, key);
    out.finish()
}

/// Appends a [`Key::Latest`] to `prefix`, without a copy of the entity key.
pub(crate) fn latest(prefix: Vec<u8>, (key, view): (&EntityKey, ViewId)) -> Vec<u8> {
    let mut out = Writer::with_prefix(prefix);
    entity(out.u8(tag::LATEST), key).u32(view.get());
    out.finish()
}

/// Appends the common key prefix of an entity's rows in a view to `prefix`.
pub(crate) fn history_start(prefix: Vec<u8>, (key, view): (&EntityKey, ViewId)) -> Vec<u8> {
    let mut out = Writer::with_prefix(prefix);
    entity(out.u8(tag::HISTORY), key).u32(view.get());
    out.finish()
}

/// The start of an entity's keys of one kind.
pub(super) fn entity_start(prefix: Vec<u8>, kind: u8, key: &EntityKey) -> Vec<u8> {
    let mut out = Writer::with_prefix(prefix);
    entity(out.u8(kind), key);
    out.finish()
}

#[rustfmt::skip]
fn write<'w>(out: &'w mut Writer, key: &Key) -> &'w mut Writer {
    match key {
        Key::Clock => out.u8(tag::CLOCK),                       Key::AccessSettings => out.u8(tag::ACCESS_SETTINGS),
        Key::Cluster => out.u8(tag::CLUSTER),                   Key::NextExperiment => out.u8(tag::NEXT_EXPERIMENT),
        Key::AuditBounds => out.u8(tag::AUDIT_BOOK),              Key::Role(name) => out.u8(tag::ROLE).text(name),
        Key::Token(name) => out.u8(tag::TOKEN).text(name),      Key::View(name) => out.u8(tag::VIEW).text(name),
        Key::Job(name) => out.u8(tag::JOB).text(name),          Key::Model(name) => out.u8(tag::MODEL).text(name),
        Key::Entity(name) => out.u8(tag::ENTITY).text(name),    Key::Source(name) => out.u8(tag::SOURCE).text(name),
        Key::Service(name) => out.u8(tag::SERVICE).text(name),  Key::Monitor(name) => out.u8(tag::MONITOR).text(name),
        Key::Request(id) => request(out.u8(tag::REQUEST), id),
        Key::RequestAge(at, id) => request(out.u8(tag::REQUEST_AGE).i64(at.micros()), id),
        Key::ProducerFloor(producer) => out.u8(tag::PRODUCER_FLOOR).text(producer),
        Key::Node(node) => out.u8(tag::NODE).u64(node.get()),  Key::Placement(group) => out.u8(tag::PLACEMENT).u64(group.get()),
        Key::Deployment(name) => out.u8(tag::DEPLOYMENT).text(name),
        Key::Pipeline(name) => out.u8(tag::PIPELINE).text(name),  Key::Namespace(name) => out.u8(tag::NAMESPACE).text(name),
        Key::Schema(view, version) => out.u8(tag::SCHEMA).u32(view.get()).u32(*version),
        Key::SchemaHead(view) => out.u8(tag::SCHEMA_HEAD).u32(view.get()),
        Key::DeadLetter(view, index, row) => entry(out.u8(tag::DEAD_LETTER).u32(view.get()), *index, *row),
        Key::ModelVersion(name, version) => out.u8(tag::MODEL_VERSION).text(name).u64(*version),
        Key::Alias(model, alias) => out.u8(tag::ALIAS).text(model).text(alias),  Key::ProtectedAlias(model, alias) => out.u8(tag::PROTECTED_ALIAS).text(model).text(alias),
        Key::AliasMove(model, alias, index) => out.u8(tag::ALIAS_MOVE).text(model).text(alias).u64(*index),
        Key::Dataset(name, version) => out.u8(tag::DATASET).text(name).u64(*version),
        Key::DriftWindow(name, start, of) => window(out.u8(tag::DRIFT_WINDOW), name, *start, of),
        Key::DriftFlush(name, node) => out.u8(tag::DRIFT_FLUSH).text(name).u64(node.get()),
        Key::DriftReport(name, start, of) => window(out.u8(tag::DRIFT_REPORT), name, *start, of),
        Key::DriftSegment(name, segment, start, of) => window(out.u8(tag::DRIFT_SEGMENT).text(name), segment, *start, of),
        Key::Alert(name, start, of) => window(out.u8(tag::ALERT), name, *start, of),
        Key::Prediction(name, id) => out.u8(tag::PREDICTION).text(name).text(id),
        Key::Outcome(name, start, id) => name_and_time(out.u8(tag::OUTCOME), name, *start).text(id),
        Key::PipelineRun(name, number) => out.u8(tag::PIPELINE_RUN).text(name).u64(*number),
        Key::LogChanges(name) => out.u8(tag::LOG_CHANGES).text(name),
        Key::DriftSummary(name) => out.u8(tag::DRIFT_BOOK).text(name),
        Key::DriftOpen(name, start, of) => window(out.u8(tag::DRIFT_OPEN), name, *start, of),
        Key::PredictionAge(name, at, id) => name_and_time(out.u8(tag::PREDICTION_AGE), name, *at).text(id),
        Key::OpenJob(name) => out.u8(tag::OPEN_JOB).text(name),
        Key::OpenRun(name, number) => out.u8(tag::OPEN_RUN).text(name).u64(*number),
        Key::Latest(of, view) => entity(out.u8(tag::LATEST), of).u32(view.get()),
        Key::History(of, view, version) => row(out.u8(tag::HISTORY), of, *view, &version.0),
        Key::Tile(of, view, hop, start) => tile(out.u8(tag::TILE), of, *view, *hop, *start),
        Key::Plain(bytes) => out.u8(tag::PLAIN).bytes(bytes),
        Key::Response(span, id) => request(out.u8(tag::RESPONSE).i64(span.micros()), id),
        Key::Due(at, what) => due(out.u8(tag::DUE).i64(at.micros()), what),
        Key::Replaced(of, view, version) => row(out.u8(tag::REPLACED), of, *view, &version.0),
        Key::Event(of, view, event) => entity(entity(out.u8(tag::EVENT), of).u32(view.get()), event),
        Key::Replacement(of, view) => entity(out.u8(tag::REPLACEMENT), of).u32(view.get()),
        Key::Served(name, day, index, row) => entry(name_and_time(out.u8(tag::SERVED), name, *day), *index, *row),
        Key::EarlyLabel(name, span, id) => name_and_time(out.u8(tag::EARLY_LABEL), name, *span).text(id),
        Key::RoleBinding(name) => out.u8(tag::ROLE_BINDING).text(name), Key::Share(view) => out.u8(tag::SHARE).text(view),
        Key::Audit(number) => out.u8(tag::AUDIT).u64(*number),
        Key::AuditCount(span, common) => audit_count(out.u8(tag::AUDIT_COUNT), *span, common),
        Key::Experiment(id) => out.u8(tag::EXPERIMENT).u64(*id),  Key::ExperimentName(name) => out.u8(tag::EXPERIMENT_NAME).text(name),
        Key::Run(run, of_run) => part(out.u8(tag::RUN).text(run), of_run),
        Key::RunFile(run, path) => out.u8(tag::RUN_FILE).text(run).text(path),
        Key::RunPoint(run, metric, place) => point(out.u8(tag::RUN_POINT).text(run).text(metric), place),
        Key::RunIndex(kind, of, by, run) => indexed(out.u8(tag::RUN_INDEX), *kind, *of, by).text(run),
        Key::Notes(model, version) => out.u8(tag::NOTES).text(model).u64(*version),  Key::AlertRule(name) => out.u8(tag::ALERT_RULE).text(name),
        Key::StoredRows(account, until) => out.u8(tag::STORED_ROWS).text(account).i64(until.micros()),
        Key::Derived(name, input) => out.u8(tag::DERIVED).text(name).text(input), Key::DeletedVersions(model) => out.u8(tag::DELETED_VERSIONS).text(model),
        Key::SourceMark(name, of) => out.u8(tag::SOURCE_MARK).text(name).text(of), Key::Usage(object) => out.u8(tag::USAGE).text(object),
        Key::Outbox(view, index) => out.u8(tag::OUTBOX).u32(view.get()).u64(*index), Key::CatalogFloor(view) => out.u8(tag::CATALOG_FLOOR).u32(view.get()),
        Key::Derivation(view, scanned) => out.u8(tag::DERIVATION).u32(view.get()).u32(scanned.get()), Key::Skipped(index) => out.u8(tag::SKIPPED).u64(*index),
        Key::Erasure(id) => out.u8(tag::ERASURE).text(id),
        Key::Retired(view) => out.u8(tag::RETIRED).u32(view.get()), Key::Receipt(at, id) => out.u8(tag::RECEIPT).i64(at.micros()).bytes(id.as_bytes()),
        Key::Revision(name, number) => out.u8(tag::REVISION).text(name).u64(*number), Key::DeletedProject(name) => out.u8(tag::DELETED_PROJECT).text(name),
        Key::DeletedView(view) => out.u8(tag::DELETED_VIEW).u32(view.get()), Key::Columnar(view) => out.u8(tag::COLUMNAR).u32(view.get()),
        Key::Backfill(view) => out.u8(tag::BACKFILL).u32(view.get()), Key::LetterCounts(view) => out.u8(tag::LETTER_COUNTS).u32(view.get()),
        Key::PairSet(name) => out.u8(tag::PAIR_SET).text(name), Key::SuppressionList => out.u8(tag::SUPPRESSION_LIST),
        Key::ScorePair(name, id) => out.u8(tag::SCORE_PAIR).text(name).text(id), Key::Suppression(hash) => out.u8(tag::SUPPRESSION).bytes(hash.as_bytes()),
        Key::Omissions(view) => out.u8(tag::OMISSIONS).u32(view.get()), Key::Shard => out.u8(tag::SHARD), Key::SlotTable => out.u8(tag::SLOT_TABLE),
        Key::LastNumber(name) => out.u8(tag::LAST_NUMBER).text(name), Key::Project(name) => out.u8(tag::PROJECT).text(name),
    }
}

fn name_and_time<'w>(out: &'w mut Writer, name: &str, at: Timestamp) -> &'w mut Writer {
    out.text(name).i64(at.micros())
}

/// The position of a row or similar item in a log entry.
fn entry(out: &mut Writer, index: u64, row: u32) -> &mut Writer {
    out.u64(index).u32(row)
}

fn audit_count<'w>(out: &'w mut Writer, span: Timestamp, common: &Digest) -> &'w mut Writer {
    out.i64(span.micros()).bytes(common.as_bytes())
}

fn point<'w>(out: &'w mut Writer, (at, step, value): &PointKey) -> &'w mut Writer {
    out.i64(at.micros()).i64(*step).u64(value.bits())
}

fn part<'w>(out: &'w mut Writer, part: &RunPart) -> &'w mut Writer {
    match part {
        RunPart::Head => out.u8(tag::PART_HEAD),
        RunPart::Param(name) => out.u8(tag::PART_PARAM).text(name),
        RunPart::Tag(name) => out.u8(tag::PART_TAG).text(name),
        RunPart::Metric(name) => out.u8(tag::PART_METRIC).text(name),
        RunPart::Dataset(name, digest) => out.u8(tag::PART_DATASET).text(name).text(digest),
        RunPart::ModelInput(model) => out.u8(tag::PART_MODEL_INPUT).text(model),
        RunPart::ModelOutput(model) => out.u8(tag::PART_MODEL_OUTPUT).text(model),
    }
}

fn indexed<'w>(out: &'w mut Writer, kind: RunKind, experiment: u64, by: &IndexValue) -> &'w mut Writer {
    let out = out.u8(kind_number(kind)).u64(experiment);
    match by {
        IndexValue::Started(at) => out.u8(tag::INDEXED_STARTED).descending(|out| {
            out.i64(at.0.micros());
        }),
        IndexValue::Metric(name, value) => out.u8(tag::INDEXED_METRIC).text(name).u64(value.bits()),
        IndexValue::Text(field, name, text) => {
            let out = out.u8(tag::INDEXED_TEXT).u8(field_number(*field));
            out.text(name).text(text)
        }
    }
}

const fn kind_number(kind: RunKind) -> u8 {
    match kind {
        RunKind::Run => tag::KIND_RUN,
        RunKind::Model => tag::KIND_MODEL,
    }
}

const fn field_number(field: TextField) -> u8 {
    match field {
        TextField::Param => tag::FIELD_PARAM,
        TextField::Tag => tag::FIELD_TAG,
        TextField::Attribute => tag::FIELD_ATTRIBUTE,
        TextField::Dataset => tag::FIELD_DATASET,
    }
}

fn request<'w>(out: &'w mut Writer, id: &RequestId) -> &'w mut Writer {
    match id {
        RequestId::Unique(id, part) => out.u8(tag::REQUEST_UNIQUE).u128(*id).u32(*part),
        RequestId::Producer(producer, sequence, part) => out
            .u8(tag::REQUEST_PRODUCER)
            .text(producer)
            .u64(*sequence)
            .u32(*part),
    }
}

fn due<'w>(out: &'w mut Writer, task: &Expiry) -> &'w mut Writer {
    match task {
        Expiry::Responses(span) => out.u8(tag::DUE_RESPONSES).i64(span.micros()),
        Expiry::EarlyResponses => out.u8(tag::DUE_EARLY_RESPONSES),
        Expiry::Producer(name) => out.u8(tag::DUE_PRODUCER).text(name),
        Expiry::DeadLetters(view, index) => out.u8(tag::DUE_DEAD_LETTERS).u32(view.get()).u64(*index),
        Expiry::Receipts(bucket) => out.u8(tag::DUE_RECEIPTS).i64(bucket.micros()),
        Expiry::Job(id) => out.u8(tag::DUE_JOB).text(id),
        Expiry::PipelineRun(name, number) => out.u8(tag::DUE_PIPELINE_RUN).text(name).u64(*number),
        Expiry::Served(name, day, index) => out.u8(tag::DUE_SERVED).text(name).i64(day.micros()).u64(*index),
        Expiry::EarlyLabels(name, span) => out.u8(tag::DUE_EARLY_LABELS).text(name).i64(span.micros()),
        Expiry::AuditCounts(span) => out.u8(tag::DUE_AUDIT_COUNTS).i64(span.micros()),
        Expiry::Audit(number) => out.u8(tag::DUE_AUDIT).u64(*number),
        Expiry::Token(name) => out.u8(tag::DUE_TOKEN).text(name),
        Expiry::Experiment(id, since) => out.u8(tag::DUE_EXPERIMENT).u64(*id).i64(since.micros()),
        Expiry::Run(id, since) => out.u8(tag::DUE_RUN).text(id).i64(since.micros()),
        Expiry::StoredRows(account) => out.u8(tag::DUE_STORED_ROWS).text(account),
        Expiry::ScorePairs(name) => out.u8(tag::DUE_SCORE_PAIRS).text(name),
    }
}

/// A drift window for a deployment and model version.
fn window<'w>(
    out: &'w mut Writer,
    deployment: &str,
    start: Timestamp,
    version: &VersionId,
) -> &'w mut Writer {
    out.text(deployment)
        .i64(start.micros())
        .text(&version.model)
        .u64(version.number)
}

/// A row of an entity in a view, newest first.
fn row<'w>(out: &'w mut Writer, key: &EntityKey, view: ViewId, version: &RowVersion) -> &'w mut Writer {
    entity(out, key)
        .u32(view.get())
        .descending(|out| row_version(out, version))
}

fn tile<'w>(
    out: &'w mut Writer,
    key: &EntityKey,
    view: ViewId,
    hop: Hop,
    start: Timestamp,
) -> &'w mut Writer {
    entity(out, key)
        .u32(view.get())
        .u8(hop_number(hop))
        .i64(start.micros())
}

/// The terminator sorts before any part, so a key sorts before its extensions.
fn entity<'w>(out: &'w mut Writer, key: &EntityKey) -> &'w mut Writer {
    for part in &key.0 {
        match part {
            KeyPart::Int64(number) => out.u8(tag::PART_INT64).i64(*number),
            KeyPart::String(text) => out.u8(tag::PART_STRING).text(text),
        };
    }
    out.u8(tag::PARTS_END)
}

fn row_version(out: &mut Writer, version: &RowVersion) {
    out.i64(version.event_time.micros())
        .i64(version.created_time.micros())
        .u64(version.log_index)
        .u32(version.ordinal);
}

const fn hop_number(hop: Hop) -> u8 {
    match hop {
        Hop::FiveMinutes => tag::HOP_FIVE_MINUTES,
        Hop::Hour => tag::HOP_HOUR,
        Hop::Day => tag::HOP_DAY,
        Hop::FifteenSeconds => tag::HOP_FIFTEEN_SECONDS,
        Hop::Second => tag::HOP_SECOND,
    }
}
