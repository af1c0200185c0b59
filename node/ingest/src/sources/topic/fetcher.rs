//! The task that fetches and decodes one partition, up to one batch ahead of its writer. It waits for brokers and the schema registry,
//! so that the writers of other partitions never do.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use covey_files::FileReadError;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::memory::VALUE_BYTES;
use covey_sources::kafka::{BatchLimit, Consumer, Decoder, Draft, FetchError, MissingSchema, Partition};
use covey_state::rows::dead_letter::RawMessage;
use covey_state::rows::source::{Source, StartPosition};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::checkpoint::{Begin, Checkpoint, Fingerprint, Observed, Obstacle};
use super::decoding::{self, Prepared, blocking};
use super::memory::{BatchMemory, SourceMemory};
use super::rounds::{Rounds, Seat};
use super::subscription::Subscription;
use crate::sources::IngestError;
use crate::sources::session::IngestSession;

/// The maximum number of messages in a batch.
const BATCH_MESSAGES_MAX: usize = 50_000;
/// A prefetch queue that had this many messages may have been full, so a batch waits this long for its refill.
const REFILL_MESSAGES_MIN: usize = 256;
const REFILL_TIMEOUT: Duration = Duration::from_millis(20);
/// How long it waits for messages that the broker is known to have.
const BACKLOG_TIMEOUT: Duration = Duration::from_millis(150);
/// The memory of a message, besides its content and its values.
const MESSAGE_BYTES: u64 = 192;
/// The memory of a message and its rows, as a multiple of its size.
const CONTENT_COPIES: u64 = 3;
/// The memory of a prefetched message, besides its content.
const QUEUED_MESSAGE_BYTES: u64 = 256;
/// How long a probe waits for its message.
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);
/// How often a partition's end offset is requested, which also shows that its leader is up.
const END_INTERVAL: Duration = Duration::from_secs(5);

/// What the fetchers of a source share.
pub(super) struct FetchContext {
    context: Context,
    source: Source,
    cluster: u128,
    /// Whether a partition stops at a message that needs a schema registry. Before cluster version 3, none can be configured.
    requires_registry: bool,
    /// Whether equal rows are one event. Otherwise their number matters, which only reading all messages gives.
    has_event_key: bool,
    /// The number of views that each get a copy of a row.
    views: u64,
    consumer: Arc<dyn Consumer>,
    /// See [`Subscription::capacity`].
    capacity: usize,
    decoder: Box<dyn Decoder>,
    /// `None` if the groups cannot merge batches.
    rounds: Option<Rounds>,
    pub(super) memory: Arc<SourceMemory>,
}

/// A running fetcher. Dropping it stops the task.
pub(super) struct Fetcher {
    events: mpsc::Receiver<Event>,
    _task: JoinSet<()>,
}

/// A fetcher sends `Resumed`, then batches, and finally `Stopped` or `Absent`.
pub(super) enum Event {
    /// Reading continues from this checkpoint, which skips this many lost offsets.
    Resumed(Box<Checkpoint>, u64),
    Batch(Box<FetchedBatch>),
    Stopped(Stop),
    /// The recreated topic does not have the partition.
    Absent,
}

/// The messages from the end of the previous batch. There are none if only markers follow, or to show that the partition works.
pub(super) struct FetchedBatch {
    pub(super) prepared: Prepared,
    /// The rows of all messages.
    pub(super) draft: Draft,
    /// The offset after the batch.
    pub(super) until: i64,
    /// Whether more messages were waiting.
    pub(super) has_more: bool,
    pub(super) memory: BatchMemory,
    /// Its seat, unless it was prepared while the previous batch was written.
    pub(super) seat: Option<Seat>,
    /// Dropped once the batch is written.
    pub(super) in_progress: oneshot::Sender<()>,
}

/// Why a partition cannot be read.
pub(super) struct Stop {
    pub(super) error: FileReadError,
    pub(super) is_recreated: bool,
}

/// One partition's task.
struct Fetch {
    shared: Arc<FetchContext>,
    number: i32,
    /// The partition's end offset, as far as it is known.
    end: Arc<AtomicI64>,
    events: mpsc::Sender<Event>,
}

impl FetchContext {
    /// The context for a session and all later ones with the same fingerprint.
    pub(super) fn new(
        session: &IngestSession,
        subscription: &Subscription,
        memory: Arc<SourceMemory>,
    ) -> Result<Self, IngestError> {
        let source = &session.record.source;
        Ok(Self {
            context: session.context.clone(),
            source: source.clone(),
            cluster: session.cluster,
            requires_registry: session.has_details() && source.options.schema_registry.is_none(),
            has_event_key: !session.view.definition.event_key.is_empty(),
            views: session.members.len().max(1) as u64,
            consumer: Arc::clone(&subscription.consumer),
            capacity: subscription.capacity,
            decoder: decoding::decoder(&session.context, source, &session.view, session.units.clone())?,
            rounds: session.merges_partitions().then(Rounds::default),
            memory,
        })
    }

    /// A seat for a batch in the current round.
    pub(super) fn take_seat(&self) -> Option<Seat> {
        self.rounds.as_ref().map(Rounds::join)
    }

    /// Whether a partition may prepare a batch while its last one is written. Merging saves more, so it has the first claim on the memory.
    fn reads_ahead(&self) -> bool {
        self.rounds.is_none() || self.memory.fits_two_rounds(self.capacity)
    }

    fn row_bytes(&self) -> u64 {
        let columns = self.decoder.config().selection.types.len() as u64;
        (MESSAGE_BYTES + VALUE_BYTES * columns) * self.views
    }

    /// Reduces the memory of a batch to what its messages need.
    fn account(&self, messages: &[RawMessage], memory: &mut BatchMemory) -> Result<(), Failure> {
        let queued = content_bytes(messages) + messages.len() as u64 * QUEUED_MESSAGE_BYTES;
        self.memory.note_prefetched(queued, self.capacity);
        memory.resize(self.memory_of(messages))
    }

    /// The memory of messages and their rows.
    fn memory_of(&self, messages: &[RawMessage]) -> u64 {
        CONTENT_COPIES * content_bytes(messages) + messages.len() as u64 * self.row_bytes()
    }

    fn batch_bytes(&self) -> u64 {
        self.memory.partition_batch_bytes(self.capacity)
    }

    /// The limits of the next messages of a batch that has `taken` already, and ends at `until` or earlier. Half of the remaining memory
    /// is for content.
    fn limit(&self, taken: &[RawMessage], until: i64) -> BatchLimit {
        let half = self.batch_bytes().saturating_sub(self.memory_of(taken)) / 2;
        let count_max = BATCH_MESSAGES_MAX.saturating_sub(taken.len());
        BatchLimit {
            messages: ((half / self.row_bytes()) as usize).min(count_max).max(1),
            bytes: (half / CONTENT_COPIES) as usize,
            until,
        }
    }

    fn is_full(&self, taken: &[RawMessage]) -> bool {
        taken.len() >= BATCH_MESSAGES_MAX || self.memory_of(taken) >= self.batch_bytes() / 8 * 7
    }
}

impl Fetcher {
    /// Starts reading a partition from a checkpoint. `end` follows the partition's end offset.
    pub(super) fn start(
        shared: Arc<FetchContext>,
        number: i32,
        checkpoint: Checkpoint,
        end: Arc<AtomicI64>,
    ) -> Self {
        let (sender, events) = mpsc::channel(1);
        let fetch = Fetch {
            shared,
            number,
            end,
            events: sender,
        };
        let mut task = JoinSet::new();
        task.spawn(async move {
            let last = fetch
                .run(checkpoint)
                .await
                .map_or_else(Event::Stopped, |()| Event::Absent);
            drop(fetch.events.send(last).await);
        });
        Self { events, _task: task }
    }

    /// Waits for the next event. Cancel safe.
    pub(super) async fn next(&mut self) -> Event {
        let event = self.events.recv().await;
        event.unwrap_or_else(|| {
            Event::Stopped(Failure::internal("reading a partition", "the task has ended").into())
        })
    }
}

impl Fetch {
    /// Reads until an error. Returns at once if the partition does not exist.
    async fn run(&self, checkpoint: Checkpoint) -> Result<(), Stop> {
        let shared = &self.shared;
        let consumer = &self.shared.consumer;
        let metadata = consumer.metadata().await?;
        let exists = self.number < metadata.partitions;
        let offsets = if exists { consumer.offsets(self.number).await? } else { 0..0 };
        self.end.store(offsets.end, Ordering::Relaxed);
        let observed = Observed {
            topic_id: metadata.id,
            start: self.start(&checkpoint, &offsets).await?,
            last: self.probe(checkpoint.last, &offsets).await?,
            complete_until: crate::sources::session::complete_until(&shared.context, checkpoint.cluster),
            has_event_key: shared.has_event_key,
            offsets,
        };
        let resumed = checkpoint.resume(&shared.source, shared.cluster, &observed);
        let (checkpoint, lost) = resumed.map_err(|obstacle| self.explain(obstacle))?;
        drop(
            self.events
                .send(Event::Resumed(Box::new(checkpoint.clone()), lost))
                .await,
        );
        if exists {
            tokio::try_join!(self.send_batches(&checkpoint), self.watch_end())?;
        }
        Ok(())
    }

    /// The offset of the source's `start`, if the partition begins there.
    async fn start(&self, checkpoint: &Checkpoint, offsets: &Range<i64>) -> Result<Option<i64>, Stop> {
        if checkpoint.begin != Some(Begin::Start) {
            return Ok(None);
        }
        Ok(match self.shared.source.options.start {
            None | Some(StartPosition::Earliest) => None,
            Some(StartPosition::Latest) => Some(offsets.end),
            Some(StartPosition::At(at)) => Some(
                self.shared
                    .consumer
                    .offset_at(self.number, at)
                    .await?
                    .unwrap_or(offsets.end),
            ),
        })
    }

    /// Reads the message at a fingerprint's offset again, unless it has been deleted.
    async fn probe(
        &self,
        last: Option<Fingerprint>,
        offsets: &Range<i64>,
    ) -> Result<Option<Fingerprint>, Stop> {
        let Some(offset) = last
            .map(|last| last.offset)
            .filter(|offset| offsets.contains(offset))
        else {
            return Ok(None);
        };
        let partition = self.shared.consumer.assign(self.number, offset).await?;
        let read = timeout(WAIT_TIMEOUT, self.take_all(partition, offset + 1)).await;
        let (_, messages) =
            read.map_err(|_| Failure::unavailable(format!("offset {offset} of partition {}", self.number)))??;
        Ok(messages.first().map(Fingerprint::of))
    }

    /// Sends the batch in flight again, if there is one, and then new batches.
    async fn send_batches(&self, checkpoint: &Checkpoint) -> Result<(), Stop> {
        let shared = &self.shared;
        let offsets = checkpoint.offsets;
        let mut partition = shared.consumer.assign(self.number, offsets.next).await?;
        let mut has_sent = false;
        let mut is_ahead = false;
        while let Ok(slot) = self.events.reserve().await {
            let from = partition.position();
            if from >= offsets.until {
                partition.ready().await;
            }
            let mut memory = shared.memory.reserve_batch(shared.capacity).await?;
            let seat = if is_ahead { None } else { shared.take_seat() };
            // Rows that may be counted or stored already are not mixed with new ones.
            let boundaries = [checkpoint.counted, offsets.inherited].into_iter();
            let boundary = boundaries
                .filter(|offset| from < *offset)
                .min()
                .unwrap_or(i64::MAX);
            let is_repeated = from < offsets.until;
            let (returned, mut messages) = if is_repeated {
                self.take_all(partition, offsets.until).await?
            } else {
                self.take_batch(partition, boundary).await?
            };
            partition = returned;
            let mut until = partition.position();
            if until == from && (has_sent || !partition.is_at_end()) {
                continue;
            }
            shared.account(&messages, &mut memory)?;
            self.check_framing(&messages)?;
            let (decoder, stop) = match shared.decoder.prepare(&messages).await {
                Ok(decoder) => (decoder, None),
                Err(MissingSchema { message, error }) if message == 0 || is_repeated => {
                    return Err(error.into());
                }
                Err(MissingSchema { message, error }) => {
                    until = messages[message].offset;
                    messages.truncate(message);
                    let decoder = shared.decoder.prepare(&messages).await;
                    (decoder.map_err(|missing| missing.error)?, Some(error))
                }
            };
            let count = messages.len();
            let messages = Arc::new(messages);
            let prepared = Prepared {
                partition: self.number,
                messages,
                decoder,
            };
            let draft = prepared.draft(0..count).await?;
            has_sent = true;
            self.end.fetch_max(until, Ordering::Relaxed);
            let (in_progress, written) = oneshot::channel();
            slot.send(Event::Batch(Box::new(FetchedBatch {
                prepared,
                draft,
                until,
                has_more: partition.has_more(),
                memory,
                seat,
                in_progress,
            })));
            stop.map_or(Ok(()), Err)?;
            // Without a backlog, a batch taken ahead would only make the messages after it wait for one more write.
            is_ahead = partition.has_more() && shared.reads_ahead();
            if !is_ahead {
                let _ = written.await;
            }
        }
        Ok(())
    }

    /// Takes the messages before an offset that are waiting, up to a full batch. That can be several times the prefetch queue.
    async fn take_batch(
        &self,
        mut partition: Box<dyn Partition>,
        until: i64,
    ) -> Result<(Box<dyn Partition>, Vec<RawMessage>), Stop> {
        let mut messages = Vec::new();
        let mut refill_until = Instant::now();
        loop {
            let (returned, taken) = self.take(partition, self.shared.limit(&messages, until)).await?;
            partition = returned;
            let more = match taken {
                Ok(more) => more,
                Err(stop) if messages.is_empty() => return Err(stop),
                // The partition repeats its error, after these messages are written.
                Err(_) => break,
            };
            let count = more.len();
            messages.extend(more);
            if partition.is_at_end() || partition.position() >= until || self.shared.is_full(&messages) {
                break;
            }
            if count > 0 && partition.position() < self.end.load(Ordering::Relaxed) {
                refill_until = Instant::now() + BACKLOG_TIMEOUT;
            } else if partition.has_more() || count >= REFILL_MESSAGES_MIN {
                refill_until = Instant::now() + REFILL_TIMEOUT;
            } else if count > 0 || Instant::now() >= refill_until {
                break;
            }
            if !partition.has_more() && timeout_at(refill_until, partition.ready()).await.is_err() {
                break;
            }
        }
        Ok((partition, messages))
    }

    /// Takes the prefetched messages, outside the async threads. The inner error is that of the partition.
    async fn take(
        &self,
        mut partition: Box<dyn Partition>,
        limit: BatchLimit,
    ) -> Result<(Box<dyn Partition>, Result<Vec<RawMessage>, Stop>), Failure> {
        let taken = blocking(move || {
            let messages = partition.take(limit);
            (partition, messages)
        });
        let (partition, messages) = taken.await?;
        let messages = match messages {
            Ok(messages) => Ok(messages),
            Err(FetchError::Failed(error)) => Err(error.into()),
            Err(FetchError::OutOfRange) => {
                let topic = self.shared.consumer.topic();
                let number = self.number;
                let offset = partition.position();
                let message = format!("partition {number} of topic `{topic}` does not have offset {offset}");
                Err(FileReadError::new(message, "the next attempt determines why").into())
            }
        };
        Ok((partition, messages))
    }

    /// Waits for all messages before an offset.
    async fn take_all(
        &self,
        mut partition: Box<dyn Partition>,
        until: i64,
    ) -> Result<(Box<dyn Partition>, Vec<RawMessage>), Stop> {
        let mut messages = Vec::new();
        while partition.position() < until {
            partition.ready().await;
            let (returned, more) = self.take(partition, self.shared.limit(&[], until)).await?;
            partition = returned;
            messages.extend(more?);
        }
        Ok((partition, messages))
    }

    /// A whole topic would become dead letters, which expire, for lack of one option.
    fn check_framing(&self, messages: &[RawMessage]) -> Result<(), FileReadError> {
        if !self.shared.requires_registry {
            return Ok(());
        }
        let Some(offset) = self.shared.decoder.first_framed(messages) else {
            return Ok(());
        };
        Err(FileReadError::new(
            format!(
                "the message at offset {offset} of partition {} was written with a schema registry",
                self.number
            ),
            "set `schema_registry` in the source, or `format: json` to read only JSON",
        ))
    }

    async fn watch_end(&self) -> Result<(), Stop> {
        loop {
            // sleep: librdkafka retries an unreachable leader without an error.
            sleep(END_INTERVAL).await;
            let offsets = self.shared.consumer.offsets(self.number).await?;
            self.end.fetch_max(offsets.end, Ordering::Relaxed);
        }
    }

    fn explain(&self, obstacle: Obstacle) -> Stop {
        let partition = format!(
            "partition {} of topic `{}`",
            self.number,
            self.shared.consumer.topic()
        );
        let error = match obstacle {
            Obstacle::Lost(offset) => FileReadError::new(
                format!("{partition} does not have offset {offset} any more"),
                "push the missing rows from elsewhere, and declare the source with `skip_lost: true`",
            ),
            Obstacle::Unverifiable(from, until) => FileReadError::new(
                format!(
                    "the restore may lack rows from offset {from} up to {until} of {partition}, which were decoded with other settings"
                ),
                "check these rows, push any that are missing, and declare the source with `skip_lost: true`",
            ),
            Obstacle::Recreated(evidence) => FileReadError::new(
                format!("{partition} was recreated or truncated: {evidence}"),
                "declare the source with `on_recreate: restart` to read it from its beginning",
            ),
        };
        let is_recreated = matches!(obstacle, Obstacle::Recreated(_));
        Stop { error, is_recreated }
    }
}

fn content_bytes(messages: &[RawMessage]) -> u64 {
    messages.iter().map(|message| message.size() as u64).sum()
}

impl From<FileReadError> for Stop {
    fn from(error: FileReadError) -> Self {
        Self {
            error,
            is_recreated: false,
        }
    }
}

impl From<IngestError> for Stop {
    fn from(error: IngestError) -> Self {
        match error {
            IngestError::External(error) | IngestError::Undone(error) => error.into(),
            cluster @ (IngestError::Cluster(_) | IngestError::Unconfirmed) => {
                FileReadError::new(cluster.to_string(), "reading resumes automatically").into()
            }
        }
    }
}

impl From<Failure> for Stop {
    fn from(failure: Failure) -> Self {
        IngestError::Cluster(failure).into()
    }
}
