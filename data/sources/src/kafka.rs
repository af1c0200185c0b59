//! Reads Kafka topics with librdkafka, and decodes their messages into rows.
//!
//! A [`Consumer`] connects to the brokers, and each [`Partition`] yields the committed messages from an offset. A
//! [`MessageDecoder`] turns them into rows, with schemas from a [`SchemaRegistry`].

mod avro;
mod client;
mod clock;
mod consumer;
mod debezium;
mod logical;
mod native;
mod partition;
mod payload;
mod protobuf;
mod registry;
mod rows;

pub use client::ConsumerConfig;
pub use clock::ChangeClock;
pub use consumer::{Consumer, TopicMetadata};
pub use partition::{BatchLimit, FetchError, Partition};
pub use registry::{SchemaRegistry, Schemas};
pub use rows::{DecodedRows, MessageBatch, MessageDecoder};
