//! Reads external data sources: directories, S3-compatible stores, Delta Lake and Iceberg tables, and Kafka topics.
//!
//! This crate finds files and messages; `covey-files` parses them into rows. Invariants: nothing outside the given address and
//! its [`Access`] is read, whatever a table's metadata says; a table's files are read only through its log.
//! Backups in an object store are written and read through [`Bucket`].

mod bucket;
#[cfg(feature = "lake")]
mod delta;
#[cfg(any(feature = "kafka", feature = "lake"))]
mod http;
#[cfg_attr(not(feature = "lake"), path = "iceberg_disabled.rs")]
mod iceberg;
#[cfg(feature = "kafka")]
pub mod kafka;
mod store;
mod table;

pub use bucket::{Bucket, ObjectReader, ObjectWriter};
pub use covey_files::address::{Address, StorageLocation, TopicName};
pub use store::Access;
pub use table::{
    COMMITS_MAX, Commit, CommitKind, DataFile, FetchedFile, Listing, SkippedFile, Snapshot, Table,
    TableVersion,
};
