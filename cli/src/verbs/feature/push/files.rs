//! The input of a push: one local file, or a directory or table on disk or in an object store.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use covey_cli_core::error::CliError;
use covey_files::{Fault, TableFile, Wanted};
use covey_sources::{Address, DataFile, Folder, Table};

/// Data files, addressed by index.
#[derive(Debug, Clone)]
pub(super) enum Files {
    One(PathBuf),
    Many {
        table: Arc<Table>,
        files: Vec<DataFile>,
        is_here: bool,
    },
}

impl Files {
    /// Finds the files at a path or URL. Fails if there are none.
    pub(super) async fn find(path: &Path) -> Result<Self, CliError> {
        let folder = match path.to_str().filter(|text| text.contains("://")).map(str::parse) {
            None if path.is_dir() => Folder::Local(path.to_owned()),
            None => return Ok(Self::One(path.to_owned())),
            Some(Ok(Address::Folder(Folder::Local(path)))) if !path.is_dir() => return Ok(Self::One(path)),
            Some(Ok(Address::Folder(folder))) => folder,
            Some(Ok(Address::Topic(_))) => {
                return Err(CliError::usage(
                    "cannot push a topic, because it is unbounded",
                    "declare it as `kind: Source`",
                ));
            }
            Some(Err(reason)) => return Err(CliError::usage(reason, "correct --file")),
        };
        let is_here = matches!(folder, Folder::Local(_));
        let table = Arc::new(Table::open(folder)?);
        let files = table.files().await?;
        if files.is_empty() {
            let what = format!("directory `{}` has no data files", path.display());
            let next = "specify a directory with .parquet, .csv, .tsv, .json or .jsonl files";
            return Err(CliError::refused(what, next));
        }
        Ok(Self::Many {
            table,
            files,
            is_here,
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
            Self::Many { table, files, .. } => table.name_of(&files[position]),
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
    pub(super) async fn fetch(&self, position: usize) -> Result<File, Fault> {
        let path = match self {
            Self::One(path) => path.clone(),
            Self::Many { is_here: true, .. } => self.name(position).into(),
            Self::Many { table, files, .. } => return table.fetch(&files[position]).await,
        };
        File::open(&path).map_err(|error| Fault::unreadable(&path, &error))
    }

    /// Opens a reader over a fetched file.
    pub(super) fn open(
        &self,
        (position, fetched): (usize, File),
        wanted: Wanted,
        rows_per_batch: usize,
    ) -> Result<TableFile, Fault> {
        match self {
            Self::One(path) => TableFile::of(fetched, path, wanted, rows_per_batch),
            Self::Many { table, files, .. } => {
                table.rows((&files[position], fetched), wanted, rows_per_batch)
            }
        }
    }

    /// The total row count, if every file is local and records its own.
    pub(super) async fn rows(&self, wanted: &Wanted) -> Result<Option<u64>, Fault> {
        if matches!(self, Self::Many { is_here: false, .. }) {
            return Ok(None);
        }
        let mut total = 0;
        for position in 0..self.len() {
            match self
                .open((position, self.fetch(position).await?), wanted.clone(), 1)?
                .rows()
            {
                Some(rows) => total += rows,
                None => return Ok(None),
            }
        }
        Ok(Some(total))
    }
}
