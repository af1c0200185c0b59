//! A data file, and what is needed to turn it into the rows of its table.

use std::fmt::Debug;
use std::fs::File;
use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use covey_files::{
    ColumnSelection, ExcludedRows, FileReadError, ReadOptions, TableField, TableFile, is_table,
    partition_values,
};
use covey_state::Value;
use roaring::RoaringTreemap;

use crate::store::{NeededColumns, Store};

/// A file of a directory or snapshot.
#[derive(Debug, Clone)]
pub struct DataFile {
    /// Relative to the table's directory, or an absolute address outside it. Empty if the address is the file itself.
    pub path: String,
    /// Changes with its rows. The files of snapshots never change, so it is empty unless some of their rows are deleted.
    pub version: String,
    /// A snapshot's partition values by column name, without nulls. They replace the defaults of the columns.
    pub constants: Vec<(String, String)>,
    /// How a snapshot's columns are found in the file; `None` in a plain directory.
    pub columns: Option<Arc<[TableField]>>,
    /// The rows that the snapshot has deleted from the file.
    pub deletes: Option<Arc<dyn Deletes>>,
    /// Whether it was listed as an object of zero bytes. That may be a directory's marker, which cannot be downloaded.
    pub(crate) is_empty_object: bool,
    pub(crate) store: Arc<Store>,
}

/// Deletion vectors or delete files.
#[async_trait]
pub trait Deletes: Debug + Send + Sync {
    /// The zero-based positions of the deleted rows in a fetched data file.
    async fn positions(&self, fetched: &File) -> Result<RoaringTreemap, FileReadError>;

    /// The columns of the data file that [`Self::positions`] reads.
    fn key_columns(&self) -> Vec<TableField> {
        Vec::new()
    }
}

/// A data file that is ready to be read.
#[derive(Debug)]
pub struct FetchedFile {
    source: DataFile,
    file: File,
    deleted: RoaringTreemap,
}

impl DataFile {
    /// A file without a version, partition values, column mapping or deleted rows.
    pub fn new(store: Arc<Store>, path: String) -> Self {
        Self {
            path,
            version: String::new(),
            constants: Vec::new(),
            columns: None,
            deletes: None,
            is_empty_object: false,
            store,
        }
    }

    /// The path and the version. Within a table, files with the same id have the same rows.
    pub fn id(&self) -> (&str, &str) {
        (&self.path, &self.version)
    }

    /// Its name for messages.
    pub fn name(&self) -> String {
        self.store.display_name(&self.path)
    }

    /// Whether only its content can show that it is a data file; see [`covey_files::skip_reason`].
    pub fn needs_check(&self) -> bool {
        self.columns.is_none() && !self.path.is_empty() && !is_table(Path::new(&self.path))
    }

    /// Its approximate size in memory, in bytes.
    pub fn memory_bytes(&self) -> u64 {
        let pair = |(name, text): &(String, String)| size_of::<(String, String)>() + name.len() + text.len();
        let constants: usize = self.constants.iter().map(pair).sum();
        (size_of::<Self>() + self.path.len() + self.version.len() + constants) as u64
    }

    /// Fetches the file and its deleted rows.
    ///
    /// # Errors
    /// If either cannot be fetched, or is outside the permitted locations.
    pub async fn fetch(&self) -> Result<FetchedFile, FileReadError> {
        self.with_deletes(self.open(None).await?).await
    }

    /// Like [`Self::fetch`], but fetches only the selected columns of a remote Parquet file. No others can be read.
    ///
    /// # Errors
    /// As [`Self::fetch`].
    pub async fn fetch_columns(&self, selection: ColumnSelection) -> Result<FetchedFile, FileReadError> {
        let columns = NeededColumns {
            selection,
            fields: self.columns.as_ref().map(|columns| self.fields(columns)),
            keys: self
                .deletes
                .as_ref()
                .map(|it| it.key_columns())
                .unwrap_or_default(),
        };
        self.with_deletes(self.open(Some(columns)).await?).await
    }

    async fn open(&self, columns: Option<NeededColumns>) -> Result<File, FileReadError> {
        if self.is_empty_object {
            let empty = covey_private::temp_file();
            return empty.map_err(|error| FileReadError::unreadable(Path::new(&self.name()), &error));
        }
        self.store.file_with(&self.path, columns).await
    }

    async fn with_deletes(&self, file: File) -> Result<FetchedFile, FileReadError> {
        let deleted = match &self.deletes {
            Some(deletes) => deletes.positions(&file).await?,
            None => RoaringTreemap::new(),
        };
        Ok(FetchedFile {
            source: self.clone(),
            file,
            deleted,
        })
    }

    /// The snapshot's columns with this file's partition values.
    fn fields(&self, columns: &[TableField]) -> Arc<[TableField]> {
        let with_constant = |column: &TableField| {
            let mut field = column.clone();
            if let Some((_, text)) = self.constants.iter().find(|(name, _)| *name == column.name) {
                field.default = Value::String(text.clone());
            }
            field
        };
        columns.iter().map(with_constant).collect()
    }
}

impl FetchedFile {
    /// The file's bytes, with zeros for the columns that were not fetched.
    pub fn file(&self) -> &File {
        &self.file
    }

    /// Opens the rows of the file, with partition values and without deleted rows. Blocks.
    ///
    /// # Errors
    /// As [`TableFile::from_file`].
    pub fn rows(
        self,
        selection: ColumnSelection,
        mut options: ReadOptions,
    ) -> Result<TableFile, FileReadError> {
        let Self {
            source,
            mut file,
            deleted,
        } = self;
        let name = source.name();
        match &source.columns {
            Some(columns) => options.fields = Some(source.fields(columns)),
            None => options.constants = partition_values(&name),
        }
        if !deleted.is_empty() {
            options.excluded = Some(ExcludedRows::new(move |position: u64| deleted.contains(position)));
        }
        let path = Path::new(&name);
        std::io::Seek::rewind(&mut file).map_err(|error| FileReadError::unreadable(path, &error))?;
        TableFile::from_file(file, path, selection, options)
    }
}
