//! Resolves an address to its data files: all tabular files in a directory, or those of a table's snapshot.

mod directory;
mod file;
mod snapshot;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use covey_files::FileReadError;
use covey_files::address::StorageLocation;
use covey_files::connection::Credentials;
use covey_state::rows::source::IcebergCatalog;

pub use self::file::{DataFile, Deletes, FetchedFile};
pub use self::snapshot::{COMMITS_MAX, Commit, CommitKind, Snapshot, TableLog, TableVersion};
use crate::lake;
use crate::store::{Access, Store};

/// A plain directory, Delta Lake table or Iceberg table, detected from its contents at every read.
#[derive(Debug)]
pub struct Table {
    /// `None` for a table in a catalog.
    store: Option<Arc<Store>>,
    /// The formats that it may have.
    logs: Vec<Box<dyn TableLog>>,
    /// Whether the directory is known not to be inside a table.
    is_outside_tables: AtomicBool,
}

/// The files at an address.
#[derive(Debug, Default)]
pub struct Listing {
    /// The data files, sorted by path.
    pub files: Vec<DataFile>,
    /// The other files of a plain directory, except for hidden ones and empty ones.
    pub skipped: Vec<SkippedFile>,
}

/// A file that is not read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SkippedFile {
    /// Relative to the directory.
    pub path: String,
    /// Its name for messages.
    pub name: String,
    /// Why it is not read.
    pub reason: String,
}

impl Table {
    /// Opens a directory or a single file.
    ///
    /// # Errors
    /// If a local directory does not exist.
    pub fn open(directory: StorageLocation, access: Access) -> Result<Self, FileReadError> {
        let store = Arc::new(Store::open(directory, access)?);
        let logs = lake::logs(&store);
        Ok(Self {
            store: Some(store),
            logs,
            is_outside_tables: AtomicBool::new(false),
        })
    }

    /// Opens an Iceberg table that a REST catalog manages, and that must be stored in `directory`. Sends no request.
    ///
    /// # Errors
    /// If this build has no table formats, or as [`lake::TableFormats::catalog_log`].
    pub fn open_catalog(
        directory: StorageLocation,
        access: Access,
        catalog: &IcebergCatalog,
        credentials: Credentials,
    ) -> Result<Self, FileReadError> {
        let log = lake::formats()?.catalog_log(directory, access, catalog, credentials)?;
        Ok(Self {
            store: None,
            logs: vec![log],
            is_outside_tables: AtomicBool::new(true),
        })
    }

    /// Whether its directory is gone or its symlink has changed, so that it must be opened again.
    pub fn has_moved(&self) -> bool {
        self.store.as_ref().is_some_and(|store| store.has_moved())
    }

    /// The current snapshot; `None` for a plain directory.
    ///
    /// # Errors
    /// If the table's metadata cannot be read or needs an unsupported feature.
    pub async fn latest(&self) -> Result<Option<Box<dyn Snapshot>>, FileReadError> {
        for log in &self.logs {
            if let Some(snapshot) = log.latest().await? {
                return Ok(Some(snapshot));
            }
        }
        Ok(None)
    }

    /// An earlier snapshot; `None` if it has expired or the table has been replaced.
    ///
    /// # Errors
    /// As [`Self::latest`].
    pub async fn at(&self, version: &TableVersion) -> Result<Option<Box<dyn Snapshot>>, FileReadError> {
        for log in &self.logs {
            if let Some(snapshot) = log.at(version).await? {
                return Ok(Some(snapshot));
            }
        }
        Ok(None)
    }

    /// Whether a version is certainly still the current one. The cost does not depend on the table's history.
    ///
    /// # Errors
    /// If the store or catalog cannot be reached.
    pub async fn is_latest(&self, version: &TableVersion) -> Result<bool, FileReadError> {
        for log in &self.logs {
            if log.is_latest(version).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Why the version that was last found to be current may not be.
    pub async fn warning(&self) -> Option<String> {
        for log in &self.logs {
            if let Some(warning) = log.warning().await {
                return Some(warning);
            }
        }
        None
    }

    /// Lists the current files of the table or directory.
    ///
    /// # Errors
    /// As [`Self::latest`] and [`Self::list_directory`].
    pub async fn list(&self) -> Result<Listing, FileReadError> {
        let Some(snapshot) = self.latest().await? else {
            return self.list_directory().await;
        };
        let mut files = snapshot.files().await?;
        files.sort_by(|one, other| one.path.cmp(&other.path));
        let skipped = Vec::new();
        Ok(Listing { files, skipped })
    }

    /// Lists an address that has no snapshot.
    ///
    /// # Errors
    /// If listing fails, there are over a million files, or the directory is inside a table or contains one.
    pub async fn list_directory(&self) -> Result<Listing, FileReadError> {
        let Some(store) = &self.store else {
            return Ok(Listing::default());
        };
        let listing = directory::list(store).await?;
        let has_files = listing.files.iter().any(|file| !file.path.is_empty());
        if has_files && !self.is_outside_tables.load(Ordering::Relaxed) {
            directory::check_outside_tables(store).await?;
            self.is_outside_tables.store(true, Ordering::Relaxed);
        }
        directory::check_no_iceberg_files(&listing)?;
        Ok(listing)
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn open(directory: &Path) -> Table {
        let location = StorageLocation::Local(directory.to_owned());
        Table::open(location, Access::default()).unwrap()
    }

    fn write(directory: &Path, name: &str, content: &str) {
        let path = directory.join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, content).unwrap();
    }

    #[tokio::test]
    async fn directory_lists_tabular_files_recursively() {
        let directory = tempfile::tempdir().unwrap();
        for name in [
            "b.csv",
            "a.jsonl.gz",
            "day=2/0.parquet",
            "_SUCCESS",
            ".c.csv",
            "metadata",
        ] {
            write(directory.path(), name, "");
        }
        let table = open(directory.path());
        let found = table.list().await.unwrap().files;
        let names: Vec<&str> = found.iter().map(|file| file.path.as_str()).collect();
        assert_eq!(names, ["a.jsonl.gz", "b.csv", "day=2/0.parquet"]);
        write(directory.path(), "b.csv", "a\n");
        let later = table.list().await.unwrap().files;
        assert_eq!(later[0].id(), found[0].id());
        assert_ne!(later[1].id(), found[1].id());
        let single = open(&directory.path().join("b.csv")).list().await.unwrap().files;
        assert_eq!(single[0].version, later[1].version);
        assert_eq!(
            single[0].fetch().await.unwrap().file().metadata().unwrap().len(),
            2
        );
    }

    #[tokio::test]
    async fn every_visible_file_is_a_candidate_or_is_reported() {
        let directory = tempfile::tempdir().unwrap();
        for name in ["_day=1/000000_0", "_temporary/0.csv", "part-0.orc"] {
            write(directory.path(), name, "content");
        }
        let Listing { files, skipped } = open(directory.path()).list().await.unwrap();
        let files: Vec<_> = files
            .iter()
            .map(|it| (it.path.as_str(), it.needs_check()))
            .collect();
        assert_eq!(files, [("_day=1/000000_0", true)]);
        assert!(
            matches!(&skipped[..], [file] if file.name.ends_with("/part-0.orc")),
            "{skipped:?}"
        );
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

    #[tokio::test]
    async fn symlink_cannot_escape_the_directory() {
        let outer = tempfile::tempdir().unwrap();
        let directory = outer.path().join("rows");
        std::fs::create_dir(&directory).unwrap();
        write(outer.path(), "secret.csv", "a\n1\n");
        std::os::unix::fs::symlink(outer.path().join("secret.csv"), directory.join("link.csv")).unwrap();
        let files = open(&directory).list().await.unwrap().files;
        let error = files[0].fetch().await.unwrap_err();
        assert!(error.message.contains("is not a file within"), "{error}");
    }
}
