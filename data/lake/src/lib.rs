//! Reads the logs of Delta Lake and Iceberg tables.
//!
//! A table's *log* is its metadata, which records the data files and deleted rows of each version, or *snapshot*. For example, after a
//! compaction has merged two Parquet files, the directory holds all three. The latest snapshot lists only the new one, so no row is
//! read twice.
//!
//! It implements [`covey_sources::lake`]. Only the binary depends on this crate, so enabling it does not recompile the server.

mod delta;
mod iceberg;

use std::sync::Arc;

use covey_files::FileReadError;
use covey_files::address::StorageLocation;
use covey_files::connection::Credentials;
use covey_sources::TableLog;
use covey_sources::lake::{self, TableFormats};
use covey_sources::store::{Access, Store};
use covey_state::rows::source::IcebergCatalog;

/// Enables Delta Lake and Iceberg for the tables that this process opens from now on. Idempotent.
pub fn register() {
    lake::register(&Formats);
}

struct Formats;

impl TableFormats for Formats {
    fn logs(&self, store: &Arc<Store>) -> Vec<Box<dyn TableLog>> {
        vec![
            Box::new(delta::Reader::new(Arc::clone(store))),
            Box::new(iceberg::Reader::new(Arc::clone(store))),
        ]
    }

    fn catalog_log(
        &self,
        directory: StorageLocation,
        access: Access,
        catalog: &IcebergCatalog,
        credentials: Credentials,
    ) -> Result<Box<dyn TableLog>, FileReadError> {
        let reader = iceberg::Reader::in_catalog(directory, access, catalog, credentials)?;
        Ok(Box::new(reader))
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use covey_sources::Table;

    use super::*;

    fn open(directory: &Path) -> Table {
        register();
        let location = StorageLocation::Local(directory.to_owned());
        Table::open(location, Access::default()).unwrap()
    }

    fn write(directory: &Path, name: &str, content: &str) {
        let path = directory.join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, content).unwrap();
    }

    #[tokio::test]
    async fn plain_directory_or_file_is_not_a_table() {
        let directory = tempfile::tempdir().unwrap();
        for name in ["a.csv", "day=2/0.parquet", "metadata"] {
            write(directory.path(), name, "");
        }
        let table = open(directory.path());
        assert!(table.latest().await.unwrap().is_none());
        assert_eq!(table.list().await.unwrap().files.len(), 2);
        let single = open(&directory.path().join("a.csv"));
        assert_eq!(single.list().await.unwrap().files.len(), 1);
    }

    #[tokio::test]
    async fn directory_inside_or_around_a_table_is_rejected() {
        for (marker, format) in [
            ("_delta_log/00000000000000000000.json", "Delta"),
            ("metadata/00000-a.metadata.json", "Iceberg"),
        ] {
            let lake = tempfile::tempdir().unwrap();
            let table = lake.path().join("table");
            write(&table, marker, "{}");
            write(&table, "data/shop=a/0.parquet", "");
            let inside = open(&table.join("data/shop=a")).list().await.unwrap_err();
            assert!(
                inside.message.contains(&format!("is inside the {format} table")),
                "{inside}"
            );
            let around = open(lake.path()).list().await.unwrap_err();
            assert!(
                around.message.contains(&format!("contains the {format} table")),
                "{around}"
            );
        }
    }
}
