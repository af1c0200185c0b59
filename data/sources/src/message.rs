//! A Kafka message.

use covey_state::Timestamp;

/// A message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Message {
    /// Its place in the partition.
    pub offset: i64,
    /// The time that its producer has given it.
    pub at: Timestamp,
    /// `None` for a tombstone.
    pub value: Option<Vec<u8>>,
}
