//! Reads external data sources: directories, S3-compatible stores, Delta Lake and Iceberg tables, and Kafka topics.
//!
//! This crate finds files and messages; `covey-files` parses them into rows. Invariants: nothing outside the given address is
//! read, whatever a table's metadata says; a table that cannot be read from its data files alone is rejected, naming the feature.
//! Backups in an object store are written and read through [`Bucket`].

mod bucket;
mod delta;
mod iceberg;
mod message;
mod records;
mod store;
mod table;
#[cfg_attr(not(feature = "kafka"), path = "topic_disabled.rs")]
mod topic;

pub use bucket::{Bucket, ObjectReader, ObjectWriter};
pub use covey_files::address::{Address, StorageLocation, TopicName};
pub use message::Message;
pub use table::{DataFile, Table};
pub use topic::{Partition, Topic};
