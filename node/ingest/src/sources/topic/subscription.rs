//! A node's long-lived consumer of a topic, with the tasks that watch the topic's metadata and publish offsets.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use covey_proto::retry::RetryPolicy;
use covey_runtime::memory::Lease;
use covey_sources::TopicName;
use covey_sources::kafka::{Consumer, ConsumerConfig, TopicMetadata};
use covey_state::Timestamp;
use parking_lot::{Mutex, MutexGuard};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::memory::SourceMemory;
use super::settings;
use crate::sources::IngestError;
use crate::sources::session::IngestSession;

/// The longest interval at which new partitions and a new topic ID are noticed.
const METADATA_INTERVAL_MAX: Duration = Duration::from_secs(10);
/// How often changed offsets are published.
const PUBLISH_INTERVAL: Duration = Duration::from_secs(1);
/// How often unchanged offsets are published, so that they do not expire.
const REPUBLISH_INTERVAL: Duration = Duration::from_secs(600);
/// The pause after a failure to publish. librdkafka starts no partition while a commit waits for its coordinator.
const PUBLISH_RETRY: RetryPolicy = RetryPolicy::constant(Duration::from_secs(30));

/// The consumer of one source. Dropping it stops its tasks.
pub(super) struct Subscription {
    pub(super) consumer: Arc<dyn Consumer>,
    /// The number of partitions among which its memory is divided.
    pub(super) capacity: usize,
    /// The memory of each.
    prefetch_bytes: u64,
    /// See [`ConsumerConfig::is_idle`].
    is_idle: bool,
    status: SharedStatus,
    _memory: Lease,
    _tasks: JoinSet<()>,
}

/// What the tasks and the reader share.
pub(super) struct Status {
    /// The latest that the brokers returned. If they are down, the partitions report it.
    pub(super) metadata: TopicMetadata,
    /// The partitions that this node reads.
    pub(super) partitions: BTreeMap<i32, Progress>,
    /// The outcome of the last attempt to publish their offsets.
    pub(super) published: Option<Result<(), String>>,
}

/// How far a partition is stored.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Progress {
    /// The offset before which everything is stored, if it is known.
    pub(super) next: Option<i64>,
    /// The number of offsets from there to the end.
    pub(super) pending: u64,
    /// The timestamp of the last stored message, if the next ones were already waiting.
    pub(super) behind_since: Option<Timestamp>,
    /// Whether the writer has had a batch since it started or failed, so that `behind_since` is known.
    pub(super) has_batch: bool,
}

#[derive(Clone)]
struct SharedStatus(Arc<Mutex<Status>>);

impl Subscription {
    /// Connects, with the source's current share of memory divided among `capacity` partitions.
    pub(super) async fn open(
        session: &IngestSession,
        name: &TopicName,
        memory: &SourceMemory,
        capacity: usize,
    ) -> Result<Self, IngestError> {
        let context = &session.context;
        let source = &session.record.source;
        let prefetch_bytes = memory.prefetch_bytes(capacity);
        let is_idle = memory.is_idle();
        let memory = memory.reserve_prefetch(prefetch_bytes * capacity as u64)?;
        let group = settings::consumer_group(source);
        let config = ConsumerConfig {
            topic: name.clone(),
            credentials: settings::broker_credentials(context, source)?,
            group: group.clone(),
            prefetch_bytes,
            is_idle,
        };
        let consumer = settings::connector()?.consumer(config).await?;
        let metadata = consumer.metadata().await?;
        let status = SharedStatus(Arc::new(Mutex::new(Status {
            metadata,
            partitions: BTreeMap::new(),
            published: None,
        })));
        let interval = Duration::from_micros(source.every_micros.unsigned_abs()).min(METADATA_INTERVAL_MAX);
        let mut tasks = JoinSet::new();
        tasks.spawn(watch_metadata(consumer.clone(), status.clone(), interval));
        tasks.spawn(publish_offsets(consumer.clone(), status.clone(), group));
        Ok(Self {
            consumer,
            capacity,
            prefetch_bytes,
            is_idle,
            status,
            _memory: memory,
            _tasks: tasks,
        })
    }

    /// Whether the source's share of memory or its activity has changed enough for a new consumer.
    pub(super) fn is_outdated(&self, memory: &SourceMemory) -> bool {
        memory.has_changed(self.prefetch_bytes, self.capacity) || memory.is_idle() != self.is_idle
    }

    /// Locks the shared status.
    pub(super) fn status(&self) -> MutexGuard<'_, Status> {
        self.status.lock()
    }
}

impl SharedStatus {
    fn lock(&self) -> MutexGuard<'_, Status> {
        self.0.lock()
    }

    fn offsets(&self) -> Vec<(i32, i64)> {
        let status = self.lock();
        let known = status
            .partitions
            .iter()
            .filter_map(|(number, progress)| Some((*number, progress.next?)));
        known.collect()
    }
}

async fn watch_metadata(consumer: Arc<dyn Consumer>, status: SharedStatus, interval: Duration) {
    loop {
        // sleep: brokers do not announce changes to a topic.
        sleep(interval).await;
        match consumer.metadata().await {
            Ok(metadata) => status.lock().metadata = metadata,
            Err(error) => tracing::debug!(%error, "cannot refresh the metadata of a topic"),
        }
    }
}

async fn publish_offsets(consumer: Arc<dyn Consumer>, status: SharedStatus, group: String) {
    let mut published = Vec::new();
    let mut published_at = Instant::now();
    let mut pause = PUBLISH_INTERVAL;
    loop {
        // sleep: one commit covers all batches of an interval.
        sleep(pause).await;
        let offsets = status.offsets();
        if offsets.is_empty() || offsets == published && published_at.elapsed() < REPUBLISH_INTERVAL {
            continue;
        }
        let outcome = consumer.publish(offsets.clone()).await.map_err(|error| {
            format!(
                "offsets cannot be published to consumer group `{group}`, which does not affect ingestion: {}",
                error.message
            )
        });
        (published, published_at, pause) = match &outcome {
            Ok(()) => (offsets, Instant::now(), PUBLISH_INTERVAL),
            Err(_) => (Vec::new(), published_at, PUBLISH_RETRY.delay(0)),
        };
        let previous = status.lock().published.replace(outcome.clone());
        if let (Err(error), None | Some(Ok(()))) = (outcome, previous) {
            tracing::warn!("{error}");
        }
    }
}
