//! Uploads a table for the nodes to read: a Parquet file as it is, any other file after conversion to Parquet.

use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use arrow_array::{ArrayRef, RecordBatch};
use arrow_schema::{Field, Schema};
use covey_cli_core::error::CliError;
use covey_cli_core::output::print_notice;
use covey_client::Client;
use covey_files::encode::DatasetWriter;
use covey_files::{
    Batch, ColumnSelection, ColumnTypes, FormatOptions, ReadOptions, TableFile, UndeclaredColumns,
    arrow_array, arrow_type,
};
use covey_proto::v1;
use covey_state::{DataType, Value};
use tempfile::TempDir;

use super::artifact;
use super::input::{InputFile, check_columns};

/// Rows read and written in one batch.
const BATCH_ROWS: usize = 8_192;

/// A table as a Parquet file. A converted file is deleted on drop.
pub(crate) struct ParquetFile {
    path: PathBuf,
    _temp_dir: Option<TempDir>,
    _input: Option<InputFile>,
    /// The schema metadata that nodes need to read its values, if the file does not have it yet.
    conventions: Vec<(String, String)>,
}

/// Uploads the selected columns of a file. A column without a declared type gets the narrowest one that holds all of its values.
pub(crate) async fn upload(
    client: &Client,
    path: &Path,
    selection: ColumnSelection,
) -> Result<v1::Artifact, CliError> {
    upload_with_format(client, path, selection, &FormatOptions::default()).await
}

/// Like [`upload`], with format options.
pub(crate) async fn upload_with_format(
    client: &Client,
    path: &Path,
    selection: ColumnSelection,
    format: &FormatOptions,
) -> Result<v1::Artifact, CliError> {
    let table = ParquetFile::open_or_convert(path, selection, format, ColumnTypes::new())?;
    let table = if table.conventions.is_empty() {
        table
    } else {
        table.for_nodes(client).await?
    };
    artifact::upload(client, table.path()).await
}

impl ParquetFile {
    /// Uses a Parquet file directly, or converts the selected columns of any other format.
    ///
    /// Nodes parse the `deferred` columns, cell by cell. Such a column is converted here only if it needs the file's conventions.
    pub(crate) fn open_or_convert(
        path: &Path,
        mut selection: ColumnSelection,
        format: &FormatOptions,
        deferred: ColumnTypes,
    ) -> Result<Self, CliError> {
        let input = InputFile::open(path)?;
        let options = ReadOptions {
            format: format.clone(),
            ..ReadOptions::new(BATCH_ROWS)
        };
        let read = |selection: &ColumnSelection| input.rows(selection.clone(), options.clone());
        let mut typed = selection.clone();
        typed.types.extend(deferred.clone());
        check_columns(format, &typed.types)?;
        let is_parquet = read(&selection)?.is_parquet();
        let mut conventions = Vec::new();
        if is_parquet || !deferred.is_empty() {
            // Only these columns have conventions.
            typed.types.retain(|_, data_type| {
                !is_parquet || !matches!(data_type, DataType::String | DataType::Bool)
            });
            typed.undeclared = UndeclaredColumns::Ignore;
            let mut file = read(&typed)?;
            while file.next_batch()?.is_some() {}
            file.choices().iter().for_each(|text| print_notice(text));
            conventions = file.conventions();
            selection.types.extend(
                deferred
                    .into_iter()
                    .filter(|(name, _)| file.needs_conventions(name)),
            );
        }
        if is_parquet {
            return Ok(Self {
                path: input.path().to_owned(),
                _temp_dir: None,
                _input: Some(input),
                conventions,
            });
        }
        if read(&selection)?.next_batch()?.is_none() {
            let reason = format!("file `{}` has no rows", input.name().display());
            return Err(CliError::rejected(reason, "pass a file with at least one row"));
        }
        let columns = columns(read(&selection)?, &selection.types)?;
        selection.types.extend(columns.clone());
        let converted = Self::write_temporary(input.name(), |to| write(read(&selection)?, &columns, to))?;
        Ok(Self {
            conventions,
            ..converted
        })
    }

    /// Adds its conventions to the file, and rewrites large row groups, so that each node can read a part of it.
    pub(crate) async fn for_nodes(self, client: &Client) -> Result<Self, CliError> {
        let mut keys = self.conventions.iter().map(|(key, _)| key);
        if let Some(key) = keys.find(|key| key.starts_with("covey.time")) {
            require_conversion(client, key.trim_start_matches("covey.")).await?;
        }
        let read_error = |error: std::io::Error| CliError::file(&self.path, &error);
        let mut is_copied = false;
        let copied = Self::write_temporary(&self.path, |to| {
            let from = File::open(&self.path).map_err(read_error)?;
            let into = File::create(to).map_err(|error| CliError::file(to, &error))?;
            is_copied = covey_files::regroup(from, into, self.conventions.clone())?;
            Ok(())
        })?;
        Ok(if is_copied { copied } else { self })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Writes a file named after `path` in a temporary directory.
    fn write_temporary(
        path: &Path,
        write: impl FnOnce(&Path) -> Result<(), CliError>,
    ) -> Result<Self, CliError> {
        let directory = covey_private::temp_dir().map_err(|error| CliError::file(path, &error))?;
        let name = path.file_name().unwrap_or_default();
        let output = directory.path().join(name).with_extension("parquet");
        write(&output)?;
        Ok(Self {
            path: output,
            _temp_dir: Some(directory),
            _input: None,
            conventions: Vec::new(),
        })
    }
}

/// Fails if a node would ignore an option in a file's metadata.
async fn require_conversion(client: &Client, option: &str) -> Result<(), CliError> {
    let request = v1::ConvertRowsRequest::default();
    match client.features().convert_rows(request).await {
        Ok(reply) if reply.get_ref().supported => Ok(()),
        Err(status) if status.code() != tonic::Code::Unimplemented => Err(status.into()),
        Ok(_) | Err(_) => Err(CliError::usage(
            format!("`{option}` needs cluster version 4 for this file"),
            "upgrade the cluster, or write the times as timestamps with a zone",
        )),
    }
}

/// The types of the columns that occur in the file.
fn columns(mut file: TableFile, selection: &ColumnTypes) -> Result<ColumnTypes, CliError> {
    let mut columns = ColumnTypes::new();
    while let Some(batch) = file.next_batch()? {
        reject_invalid(&batch)?;
        for (name, values) in batch.names.iter().zip(&batch.columns) {
            let data_type = match selection.get(name) {
                Some(data_type) => Some(*data_type),
                None => values
                    .iter()
                    .filter_map(Value::data_type)
                    .fold(columns.get(name).copied(), wider),
            };
            columns.extend(data_type.map(|data_type| (name.clone(), data_type)));
        }
    }
    file.notes().iter().for_each(|text| print_notice(text));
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
fn reject_invalid(batch: &Batch) -> Result<(), CliError> {
    let cell_error = (0..batch.rows()).find_map(|row| Some((batch.locations[row], batch.row_error(row)?)));
    let row_error = batch
        .bad_rows
        .first()
        .map(|row| (row.location, row.reason.clone()));
    match cell_error.or(row_error) {
        Some((position, reason)) => Err(CliError::rejected(
            format!("{position}{reason}"),
            "correct the value or remove the row, then retry",
        )),
        None => Ok(()),
    }
}

fn write(mut file: TableFile, columns: &ColumnTypes, to: &Path) -> Result<(), CliError> {
    let write_error = |error: &dyn std::error::Error| CliError::file(to, error);
    let fields = columns
        .iter()
        .map(|(name, data_type)| Field::new(name, arrow_type(*data_type), true));
    let schema = Arc::new(Schema::new(fields.collect::<Vec<_>>()));
    let mut writer = DatasetWriter::new(Arc::clone(&schema))?;
    let mut output = File::create(to).map_err(|error| write_error(&error))?;
    while let Some(mut batch) = file.next_batch()? {
        let rows = batch.rows();
        let column = |(name, data_type): (&String, &DataType)| {
            let values = batch.take(name).unwrap_or_else(|| vec![Value::Null; rows]);
            arrow_array(name, *data_type, &values)
        };
        let arrays: Vec<ArrayRef> = columns.iter().map(column).collect::<Result<_, _>>()?;
        let batch = RecordBatch::try_new(Arc::clone(&schema), arrays).map_err(|error| write_error(&error))?;
        let bytes = writer.write(&batch)?;
        output.write_all(&bytes).map_err(|error| write_error(&error))?;
    }
    let bytes = writer.finish()?;
    output.write_all(&bytes).map_err(|error| write_error(&error))
}
