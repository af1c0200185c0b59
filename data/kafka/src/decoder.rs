//! Supplies each batch of messages with its schemas from the registry.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use covey_sources::kafka::{BatchDecoder, Decoder, DecoderConfig, Draft, LocalTimes, MissingSchema};
use covey_state::rows::dead_letter::RawMessage;

use super::payload::{PayloadDecoder, unframe};
use super::registry::{SchemaRegistry, Schemas};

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
        let is_framed = |message: &&RawMessage| message.value.as_deref().and_then(unframe).is_some();
        if self.config.format.is_some() {
            return None;
        }
        let first = messages.iter().find(is_framed);
        first.map(|message| message.offset)
    }

    async fn prepare(&self, messages: &[RawMessage]) -> Result<Arc<dyn BatchDecoder>, MissingSchema> {
        let config = Arc::clone(&self.config);
        let schemas = match &self.registry {
            Some(registry) => Some(registry.schemas(schema_ids(&config, messages)).await?),
            None => None,
        };
        Ok(Arc::new(PreparedDecoder { config, schemas }))
    }
}

impl BatchDecoder for PreparedDecoder {
    fn decode(&self, partition: i32, messages: &[RawMessage]) -> Draft {
        let local = if self.config.options.has_timezone() {
            LocalTimes::Unzoned
        } else {
            LocalTimes::Utc
        };
        let payloads = PayloadDecoder::new(self.config.format, self.schemas.as_ref(), local);
        Draft::new(&self.config, &payloads, partition, messages)
    }
}

/// The IDs of the schemas that these messages need, each after the index of its first message, in that order.
fn schema_ids(config: &DecoderConfig, messages: &[RawMessage]) -> Vec<(usize, u32)> {
    let needs_keys = config.selection.renames_from("$key") || !config.identity.is_empty();
    let mut firsts = BTreeMap::new();
    for (index, message) in messages.iter().enumerate() {
        let key = if needs_keys { message.key.as_deref() } else { None };
        for (id, _) in message
            .value
            .as_deref()
            .into_iter()
            .chain(key)
            .filter_map(unframe)
        {
            firsts.entry(id).or_insert(index);
        }
    }
    let mut ids: Vec<(usize, u32)> = firsts.into_iter().map(|(id, index)| (index, id)).collect();
    ids.sort_unstable();
    ids
}
