//! `covey feature push --partial`: checks that all objects of a JSON file have the same columns.
//!
//! The reader turns a key that only some objects have into nulls, which would overwrite the values that should be kept.

use std::collections::BTreeSet;
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use covey_cli_core::error::CliError;
use covey_files::{ColumnSelection, EVENT_TIME, FileFormat, HEAD_BYTES, TableFile, detect_format};
use covey_state::row::DELETED;

use super::files::{Fetch, Opened};
use super::reader::Reader;

/// Fails if a JSON file of the input has a column in some objects only.
pub(super) async fn check_objects(reader: &Reader) -> Result<(), CliError> {
    // If no column is selected, the reader reports all keys of an object as ignored.
    let mut nothing = reader.columns.clone();
    nothing.types.clear();
    nothing.renames.clear();
    let mut options = reader.options.clone();
    options.batch_rows = 1;
    for position in 0..reader.files.len() {
        let name = reader.files.name(position);
        let Opened::Rows(rows, bytes) = reader
            .files
            .open(position, &reader.columns, &options, Fetch::Columns)
            .await?
        else {
            continue;
        };
        if !rows.is_parquet() && format(reader, Path::new(&name), &bytes)? == FileFormat::Json {
            let keys = TableFile::from_file(bytes, Path::new(&name), nothing.clone(), options.clone())?;
            check_file(reader, &name, keys)?;
        }
    }
    Ok(())
}

fn format(reader: &Reader, path: &Path, file: &File) -> Result<FileFormat, CliError> {
    if let Some(format) = reader.options.format.format {
        return Ok(format);
    }
    let mut head = vec![0; HEAD_BYTES];
    let length = file
        .read_at(&mut head, 0)
        .map_err(|error| CliError::file(path, &error))?;
    Ok(detect_format(path, &head[..length])?)
}

fn check_file(reader: &Reader, name: &str, mut file: TableFile) -> Result<(), CliError> {
    let mut first: Option<(u64, BTreeSet<String>)> = None;
    let mut checked_keys = Vec::new();
    while let Some(batch) = file.next_batch()? {
        let keys = file.ignored_columns();
        let Some(line) = batch.locations.first().map(|it| it.line) else {
            continue;
        };
        if keys == checked_keys {
            continue;
        }
        let mut columns = columns(&reader.columns, name, &keys)?;
        // A missing key or timestamp is not a value to keep.
        columns.retain(|it| {
            !reader.keys.contains(it) && ![EVENT_TIME, "created_time", DELETED].contains(&&**it)
        });
        let (first_line, expected) = first.get_or_insert_with(|| (line, columns.clone()));
        if let Some(column) = expected.symmetric_difference(&columns).next() {
            return Err(CliError::rejected(
                format!(
                    "only one of the objects in lines {first_line} and {line} of file `{name}` has column `{column}`"
                ),
                "with --partial, all objects of a file need the same columns; put the others in separate files",
            ));
        }
        checked_keys = keys;
    }
    Ok(())
}

/// The view's columns that an object with these keys has.
fn columns(selection: &ColumnSelection, name: &str, keys: &[String]) -> Result<BTreeSet<String>, CliError> {
    let is_nested = |(from, to): &&(String, String)| {
        let has_parent = |key: &String| from.strip_prefix(key).is_some_and(|rest| rest.starts_with('.'));
        to != EVENT_TIME && !keys.contains(from) && keys.iter().any(has_parent)
    };
    if let Some((from, _)) = selection.renames.iter().find(is_nested) {
        return Err(CliError::rejected(
            format!("--partial cannot read the nested field `{from}` of JSON file `{name}`"),
            "flatten the objects, or use Parquet",
        ));
    }
    Ok(selection.names(keys)?.into_iter().flatten().collect())
}
