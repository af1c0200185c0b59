//! The optional settings of a source. They require cluster version 3, and never contain secrets.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::id::Timestamp;

/// The settings of a source. Each applies to one kind of source, and is mutable unless stated otherwise.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, Encode, Decode)]
pub struct SourceOptions {
    /// All kinds: the lag above which the source is reported as lagging, in microseconds.
    #[n(0)]
    pub lag_max_micros: Option<i64>,
    /// Files: format options by name, such as the decimal separator. Nodes validate them.
    #[n(1)]
    pub file_options: BTreeMap<String, String>,
    /// Tables: whether updates and deletes are applied; immutable. `None` means [`TableMode::Append`].
    #[n(2)]
    pub mode: Option<TableMode>,
    /// Iceberg: the REST catalog that resolves the table.
    #[n(3)]
    pub catalog: Option<IcebergCatalog>,
    /// Kafka: the encoding of message values.
    #[n(4)]
    pub format: Option<MessageFormat>,
    /// Kafka: the URL of a schema registry.
    #[n(5)]
    pub schema_registry: Option<String>,
    /// Kafka: the change event format that wraps each row.
    #[n(6)]
    pub envelope: Option<Envelope>,
    /// Kafka: where the first read begins; immutable. `None` means [`StartPosition::Earliest`].
    #[n(7)]
    pub start: Option<StartPosition>,
    /// Kafka: the consumer group to which offsets are published, for lag monitors.
    #[n(8)]
    pub consumer_group: Option<String>,
    /// Kafka and databases: the name of the credentials that the operator configured on the nodes.
    #[n(9)]
    pub connection: Option<String>,
    /// Kafka: the response to a recreated topic. `None` means [`OnRecreate::Stop`].
    #[n(10)]
    pub on_recreate: Option<OnRecreate>,
    /// Databases: the rows to read, since cluster version 4.
    #[n(11)]
    #[serde(skip)]
    pub sql: Option<Box<SqlOptions>>,
    /// Databases and followed tables: the percentage of the view that one read may delete without an approval, since cluster version 5.
    #[n(12)]
    #[serde(skip)]
    pub delete_percent_max: Option<u32>,
}

/// The rows of a database that a source reads.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct SqlOptions {
    /// `TABLE` or `SCHEMA.TABLE`.
    #[n(0)]
    pub table: Option<String>,
    /// A query, instead of a table.
    #[n(1)]
    pub query: Option<String>,
    /// A column that increases with every change. Without one, the mode is [`TableMode::Follow`].
    #[n(2)]
    pub cursor: Option<String>,
    /// The longest time from assigning a cursor value to committing its row, in microseconds.
    #[n(3)]
    pub overlap_micros: Option<i64>,
    /// How often a source with a cursor compares all rows, in microseconds.
    #[n(4)]
    pub snapshot_every_micros: Option<i64>,
}

/// Which changes of a table are applied.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, Encode, Decode, schemars::JsonSchema,
)]
#[cbor(index_only)]
#[serde(rename_all = "snake_case")]
pub enum TableMode {
    /// New rows only. Other changes are reported.
    #[default]
    #[n(0)]
    Append,
    /// Also updates, deletes and restores, as corrections. The view needs an event key.
    #[n(1)]
    Follow,
}

/// A table in an Iceberg REST catalog.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct IcebergCatalog {
    /// The catalog's base URL.
    #[n(0)]
    pub url: String,
    /// The table identifier, `namespace.table`; immutable.
    #[n(1)]
    pub table: String,
    /// The warehouse, if the catalog has several.
    #[n(2)]
    pub warehouse: Option<String>,
    /// The name of the credentials that the operator configured on the nodes.
    #[n(3)]
    pub connection: Option<String>,
}

/// The encoding of Kafka messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode, schemars::JsonSchema)]
#[cbor(index_only)]
#[serde(rename_all = "snake_case")]
pub enum MessageFormat {
    /// JSON objects.
    #[n(0)]
    Json,
    /// Avro records with schema registry framing.
    #[n(1)]
    Avro,
    /// Protobuf messages with schema registry framing.
    #[n(2)]
    Protobuf,
}

/// A change event format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode, schemars::JsonSchema)]
#[cbor(index_only)]
#[serde(rename_all = "snake_case")]
pub enum Envelope {
    /// Debezium change events. The view needs an event key.
    #[n(0)]
    Debezium,
}

/// The first message that a new source reads from each partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, Encode, Decode)]
pub enum StartPosition {
    /// The oldest retained message.
    #[default]
    #[n(0)]
    Earliest,
    /// The next new message.
    #[n(1)]
    Latest,
    /// The first message at or after this time.
    #[n(2)]
    At(#[n(0)] Timestamp),
}

/// The response to a topic that was deleted and created again.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, Encode, Decode, schemars::JsonSchema,
)]
#[cbor(index_only)]
#[serde(rename_all = "snake_case")]
pub enum OnRecreate {
    /// Stop and report the error.
    #[default]
    #[n(0)]
    Stop,
    /// Read the new topic from its beginning.
    #[n(1)]
    Restart,
}

impl SourceOptions {
    /// Whether no option is set.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The option that makes the source update and delete events, if any.
    pub fn correcting_option(&self) -> Option<&'static str> {
        let follows = (self.mode == Some(TableMode::Follow)).then_some("mode");
        follows
            .or(self.envelope.map(|_| "envelope"))
            .or(self.sql.as_ref().map(|_| "cursor"))
    }
}
