//! Reads the places where rows lie outside of Covey: folders, S3-compatible stores, tables of Delta Lake and Iceberg, topics of Kafka.
//!
//! It finds files and messages; `covey-files` makes rows of them. Invariants: nothing is read that lies outside the address that was given,
//! whatever a table's own files say; a table whose rows cannot be told from its data files alone is refused by name. Backups in a
//! store are written and read through [`Bucket`].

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
pub use covey_files::address::{Address, Folder, TopicName};
pub use message::Message;
pub use table::{DataFile, Table};
pub use topic::{Partition, Topic};
