//! The interface for decoding Kafka messages, in two steps: fetching schemas waits for the network, and decoding takes CPU time.

use std::sync::Arc;

use async_trait::async_trait;
use covey_files::{ColumnSelection, EventColumns, FileReadError, FormatOptions};
use covey_state::rows::dead_letter::RawMessage;
use covey_state::rows::source::{Envelope, MessageFormat};

use super::{Draft, InferredUnits};

/// How a source reads messages.
#[derive(Debug, Clone)]
pub struct DecoderConfig {
    /// The view's columns, and the source's `rename`.
    pub selection: ColumnSelection,
    /// The conventions of values, where their schema does not give them.
    pub options: FormatOptions,
    /// The units of numeric timestamps that the options do not set.
    pub units: InferredUnits,
    /// The only accepted format, if any.
    pub format: Option<MessageFormat>,
    /// The change event format, if any.
    pub envelope: Option<Envelope>,
    /// The join keys and the event key, which together identify an event. Empty if events cannot be deleted.
    pub identity: Vec<String>,
    /// The columns that follow from others.
    pub derived: EventColumns,
}

/// Why a batch cannot be decoded yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MissingSchema {
    /// The index of the first message that needs the schema. Those before it can be decoded.
    pub message: usize,
    pub error: FileReadError,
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
    /// If the schema registry does not respond or responds with an error, or a schema cannot be compiled.
    async fn prepare(&self, messages: &[RawMessage]) -> Result<Arc<dyn BatchDecoder>, MissingSchema>;
}

/// A decoder that has the schemas of one batch.
pub trait BatchDecoder: Send + Sync {
    /// Decodes some of the messages that it was prepared for, in ascending order. Takes CPU time in proportion to them.
    fn decode(&self, partition: i32, messages: &[RawMessage]) -> Draft;
}
