//! Writes the files of a training set again without some of their rows, and compares the result with a rebuild.
//!
//! Invariants: the remaining rows keep their values and order; memory use does not depend on the number of rows; every stored
//! chunk is listed by the new manifest, so that a later erasure finds it.

use std::ops::Range;
use std::sync::Arc;

use arrow_array::{Array as _, ArrayRef, BooleanArray, RecordBatch};
use arrow_schema::SchemaRef;
use arrow_select::filter::filter_record_batch;
use bytes::Bytes;
use covey_files::encode::DatasetWriter;
use covey_runtime::artifacts::{CHUNK_CACHE_BYTES, LocalArtifact, Output, Upload, join_padded};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::{BoxError, Failure};
use covey_runtime::memory::{Lease, Purpose};
use covey_state::GroupId;
use covey_state::jobs::dataset::{DatasetManifest, Rewrite, Spine};
use covey_state::registry::Artifact;
use covey_state::registry::output_files::OutputFiles;
use futures::future::BoxFuture;
use parquet::arrow::arrow_reader::{
    ArrowReaderMetadata, ParquetRecordBatchReader, ParquetRecordBatchReaderBuilder,
};
use parquet::file::metadata::RowGroupMetaData;

/// The estimated size of the rows that are decoded at a time.
const STEP_BYTES: u64 = 16 << 20;
/// The size of a decoded value, apart from the content of strings and lists.
const VALUE_BYTES: u64 = 16;
/// The rows of a step exist as read, as filtered and as encoded.
const STEP_COPIES: u64 = 3;
/// The purpose of the reserved memory, for error messages.
const REWRITING: Purpose = Purpose {
    what: "reading this training set row by row",
    hint: "repeat the request when the node is less busy",
};

/// Returns, for each row of a batch from the file with this footer, whether to leave it out.
pub type RowMask =
    Arc<dyn Fn(&ArrowReaderMetadata, &RecordBatch) -> Result<Vec<bool>, BoxError> + Send + Sync>;

/// The rows that a rewrite leaves out. A file without a mask stays as it is.
pub struct Removal {
    /// In the training set's file. At least one row must remain.
    pub examples: Option<RowMask>,
    /// In its uploaded spine, which is stored with it.
    pub spine: Option<RowMask>,
}

/// The unread rows of a file. A batch has rows of only one row group.
struct Steps {
    file: LocalArtifact,
    head: ArrowReaderMetadata,
    /// The row groups that were not opened yet.
    groups: Range<usize>,
    reader: Option<ParquetRecordBatchReader>,
    _memory: Lease,
}

/// Stores the files of a version without some rows, and returns their manifest, which is not registered.
pub fn without_rows<'a>(
    ctx: &'a Context,
    caller: &'a Caller,
    dataset: &'a DatasetManifest,
    removal: Removal,
) -> BoxFuture<'a, Result<DatasetManifest, Failure>> {
    Box::pin(async move {
        let group = ctx.groups.group_of_name(&dataset.spec.name);
        let mut next = dataset.clone();
        next.files.exports.clear();
        if let Some(mask) = &removal.examples {
            let (output, partitions) = copy_examples(ctx, caller, dataset, group, mask).await?;
            next.rows = output.rows;
            next.partitions = partitions;
            next.content = output.artifact.digest;
            next.files = OutputFiles::new(output.parts);
            next.artifact = output.artifact;
        }
        if let (Some(mask), Spine::File { artifact, .. }) = (&removal.spine, &mut next.spec.spine) {
            let steps = Steps::open(ctx, caller, artifact).await?;
            let writer = DatasetWriter::with_arrow_types(steps.schema())?;
            let mut upload = Upload::for_group(ctx.artifacts.clone(), &artifact.name, group);
            copy(ctx, steps, u64::MAX, mask, writer, &mut upload).await?;
            *artifact = upload.finish().await?;
        }
        next.rewritten = Some(Rewrite {
            from: dataset.version,
            removed_rows: dataset.rows.saturating_sub(next.rows),
        });
        Ok(next)
    })
}

/// Whether `rebuilt` has all rows of `stored` in the same order. Only the columns of `rebuilt` are compared.
pub(super) async fn has_rows_of(
    ctx: &Context,
    caller: &Caller,
    rebuilt: &Artifact,
    stored: &Artifact,
) -> Result<bool, Failure> {
    let all = Steps::open(ctx, caller, rebuilt).await?;
    let wanted = Steps::open(ctx, caller, stored).await?;
    let compared = ctx.compute.run(move || is_subsequence(wanted, all)).await;
    compared.map_err(|error| Failure::internal("comparing the rows of a training set", error))
}

/// Copies each part that keeps a row. Also returns the sizes of the new partitions.
async fn copy_examples(
    ctx: &Context,
    caller: &Caller,
    dataset: &DatasetManifest,
    group: GroupId,
    mask: &RowMask,
) -> Result<(Output, Vec<u64>), Failure> {
    let name = dataset.artifact.name.as_str();
    let mut steps = Steps::open(ctx, caller, &dataset.artifact).await?;
    if dataset.files.parts.is_empty() {
        let writer = DatasetWriter::new(steps.schema())?;
        let mut upload = Upload::for_group(ctx.artifacts.clone(), name, group);
        let (_, partitions) = copy(ctx, steps, u64::MAX, mask, writer, &mut upload).await?;
        let output = Output {
            artifact: upload.finish().await?,
            parts: Vec::new(),
            rows: partitions.iter().sum(),
        };
        return Ok((output, partitions));
    }
    let mut files = Vec::new();
    let mut partitions = Vec::new();
    for part in &dataset.files.parts {
        let writer = DatasetWriter::for_part(steps.schema())?;
        let mut upload = Upload::for_group(ctx.artifacts.clone(), name, group);
        let (rest, written) = copy(ctx, steps, part.rows, mask, writer, &mut upload).await?;
        steps = rest;
        if !written.is_empty() {
            files.push(upload.finish_padded().await?);
            partitions.extend(written);
        }
    }
    Ok((join_padded(ctx, group, name, files).await?, partitions))
}

/// Writes the rows that `mask` keeps among the next `rows` as one file. Returns the size of each of its row groups.
async fn copy(
    ctx: &Context,
    mut steps: Steps,
    rows: u64,
    mask: &RowMask,
    mut writer: DatasetWriter,
    upload: &mut Upload,
) -> Result<(Steps, Vec<u64>), Failure> {
    let mut read = 0;
    let mut sizes = Vec::new();
    while read < rows {
        let mask = Arc::clone(mask);
        let step = move || {
            let copied = steps
                .next()
                .map(|batch| write_kept(&steps.head, &batch?, &mask, &mut writer));
            (steps, writer, copied)
        };
        let (rest, returned, copied) = ctx.compute.run(step).await;
        (steps, writer) = (rest, returned);
        let Some(copied) = copied else { break };
        let (found, kept, bytes) = copied.map_err(|error| Failure::internal("rewriting a file", error))?;
        read += found;
        if kept > 0 {
            sizes.push(kept);
        }
        upload.push(bytes).await?;
    }
    upload.push(writer.finish()?).await?;
    Ok((steps, sizes))
}

/// Writes the rows that `mask` keeps as a row group. Returns the number of all rows and of the kept ones, and the new bytes.
fn write_kept(
    head: &ArrowReaderMetadata,
    batch: &RecordBatch,
    mask: &RowMask,
    writer: &mut DatasetWriter,
) -> Result<(u64, u64, Bytes), BoxError> {
    let keeps: Vec<bool> = mask(head, batch)?
        .into_iter()
        .map(|is_removed| !is_removed)
        .collect();
    let kept = filter_record_batch(batch, &BooleanArray::from(keeps))?;
    let bytes = match kept.num_rows() {
        0 => Bytes::new(),
        _ => writer.write(&kept)?,
    };
    Ok((batch.num_rows() as u64, kept.num_rows() as u64, bytes))
}

fn is_subsequence(
    wanted: impl Iterator<Item = Result<RecordBatch, BoxError>>,
    mut all: impl Iterator<Item = Result<RecordBatch, BoxError>>,
) -> Result<bool, BoxError> {
    // The rows are compared in runs, whose length doubles after a match and halves after a difference.
    let mut offered: Option<RecordBatch> = None;
    let mut run: usize = 1;
    let after = |batch: &RecordBatch, rows: usize| batch.slice(rows, batch.num_rows() - rows);
    for batch in wanted {
        let mut batch = batch?;
        while batch.num_rows() > 0 {
            let other = match offered.take().filter(|other| other.num_rows() > 0) {
                Some(other) => other,
                None => match all.next() {
                    Some(other) => other?,
                    None => return Ok(false),
                },
            };
            let rows = run.min(batch.num_rows()).min(other.num_rows());
            let first = |column: &ArrayRef| column.slice(0, rows).to_data();
            let mut pairs = batch.columns().iter().zip(other.columns());
            if pairs.all(|(one, other)| first(one) == first(other)) {
                batch = after(&batch, rows);
                offered = Some(after(&other, rows));
                run = 2 * rows.max(1);
            } else {
                offered = Some(after(&other, usize::from(rows == 1)));
                run = (rows / 2).max(1);
            }
        }
    }
    Ok(true)
}

/// An estimate of a row group's size in memory.
fn decoded_bytes(group: &RowGroupMetaData) -> u64 {
    let values = group
        .num_rows()
        .unsigned_abs()
        .saturating_mul(group.num_columns() as u64);
    let encoded = group.total_byte_size().unsigned_abs();
    encoded.saturating_add(values.saturating_mul(VALUE_BYTES))
}

impl Steps {
    async fn open(ctx: &Context, caller: &Caller, artifact: &Artifact) -> Result<Self, Failure> {
        let file = ctx
            .artifacts
            .open_multipart(std::slice::from_ref(artifact))
            .await?;
        let shared = file.clone();
        let head = ctx
            .compute
            .run(move || covey_files::read_parquet_metadata(&shared))
            .await;
        let head = head.map_err(|error| Failure::internal("reading a file", error))?;
        let largest = head.metadata().row_groups().iter().map(decoded_bytes).max();
        let bytes =
            STEP_COPIES * largest.unwrap_or(0).min(STEP_BYTES) + CHUNK_CACHE_BYTES.min(artifact.bytes);
        Ok(Self {
            _memory: ctx.memory.requests.reserve(caller.holder(), REWRITING, bytes)?,
            groups: 0..head.metadata().num_row_groups(),
            reader: None,
            file,
            head,
        })
    }

    fn schema(&self) -> SchemaRef {
        Arc::clone(self.head.schema())
    }
}

impl Iterator for Steps {
    type Item = Result<RecordBatch, BoxError>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(batch) = self.reader.as_mut().and_then(Iterator::next) {
                return Some(batch.map_err(BoxError::from));
            }
            let index = self.groups.next()?;
            let group = self.head.metadata().row_group(index);
            let steps = decoded_bytes(group).div_ceil(STEP_BYTES).max(1);
            let rows = group.num_rows().unsigned_abs().div_ceil(steps).max(1);
            let reader =
                ParquetRecordBatchReaderBuilder::new_with_metadata(self.file.clone(), self.head.clone())
                    .with_row_groups(vec![index])
                    .with_batch_size(usize::try_from(rows).unwrap_or(usize::MAX))
                    .build();
            match reader {
                Ok(reader) => self.reader = Some(reader),
                Err(error) => return Some(Err(error.into())),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use arrow_array::Int64Array;

    use super::*;

    fn batches(values: &[&[i64]]) -> std::vec::IntoIter<Result<RecordBatch, BoxError>> {
        let mut found = Vec::new();
        for values in values {
            let column: ArrayRef = Arc::new(Int64Array::from(values.to_vec()));
            found.push(Ok(covey_features::arrays::batch(vec![column]).unwrap()));
        }
        found.into_iter()
    }

    #[test]
    fn rows_may_be_missing_but_neither_changed_nor_reordered() {
        let occurs = |wanted: &[&[i64]]| {
            is_subsequence(batches(wanted), batches(&[&[1, 2, 3, 4, 5], &[6], &[7, 8, 9]])).unwrap()
        };
        assert!(occurs(&[&[1, 2, 3, 4, 5, 6, 7, 8, 9]]));
        assert!(occurs(&[&[2, 3], &[5, 7, 9]]));
        assert!(!occurs(&[&[1, 2, 0, 4]]));
        assert!(!occurs(&[&[3], &[2]]));
        assert!(!occurs(&[&[9, 9]]));
    }
}
