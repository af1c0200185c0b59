//! Reads the messages of a Kafka topic, each of which is one row as a JSON object, exactly once.
//!
//! A batch's offsets are written to the log before its rows, and its first offset is its push sequence number. A reader that
//! resumes after a failure therefore rebuilds the same batch, and each group knows from the entry that stored the rows whether it
//! has its part. Where that is inconclusive, the batch is compared with the stored rows.

use std::time::Duration;

use covey_files::{Batch, DuplicateCounter, EVENT_TIME, FilteredBatch, IngestFilter, RowLocation};
use covey_runtime::error::Failure;
use covey_sources::{Message, Partition, Topic, TopicName};
use covey_state::producer::SOURCE_PREFIX;
use covey_state::source::{IngestPosition, Mark, Offsets};
use covey_state::{Rejection, Value};
use futures::future::try_join_all;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::session::IngestSession;
use super::{IngestError, root_cause};
use crate::push::PushId;

/// The pause when no partition had anything new.
const IDLE_POLL_INTERVAL: Duration = Duration::from_millis(100);
const BATCH_MESSAGES_MAX: usize = 5_000;
/// Partitions whose batches are in memory at the same time.
const CONCURRENT_PARTITIONS_MAX: usize = 16;
/// Duplicate numbering resets after this many compared rows, to bound its memory.
const NUMBERED_ROWS_MAX: usize = 1_000_000;

/// The rows that a round has compared with the stored ones. Equal messages are distinct events, even across batches.
#[derive(Default)]
struct DedupState {
    copies: DuplicateCounter,
    rows: usize,
}

/// A partition with the messages that are being written.
struct PartitionReader {
    number: i32,
    partition: Partition,
    offsets: Offsets,
    messages: Vec<Message>,
}

/// Reads until `until`, after which partitions are rediscovered, or longer while rows are being compared.
pub(super) async fn read(
    session: &mut IngestSession<'_>,
    name: &TopicName,
    until: Instant,
) -> Result<(), IngestError> {
    let topic = Topic::connect(name).await?;
    let mut readers = Vec::new();
    for number in topic.partitions().await? {
        readers.push(PartitionReader::open(session, &topic, number).await?);
    }
    if session.is_inherited() {
        // Checkpoint all partitions at once, so that none counts as new later.
        readers.iter().for_each(|reader| reader.checkpoint(session));
        session.report().await?;
    }
    let mut dedup = Mutex::new(DedupState::default());
    loop {
        let (mut is_idle, before) = (true, dedup.get_mut().rows);
        for chunk in readers.chunks_mut(CONCURRENT_PARTITIONS_MAX) {
            is_idle &= !step(session, chunk, &dedup).await?;
        }
        if !session.record.trouble.is_empty() {
            session.report_status("").await?;
        }
        if Instant::now() >= until && dedup.get_mut().rows == before {
            return Ok(());
        }
        if is_idle {
            // sleep: polling a broker without a pause would only add load.
            sleep(IDLE_POLL_INTERVAL).await;
        }
    }
}

/// Writes one batch of each partition that has one, and returns whether any did.
async fn step(
    session: &mut IngestSession<'_>,
    readers: &mut [PartitionReader],
    dedup: &Mutex<DedupState>,
) -> Result<bool, IngestError> {
    try_join_all(readers.iter_mut().map(PartitionReader::fetch)).await?;
    let mut open: Vec<&mut PartitionReader> =
        readers.iter_mut().filter(|it| it.has_pending_batch()).collect();
    open.iter().for_each(|reader| reader.checkpoint(session));
    session.report().await?;
    let writes = open.iter().map(|reader| reader.write(session, dedup));
    let written = try_join_all(writes).await?;
    for (reader, (rows, rejected, unreadable)) in open.iter_mut().zip(written) {
        (reader.offsets.next, reader.offsets.messages) = (reader.offsets.until, 0);
        reader.messages = Vec::new();
        reader.checkpoint(session);
        let progress = &mut session.pending;
        (progress.rows, progress.refused) = (progress.rows + rows, progress.refused + rejected);
        if let Some(offset) = unreadable {
            progress.unreadable = format!("offset {offset} of partition {}", reader.number);
        }
    }
    Ok(!open.is_empty())
}

/// Writes the rows of a batch that are not stored yet. Batches are serialized, because the second of two equal rows counts as
/// missing only once the first is stored.
async fn write_missing(
    session: &IngestSession<'_>,
    dedup: &Mutex<DedupState>,
    batch: Batch,
) -> Result<(u64, u64), Failure> {
    let mut dedup = dedup.lock().await;
    if dedup.rows >= NUMBERED_ROWS_MAX {
        *dedup = DedupState::default();
    }
    dedup.rows += batch.rows();
    let copies = dedup.copies.number(&batch).copies;
    let id = PushId::Unique(Uuid::new_v4().as_u128());
    session.write(batch, id, copies).await
}

impl PartitionReader {
    /// Resumes from the checkpoint. After a restore, rereads everything that the topic retains.
    async fn open(session: &IngestSession<'_>, topic: &Topic, number: i32) -> Result<Self, IngestError> {
        let partition = topic.partition(number).await?;
        let earliest = partition.earliest().await?;
        let from_earliest = |inherited| Offsets {
            next: earliest,
            until: earliest,
            messages: 0,
            inherited,
        };
        let offsets = match session.checkpoints.get(&number.to_string()) {
            Some(Mark {
                cluster,
                reached: IngestPosition::Offsets(stored),
            }) if *cluster == session.cluster => {
                let is_lost = stored.next < earliest && session.record.source.skip_lost;
                if is_lost {
                    from_earliest(stored.inherited.max(stored.until))
                } else {
                    *stored
                }
            }
            _ if session.is_inherited() => from_earliest(partition.end().await?),
            _ => from_earliest(0),
        };
        Ok(Self {
            number,
            partition,
            offsets,
            messages: Vec::new(),
        })
    }

    fn has_pending_batch(&self) -> bool {
        self.offsets.next < self.offsets.until
    }

    fn checkpoint(&self, session: &mut IngestSession<'_>) {
        let checkpoint = session.checkpoint(IngestPosition::Offsets(self.offsets));
        session
            .pending
            .marks
            .insert(self.number.to_string(), Some(checkpoint));
    }

    /// Fetches the batch in progress, or else a new one.
    async fn fetch(&mut self) -> Result<(), IngestError> {
        let Offsets {
            next: mut from,
            until,
            ..
        } = self.offsets;
        if !self.has_pending_batch() {
            self.messages = self.partition.fetch(from).await?;
            self.messages.truncate(BATCH_MESSAGES_MAX);
            self.offsets.until = self.messages.last().map_or(from, |last| last.offset + 1);
            self.offsets.messages = self.messages.len() as u64;
        }
        while from < until {
            let more = self.partition.fetch(from).await?;
            let missing = || Failure::unavailable(format!("offset {from} of partition {}", self.number));
            from = more.last().ok_or_else(missing)?.offset + 1;
            self.messages
                .extend(more.into_iter().filter(|message| message.offset < until));
        }
        Ok(())
    }

    /// Writes the batch. Returns how many rows were stored and rejected, and the last offset that could not be read.
    async fn write(
        &self,
        session: &IngestSession<'_>,
        dedup: &Mutex<DedupState>,
    ) -> Result<(u64, u64, Option<i64>), Failure> {
        let FilteredBatch { batch, rejected } = self.rows(session);
        let (source, offsets) = (&session.record, self.offsets);
        let producer = format!(
            "{SOURCE_PREFIX}{}/{}/{}",
            source.source.name, source.id, self.number
        );
        let id = PushId::Producer(producer, offsets.next.unsigned_abs() + 1);
        // Topic compaction may have removed messages from a batch in progress.
        let is_certain = offsets.next >= offsets.inherited && offsets.messages == self.messages.len() as u64;
        let (rows, dead_letters) = match is_certain {
            false => write_missing(session, dedup, batch).await?,
            true => match session.write(batch.clone(), id, Vec::new()).await {
                // A group retains its response for only a day.
                Err(failure) if matches!(root_cause(&failure), Failure::Rejected(Rejection::TooOld(_))) => {
                    write_missing(session, dedup, batch).await?
                }
                written => written?,
            },
        };
        let unreadable = rejected
            .iter()
            .map(|(location, _)| self.message(*location).offset)
            .max();
        Ok((rows, dead_letters + rejected.len() as u64, unreadable))
    }

    fn message(&self, location: RowLocation) -> &Message {
        &self.messages[usize::try_from(location.row).expect("it was the position of a message")]
    }

    /// A row's event time defaults to its message's timestamp. A row without the view's required columns becomes a dead letter.
    fn rows(&self, session: &IngestSession<'_>) -> FilteredBatch {
        let values = (0..).zip(&self.messages);
        let values = values
            .filter_map(|(row, message)| Some((RowLocation { row, line: 0 }, message.value.as_deref()?)));
        let mut batch = Batch::from_messages(values, &session.columns());
        let event_time = batch
            .take(EVENT_TIME)
            .unwrap_or_else(|| vec![Value::Null; batch.rows()]);
        let times =
            event_time
                .into_iter()
                .zip(&batch.locations)
                .map(|(event_time, location)| match event_time {
                    Value::Null => Value::Timestamp(self.message(*location).at),
                    event_time => event_time,
                });
        let times = times.collect();
        batch.columns.push(times);
        batch.names.push(EVENT_TIME.to_owned());
        for name in session.required() {
            if batch.column(&name).is_none() {
                batch.columns.push(vec![Value::Null; batch.rows()]);
                batch.names.push(name);
            }
        }
        IngestFilter::new(session.keys(), None).apply(batch)
    }
}
