//! The input of a push: one local file or standard input, or a directory or table on disk or in an object store.

use std::fs::File;
use std::path::Path;
use std::sync::Arc;

use covey_cli_core::error::CliError;
use covey_cli_core::output::print_notice;
use covey_files::{ColumnSelection, FileReadError, ReadOptions, TableFile, partition_values, skip_reason};
use covey_sources::{Access, Address, DataFile, Listing, SkippedFile, StorageLocation, Table};

use crate::commands::input::InputFile;

/// The hint for a directory without data files.
pub(super) const NO_DATA_HINT: &str = "specify a directory with Parquet, CSV, JSON or .xlsx files";

/// Data files, addressed by index.
#[derive(Debug, Clone)]
pub(super) enum Files {
    One(Arc<InputFile>),
    Many { listing: Arc<Listing>, is_local: bool },
}

/// How much of a remote Parquet file is fetched.
#[derive(Clone, Copy)]
pub(super) enum Fetch {
    Columns,
    Whole,
}

/// The outcome of opening a file.
pub(super) enum Opened {
    /// Its rows, and its bytes.
    Rows(Box<TableFile>, File),
    /// Why it is not a data file.
    Skipped(String),
}

impl Files {
    /// Finds the files at a path or URL. Fails if there are none, unless it is an empty table.
    pub(super) async fn find(path: &Path) -> Result<Self, CliError> {
        let directory = match path.to_str().filter(|text| text.contains("://")).map(str::parse) {
            None if needs_listing(path) => StorageLocation::Local(path.to_owned()),
            None => return Self::one(path),
            Some(Ok(Address::Directory(StorageLocation::Local(path)))) if !needs_listing(&path) => {
                return Self::one(&path);
            }
            Some(Ok(Address::Directory(directory))) => directory,
            Some(Ok(Address::Topic(_))) => {
                return Err(CliError::usage(
                    "cannot push a topic, because it is unbounded",
                    "declare it as `kind: Source`",
                ));
            }
            Some(Ok(Address::Database(_))) => {
                return Err(CliError::usage(
                    "cannot push from a database",
                    "declare it as `kind: Source`",
                ));
            }
            Some(Ok(Address::Http(_))) => {
                return Err(CliError::usage(
                    "cannot push from an HTTP address",
                    "download the file, or pipe it to `--file -`",
                ));
            }
            Some(Err(reason)) => return Err(CliError::usage(reason, "correct --file")),
        };
        let is_local = matches!(directory, StorageLocation::Local(_));
        let table = Table::open(directory, Access::Any)?;
        let listing = table.list().await?;
        if let Some(warning) = table.warning().await {
            print_notice(&format!("warning: {warning}"));
        }
        if listing.files.is_empty() && table.latest().await?.is_none() {
            let skipped = listing.skipped.first();
            let skipped = skipped.map(|file| format!(" (`{}` is skipped: {})", file.name, file.reason));
            let message = format!(
                "directory `{}` has no data files{}",
                path.display(),
                skipped.unwrap_or_default()
            );
            return Err(CliError::rejected(message, NO_DATA_HINT));
        }
        let listing = Arc::new(listing);
        Ok(Self::Many { listing, is_local })
    }

    fn one(path: &Path) -> Result<Self, CliError> {
        Ok(Self::One(Arc::new(InputFile::open(path)?)))
    }

    pub(super) fn len(&self) -> usize {
        match self {
            Self::One(_) => 1,
            Self::Many { listing, .. } => listing.files.len(),
        }
    }

    /// The files that are skipped by their name alone.
    pub(super) fn skipped(&self) -> &[SkippedFile] {
        match self {
            Self::One(_) => &[],
            Self::Many { listing, .. } => &listing.skipped,
        }
    }

    pub(super) fn name(&self, position: usize) -> String {
        match self {
            Self::One(input) => input.name().display().to_string(),
            Self::Many { listing, .. } => listing.files[position].name(),
        }
    }

    /// The listing's entry for a file.
    pub(super) fn entry(&self, position: usize) -> Option<&DataFile> {
        match self {
            Self::One(_) => None,
            Self::Many { listing, .. } => listing.files.get(position),
        }
    }

    /// Fetches and opens a file. Local symlinks are followed, because they are read with the user's own permissions.
    pub(super) async fn open(
        &self,
        position: usize,
        columns: &ColumnSelection,
        options: &ReadOptions,
        fetch: Fetch,
    ) -> Result<Opened, FileReadError> {
        let name = self.name(position);
        let file = match self {
            Self::Many { listing, .. } => &listing.files[position],
            Self::One(input) => {
                let options = ReadOptions {
                    constants: partition_values(&name),
                    ..options.clone()
                };
                let rows = input.rows(columns.clone(), options)?;
                return Ok(Opened::Rows(Box::new(rows), input.file()?));
            }
        };
        let fetched = match fetch {
            Fetch::Columns => file.fetch_columns(columns.clone()).await?,
            Fetch::Whole => file.fetch().await?,
        };
        let path = Path::new(&name);
        if file.needs_check()
            && let Some(reason) = skip_reason(fetched.file(), path, columns, &options.format)
        {
            return Ok(Opened::Skipped(reason));
        }
        let bytes = fetched.file().try_clone();
        let bytes = bytes.map_err(|error| FileReadError::unreadable(path, &error))?;
        let mut rows = fetched.rows(columns.clone(), options.clone())?;
        if file.needs_check()
            && let Some(reason) = rows.sheet_skip_reason()
        {
            return Ok(Opened::Skipped(reason));
        }
        Ok(Opened::Rows(Box::new(rows), bytes))
    }

    /// The total row count, if every file is local and records its own.
    pub(super) async fn rows(
        &self,
        columns: &ColumnSelection,
        options: &ReadOptions,
    ) -> Result<Option<u64>, FileReadError> {
        if matches!(self, Self::Many { is_local: false, .. }) {
            return Ok(None);
        }
        let mut total = 0;
        for position in 0..self.len() {
            if let Opened::Rows(file, _) = self.open(position, columns, options, Fetch::Columns).await? {
                let Some(rows) = file.rows() else { return Ok(None) };
                total += rows;
            }
        }
        Ok(Some(total))
    }
}

/// Whether a local path is a directory, or an Iceberg metadata file, which names the data files.
fn needs_listing(path: &Path) -> bool {
    let name = path
        .file_name()
        .and_then(|name| name.to_str())
        .unwrap_or_default();
    // Writers name them `v7` or `00007-<uuid>`. A name such as `2026-01-01.metadata.json` is an ordinary file.
    let first = name.split(['-', '.']).next().unwrap_or_default();
    let version = first
        .strip_prefix('v')
        .or(Some(first).filter(|digits| digits.len() >= 5));
    let is_metadata = name.trim_end_matches(".gz").ends_with(".metadata.json")
        && version.is_some_and(|digits| digits.parse::<u32>().is_ok());
    is_metadata || path.is_dir()
}
