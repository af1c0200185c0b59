//! Searches Parquet files that have join keys as columns.

use std::collections::BTreeSet;

use arrow_array::RecordBatch;
use covey_features::group::key_to_string;
use covey_runtime::artifacts::LocalArtifact;
use covey_runtime::context::Context;
use covey_runtime::error::{BoxError, Failure};
use covey_state::registry::Artifact;
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;

use super::{ContainsEntity, Target};

/// Whether a multipart file has a row for one of the entities, with `names` as the join key columns. `None` if it lacks one of
/// these columns.
pub(super) async fn search(
    ctx: &Context,
    (target, names): (&Target, &[String]),
    parts: &[Artifact],
) -> Result<Option<ContainsEntity>, Failure> {
    let file = ctx.artifacts.open_lazy(parts)?;
    let (names, keys) = (names.to_vec(), target.keys.clone());
    let read = move || read(file, &names, &keys);
    let found = ctx.compute.run(read).await;
    let held = |has_any| {
        if has_any {
            ContainsEntity::Yes
        } else {
            ContainsEntity::No
        }
    };
    let found = found.map_err(|error| Failure::internal("reading the file", error))?;
    Ok(found.map(held))
}

fn read(
    file: LocalArtifact,
    names: &[String],
    keys: &BTreeSet<Vec<String>>,
) -> Result<Option<bool>, BoxError> {
    let head = covey_files::read_parquet_metadata(&file)?;
    if !names
        .iter()
        .all(|name| head.schema().column_with_name(name).is_some())
    {
        return Ok(None);
    }
    let columns = ProjectionMask::columns(head.parquet_schema(), names.iter().map(String::as_str));
    let reader = ParquetRecordBatchReaderBuilder::new_with_metadata(file, head);
    for batch in reader.with_projection(columns).build()? {
        if has_any(&batch?, names, keys)? {
            return Ok(Some(true));
        }
    }
    Ok(Some(false))
}

fn has_any(batch: &RecordBatch, names: &[String], keys: &BTreeSet<Vec<String>>) -> Result<bool, BoxError> {
    let mut columns = Vec::with_capacity(names.len());
    for name in names {
        let column = batch
            .column_by_name(name)
            .ok_or("a column in its schema is missing")?;
        columns.push(covey_files::cells(column, None)?);
    }
    let mut rows = 0..batch.num_rows();
    Ok(rows.any(|row| {
        let text = |column: &Vec<covey_files::Cell>| match &column[row] {
            Ok(value) => key_to_string(value),
            Err(_) => String::new(),
        };
        keys.contains(&columns.iter().map(text).collect::<Vec<_>>())
    }))
}
