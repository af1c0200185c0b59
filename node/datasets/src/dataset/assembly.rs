//! Builds a run of consecutive parts: reads and joins the examples of all, and then writes each part.
//!
//! Invariant: runs and slices only affect speed and memory. Each partition is written in one call, because the bytes of a Parquet
//! file depend on how its rows are passed to the writer.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow_array::{Array, RecordBatch, make_array};
use arrow_select::concat::concat_batches;
use covey_features::arrays;
use covey_files::encode::DatasetWriter;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::jobs::dataset::{DatasetPart, DatasetSpec};
use futures::{StreamExt, TryStreamExt, stream};

use super::destination::Destination;
use super::examples::{ExampleSchema, ExampleSource};
use super::inputs::{Build, BuildInputs};
use super::join;
use super::layout::{Layout, partition_sizes};
use super::memory::{BuildMemory, COPIES, slice_rows};
use super::shuffle::Bucket;
use super::slice::Slice;
use super::spool::Spool;

/// The number of parts of a run whose examples are read, or which are written, at a time.
pub(super) const CONCURRENT_PARTS: usize = 2;
/// Small batches of examples are concatenated once there are this many.
const LOOSE_BATCHES_MAX: usize = 64;

/// The content of a finished file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct BuildSummary {
    /// The number of examples.
    pub(super) rows: u64,
    /// The column names in file order.
    pub(super) columns: Vec<String>,
    /// The rows of each logical partition, which is a row group.
    pub(super) partitions: Vec<u64>,
}

/// The examples of consecutive parts with their stored features, as of the pinned log indexes.
pub(super) struct Run {
    parts: Vec<DatasetPart>,
    layout: Arc<Layout>,
    /// The slices of all parts, in row order.
    slices: Vec<Slice>,
    memory: BuildMemory,
}

impl Run {
    /// Reads and joins the examples of at least one part.
    pub(super) async fn prepare(build: Build<'_>, parts: &[DatasetPart]) -> Result<Self, Failure> {
        Self::read(build, parts, usize::MAX).await
    }

    /// Like [`Self::prepare`], for only the first `slices_max` slices of each part.
    async fn read(build: Build<'_>, parts: &[DatasetPart], slices_max: usize) -> Result<Self, Failure> {
        let memory = BuildMemory::reserve(build, parts).await?;
        let spool = Spool::new(build);
        let ranges = ExampleSource::scan(build, parts, &memory).await?;
        let mut reads = Vec::new();
        for (index, (part, ranges)) in parts.iter().zip(ranges).enumerate() {
            reads.push(read_slices(
                build, index, part, ranges, &spool, &memory, slices_max,
            ));
        }
        let found: Vec<(ExampleSchema, Vec<Slice>)> = stream::iter(reads)
            .buffered(CONCURRENT_PARTS)
            .try_collect()
            .await?;
        let schema = found[0].0.clone();
        let mut slices: Vec<Slice> = found.into_iter().flat_map(|(_, slices)| slices).collect();
        let layout =
            Layout::new(&build.inputs.plan, &schema, build.spec.sampling)?.keeping(&build.spec.keep)?;
        if !schema.has_features {
            join::stored_features(build, &schema, slices.as_mut_slice(), &memory).await?;
        }
        Ok(Self {
            parts: parts.to_vec(),
            layout: Arc::new(layout.masked(&build.inputs.pinned.masked)),
            slices,
            memory,
        })
    }

    /// Writes the part at a position of the run as a Parquet file. `progress` receives the number of written rows.
    pub(super) async fn write(
        &self,
        build: Build<'_>,
        index: usize,
        destination: &mut impl Destination,
        progress: &(impl Fn(u64) + Sync),
    ) -> Result<BuildSummary, Failure> {
        let part = &self.parts[index];
        let slices: Vec<&Slice> = self.slices.iter().filter(|slice| slice.part == index).collect();
        let partitions = partitions(part, slices.iter().map(|slice| slice.examples.rows as u64).sum())?;
        let mut writer = match part.partition_rows {
            Some(_) => DatasetWriter::for_part(self.layout.schema())?,
            None => DatasetWriter::new(self.layout.schema())?,
        };
        // The rows of the next partition so far.
        let mut pending = Vec::<RecordBatch>::new();
        let mut pending_rows = 0;
        let mut written = 0;
        let mut rows = 0;
        for slice in slices {
            self.memory.charge(COPIES * slice.bytes())?;
            let mut rest = self.joined(build, slice).await?;
            while rest.num_rows() > 0 && written < partitions.len() {
                let size = partitions[written];
                let count = rest.num_rows().min(size as usize - pending_rows);
                let taken = rest.slice(0, count);
                self.memory.charge(arrays::bytes(taken.columns()))?;
                pending.push(taken);
                rest = rest.slice(count, rest.num_rows() - count);
                pending_rows += count;
                if pending_rows < size as usize {
                    break;
                }
                let charged: u64 = pending.iter().map(|batch| arrays::bytes(batch.columns())).sum();
                let layout = Arc::clone(&self.layout);
                let batches = std::mem::take(&mut pending);
                let write = move || -> Result<_, Failure> {
                    let joined = without_unused_bitmaps(&concat(batches)?)?;
                    let bytes = writer.write(&layout.batch(&joined)?)?;
                    Ok((writer, bytes))
                };
                let (returned, bytes) = build.ctx.compute.run(write).await?;
                writer = returned;
                self.memory.release(charged);
                destination.push(bytes).await?;
                pending_rows = 0;
                written += 1;
                rows += size;
                progress(rows);
            }
            self.memory.release(COPIES * slice.bytes());
        }
        destination.push(writer.finish()?).await?;
        Ok(BuildSummary {
            rows,
            columns: self.layout.names(),
            partitions,
        })
    }

    /// The examples of a slice, followed by their stored features.
    async fn joined(&self, build: Build<'_>, slice: &Slice) -> Result<RecordBatch, Failure> {
        let slice = slice.clone();
        let plan = Arc::clone(&build.inputs.plan);
        let pinned_at = build.inputs.pinned.pinned_at;
        let (examples, features) = build
            .ctx
            .compute
            .run(move || slice.load(&plan, pinned_at))
            .await?;
        let mut columns = examples.columns().to_vec();
        columns.extend(features.into_iter().flatten());
        arrays::batch(columns)
    }
}

/// Builds one part as a run of its own; see [`Run::write`].
pub(super) async fn build_part(
    ctx: &Context,
    caller: &Caller,
    spec: &DatasetSpec,
    inputs: &BuildInputs,
    part: &DatasetPart,
    destination: &mut impl Destination,
    progress: &(impl Fn(u64) + Sync),
) -> Result<BuildSummary, Failure> {
    let build = Build {
        ctx,
        caller,
        spec,
        inputs,
    };
    let run = Run::prepare(build, std::slice::from_ref(part)).await?;
    let built = run.write(build, 0, destination, progress).await?;
    if part.partition_rows.is_none() && built.rows < part.rows {
        return Err(examples_vanished());
    }
    Ok(built)
}

/// The error for a build that finds fewer examples than its plan.
pub(super) fn examples_vanished() -> Failure {
    let reason = "examples expired or were erased while they were being read: build the training set again";
    Failure::invalid("spine", reason)
}

/// The average size of the values in the first slice of a part; at least 1.
pub(super) async fn row_bytes(build: Build<'_>, part: &DatasetPart) -> Result<u64, Failure> {
    let run = Run::read(build, std::slice::from_ref(part), 1).await?;
    let slice = run.slices.first().ok_or_else(examples_vanished)?;
    run.memory.charge(COPIES * slice.bytes())?;
    let joined = run.joined(build, slice).await?;
    let layout = Arc::clone(&run.layout);
    let batch = build.ctx.compute.run(move || layout.batch(&joined)).await?;
    Ok(arrays::bytes(batch.columns()).div_ceil(batch.num_rows() as u64))
}

/// The sizes of the partitions of a part for which `rows` examples were found.
fn partitions(part: &DatasetPart, rows: u64) -> Result<Vec<u64>, Failure> {
    match part.partition_rows {
        // An erasure may have emptied the part. The build then checks the total.
        Some(size) => Ok((0..rows)
            .step_by(size as usize)
            .map(|first| size.min(rows - first))
            .collect()),
        None if rows > 0 => Ok(partition_sizes(rows.min(part.rows))),
        None => Err(examples_vanished()),
    }
}

/// Stores the examples of the part at `index` of a run as slices.
async fn read_slices(
    build: Build<'_>,
    index: usize,
    part: &DatasetPart,
    ranges: Vec<Bucket>,
    spool: &Spool,
    memory: &BuildMemory,
    slices_max: usize,
) -> Result<(ExampleSchema, Vec<Slice>), Failure> {
    let mut source = ExampleSource::open(build, part, ranges).await?;
    let rows = slice_rows(build.ctx, part);
    let mut slices = Vec::new();
    while slices.len() < slices_max {
        let mut batches = Vec::new();
        let mut merged = 0;
        let mut missing = rows;
        let mut bytes = 0;
        while missing > 0 {
            let Some(batch) = source.next(build, missing, memory).await? else {
                break;
            };
            memory.charge(arrays::bytes(batch.columns()))?;
            bytes += arrays::bytes(batch.columns());
            missing -= batch.num_rows();
            batches.push(batch);
            if batches.len() - merged == LOOSE_BATCHES_MAX {
                let loose = batches.split_off(merged);
                batches.push(build.ctx.compute.run(move || concat(loose)).await?);
                merged += 1;
            }
        }
        if missing < rows {
            let spool = spool.clone();
            let examples = build.ctx.compute.run(move || spool.put(concat(batches)?)).await?;
            slices.push(Slice {
                part: index,
                examples,
                values: BTreeMap::new(),
            });
        }
        memory.release(bytes);
        if missing > 0 {
            break;
        }
    }
    Ok((source.schema().clone(), slices))
}

/// Removes the null bitmaps of columns without nulls. Whether a partition has one depends on the other rows of its slice, and it
/// changes where the writer ends a page.
fn without_unused_bitmaps(batch: &RecordBatch) -> Result<RecordBatch, Failure> {
    let mut columns = batch.columns().to_vec();
    for column in &mut columns {
        if column.nulls().is_some() && column.null_count() == 0 {
            let data = column.to_data().into_builder().nulls(None).build();
            *column = make_array(data.map_err(arrays::failed)?);
        }
    }
    arrays::batch(columns)
}

/// Concatenates at least one batch.
fn concat(batches: Vec<RecordBatch>) -> Result<RecordBatch, Failure> {
    if let [only] = batches.as_slice() {
        return Ok(only.clone());
    }
    concat_batches(&batches[0].schema(), &batches).map_err(arrays::failed)
}

#[cfg(test)]
mod tests {
    use arrow_array::{ArrayRef, Float64Array};
    use covey_files::encode;

    use super::*;

    #[test]
    fn bytes_of_a_partition_do_not_depend_on_nulls_elsewhere_in_its_slice() {
        const ROWS: u32 = 30_000;
        let file = |slice_rows: u32| {
            let values: Float64Array = (0..slice_rows)
                .map(|row| (row < ROWS).then_some(f64::from(row)))
                .collect();
            let slice = arrays::batch(vec![Arc::new(values) as ArrayRef]).unwrap();
            encode::parquet(&[without_unused_bitmaps(&slice.slice(0, ROWS as usize)).unwrap()]).unwrap()
        };
        assert!(file(ROWS) == file(ROWS + 1));
    }
}
