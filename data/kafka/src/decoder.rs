//! Supplies each batch of messages with its schemas from the registry.

use std::sync::Arc;

use async_trait::async_trait;
use covey_files::FileReadError;
use covey_sources::kafka::{BatchDecoder, ChangeClock, DecodedRows, Decoder, DecoderConfig};
use covey_state::Timestamp;
use covey_state::dead_letter::RawMessage;

use super::registry::{SchemaRegistry, Schemas};
use super::rows::{self, MessageBatch};

/// The decoder of one source.
pub(super) struct MessageDecoder {
    pub(super) config: Arc<DecoderConfig>,
    pub(super) registry: Option<SchemaRegistry>,
}

struct PreparedDecoder {
    config: Arc<DecoderConfig>,
    /// `None` without a registry.
    schemas: Option<Schemas>,
}

#[async_trait]
impl Decoder for MessageDecoder {
    fn config(&self) -> &DecoderConfig {
        &self.config
    }

    fn first_framed(&self, messages: &[RawMessage]) -> Option<i64> {
        rows::first_framed(&self.config, messages)
    }

    async fn prepare(&self, messages: &[RawMessage]) -> Result<Box<dyn BatchDecoder>, FileReadError> {
        let config = Arc::clone(&self.config);
        let schemas = match &self.registry {
            Some(registry) => Some(registry.schemas(rows::schema_ids(&config, messages)).await?),
            None => None,
        };
        Ok(Box::new(PreparedDecoder { config, schemas }))
    }
}

impl BatchDecoder for PreparedDecoder {
    fn decode(
        &self,
        partition: i32,
        messages: &[RawMessage],
        latest: Timestamp,
        clock: &mut ChangeClock,
    ) -> DecodedRows {
        let batch = MessageBatch {
            partition,
            messages,
            schemas: self.schemas.as_ref(),
            latest,
        };
        rows::decode(&self.config, batch, clock)
    }
}
