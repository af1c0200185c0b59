//! The interface of a Kafka consumer. Partitions are assigned manually, and the caller tracks offsets.

use std::ops::Range;

use async_trait::async_trait;
use covey_files::FileReadError;
use covey_files::address::TopicName;
use covey_files::connection::Credentials;
use covey_state::Timestamp;
use covey_state::rows::dead_letter::RawMessage;

/// What a consumer reads, and how.
#[derive(Debug, Clone)]
pub struct ConsumerConfig {
    /// The brokers and the topic.
    pub topic: TopicName,
    /// How to authenticate.
    pub credentials: Credentials,
    /// The consumer group to which offsets are published.
    pub group: String,
    /// The memory for the prefetched messages of one partition. A larger record batch exceeds it until it is consumed.
    pub prefetch_bytes: u64,
    /// Whether it is one of many idle consumers, whose fetches may wait longer at the broker to save CPU time.
    pub is_idle: bool,
}

/// The current metadata of a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TopicMetadata {
    /// The ID that distinguishes it from earlier topics with the same name, if the broker gives one.
    pub id: Option<u128>,
    /// The number of partitions, which are numbered from zero.
    pub partitions: i32,
}

/// The limits of one [`Partition::take`].
#[derive(Debug, Clone, Copy)]
pub struct BatchLimit {
    /// The maximum number of messages.
    pub messages: usize,
    /// The size after which no further message is added.
    pub bytes: usize,
    /// The first offset that is not included.
    pub until: i64,
}

/// Why a partition cannot be read further.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FetchError {
    /// The broker does not have the next offset.
    OutOfRange,
    /// Any other error, such as a corrupt batch or a missing permission.
    Failed(FileReadError),
}

/// A long-lived connection to the brokers of one topic.
#[async_trait]
pub trait Consumer: Send + Sync {
    /// The name of the topic.
    fn topic(&self) -> &str;

    /// Requests the topic's metadata.
    ///
    /// # Errors
    /// If no broker responds, or the topic does not exist or is not readable.
    async fn metadata(&self) -> Result<TopicMetadata, FileReadError>;

    /// Requests a partition's range of offsets, from the oldest retained message up to the first open transaction or the end.
    ///
    /// # Errors
    /// If the partition's leader does not respond.
    async fn offsets(&self, partition: i32) -> Result<Range<i64>, FileReadError>;

    /// Requests the offset of a partition's first message at or after a timestamp, if there is one.
    ///
    /// # Errors
    /// If the partition's leader does not respond.
    async fn offset_at(&self, partition: i32, at: Timestamp) -> Result<Option<i64>, FileReadError>;

    /// Commits the next offsets of partitions to the consumer group. They are never read back.
    ///
    /// # Errors
    /// If the group's coordinator does not respond or rejects them.
    async fn publish(&self, offsets: Vec<(i32, i64)>) -> Result<(), FileReadError>;

    /// Starts prefetching a partition at an offset, once its earlier assignment has been dropped.
    ///
    /// # Errors
    /// If the client rejects the assignment.
    async fn assign(&self, partition: i32, offset: i64) -> Result<Box<dyn Partition>, FileReadError>;
}

/// An assigned partition, which returns each committed message once, in ascending order. Dropping it ends the assignment.
#[async_trait]
pub trait Partition: Send + Sync {
    /// The offset at which reading continues. It passes transaction markers, aborted messages and compaction gaps.
    fn position(&self) -> i64;

    /// Whether everything that the broker had committed at the last fetch has been returned.
    fn is_at_end(&self) -> bool;

    /// Whether the last [`Self::take`] left messages in the queue.
    fn has_more(&self) -> bool;

    /// Waits until [`Self::take`] may have something new.
    async fn ready(&self);

    /// Copies prefetched messages without waiting for more.
    ///
    /// # Errors
    /// If the partition has failed, and all messages before the failure have been returned.
    fn take(&mut self, limit: BatchLimit) -> Result<Vec<RawMessage>, FetchError>;
}
