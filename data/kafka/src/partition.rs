//! Reads one partition through its own prefetch queue, so that a slow or failed partition does not affect the others.
//!
//! Invariant: messages are returned once, in ascending order, and none after an error: librdkafka continues past a corrupt batch.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use covey_files::FileReadError;
use covey_sources::kafka::{self, BatchLimit, FetchError};
use covey_state::Timestamp;
use covey_state::rows::dead_letter::RawMessage;
use rdkafka::Message as _;
use rdkafka::consumer::Consumer as _;
use rdkafka::consumer::base_consumer::PartitionQueue;
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::message::BorrowedMessage;
use tokio::sync::{Notify, OwnedMutexGuard, oneshot};

use super::client::Callbacks;
use super::consumer::{Consumer, Shared, topic_error};
use super::native;

/// An assigned partition. Dropping it ends the assignment.
pub(super) struct Partition {
    consumer: Consumer,
    number: i32,
    /// `None` only while it is being assigned or dropped.
    queue: Option<PartitionQueue<Callbacks>>,
    arrived: Arc<Notify>,
    /// The offset after everything that has been returned or passed over.
    next: i64,
    /// A message that was polled, but is beyond the limit of its batch.
    held: Option<RawMessage>,
    /// The end of the partition, if nothing has been polled since it was reached.
    end: Option<i64>,
    failure: Option<FetchError>,
    /// Released after the end of the assignment is queued.
    _turn: OwnedMutexGuard<()>,
}

impl Partition {
    /// Starts prefetching at an offset, once an earlier assignment of the partition has been dropped.
    ///
    /// # Errors
    /// If librdkafka rejects the assignment.
    pub(super) async fn assign(consumer: &Consumer, number: i32, offset: i64) -> Result<Self, FileReadError> {
        let mut partition = Self {
            consumer: consumer.clone(),
            number,
            queue: None,
            arrived: Arc::default(),
            next: offset,
            held: None,
            end: None,
            failure: None,
            _turn: consumer.shared.turn(number).lock_owned().await,
        };
        let (reply, assigned) = oneshot::channel();
        consumer.enqueue(move |shared| {
            let started = partition.start(shared);
            drop(reply.send(started.map(|()| partition)));
        });
        let topic = &consumer.shared.topic;
        let assigned = assigned.await.map_err(|error| topic_error(topic, &error))?;
        assigned.map_err(|error| topic_error(topic, &error))
    }

    /// Splits off the queue before fetching starts, so that no message reaches the consumer's common queue.
    fn start(&mut self, shared: &Shared) -> KafkaResult<()> {
        let queue = shared.client.split_partition_queue(&shared.topic, self.number);
        let mut queue = queue.ok_or(KafkaError::MessageConsumption(RDKafkaErrorCode::UnknownPartition))?;
        let arrived = Arc::clone(&self.arrived);
        queue.set_nonempty_callback(move || arrived.notify_one());
        // The callback runs only when an empty queue gets an entry, and an earlier assignment may have left some.
        self.arrived.notify_one();
        shared
            .client
            .incremental_assign(&shared.list(&[(self.number, self.next)])?)?;
        self.queue = Some(queue);
        Ok(())
    }

    /// The next prefetched message, if any.
    fn poll(&mut self) -> Option<RawMessage> {
        let shared = &self.consumer.shared;
        while self.failure.is_none() {
            match self.queue.as_ref()?.poll(Duration::ZERO)? {
                // Some brokers repeat messages within a response.
                Ok(message) if message.offset() < self.next => {}
                Ok(message) => {
                    self.end = None;
                    return Some(copy(&message));
                }
                Err(error) => {
                    let description = shared.client.context().describe(&error);
                    match error {
                        KafkaError::PartitionEOF(_) => self.end = end_offset(&description),
                        KafkaError::MessageConsumption(RDKafkaErrorCode::AutoOffsetReset) => {
                            self.failure = Some(FetchError::OutOfRange);
                        }
                        _ => {
                            self.failure = Some(FetchError::Failed(topic_error(&shared.topic, &description)))
                        }
                    }
                }
            }
        }
        None
    }
}

#[async_trait]
impl kafka::Partition for Partition {
    fn position(&self) -> i64 {
        self.next
    }

    fn is_at_end(&self) -> bool {
        self.end == Some(self.next)
    }

    fn has_more(&self) -> bool {
        self.held.is_some()
    }

    async fn ready(&self) {
        self.arrived.notified().await;
    }

    fn take(&mut self, limit: BatchLimit) -> Result<Vec<RawMessage>, FetchError> {
        let mut messages = Vec::new();
        let mut bytes = 0;
        while let Some(message) = self.held.take().or_else(|| self.poll()) {
            if message.offset >= limit.until || messages.len() >= limit.messages || bytes >= limit.bytes {
                self.next = self.next.max(message.offset.min(limit.until));
                self.held = Some(message);
                break;
            }
            self.next = message.offset + 1;
            bytes += message.size();
            messages.push(message);
        }
        if let Some(end) = self.end {
            self.next = self.next.max(end.min(limit.until));
        }
        if self.held.is_some() || self.failure.is_some() || self.end > Some(self.next) {
            self.arrived.notify_one();
        }
        match &self.failure {
            Some(failure) if messages.is_empty() && self.held.is_none() => Err(failure.clone()),
            Some(_) | None => Ok(messages),
        }
    }
}

impl Drop for Partition {
    fn drop(&mut self) {
        let (number, Some(queue)) = (self.number, self.queue.take()) else {
            return;
        };
        self.consumer.enqueue(move |shared| {
            let list = shared.list(&[(number, 0)]);
            if let Err(error) = list.and_then(|list| shared.client.incremental_unassign(&list)) {
                // Log filters select this message by its released target.
                tracing::warn!(target: "covey_sources::kafka::partition", topic = shared.topic, partition = number, %error, "cannot unassign the partition");
            }
            drop(queue);
        });
    }
}

fn copy(message: &BorrowedMessage<'_>) -> RawMessage {
    let millis = message.timestamp().to_millis();
    RawMessage {
        offset: message.offset(),
        at: millis.map(|millis| Timestamp::from_micros(millis.saturating_mul(1_000))),
        key: message.key().map(<[u8]>::to_vec),
        value: message.payload().map(<[u8]>::to_vec),
        headers: native::headers(message),
    }
}

/// The offset of an end-of-partition event, which `rdkafka` exposes only in its description.
fn end_offset(description: &str) -> Option<i64> {
    let (_, rest) = description.split_once("at offset ")?;
    rest.split(' ').next()?.parse().ok()
}
