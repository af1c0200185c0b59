//! A long-lived connection to the brokers of one topic. Partitions are assigned manually, and the caller tracks offsets.
//!
//! Invariant: no blocking librdkafka call runs on an async thread. A service thread per consumer polls its events, changes its
//! assignment in order and finally destroys it; each request to a broker has a thread of its own, so it cannot delay shutdown.

use std::collections::BTreeMap;
use std::ffi::CString;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use covey_files::FileReadError;
use covey_sources::kafka::{self, Consumer as _, ConsumerConfig, TopicMetadata};
use covey_state::Timestamp;
use parking_lot::{Mutex, MutexGuard};
use rdkafka::consumer::{CommitMode, Consumer as _};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::{Offset, TopicPartitionList};
use tokio::sync::{Semaphore, oneshot};

use super::client::{self, Client};
use super::native;
use super::partition::Partition;

/// The timeout of a request to a broker.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum number of concurrent requests of a consumer.
const REQUESTS_IN_FLIGHT_MAX: usize = 64;
/// How often the service thread polls for logs, connection errors and token requests.
const SERVICE_INTERVAL: Duration = Duration::from_millis(100);
/// How long a connection error is quoted as the cause of failed requests. librdkafka repeats an error only every 30 seconds.
const CAUSE_LIFETIME: Duration = Duration::from_secs(60);

/// A consumer of one topic. Clones share it.
#[derive(Clone)]
pub(super) struct Consumer {
    // Declared first, so that it is released before the service thread sees the channel close.
    pub(super) shared: Arc<Shared>,
    tasks: mpsc::Sender<Task>,
}

pub(super) struct Shared {
    pub(super) client: Arc<Client>,
    pub(super) topic: String,
    requests: Arc<Semaphore>,
    turns: Mutex<BTreeMap<i32, Arc<tokio::sync::Mutex<()>>>>,
    /// The latest connection error, which explains timeouts.
    cause: Mutex<Option<(Instant, String)>>,
}

type Task = Box<dyn FnOnce(&Shared) + Send>;

impl Consumer {
    /// Creates a consumer, which connects in the background and reconnects automatically.
    ///
    /// # Errors
    /// If the configuration is invalid, or a certificate cannot be read.
    pub(super) async fn new(config: ConsumerConfig) -> Result<Self, FileReadError> {
        let topic = config.topic.topic.clone();
        let (reply, created) = oneshot::channel();
        spawn(&topic, move || match client::create(&config) {
            Ok(client) => {
                let shared = Arc::new(Shared::new(client, config.topic.topic));
                let (tasks, received) = mpsc::channel();
                let consumer = Self {
                    shared: Arc::clone(&shared),
                    tasks,
                };
                drop(reply.send(Ok(consumer)));
                serve(&shared, &received);
            }
            Err(error) => drop(reply.send(Err(topic_error(&config.topic.topic, &error)))),
        })?;
        created.await.map_err(|error| topic_error(&topic, &error))?
    }

    /// Queues a short call for the service thread, which runs calls in order.
    pub(super) fn enqueue(&self, task: impl FnOnce(&Shared) + Send + 'static) {
        // The thread runs until the last sender is dropped.
        drop(self.tasks.send(Box::new(task)));
    }

    async fn request<T: Send + 'static>(
        &self,
        call: impl FnOnce(&Shared) -> KafkaResult<T> + Send + 'static,
    ) -> Result<T, FileReadError> {
        let consumer = self.clone();
        let (reply, response) = oneshot::channel();
        let permit = Arc::clone(&self.shared.requests).acquire_owned().await;
        spawn(self.topic(), move || {
            drop(reply.send(call(&consumer.shared)));
            // Moves the whole consumer into the thread, which keeps the service thread running.
            drop((permit, consumer));
        })?;
        let response = response
            .await
            .map_err(|error| topic_error(self.topic(), &error))?;
        response.map_err(|error| self.shared.explain(&error))
    }
}

#[async_trait]
impl kafka::Consumer for Consumer {
    fn topic(&self) -> &str {
        &self.shared.topic
    }

    async fn metadata(&self) -> Result<TopicMetadata, FileReadError> {
        let metadata = self.request(|Shared { client, topic, .. }| {
            let metadata = client.fetch_metadata(Some(topic.as_str()), REQUEST_TIMEOUT)?;
            let Some(found) = metadata.topics().first() else {
                return Ok(None);
            };
            match found.error().map(RDKafkaErrorCode::from) {
                Some(RDKafkaErrorCode::UnknownTopicOrPartition) => return Ok(None),
                Some(code) => return Err(KafkaError::MetadataFetch(code)),
                None => {}
            }
            let mut leaders = found.partitions().iter().map(|partition| partition.leader());
            let name = CString::new(topic.as_str())?;
            let leader = leaders.find(|leader| *leader >= 0);
            Ok(Some(TopicMetadata {
                id: leader.and_then(|leader| native::topic_id(client, &name, leader, REQUEST_TIMEOUT)),
                partitions: i32::try_from(found.partitions().len()).unwrap_or(i32::MAX),
            }))
        });
        metadata.await?.ok_or_else(|| {
            let message = format!("topic `{}` does not exist or is not readable", self.topic());
            FileReadError::new(message, "check its name")
        })
    }

    async fn offsets(&self, partition: i32) -> Result<Range<i64>, FileReadError> {
        let watermarks = self.request(move |Shared { client, topic, .. }| {
            client.fetch_watermarks(topic, partition, REQUEST_TIMEOUT)
        });
        watermarks.await.map(|(low, high)| low..high)
    }

    async fn offset_at(&self, partition: i32, at: Timestamp) -> Result<Option<i64>, FileReadError> {
        let millis = at.micros().max(0).saturating_add(999) / 1_000;
        self.request(move |shared| {
            let times = shared.list(&[(partition, millis)])?;
            let found = shared.client.offsets_for_times(times, REQUEST_TIMEOUT)?;
            let Some(entry) = found.find_partition(&shared.topic, partition) else {
                return Err(KafkaError::MetadataFetch(RDKafkaErrorCode::UnknownPartition));
            };
            entry.error()?;
            Ok(entry.offset().to_raw().filter(|offset| *offset >= 0))
        })
        .await
    }

    async fn publish(&self, offsets: Vec<(i32, i64)>) -> Result<(), FileReadError> {
        self.request(move |shared| shared.client.commit(&shared.list(&offsets)?, CommitMode::Sync))
            .await
    }

    async fn assign(&self, partition: i32, offset: i64) -> Result<Box<dyn kafka::Partition>, FileReadError> {
        Ok(Box::new(Partition::assign(self, partition, offset).await?))
    }
}

impl fmt::Debug for Consumer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Consumer({})", self.topic())
    }
}

impl Shared {
    fn new(client: Client, topic: String) -> Self {
        Self {
            client: Arc::new(client),
            topic,
            requests: Arc::new(Semaphore::new(REQUESTS_IN_FLIGHT_MAX)),
            turns: Mutex::default(),
            cause: Mutex::default(),
        }
    }

    /// The lock that an assignment of this partition holds.
    pub(super) fn turn(&self, partition: i32) -> Arc<tokio::sync::Mutex<()>> {
        let mut turns = self.turns.lock();
        Arc::clone(turns.entry(partition).or_default())
    }

    /// A list of partitions of the topic, each with an offset.
    pub(super) fn list(&self, offsets: &[(i32, i64)]) -> KafkaResult<TopicPartitionList> {
        let mut list = TopicPartitionList::new();
        for (partition, offset) in offsets {
            list.add_partition_offset(&self.topic, *partition, Offset::Offset(*offset))?;
        }
        Ok(list)
    }

    /// Handles pending events. A timeout of zero would stop at the first log line.
    fn poll_events(&self) {
        while let Some(event) = self.client.poll(Duration::from_millis(1)) {
            let Err(error) = event else { continue };
            let description = self.client.context().describe(&error);
            // This error only summarizes the preceding ones.
            if error.rdkafka_error_code() != Some(RDKafkaErrorCode::AllBrokersDown) {
                *self.cause() = Some((Instant::now(), description));
            }
        }
    }

    /// Adds the latest connection error to the error of a request.
    fn explain(&self, error: &KafkaError) -> FileReadError {
        let cause = self
            .cause()
            .clone()
            .filter(|(at, _)| at.elapsed() < CAUSE_LIFETIME);
        match cause {
            Some((_, cause)) => topic_error(
                &self.topic,
                &format!("{error}, after: {}", without_duration(&cause)),
            ),
            None => topic_error(&self.topic, error),
        }
    }

    fn cause(&self) -> MutexGuard<'_, Option<(Instant, String)>> {
        self.cause.lock()
    }
}

/// The body of the service thread. It holds the last reference to the client, whose destructor blocks.
fn serve(shared: &Arc<Shared>, tasks: &mpsc::Receiver<Task>) {
    loop {
        shared.poll_events();
        match tasks.recv_timeout(SERVICE_INTERVAL) {
            Ok(task) => task(shared),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
    }
}

fn spawn(topic: &str, work: impl FnOnce() + Send + 'static) -> Result<(), FileReadError> {
    let thread = thread::Builder::new().name("kafka".to_owned()).spawn(work);
    thread.map(drop).map_err(|error| topic_error(topic, &error))
}

/// Removes the timing that librdkafka appends, so that a lasting error keeps its wording and is stored once.
fn without_duration(description: &str) -> &str {
    description
        .split_once(" (after ")
        .map_or(description, |(cause, _)| cause)
}

pub(super) fn topic_error(topic: &str, error: &dyn fmt::Display) -> FileReadError {
    let hint = "check the brokers, and the source's `connection` or the COVEY_KAFKA_* environment variables";
    FileReadError::new(format!("topic `{topic}`: {error}"), hint)
}
