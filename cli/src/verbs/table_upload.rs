//! Uploads a table for the nodes to read: a Parquet file as it is, any other file after conversion to Parquet.

use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use arrow_array::{ArrayRef, RecordBatch};
use arrow_schema::{Field, Schema};
use covey_cli_core::error::CliError;
use covey_cli_core::output::remark;
use covey_client::Client;
use covey_files::encode::DatasetWriter;
use covey_files::{Batch, TableFile, Types, Wanted, arrow_array, arrow_type};
use covey_proto::v1;
use covey_state::{DataType, Value};
use tempfile::TempDir;

use super::artifact;

/// Rows read and written in one batch.
const ROWS_AT_ONCE: usize = 8_192;

/// A table as a Parquet file. A converted file is deleted on drop.
pub(crate) struct ParquetFile {
    path: PathBuf,
    _folder: Option<TempDir>,
}

/// Uploads the selected columns of a file. A column without a declared type gets the narrowest one that holds all of its values.
pub(crate) async fn upload(client: &Client, path: &Path, wanted: Wanted) -> Result<v1::Artifact, CliError> {
    let table = ParquetFile::of(path, wanted)?;
    artifact::upload(client, table.path()).await
}

impl ParquetFile {
    /// Uses a Parquet file directly, or converts the selected columns of any other format.
    pub(crate) fn of(path: &Path, mut wanted: Wanted) -> Result<Self, CliError> {
        let file = TableFile::open(path, wanted.clone(), ROWS_AT_ONCE)?;
        if file.is_parquet() {
            return Ok(Self {
                path: path.to_owned(),
                _folder: None,
            });
        }
        let columns = columns(file, &wanted.types)?;
        wanted.types.extend(columns.clone());
        Self::written(path, |to| {
            write(TableFile::open(path, wanted, ROWS_AT_ONCE)?, &columns, to)
        })
    }

    /// Rewrites large row groups, so that a node can read the file in small chunks.
    pub(crate) fn in_small_groups(self) -> Result<Self, CliError> {
        let unreadable = |error: std::io::Error| CliError::file(&self.path, &error);
        let mut is_copied = false;
        let copied = Self::written(&self.path, |to| {
            let from = File::open(&self.path).map_err(unreadable)?;
            let into = File::create(to).map_err(|error| CliError::file(to, &error))?;
            is_copied = covey_files::regroup(from, into)?;
            Ok(())
        })?;
        Ok(if is_copied { copied } else { self })
    }

    /// The file's path.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Writes a file named after `path` in a temporary directory.
    fn written(path: &Path, write: impl FnOnce(&Path) -> Result<(), CliError>) -> Result<Self, CliError> {
        let folder = tempfile::tempdir().map_err(|error| CliError::file(path, &error))?;
        let name = path.file_name().unwrap_or_default();
        let written = folder.path().join(name).with_extension("parquet");
        write(&written)?;
        Ok(Self {
            path: written,
            _folder: Some(folder),
        })
    }
}

/// The types of the columns that occur in the file.
fn columns(mut file: TableFile, wanted: &Types) -> Result<Types, CliError> {
    let mut columns = Types::new();
    while let Some(batch) = file.next_batch()? {
        refuse_bad(&batch)?;
        for (name, values) in batch.names.iter().zip(&batch.columns) {
            let data_type = match wanted.get(name) {
                Some(data_type) => Some(*data_type),
                None => values
                    .iter()
                    .filter_map(Value::data_type)
                    .fold(columns.get(name).copied(), wider),
            };
            columns.extend(data_type.map(|data_type| (name.clone(), data_type)));
        }
    }
    file.remarks().iter().for_each(|text| remark(text));
    Ok(columns)
}

/// The narrowest type that holds values of both types.
fn wider(one: Option<DataType>, other: DataType) -> Option<DataType> {
    Some(match (one, other) {
        (None, other) => other,
        (Some(one), other) if one == other => one,
        (Some(DataType::Int64 | DataType::Float64), DataType::Int64 | DataType::Float64) => DataType::Float64,
        _ => DataType::String,
    })
}

/// Rejects the whole file if it has a bad value: leaving out some examples would build a different training set.
fn refuse_bad(batch: &Batch) -> Result<(), CliError> {
    let of_cell = (0..batch.rows()).find_map(|row| Some((batch.places[row], batch.trouble(row)?)));
    let of_row = batch.bad_rows.first().map(|row| (row.place, row.reason.clone()));
    match of_cell.or(of_row) {
        Some((place, reason)) => Err(CliError::refused(
            format!("{place}{reason}"),
            "correct the value or remove the row, then retry",
        )),
        None => Ok(()),
    }
}

fn write(mut file: TableFile, columns: &Types, to: &Path) -> Result<(), CliError> {
    let unwritten = |error: &dyn std::error::Error| CliError::file(to, error);
    let fields = columns
        .iter()
        .map(|(name, data_type)| Field::new(name, arrow_type(*data_type), true));
    let schema = Arc::new(Schema::new(fields.collect::<Vec<_>>()));
    let mut writer = DatasetWriter::new(Arc::clone(&schema))?;
    let mut written = File::create(to).map_err(|error| unwritten(&error))?;
    while let Some(mut batch) = file.next_batch()? {
        let rows = batch.rows();
        let column = |(name, data_type): (&String, &DataType)| {
            let values = batch.take(name).unwrap_or_else(|| vec![Value::Null; rows]);
            arrow_array(name, *data_type, &values)
        };
        let arrays: Vec<ArrayRef> = columns.iter().map(column).collect::<Result<_, _>>()?;
        let batch = RecordBatch::try_new(Arc::clone(&schema), arrays).map_err(|error| unwritten(&error))?;
        let bytes = writer.write(&batch)?;
        written.write_all(&bytes).map_err(|error| unwritten(&error))?;
    }
    let bytes = writer.finish()?;
    written.write_all(&bytes).map_err(|error| unwritten(&error))
}
