//! Reads of datasets and batch prediction outputs, with one endpoint per range of Parquet row groups.
//!
//! A node fetches only the chunks that hold the footer and the selected columns of its row groups.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use arrow_array::cast::AsArray as _;
use arrow_array::types::TimestampMicrosecondType;
use arrow_array::{BooleanArray, RecordBatch};
use arrow_flight::FlightData;
use arrow_schema::{ArrowError, DataType as ArrowType, SchemaRef, TimeUnit};
use arrow_select::filter::filter_record_batch;
use covey_datasets::dataset;
use covey_features::push::EVENT_TIME;
use covey_proto::flight::{TicketRows, TicketSnapshot};
use covey_runtime::artifacts::{CHUNK_CACHE_BYTES, LocalArtifact};
use covey_runtime::error::{BoxError, Failure};
use covey_runtime::memory::{Lease, Purpose};
use covey_state::access::{Action, Object, ObjectKind};
use covey_state::jobs::dataset::Spine;
use covey_state::registry::Artifact;
use covey_state::{Key, Rejection};
use futures::stream;
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::{
    ArrowReaderMetadata, ArrowReaderOptions, ParquetRecordBatchReaderBuilder,
};
use parquet::file::metadata::RowGroupMetaData;
use parquet::file::statistics::Statistics;
use tokio::time::Instant;

use super::command::{Command, Metadata, Plan};
use super::{Replies, Session, messages, ticket};

const READING: Purpose = Purpose {
    what: "reading this file",
    hint: "select fewer columns, or run fewer reads at a time",
};
/// How long a read waits for memory.
const MEMORY_TIMEOUT: Duration = Duration::from_secs(60);
/// An endpoint ends at this compressed size, even if it has fewer rows than requested.
const ENDPOINT_BYTES: u64 = 128 << 20;
/// The target size of a decoded batch, and its maximum number of rows.
const BATCH_BYTES: u64 = 2 << 20;
const BATCH_ROWS_MAX: u64 = 8_192;
/// The copies of a batch that may exist: decoded, filtered and encoded.
const BATCH_COPIES: u64 = 3;

/// The record that owns a file.
struct Owner {
    key: Key,
    parts: Vec<Artifact>,
    /// The dataset version; 0 for a job.
    version: u64,
    /// The column that holds each row's time, if the file has it.
    time_column: String,
}

/// An open file that the caller may read.
struct File {
    owner: Owner,
    content: LocalArtifact,
    head: ArrowReaderMetadata,
    memory: Lease,
}

/// The rows and columns that a ticket selects from decoded batches.
struct Selection {
    /// The positions in the file of the columns to decode, ascending.
    decoded: Vec<usize>,
    /// The positions of the output columns among the decoded ones.
    output: Vec<usize>,
    /// The time column's position among the decoded ones, and its range in microseconds.
    times: Option<(usize, Range<i64>)>,
    schema: SchemaRef,
}

/// Divides the row groups that may have rows in the time range into tickets.
pub(super) async fn plan(
    session: &Session,
    command: &Command,
    mut shared: TicketRows,
) -> Result<Plan, Failure> {
    session
        .access
        .check(Action::Read, Object::all(ObjectKind::Artifact))?;
    let file = File::open(session, &shared, command.version).await?;
    if file.time_position(&file.owner.time_column).is_some() {
        shared.time_column.clone_from(&file.owner.time_column);
    }
    let selection = Selection::new(&file, &shared)?;
    let mut ranges = Vec::new();
    let mut current = Vec::new();
    let mut size = (0, 0);
    for (number, group) in (0_u32..).zip(file.head.metadata().row_groups()) {
        if !selection.may_match(&shared, group) {
            continue;
        }
        if size.0 >= command.endpoint_rows() || size.1 >= ENDPOINT_BYTES {
            ranges.push(std::mem::take(&mut current));
            size = (0, 0);
        }
        current.push(number);
        size.0 += group.num_rows().unsigned_abs();
        size.1 += group.compressed_size().unsigned_abs();
    }
    ranges.push(current);
    let pinned = TicketSnapshot {
        version: file.owner.version,
        identity: file.identity(),
        ..ticket::pin(session, BTreeSet::new()).await?
    };
    let name = if shared.dataset.is_empty() { &shared.job } else { &shared.dataset };
    let group = session.ctx.groups.group_of_name(name);
    let tickets = ranges.into_iter().map(|row_groups| {
        let snapshot = Some(TicketSnapshot {
            row_groups,
            ..pinned.clone()
        });
        (
            TicketRows {
                snapshot,
                ..shared.clone()
            },
            Some(group),
        )
    });
    Ok(Plan {
        schema: messages::batch_schema(&selection.schema)?,
        tickets: tickets.collect(),
        metadata: Metadata {
            time_column: shared.time_column.clone(),
            ..Metadata::default()
        },
    })
}

/// Streams a ticket's rows. Like a download, it is denied if the file has PII that the caller may not read.
pub(super) async fn read(session: Session, rows: &TicketRows) -> Result<Replies<FlightData>, Failure> {
    let snapshot = ticket::snapshot(rows)?;
    let file = File::open(&session, rows, Some(snapshot.version)).await?;
    if file.identity() != snapshot.identity {
        return Err(ticket::replaced("file", &format!("{}{}", rows.dataset, rows.job)));
    }
    let selection = Arc::new(Selection::new(&file, rows)?);
    let mut groups = Vec::new();
    let mut group_bytes = 0;
    let mut row_bytes = 1;
    for number in snapshot.row_groups.iter().copied().collect::<BTreeSet<u32>>() {
        let group = file.head.metadata().row_groups().get(number as usize);
        let group =
            group.ok_or_else(|| Failure::invalid("ticket", format!("there is no row group {number}")))?;
        if selection.may_match(rows, group) {
            groups.push(number as usize);
            let bytes = decoded_bytes(group);
            group_bytes = group.total_byte_size().unsigned_abs().max(group_bytes);
            row_bytes = (bytes / group.num_rows().unsigned_abs().max(1)).max(row_bytes);
        }
    }
    let batch_rows = (BATCH_BYTES / row_bytes).clamp(1, BATCH_ROWS_MAX);
    file.memory
        .grow(READING, group_bytes + BATCH_COPIES * batch_rows * row_bytes)?;
    let mask = ProjectionMask::roots(file.head.parquet_schema(), selection.decoded.iter().copied());
    let reader = ParquetRecordBatchReaderBuilder::new_with_metadata(file.content, file.head)
        .with_projection(mask)
        .with_row_groups(groups)
        .with_batch_size(usize::try_from(batch_rows).unwrap_or(1))
        .build()
        .map_err(unreadable)?;
    let ctx = session.ctx;
    let schema = Arc::clone(&selection.schema);
    let batches = stream::try_unfold((reader, file.memory), move |(mut reader, memory)| {
        let ctx = ctx.clone();
        let selection = Arc::clone(&selection);
        async move {
            let next = move || (reader.next().map(|batch| selection.apply(&batch?)), reader);
            let (batch, reader) = ctx.compute.run(next).await;
            let batch = batch.transpose().map_err(unreadable)?;
            Ok::<_, Failure>(batch.map(|batch| (batch, (reader, memory))))
        }
    });
    Ok(messages::batches(schema, batches))
}

impl Owner {
    async fn find(session: &Session, rows: &TicketRows, version: Option<u64>) -> Result<Self, Failure> {
        let Session {
            ctx, caller, access, ..
        } = session;
        if rows.dataset.is_empty() {
            access.check(Action::Describe, Object::named(ObjectKind::Job, &rows.job))?;
            let job = covey_training::job(ctx, caller, &rows.job).await?;
            if job.spec.batch.is_none() || job.output.is_empty() || job.erased_at.is_some() {
                return Err(Failure::Rejected(Rejection::WrongState {
                    kind: "job".to_owned(),
                    name: job.id,
                    state: "without batch predictions: it is unfinished, erased or of another kind"
                        .to_owned(),
                    hint: "name a batch prediction that has succeeded".to_owned(),
                }));
            }
            return Ok(Self {
                key: Key::Job(job.id),
                parts: job.output,
                version: 0,
                time_column: EVENT_TIME.to_owned(),
            });
        }
        access.check(
            Action::Describe,
            Object::named(ObjectKind::Dataset, &rows.dataset),
        )?;
        let manifest = dataset::manifest(ctx, caller, &rows.dataset, version).await?;
        let time_column = match manifest.spec.spine {
            Spine::View { timestamp, .. } => timestamp,
            Spine::File { timestamp, .. } => Some(timestamp),
            Spine::Served { .. } | Spine::Grid(_) => None,
        };
        Ok(Self {
            key: Key::Dataset(rows.dataset.clone(), manifest.version),
            parts: vec![manifest.artifact],
            version: manifest.version,
            time_column: time_column.unwrap_or_else(|| EVENT_TIME.to_owned()),
        })
    }
}

impl File {
    async fn open(session: &Session, rows: &TicketRows, version: Option<u64>) -> Result<Self, Failure> {
        let Session {
            ctx, caller, access, ..
        } = session;
        let owner = Owner::find(session, rows, version).await?;
        for part in &owner.parts {
            access.check_download(&owner.key, part).await?;
        }
        let until = caller.deadline.min(Instant::now() + MEMORY_TIMEOUT);
        let budget = &ctx.memory.requests;
        let memory = budget
            .reserve_or_wait(caller.holder(), READING, CHUNK_CACHE_BYTES, until)
            .await?;
        let content = ctx.artifacts.open_lazy(&owner.parts)?;
        let footer = content.clone();
        let load = move || ArrowReaderMetadata::load(&footer, ArrowReaderOptions::new());
        let head = ctx.compute.run(load).await.map_err(unreadable)?;
        memory.grow(READING, head.metadata().memory_size() as u64)?;
        Ok(Self {
            owner,
            content,
            head,
            memory,
        })
    }

    /// Distinguishes the file from that of a deleted object with the same name.
    fn identity(&self) -> String {
        self.owner
            .parts
            .iter()
            .map(|part| part.digest.to_string())
            .collect()
    }

    /// The position of a column of microsecond timestamps.
    fn time_position(&self, name: &str) -> Option<usize> {
        let (position, field) = self.head.schema().column_with_name(name)?;
        matches!(field.data_type(), ArrowType::Timestamp(TimeUnit::Microsecond, _)).then_some(position)
    }
}

impl Selection {
    fn new(file: &File, rows: &TicketRows) -> Result<Self, Failure> {
        let all = file.head.schema();
        let names: Vec<&str> = all.fields().iter().map(|field| field.name().as_str()).collect();
        let wanted = ticket::projection(rows, &names)?;
        let mut time = None;
        if !rows.from_micros.is_empty() || !rows.until_micros.is_empty() {
            let missing = || Failure::invalid("from_micros and until_micros", "the file has no time column");
            time = Some(file.time_position(&rows.time_column).ok_or_else(missing)?);
        }
        let decoded: BTreeSet<usize> = wanted.iter().copied().chain(time).collect();
        let rank = |position: usize| decoded.range(..position).count();
        let times = ticket::times(rows);
        Ok(Self {
            output: wanted.iter().copied().map(rank).collect(),
            times: time.map(|position| (rank(position), times.start.micros()..times.end.micros())),
            schema: Arc::new(all.project(&wanted).map_err(unreadable)?),
            decoded: decoded.iter().copied().collect(),
        })
    }

    /// Whether the row group's statistics allow a row in the time range.
    fn may_match(&self, rows: &TicketRows, group: &RowGroupMetaData) -> bool {
        let Some((_, range)) = &self.times else {
            return true;
        };
        let mut chunks = group.columns().iter();
        let chunk =
            chunks.find(|chunk| chunk.column_path().parts() == std::slice::from_ref(&rows.time_column));
        let Some(Statistics::Int64(known)) = chunk.and_then(|chunk| chunk.statistics()) else {
            return true;
        };
        known.max_opt().is_none_or(|max| *max >= range.start)
            && known.min_opt().is_none_or(|min| *min < range.end)
    }

    fn apply(&self, batch: &RecordBatch) -> Result<RecordBatch, ArrowError> {
        let output = batch.project(&self.output)?;
        let Some((position, range)) = &self.times else {
            return Ok(output);
        };
        let times = batch.column(*position).as_primitive::<TimestampMicrosecondType>();
        filter_record_batch(
            &output,
            &BooleanArray::from_unary(times, |time| range.contains(&time)),
        )
    }
}

/// Estimates a row group's size in Arrow arrays. Dictionary encoding makes its Parquet size much smaller.
fn decoded_bytes(group: &RowGroupMetaData) -> u64 {
    let chunks = group.columns().iter().map(|chunk| {
        let strings = chunk
            .unencoded_byte_array_data_bytes()
            .unwrap_or(0)
            .unsigned_abs();
        let decoded = chunk.num_values().unsigned_abs() * size_of::<i64>() as u64 + strings;
        decoded.max(chunk.uncompressed_size().unsigned_abs())
    });
    chunks.sum()
}

/// Covey wrote the file, so a read fails only if a chunk cannot be fetched.
fn unreadable(error: impl Into<BoxError>) -> Failure {
    Failure::Unavailable {
        what: "a part of the file".to_owned(),
        source: Some(error.into()),
    }
}
