//! The interface for decoding Kafka messages, in two steps: fetching schemas waits for the network, and decoding takes CPU time.

use std::collections::BTreeSet;

use async_trait::async_trait;
use covey_files::{Batch, ColumnSelection, FileReadError};
use covey_state::Timestamp;
use covey_state::dead_letter::RawMessage;
use covey_state::source::{Counts, Envelope, MessageFormat};

use super::ChangeClock;

/// How a source reads messages.
#[derive(Debug, Clone)]
pub struct DecoderConfig {
    /// The view's columns, and the source's `rename`.
    pub selection: ColumnSelection,
    /// The only accepted format, if any.
    pub format: Option<MessageFormat>,
    /// The change event format, if any.
    pub envelope: Option<Envelope>,
    /// The join keys and the event key, which together identify an event. Empty if events cannot be deleted.
    pub identity: Vec<String>,
}

/// The rows of a batch.
#[derive(Debug, Default)]
pub struct DecodedRows {
    /// The rows and bad rows. [`covey_files::RowLocation::row`] is the index of their message.
    pub batch: Batch,
    /// The messages that are skipped or not applied.
    pub counts: Counts,
    /// The indexes of the messages that are updates.
    pub updates: BTreeSet<u64>,
}

/// Decodes the messages of one source.
#[async_trait]
pub trait Decoder: Send + Sync {
    /// Its settings.
    fn config(&self) -> &DecoderConfig;

    /// The offset of the first message whose value cannot be read without a registry, unless the source declares a format.
    fn first_framed(&self, messages: &[RawMessage]) -> Option<i64>;

    /// Looks up the schemas that these messages need.
    ///
    /// # Errors
    /// If the schema registry does not respond, or responds with an error.
    async fn prepare(&self, messages: &[RawMessage]) -> Result<Box<dyn BatchDecoder>, FileReadError>;
}

/// A decoder that has the schemas of one batch.
pub trait BatchDecoder: Send {
    /// Decodes the messages that it was prepared for, which are in ascending order, and advances the partition's clock. `latest`
    /// is the latest created time that the view accepts now. Takes CPU time in proportion to the batch.
    fn decode(
        &self,
        partition: i32,
        messages: &[RawMessage],
        latest: Timestamp,
        clock: &mut ChangeClock,
    ) -> DecodedRows;
}
