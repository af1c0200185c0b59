//! Resolves an address to its current data files: all tabular files in a directory, or those of a table's latest snapshot.

use std::path::Path;

use covey_files::{Fault, TableFile, Wanted, is_table};

use crate::store::Store;
use crate::{delta, iceberg};
use covey_files::address::{Folder, is_below};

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
    pub fn open(folder: Folder) -> Result<Self, Fault> {
        Store::open(folder).map(Self)
    }

    /// Lists the current data files, sorted by path.
    ///
    /// # Errors
    /// If listing fails, there are over a million files, or the table cannot be read from its data files alone.
    pub async fn files(&self) -> Result<Vec<DataFile>, Fault> {
        let store = &self.0;
        let snapshot = match delta::files(store).await? {
            None => iceberg::files(store).await?,
            found => found,
        };
        if let Some(files) = snapshot {
            let astray = files.iter().find(|file| !is_below(&file.path));
            let refusal = astray.map(|file| store.outside(&file.path));
            return refusal.map_or(Ok(files), Err);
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
    pub fn name_of(&self, file: &DataFile) -> String {
        self.0.name_of(&file.path)
    }

    /// Fetches a data file for [`Self::rows`].
    ///
    /// # Errors
    /// If it cannot be fetched or is a symlink that leaves the directory.
    pub async fn fetch(&self, file: &DataFile) -> Result<std::fs::File, Fault> {
        self.0.file(&file.path).await
    }

    /// Opens a fetched file for reading. Blocks.
    ///
    /// # Errors
    /// As [`TableFile::open`].
    pub fn rows(
        &self,
        (file, fetched): (&DataFile, std::fs::File),
        wanted: Wanted,
        rows_per_batch: usize,
    ) -> Result<TableFile, Fault> {
        let name = self.name_of(file);
        TableFile::of(fetched, Path::new(&name), wanted, rows_per_batch)?.with_constants(&file.constants)
    }
}

/// Fails without the `lake` feature. Tables are still detected, because reading one as plain files would return deleted rows.
pub(crate) fn require_lake(store: &Store, format: &str) -> Result<(), Fault> {
    if cfg!(feature = "lake") {
        return Ok(());
    }
    let what = format!(
        "the {format} table `{}` needs the Cargo feature `lake`",
        store.folder
    );
    Err(Fault::new(what, "rebuild Covey with `--features lake`"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_folder_stands_for_the_tables_in_it_and_below() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::create_dir(folder.path().join("day=2")).unwrap();
        for name in [
            "b.csv",
            "a.jsonl.gz",
            "day=2/0.parquet",
            "_SUCCESS",
            ".c.csv",
            "metadata",
        ] {
            std::fs::write(folder.path().join(name), "").unwrap();
        }
        let table = Table::open(Folder::Local(folder.path().to_owned())).unwrap();
        let found = table.files().await.unwrap();
        let names: Vec<&str> = found.iter().map(|file| file.path.as_str()).collect();
        assert_eq!(names, ["a.jsonl.gz", "b.csv", "day=2/0.parquet"]);
        std::fs::write(folder.path().join("b.csv"), "a\n").unwrap();
        let later = table.files().await.unwrap();
        assert_eq!((later[0] == found[0], later[1] == found[1]), (true, false));
        let one = Table::open(Folder::Local(folder.path().join("b.csv"))).unwrap();
        let alone = one.files().await.unwrap();
        assert_eq!(alone[0].version, later[1].version);
        assert_eq!(one.fetch(&alone[0]).await.unwrap().metadata().unwrap().len(), 2);
    }

    #[tokio::test]
    async fn neither_a_link_nor_a_log_leads_to_a_file_outside() {
        let outer = tempfile::tempdir().unwrap();
        let folder = outer.path().join("rows");
        std::fs::create_dir(&folder).unwrap();
        std::fs::write(outer.path().join("secret.csv"), "a\n1\n").unwrap();
        std::os::unix::fs::symlink(outer.path().join("secret.csv"), folder.join("link.csv")).unwrap();
        let table = Table::open(Folder::Local(folder.clone())).unwrap();
        let refusal = async || {
            let files = table.files().await?;
            table.fetch(&files[0]).await.map(drop)
        };
        assert!(refusal().await.unwrap_err().what.contains("is not a file within"));
        std::fs::create_dir(folder.join("_delta_log")).unwrap();
        let absolute = format!("file://{}/secret.csv", outer.path().display());
        for path in ["../secret.csv", "%2E%2E/secret.csv", &absolute] {
            let commit = format!("{{\"add\": {{\"path\": \"{path}\"}}}}\n");
            std::fs::write(folder.join(format!("_delta_log/{:020}.json", 0)), commit).unwrap();
            assert!(
                refusal().await.unwrap_err().what.contains("is not a file within"),
                "{path}"
            );
        }
    }
}
