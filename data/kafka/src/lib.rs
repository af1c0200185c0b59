//! Reads Kafka topics with librdkafka, and decodes their JSON, Avro and Protobuf messages into rows.
//!
//! Partitions are assigned manually, and the caller tracks their offsets. For example, a source resumes partition 0 of `payments` at
//! offset 500. The message there begins with a zero byte and the schema ID 7, so the decoder fetches that Avro schema from the schema
//! registry, caches it, and decodes the message to JSON. `covey-sources` then matches its fields to the view's columns by name.
//!
//! It implements [`covey_sources::kafka`]. Only the binary depends on this crate, so enabling it does not recompile the server.

mod avro;
mod client;
mod consumer;
mod decoder;
mod logical;
mod native;
mod partition;
mod payload;
mod protobuf;
mod registry;

use std::sync::Arc;

use async_trait::async_trait;
use covey_files::FileReadError;
use covey_files::connection::Credentials;
use covey_sources::kafka::{self, Connector, Consumer, ConsumerConfig, Decoder, DecoderConfig};

use self::decoder::MessageDecoder;
use self::registry::SchemaRegistry;

/// Enables Kafka sources in this process. Idempotent.
pub fn register() {
    avro::accept_any_names();
    kafka::register(&Kafka);
}

struct Kafka;

#[async_trait]
impl Connector for Kafka {
    async fn consumer(&self, config: ConsumerConfig) -> Result<Arc<dyn Consumer>, FileReadError> {
        Ok(Arc::new(consumer::Consumer::new(config).await?))
    }

    fn decoder(
        &self,
        config: DecoderConfig,
        registry: Option<(String, Credentials)>,
    ) -> Result<Box<dyn Decoder>, FileReadError> {
        let registry = registry.map(|(url, credentials)| SchemaRegistry::new(&url, credentials));
        Ok(Box::new(MessageDecoder {
            config: Arc::new(config),
            registry: registry.transpose()?,
        }))
    }
}
