//! Builds one part of a training set. Slice by slice, its examples are read, joined with their features and written.
//!
//! Invariant: the slices only limit the memory. A slice consists of whole partitions, and each partition is written in one call,
//! because the bytes of a Parquet file depend on how its rows are passed to the writer.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arrow_array::RecordBatch;
use arrow_select::concat::concat_batches;
use covey_files::encode::DatasetWriter;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::memory::{Lease, Purpose};
use covey_state::dataset::{DatasetPart, DatasetSpec};

use super::destination::Destination;
use super::examples::ExampleSource;
use super::inputs::{Build, BuildInputs};
use super::layout::{Layout, partition_sizes};
use super::{join, with_step_deadline};
use crate::arrays;

/// The purpose of the reserved memory, for error messages.
const BUILDING: Purpose = Purpose {
    what: "building this training set",
    hint: "build it from fewer examples at a time, or with fewer features",
};

/// A slice takes at most this fraction of a caller's memory limit, so that two parts and their reads fit.
const MEMORY_SHARES: u64 = 3;
/// The largest slice.
const SLICE_ROWS_MAX: u64 = 1 << 21;
/// The copies of a value that exist at the same time: as it was read, and in the order of the set.
pub(super) const COPIES: u64 = 2;
/// The memory per row for sorting and grouping.
const INDEX_BYTES: u64 = 48;
/// The assumed size of a value until rows have been measured.
const VALUE_BYTES: u64 = 16;
/// The approximate number of columns besides the features: keys, time and label.
const OTHER_COLUMNS: usize = 4;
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

/// Reads a part's examples, joins the features and writes a Parquet file to `destination`, all as of the pinned log indexes.
/// `progress` receives the number of written rows.
pub(super) async fn build_part(
    ctx: &Context,
    caller: &Caller,
    (spec, inputs, part): (&DatasetSpec, &BuildInputs, &DatasetPart),
    destination: &mut impl Destination,
    progress: &(impl Fn(u64) + Sync),
) -> Result<BuildSummary, Failure> {
    let mut table = Table::open(
        Build {
            ctx,
            caller,
            spec,
            inputs,
        },
        part,
    )
    .await?;
    let (mut writer, mut sizes) = match part.partition_rows {
        Some(_) => (DatasetWriter::for_part(table.layout.schema())?, VecDeque::new()),
        None => (
            DatasetWriter::new(table.layout.schema())?,
            VecDeque::from(partition_sizes(part.rows)),
        ),
    };
    let (mut rows, mut partitions) = (0, Vec::new());
    loop {
        let slice_sizes = next_sizes(&mut sizes, part.partition_rows, table.slice_rows());
        let Some(slice) = table.next_slice(slice_sizes.iter().sum()).await? else {
            break;
        };
        let mut first = 0;
        for size in slice_sizes {
            let size = (size as usize).min(slice.num_rows() - first);
            if size == 0 {
                break;
            }
            let (layout, joined) = (Arc::clone(&table.layout), slice.slice(first, size));
            let write = move || -> Result<_, Failure> {
                let bytes = writer.write(&layout.batch(&joined)?)?;
                Ok((writer, bytes))
            };
            let (returned, bytes) = ctx.compute.run(write).await?;
            writer = returned;
            destination.push(bytes).await?;
            (first, rows) = (first + size, rows + size as u64);
            partitions.push(size as u64);
            progress(rows);
        }
    }
    if rows == 0 || (part.partition_rows.is_none() && rows != part.rows) {
        return Err(examples_vanished());
    }
    destination.push(writer.finish()?).await?;
    Ok(BuildSummary {
        rows,
        columns: table.layout.names(),
        partitions,
    })
}

/// The error for a build that finds fewer examples than its plan.
pub(super) fn examples_vanished() -> Failure {
    let reason = "examples expired or were erased while they were being read: build the training set again";
    Failure::invalid("spine", reason)
}

/// The average size of the values in the first rows of a part; at least 1.
pub(super) async fn row_bytes(build: Build<'_>, part: &DatasetPart) -> Result<u64, Failure> {
    let mut table = Table::open(build, part).await?;
    let joined = table.next_slice(part.rows).await?.ok_or_else(examples_vanished)?;
    let layout = Arc::clone(&table.layout);
    let batch = build.ctx.compute.run(move || layout.batch(&joined)).await?;
    Ok(arrays::bytes(batch.columns()).div_ceil(batch.num_rows() as u64))
}

/// The sizes of the next partitions, as many as fit into `rows_max` but at least one: all of `uniform` rows, or else from `sizes`.
fn next_sizes(sizes: &mut VecDeque<u64>, uniform: Option<u64>, rows_max: u64) -> Vec<u64> {
    if let Some(size) = uniform {
        return vec![size; (rows_max / size).max(1) as usize];
    }
    let (mut taken, mut rows) = (Vec::new(), 0);
    while let Some(size) = sizes.pop_front_if(|size| rows == 0 || rows + *size <= rows_max) {
        rows += size;
        taken.push(size);
    }
    taken
}

/// The memory of a part: reserved in advance by an estimate, and increased if its values need more.
pub(super) struct BuildMemory {
    lease: Lease,
    used: AtomicU64,
}

impl BuildMemory {
    /// Accounts for more bytes.
    pub(super) fn charge(&self, bytes: u64) -> Result<(), Failure> {
        let used = self.used.fetch_add(bytes, Ordering::Relaxed) + bytes;
        match used > self.lease.bytes() {
            true => self.lease.resize(BUILDING, used),
            false => Ok(()),
        }
    }

    /// Returns charged bytes for reuse.
    pub(super) fn release(&self, bytes: u64) {
        self.used.fetch_sub(bytes, Ordering::Relaxed);
    }
}

/// The joined rows of a part, of which one slice is in memory at a time.
struct Table<'a> {
    build: Build<'a>,
    examples: ExampleSource,
    layout: Arc<Layout>,
    memory: BuildMemory,
    /// The highest average row size so far; `None` until it is measured.
    row_bytes: Option<u64>,
    /// The bytes that are charged for the current slice.
    slice_bytes: u64,
}

impl<'a> Table<'a> {
    /// Waits for the memory of one slice. This is the first step, because a request that waits for memory must not hold any.
    async fn open(build: Build<'a>, part: &DatasetPart) -> Result<Self, Failure> {
        let (budget, step) = (&build.ctx.memory.requests, with_step_deadline(build.caller));
        let assumed = (build.inputs.plan.names.len() + OTHER_COLUMNS) as u64 * VALUE_BYTES;
        let bytes = part
            .rows
            .saturating_mul(row_memory(part.row_bytes.unwrap_or(assumed)));
        let bytes = bytes.min(budget.caller_limit() / MEMORY_SHARES);
        let lease = budget
            .reserve_or_wait(step.holder(), BUILDING, bytes, step.deadline)
            .await?;
        let examples = ExampleSource::open(build, part).await?;
        let layout = Layout::new(&build.inputs.plan, examples.schema(), build.spec.sampling)?;
        Ok(Self {
            build,
            examples,
            layout: Arc::new(layout.masked(&build.inputs.pinned.masked)),
            memory: BuildMemory {
                lease,
                used: AtomicU64::new(0),
            },
            row_bytes: part.row_bytes,
            slice_bytes: 0,
        })
    }

    /// The number of rows that fit into memory. Large slices are faster, because an entity's examples are read together.
    fn slice_rows(&self) -> u64 {
        let limit = self.build.ctx.memory.requests.caller_limit() / MEMORY_SHARES;
        self.row_bytes
            .map_or(0, |bytes| (limit / row_memory(bytes)).min(SLICE_ROWS_MAX))
    }

    /// The next `rows` examples, or all that are left, followed by their stored features. The previous slice must have been dropped.
    async fn next_slice(&mut self, rows: u64) -> Result<Option<RecordBatch>, Failure> {
        self.memory.release(std::mem::take(&mut self.slice_bytes));
        let Some(examples) = self.next_examples(rows as usize).await? else {
            return Ok(None);
        };
        let mut columns = examples.columns().to_vec();
        let schema = self.examples.schema();
        if !schema.has_features {
            let features = join::stored_features(self.build, (schema, &examples), &self.memory).await?;
            self.slice_bytes += arrays::bytes(&features);
            columns.extend(features);
        }
        let row_bytes = arrays::bytes(&columns).div_ceil(examples.num_rows() as u64);
        self.row_bytes = self.row_bytes.max(Some(row_bytes));
        arrays::batch(columns).map(Some)
    }

    async fn next_examples(&mut self, rows: usize) -> Result<Option<RecordBatch>, Failure> {
        let (mut batches, mut merged, mut missing) = (Vec::new(), 0, rows);
        while missing > 0 {
            let Some(batch) = self.examples.next(self.build, missing, &self.memory).await? else {
                break;
            };
            let bytes = arrays::bytes(batch.columns());
            self.memory.charge(bytes)?;
            self.slice_bytes += bytes;
            missing -= batch.num_rows();
            batches.push(batch);
            if batches.len() - merged == LOOSE_BATCHES_MAX {
                let loose = batches.split_off(merged);
                batches.push(concat(self.build.ctx, loose).await?);
                merged += 1;
            }
        }
        if missing == rows {
            return Ok(None);
        }
        concat(self.build.ctx, batches).await.map(Some)
    }
}

/// The memory for a row whose values have this size.
const fn row_memory(row_bytes: u64) -> u64 {
    COPIES * row_bytes + INDEX_BYTES
}

/// Concatenates at least one batch.
async fn concat(ctx: &Context, batches: Vec<RecordBatch>) -> Result<RecordBatch, Failure> {
    if let [only] = batches.as_slice() {
        return Ok(only.clone());
    }
    let work = move || concat_batches(&batches[0].schema(), &batches);
    ctx.compute.run(work).await.map_err(arrays::failed)
}
