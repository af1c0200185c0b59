//! What Delta Lake and Iceberg have in common: versions, snapshots and commits.

use std::collections::BTreeSet;
use std::fmt::Debug;

use async_trait::async_trait;
use covey_files::FileReadError;
use serde::{Deserialize, Serialize};

use super::DataFile;

/// The maximum number of commits that are read to compare two versions.
pub const COMMITS_MAX: usize = 10_000;

/// Identifies a snapshot. Sources store it in their checkpoints.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableVersion {
    /// The table's UUID, which changes when it is dropped and created again.
    pub table: String,
    /// The Delta version or Iceberg snapshot id.
    pub number: i64,
    /// Changes with the table's schema.
    pub schema: String,
    /// What the format needs to find the snapshot, and to check cheaply whether it is still the latest.
    pub stamp: String,
}

/// What a commit does to the rows of a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CommitKind {
    /// It only adds rows.
    Append,
    /// It moves rows to other files, as compaction does.
    Rewrite,
    /// It may update or delete rows.
    Change,
}

/// A commit. The rows after it are those before it, plus those of `added`, minus those of `removed`. A file whose deleted rows
/// change is in both lists.
#[derive(Debug, Clone)]
pub struct Commit {
    /// What it does.
    pub kind: CommitKind,
    /// Its name for messages, such as `DELETE in version 7`.
    pub name: String,
    pub added: Vec<DataFile>,
    pub removed: Vec<DataFile>,
}

impl Commit {
    /// The commit that leads from one list of files to another.
    pub fn between(kind: CommitKind, name: String, before: &[DataFile], after: &[DataFile]) -> Self {
        let only_in = |files: &[DataFile], others: &[DataFile]| -> Vec<DataFile> {
            let others: BTreeSet<(&str, &str)> = others.iter().map(DataFile::id).collect();
            let files = files.iter().filter(|file| !others.contains(&file.id()));
            files.cloned().collect()
        };
        Self {
            kind,
            name,
            added: only_in(after, before),
            removed: only_in(before, after),
        }
    }
}

/// One version of a table.
#[async_trait]
pub trait Snapshot: Debug + Send + Sync {
    /// Its identity.
    fn version(&self) -> &TableVersion;

    /// The names of its columns, including partition columns.
    fn columns(&self) -> Vec<String>;

    /// Its data files, up to a million.
    async fn files(&self) -> Result<Vec<DataFile>, FileReadError>;

    /// The commits after an earlier version, oldest first. `None` if they have expired, belong to another table, or number more
    /// than [`COMMITS_MAX`] or list more than a million files.
    async fn commits_since(&self, base: &TableVersion) -> Result<Option<Vec<Commit>>, FileReadError>;
}

/// The history of a table in one format.
#[async_trait]
pub trait TableLog: Debug + Send + Sync {
    /// The current snapshot; `None` if there is no table of this format.
    async fn latest(&self) -> Result<Option<Box<dyn Snapshot>>, FileReadError>;

    /// An earlier snapshot; `None` if it has expired or belongs to another table.
    async fn at(&self, version: &TableVersion) -> Result<Option<Box<dyn Snapshot>>, FileReadError>;

    /// Whether a version is certainly still the current one. The cost does not depend on the table's history.
    async fn is_latest(&self, version: &TableVersion) -> Result<bool, FileReadError>;

    /// Why the version that was last found to be current may not be.
    async fn warning(&self) -> Option<String> {
        None
    }
}
