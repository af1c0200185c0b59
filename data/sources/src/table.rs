//! Resolves an address to its current data files: all tabular files in a directory, or those of a table's latest snapshot.

use std::path::Path;

use covey_files::{ColumnSelection, FileReadError, TableFile, is_table};

use crate::store::Store;
use crate::{delta, iceberg};
use covey_files::address::{StorageLocation, is_safe_relative_path};

/// A plain directory, Delta Lake table or Iceberg table, detected from its contents.
#[derive(Debug)]
pub struct Table(Store);

/// A data file.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct DataFile {
    /// Relative to the table's directory; empty if the address is the file itself.
    pub path: String,
    /// Changes with its content; empty for the files of snapshots, which never change.
    pub version: String,
    /// Partition values by column, if they are not stored in the file.
    pub constants: Vec<(String, String)>,
}

impl Table {
    /// Opens the table in a directory.
    ///
    /// # Errors
    /// If the directory does not exist or the object store settings are invalid.
    pub fn open(directory: StorageLocation) -> Result<Self, FileReadError> {
        Store::open(directory).map(Self)
    }

    /// Lists the current data files, sorted by path.
    ///
    /// # Errors
    /// If listing fails, there are over a million files, or the table cannot be read from its data files alone.
    pub async fn files(&self) -> Result<Vec<DataFile>, FileReadError> {
        let store = &self.0;
        let snapshot = match delta::files(store).await? {
            None => iceberg::files(store).await?,
            found => found,
        };
        if let Some(files) = snapshot {
            let escaping = files.iter().find(|file| !is_safe_relative_path(&file.path));
            let error = escaping.map(|file| store.outside_error(&file.path));
            return error.map_or(Ok(files), Err);
        }
        let mut entries = store.list("").await?;
        entries.retain(|entry| is_table(Path::new(&entry.path)));
        if entries.is_empty() {
            entries.extend(store.single().await);
        }
        let file = |entry: crate::store::Entry| DataFile {
            path: entry.path,
            version: entry.version,
            constants: Vec::new(),
        };
        Ok(entries.into_iter().map(file).collect())
    }

    /// A data file's name for messages.
    pub fn display_name(&self, file: &DataFile) -> String {
        self.0.display_name(&file.path)
    }

    /// Fetches a data file for [`Self::rows`].
    ///
    /// # Errors
    /// If it cannot be fetched or is a symlink that leaves the directory.
    pub async fn fetch(&self, file: &DataFile) -> Result<std::fs::File, FileReadError> {
        self.0.file(&file.path).await
    }

    /// Opens a fetched file for reading. Blocks.
    ///
    /// # Errors
    /// As [`TableFile::open`].
    pub fn rows(
        &self,
        (file, fetched): (&DataFile, std::fs::File),
        selection: ColumnSelection,
        rows_per_batch: usize,
    ) -> Result<TableFile, FileReadError> {
        let name = self.display_name(file);
        TableFile::from_file(fetched, Path::new(&name), selection, rows_per_batch)?
            .with_constants(&file.constants)
    }
}

/// Fails without the `lake` feature. Tables are still detected, because reading one as plain files would return deleted rows.
pub(crate) fn require_lake(store: &Store, format: &str) -> Result<(), FileReadError> {
    if cfg!(feature = "lake") {
        return Ok(());
    }
    let what = format!(
        "the {format} table `{}` needs the Cargo feature `lake`",
        store.directory
    );
    Err(FileReadError::new(what, "rebuild Covey with `--features lake`"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn directory_lists_tabular_files_recursively() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::create_dir(directory.path().join("day=2")).unwrap();
        for name in [
            "b.csv",
            "a.jsonl.gz",
            "day=2/0.parquet",
            "_SUCCESS",
            ".c.csv",
            "metadata",
        ] {
            std::fs::write(directory.path().join(name), "").unwrap();
        }
        let table = Table::open(StorageLocation::Local(directory.path().to_owned())).unwrap();
        let found = table.files().await.unwrap();
        let names: Vec<&str> = found.iter().map(|file| file.path.as_str()).collect();
        assert_eq!(names, ["a.jsonl.gz", "b.csv", "day=2/0.parquet"]);
        std::fs::write(directory.path().join("b.csv"), "a\n").unwrap();
        let later = table.files().await.unwrap();
        assert_eq!((later[0] == found[0], later[1] == found[1]), (true, false));
        let one = Table::open(StorageLocation::Local(directory.path().join("b.csv"))).unwrap();
        let single = one.files().await.unwrap();
        assert_eq!(single[0].version, later[1].version);
        assert_eq!(one.fetch(&single[0]).await.unwrap().metadata().unwrap().len(), 2);
    }

    #[tokio::test]
    async fn symlinks_and_delta_logs_cannot_escape_the_directory() {
        let outer = tempfile::tempdir().unwrap();
        let directory = outer.path().join("rows");
        std::fs::create_dir(&directory).unwrap();
        std::fs::write(outer.path().join("secret.csv"), "a\n1\n").unwrap();
        std::os::unix::fs::symlink(outer.path().join("secret.csv"), directory.join("link.csv")).unwrap();
        let table = Table::open(StorageLocation::Local(directory.clone())).unwrap();
        let try_fetch = async || {
            let files = table.files().await?;
            table.fetch(&files[0]).await.map(drop)
        };
        assert!(
            try_fetch()
                .await
                .unwrap_err()
                .message
                .contains("is not a file within")
        );
        std::fs::create_dir(directory.join("_delta_log")).unwrap();
        let absolute = format!("file://{}/secret.csv", outer.path().display());
        for path in ["../secret.csv", "%2E%2E/secret.csv", &absolute] {
            let commit = format!("{{\"add\": {{\"path\": \"{path}\"}}}}\n");
            std::fs::write(directory.join(format!("_delta_log/{:020}.json", 0)), commit).unwrap();
            assert!(
                try_fetch()
                    .await
                    .unwrap_err()
                    .message
                    .contains("is not a file within"),
                "{path}"
            );
        }
    }
}
