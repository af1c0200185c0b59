//! Reads the messages of a Kafka topic, each of which is one row as a JSON object, exactly once.
//!
//! A batch's offsets are written to the log before its rows, and its first offset is its push sequence number. A reader that
//! resumes after a failure therefore rebuilds the same batch, and each group knows from the entry that stored the rows whether it
//! has its part. Where that is inconclusive, the batch is compared with the stored rows.

use std::time::Duration;

use covey_files::{Batch, Copies, EVENT_TIME, Place, Sieve, Sifted};
use covey_runtime::error::Failure;
use covey_sources::{Message, Partition, Topic, TopicName};
use covey_state::producer::SOURCE_PREFIX;
use covey_state::source::{Mark, Offsets, Reached};
use covey_state::{Rejection, Value};
use futures::future::try_join_all;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::ledger::Ledger;
use super::{Trouble, cause};
use crate::push::PushId;

/// The pause when no partition had anything new.
const IDLE: Duration = Duration::from_millis(100);
const BATCH_MESSAGES_MAX: usize = 5_000;
/// Partitions whose batches are in memory at the same time.
const TOGETHER: usize = 16;
/// Duplicate numbering resets after this many compared rows, to bound its memory.
const NUMBERED_ROWS_MAX: usize = 1_000_000;

/// The rows that a round has compared with the stored ones. Equal messages are distinct events, even across batches.
#[derive(Default)]
struct Compared {
    copies: Copies,
    rows: usize,
}

/// A partition with the messages that are being written.
struct Reading {
    number: i32,
    partition: Partition,
    offsets: Offsets,
    messages: Vec<Message>,
}

/// Reads until `until`, after which partitions are rediscovered, or longer while rows are being compared.
pub(super) async fn read(ledger: &mut Ledger<'_>, name: &TopicName, until: Instant) -> Result<(), Trouble> {
    let topic = Topic::connect(name).await?;
    let mut readings = Vec::new();
    for number in topic.partitions().await? {
        readings.push(Reading::open(ledger, &topic, number).await?);
    }
    if ledger.is_inherited() {
        // Checkpoint all partitions at once, so that none counts as new later.
        readings.iter().for_each(|reading| reading.mark(ledger));
        ledger.report().await?;
    }
    let mut compared = Mutex::new(Compared::default());
    loop {
        let (mut is_idle, before) = (true, compared.get_mut().rows);
        for some in readings.chunks_mut(TOGETHER) {
            is_idle &= !step(ledger, some, &compared).await?;
        }
        if !ledger.book.trouble.is_empty() {
            ledger.note("").await?;
        }
        if Instant::now() >= until && compared.get_mut().rows == before {
            return Ok(());
        }
        if is_idle {
            // sleep: polling a broker without a pause would only add load.
            sleep(IDLE).await;
        }
    }
}

/// Writes one batch of each partition that has one, and returns whether any did.
async fn step(
    ledger: &mut Ledger<'_>,
    readings: &mut [Reading],
    compared: &Mutex<Compared>,
) -> Result<bool, Trouble> {
    try_join_all(readings.iter_mut().map(Reading::fetch)).await?;
    let mut open: Vec<&mut Reading> = readings.iter_mut().filter(|it| it.is_open()).collect();
    open.iter().for_each(|reading| reading.mark(ledger));
    ledger.report().await?;
    let writes = open.iter().map(|reading| reading.write(ledger, compared));
    let written = try_join_all(writes).await?;
    for (reading, (rows, refused, unreadable)) in open.iter_mut().zip(written) {
        (reading.offsets.next, reading.offsets.messages) = (reading.offsets.until, 0);
        reading.messages = Vec::new();
        reading.mark(ledger);
        let news = &mut ledger.news;
        (news.rows, news.refused) = (news.rows + rows, news.refused + refused);
        if let Some(offset) = unreadable {
            news.unreadable = format!("offset {offset} of partition {}", reading.number);
        }
    }
    Ok(!open.is_empty())
}

/// Writes the rows of a batch that are not stored yet. Batches are serialized, because the second of two equal rows counts as
/// missing only once the first is stored.
async fn write_missing(
    ledger: &Ledger<'_>,
    compared: &Mutex<Compared>,
    batch: Batch,
) -> Result<(u64, u64), Failure> {
    let mut compared = compared.lock().await;
    if compared.rows >= NUMBERED_ROWS_MAX {
        *compared = Compared::default();
    }
    compared.rows += batch.rows();
    let copies = compared.copies.number(&batch).copies;
    let id = PushId::Unique(Uuid::new_v4().as_u128());
    ledger.write(batch, id, copies).await
}

impl Reading {
    /// Resumes from the checkpoint. After a restore, rereads everything that the topic retains.
    async fn open(ledger: &Ledger<'_>, topic: &Topic, number: i32) -> Result<Self, Trouble> {
        let partition = topic.partition(number).await?;
        let earliest = partition.earliest().await?;
        let from_earliest = |inherited| Offsets {
            next: earliest,
            until: earliest,
            messages: 0,
            inherited,
        };
        let offsets = match ledger.marks.get(&number.to_string()) {
            Some(Mark {
                cluster,
                reached: Reached::Offsets(known),
            }) if *cluster == ledger.cluster => {
                let is_lost = known.next < earliest && ledger.book.source.skip_lost;
                if is_lost {
                    from_earliest(known.inherited.max(known.until))
                } else {
                    *known
                }
            }
            _ if ledger.is_inherited() => from_earliest(partition.end().await?),
            _ => from_earliest(0),
        };
        Ok(Self {
            number,
            partition,
            offsets,
            messages: Vec::new(),
        })
    }

    fn is_open(&self) -> bool {
        self.offsets.next < self.offsets.until
    }

    fn mark(&self, ledger: &mut Ledger<'_>) {
        let mark = ledger.mark(Reached::Offsets(self.offsets));
        ledger.news.marks.insert(self.number.to_string(), Some(mark));
    }

    /// Fetches the batch in progress, or else a new one.
    async fn fetch(&mut self) -> Result<(), Trouble> {
        let Offsets {
            next: mut from,
            until,
            ..
        } = self.offsets;
        if !self.is_open() {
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
        ledger: &Ledger<'_>,
        compared: &Mutex<Compared>,
    ) -> Result<(u64, u64, Option<i64>), Failure> {
        let Sifted { batch, refused } = self.rows(ledger);
        let (source, offsets) = (&ledger.book, self.offsets);
        let producer = format!(
            "{SOURCE_PREFIX}{}/{}/{}",
            source.source.name, source.id, self.number
        );
        let id = PushId::Producer(producer, offsets.next.unsigned_abs() + 1);
        // Topic compaction may have removed messages from a batch in progress.
        let is_certain = offsets.next >= offsets.inherited && offsets.messages == self.messages.len() as u64;
        let (rows, letters) = match is_certain {
            false => write_missing(ledger, compared, batch).await?,
            true => match ledger.write(batch.clone(), id, Vec::new()).await {
                // A group retains its response for only a day.
                Err(failure) if matches!(cause(&failure), Failure::Rejected(Rejection::TooOld(_))) => {
                    write_missing(ledger, compared, batch).await?
                }
                written => written?,
            },
        };
        let unreadable = refused.iter().map(|(place, _)| self.message(*place).offset).max();
        Ok((rows, letters + refused.len() as u64, unreadable))
    }

    fn message(&self, place: Place) -> &Message {
        &self.messages[usize::try_from(place.row).expect("it was the position of a message")]
    }

    /// A row's event time defaults to its message's timestamp. A row without the view's required columns becomes a dead letter.
    fn rows(&self, ledger: &Ledger<'_>) -> Sifted {
        let values = (0..).zip(&self.messages);
        let values =
            values.filter_map(|(row, message)| Some((Place { row, line: 0 }, message.value.as_deref()?)));
        let mut batch = Batch::of_messages(values, &ledger.wanted());
        let given = batch
            .take(EVENT_TIME)
            .unwrap_or_else(|| vec![Value::Null; batch.rows()]);
        let times = given
            .into_iter()
            .zip(&batch.places)
            .map(|(given, place)| match given {
                Value::Null => Value::Timestamp(self.message(*place).at),
                given => given,
            });
        let times = times.collect();
        batch.columns.push(times);
        batch.names.push(EVENT_TIME.to_owned());
        for name in ledger.required() {
            if batch.column(&name).is_none() {
                batch.columns.push(vec![Value::Null; batch.rows()]);
                batch.names.push(name);
            }
        }
        Sieve::new(ledger.keys(), None).sift(batch)
    }
}
