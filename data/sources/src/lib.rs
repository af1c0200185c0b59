//! Reads external data sources: directories, object stores, Delta Lake and Iceberg tables, and Kafka topics.
//!
//! This crate finds files and messages; `covey-files` parses them into rows. An *address* names a directory, a bucket prefix or a
//! topic. For example, `s3://lake/payments` may hold plain Parquet files, which are listed, or a Delta table, whose *log* records the
//! files that belong to each version. Backups in an object store are written and read through [`Bucket`].
//!
//! Topics and table logs are read by `covey-kafka` and `covey-lake`, which the binary registers in [`kafka`] and [`lake`].
//! Databases are accessed by `covey-sql`, which it registers in [`database`].
//!
//! Invariants: nothing outside the given address and its [`Access`] is read, whatever a table's metadata says; a table's files are read
//! only through its log.

mod bucket;
mod client;
pub mod database;
pub mod http;
pub mod kafka;
pub mod lake;
mod missing_feature;
pub mod store;
mod table;

pub use bucket::{Bucket, ObjectReader, ObjectWriter};
pub use covey_files::address::{Address, StorageLocation, TopicName};
pub use covey_files::bucket::{BucketConnections, BucketName};
pub use missing_feature::MissingFeature;
pub use store::Access;
pub use table::{
    COMMITS_MAX, Commit, CommitKind, DataFile, Deletes, FetchedFile, Listing, SkippedFile, Snapshot, Table,
    TableLog, TableVersion,
};
