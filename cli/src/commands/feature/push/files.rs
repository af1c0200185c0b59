//! The input of a push: one local file, or a directory or table on disk or in an object store.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use covey_cli_core::error::CliError;
use covey_files::{ColumnSelection, FileReadError, TableFile};
use covey_sources::{Address, DataFile, StorageLocation, Table};

/// Data files, addressed by index.
#[derive(Debug, Clone)]
pub(super) enum Files {
    One(PathBuf),
    Many {
        table: Arc<Table>,
        files: Vec<DataFile>,
        is_local: bool,
    },
}

impl Files {
    /// Finds the files at a path or URL. Fails if there are none.
    pub(super) async fn find(path: &Path) -> Result<Self, CliError> {
        let directory = match path.to_str().filter(|text| text.contains("://")).map(str::parse) {
            None if path.is_dir() => StorageLocation::Local(path.to_owned()),
            None => return Ok(Self::One(path.to_owned())),
            Some(Ok(Address::Directory(StorageLocation::Local(path)))) if !path.is_dir() => {
                return Ok(Self::One(path));
            }
            Some(Ok(Address::Directory(directory))) => directory,
            Some(Ok(Address::Topic(_))) => {
                return Err(CliError::usage(
                    "cannot push a topic, because it is unbounded",
                    "declare it as `kind: Source`",
                ));
            }
            Some(Err(reason)) => return Err(CliError::usage(reason, "correct --file")),
        };
        let is_local = matches!(directory, StorageLocation::Local(_));
        let table = Arc::new(Table::open(directory)?);
        let files = table.files().await?;
        if files.is_empty() {
            let message = format!("directory `{}` has no data files", path.display());
            let hint = "specify a directory with .parquet, .csv, .tsv, .json or .jsonl files";
            return Err(CliError::rejected(message, hint));
        }
        Ok(Self::Many {
            table,
            files,
            is_local,
        })
    }

    pub(super) fn len(&self) -> usize {
        match self {
            Self::One(_) => 1,
            Self::Many { files, .. } => files.len(),
        }
    }

    pub(super) fn name(&self, position: usize) -> String {
        match self {
            Self::One(path) => path.display().to_string(),
            Self::Many { table, files, .. } => table.display_name(&files[position]),
        }
    }

    /// Constant column values that are not stored in the file itself.
    pub(super) fn constants(&self, position: usize) -> &[(String, String)] {
        match self {
            Self::One(_) => &[],
            Self::Many { files, .. } => &files[position].constants,
        }
    }

    /// Fetches a file. Local symlinks are followed, because they are read with the user's own permissions.
    pub(super) async fn fetch(&self, position: usize) -> Result<File, FileReadError> {
        let path = match self {
            Self::One(path) => path.clone(),
            Self::Many { is_local: true, .. } => self.name(position).into(),
            Self::Many { table, files, .. } => return table.fetch(&files[position]).await,
        };
        File::open(&path).map_err(|error| FileReadError::unreadable(&path, &error))
    }

    /// Opens a reader over a fetched file.
    pub(super) fn open(
        &self,
        (position, fetched): (usize, File),
        columns: ColumnSelection,
        rows_per_batch: usize,
    ) -> Result<TableFile, FileReadError> {
        match self {
            Self::One(path) => TableFile::from_file(fetched, path, columns, rows_per_batch),
            Self::Many { table, files, .. } => {
                table.rows((&files[position], fetched), columns, rows_per_batch)
            }
        }
    }

    /// The total row count, if every file is local and records its own.
    pub(super) async fn rows(&self, columns: &ColumnSelection) -> Result<Option<u64>, FileReadError> {
        if matches!(self, Self::Many { is_local: false, .. }) {
            return Ok(None);
        }
        let mut total = 0;
        for position in 0..self.len() {
            match self
                .open((position, self.fetch(position).await?), columns.clone(), 1)?
                .rows()
            {
                Some(rows) => total += rows,
                None => return Ok(None),
            }
        }
        Ok(Some(total))
    }
}
