//! Recognizes and rejects tables in a build without table formats.
//!
//! Invariants: a table is never taken for a plain directory, whose files would include deleted rows; a stored version is never
//! reported as expired, which would make a source discard its checkpoint.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use covey_files::FileReadError;

use super::iceberg_names::{METADATA, VERSION_HINT, is_nested, metadata_stem, version};
use crate::store::{DELTA_LOG, Store};
use crate::{MissingFeature, Snapshot, TableLog, TableVersion};

/// The log of a directory that may be a table of any format.
#[derive(Debug)]
pub(super) struct UnsupportedLog {
    store: Arc<Store>,
    /// Whether it had files, but no Iceberg metadata, so that later polls need not list it. A new table writes its metadata first.
    is_plain: AtomicBool,
}

impl UnsupportedLog {
    pub(super) const fn new(store: Arc<Store>) -> Self {
        Self {
            store,
            is_plain: AtomicBool::new(false),
        }
    }

    async fn is_iceberg(&self) -> Result<bool, FileReadError> {
        let store = &self.store;
        if metadata_stem(&store.directory.to_string()).is_some() {
            return Ok(true);
        }
        if self.is_plain.load(Ordering::Relaxed) && store.some_names(METADATA, 1).await?.is_empty() {
            return Ok(false);
        }
        if store.head(VERSION_HINT).await?.is_some() {
            return Ok(true);
        }
        let mut entries = store.list("").await?.entries;
        let has_files = !entries.is_empty();
        entries.retain(|entry| version(&entry.path).is_some());
        self.is_plain
            .store(has_files && entries.is_empty(), Ordering::Relaxed);
        // A directory that only contains tables is rejected when it is listed as a plain one.
        Ok(entries.iter().any(|entry| !is_nested(&entry.path)))
    }

    fn error(&self) -> FileReadError {
        let FileReadError { message, hint } = MissingFeature::Lake.into();
        FileReadError::new(format!("table `{}`: {message}", self.store.directory), hint)
    }
}

#[async_trait]
impl TableLog for UnsupportedLog {
    async fn latest(&self) -> Result<Option<Box<dyn Snapshot>>, FileReadError> {
        let is_delta = !self.store.some_names(DELTA_LOG, 1).await?.is_empty();
        if is_delta || self.is_iceberg().await? { Err(self.error()) } else { Ok(None) }
    }

    async fn at(&self, _version: &TableVersion) -> Result<Option<Box<dyn Snapshot>>, FileReadError> {
        Err(self.error())
    }

    async fn is_latest(&self, _version: &TableVersion) -> Result<bool, FileReadError> {
        Err(self.error())
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use covey_files::connection::Credentials;
    use covey_state::rows::source::IcebergCatalog;

    use super::*;
    use crate::{Access, StorageLocation, Table};

    fn open(directory: &Path) -> Table {
        let location = StorageLocation::Local(directory.to_owned());
        Table::open(location, Access::default()).unwrap()
    }

    fn write(directory: &Path, name: &str, content: &str) {
        let path = directory.join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, content).unwrap();
    }

    #[track_caller]
    fn assert_unsupported(result: Result<impl std::fmt::Debug, FileReadError>) {
        let error = result.unwrap_err();
        assert!(error.hint.contains("Cargo feature `lake`"), "{error}");
    }

    #[tokio::test]
    async fn table_is_rejected_instead_of_listed_as_plain_files() {
        for (marker, address) in [
            ("_delta_log/00000000000000000000.json", ""),
            ("metadata/00000-a.metadata.json", ""),
            ("metadata/version-hint.text", ""),
            ("relocated/v1.gz.metadata.json", ""),
            ("metadata/v1.metadata.json", "metadata"),
            ("metadata/v1.metadata.json", "metadata/v1.metadata.json"),
        ] {
            let directory = tempfile::tempdir().unwrap();
            write(directory.path(), marker, "1");
            write(directory.path(), "data/0.parquet", "");
            let table = open(&directory.path().join(address));
            assert_unsupported(table.latest().await);
            assert_unsupported(table.list().await);
        }
    }

    #[tokio::test]
    async fn plain_directory_is_rejected_once_it_becomes_a_table() {
        for marker in ["_delta_log/0.json", "metadata/v1.metadata.json"] {
            let directory = tempfile::tempdir().unwrap();
            write(directory.path(), "2026-01-01.metadata.json", "{}");
            let table = open(directory.path());
            assert_eq!(table.list().await.unwrap().files.len(), 1);
            write(directory.path(), marker, "{}");
            assert_unsupported(table.list().await);
        }
    }

    #[tokio::test]
    async fn stored_version_is_not_reported_as_expired() {
        let directory = tempfile::tempdir().unwrap();
        let table = open(directory.path());
        let stored = TableVersion {
            table: "id".to_owned(),
            number: 7,
            schema: String::new(),
            stamp: "delta 1".to_owned(),
        };
        assert_unsupported(table.at(&stored).await);
        assert_unsupported(table.is_latest(&stored).await);
    }

    #[test]
    fn catalog_is_rejected() {
        let directory = tempfile::tempdir().unwrap();
        let location = StorageLocation::Local(directory.path().to_owned());
        let catalog = IcebergCatalog {
            url: String::new(),
            table: "shop.payments".to_owned(),
            warehouse: None,
            connection: None,
        };
        assert_unsupported(Table::open_catalog(
            location,
            Access::Any,
            &catalog,
            Credentials::default(),
        ));
    }
}
