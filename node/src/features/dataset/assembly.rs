//! Assembles a training set. Slice by slice, the examples are read and joined with their features; partition by partition, the
//! file is written and passed on.
//!
//! Invariant: the slices only limit the memory. A partition is always written in one call, whatever slices it consists of,
//! because the bytes of a Parquet file depend on how its rows are passed to the writer.

use std::ops::Range;

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use covey_state::dataset::{DatasetSpec, Spine};
use futures::future::try_join_all;

use super::destination::Destination;
use super::examples::{ExampleSource, Examples};
use super::file_spine::FileSpine;
use super::layout::{Layout, partition_sizes};
use super::served_spine::ServedSpine;
use super::{Fixed, unhurried, view_spine};
use crate::caller::Caller;
use crate::context::Context;
use crate::error::Failure;
use crate::features::group::{self, Bounds, Query, Reply};
use crate::features::lookup::{self, Moments, Times, Vectors};
use crate::features::{retention, transform};
use crate::memory::{self, Lease, Purpose};
use crate::rows::TableRows;
use covey_files::encode::DatasetWriter;

/// The purpose of the reserved memory, for error messages.
pub(super) const BUILDING: Purpose = Purpose {
    what: "building this training set",
    hint: "build it from fewer examples at a time, or of fewer features",
};

/// The memory for the feature vectors of a slice, unless [`SLICE_ROWS_MIN`] rows need more.
const SLICE_BYTES: u64 = 128 << 20;
/// The smallest slice. The examples of an entity within a slice are read together, so smaller slices would be slower.
const SLICE_ROWS_MIN: u64 = 1_024;
/// The memory for a value in a partition that waits to be written, both before and after its slices are concatenated.
const WRITTEN_BYTES: u64 = 2 * 8;
/// The approximate number of columns besides the features: keys, time and label.
const OTHER_COLUMNS: usize = 4;

/// The content of a finished file.
pub(super) struct Built {
    pub(super) rows: u64,
    pub(super) columns: Vec<String>,
    pub(super) partitions: Vec<u64>,
}

/// Reads the examples, joins the features and writes the file to `destination`, all as of the fixed log indexes.
pub(super) async fn assemble(
    ctx: &Context,
    caller: &Caller,
    (spec, fixed): (&DatasetSpec, &Fixed),
    destination: &mut impl Destination,
    progress: &(impl Fn(u64, u64) + Sync),
) -> Result<Built, Failure> {
    let mut table = Table::new(ctx, caller, fixed).await?;
    let mut examples = match &spec.spine {
        Spine::View { .. } => ExampleSource::View(view_spine::read(ctx, caller, spec, fixed).await?),
        Spine::File { .. } => ExampleSource::File(FileSpine::open(ctx, caller, spec, &fixed.plan).await?),
        Spine::Served { .. } => {
            ExampleSource::Served(Box::new(ServedSpine::open(ctx, caller, spec, fixed).await?))
        }
    };
    let total = examples.rows() as u64;
    if total == 0 {
        return Err(Failure::invalid(
            "spine",
            "it yields no example: check the view, the times and the label",
        ));
    }
    let partitions = partition_sizes(total);
    table.reserve(partitions.iter().max().copied().unwrap_or(0))?;
    let mut writer: Option<DatasetWriter> = None;
    let mut done = 0;
    for size in &partitions {
        let batch = table.partition(&mut examples, *size).await?;
        let mut open = match writer.take() {
            Some(writer) => writer,
            None => DatasetWriter::new(batch.schema())?,
        };
        let write = move || open.write(&batch).map(|bytes| (open, bytes));
        let (open, bytes) = ctx.compute.run(write).await?;
        writer = Some(open);
        destination.push(bytes).await?;
        done += size;
        progress(done, total);
    }
    if let Some(writer) = writer {
        destination.push(writer.finish()?).await?;
    }
    Ok(Built {
        rows: total,
        columns: table.layout.map(|layout| layout.names()).unwrap_or_default(),
        partitions,
    })
}

/// The table that is being built, of which one partition is in memory at a time.
struct Table<'a> {
    ctx: &'a Context,
    caller: &'a Caller,
    fixed: &'a Fixed,
    /// The columns of the file; known after the first examples.
    layout: Option<Layout>,
    slice_rows: u64,
    memory: Lease,
    /// The reserved memory for a slice and for a partition, both without texts.
    reserved: (u64, u64),
}

impl<'a> Table<'a> {
    /// Waits for the memory of one slice. This is the first step, because a request that waits for memory must not hold any.
    async fn new(ctx: &'a Context, caller: &'a Caller, fixed: &'a Fixed) -> Result<Self, Failure> {
        let row_bytes = memory::of_table(1, fixed.plan.names.len() + OTHER_COLUMNS);
        let budget = &ctx.memory.requests;
        let reserved = SLICE_BYTES
            .min(budget.share() / 4)
            .max(SLICE_ROWS_MIN * row_bytes);
        let memory = budget
            .take_in_turn(caller.holder(), BUILDING, reserved, caller.deadline)
            .await?;
        Ok(Self {
            ctx,
            caller,
            fixed,
            layout: None,
            slice_rows: reserved / row_bytes,
            memory,
            reserved: (reserved, 0),
        })
    }

    /// Adjusts the reserved memory to what a partition with this number of rows needs.
    fn reserve(&mut self, rows: u64) -> Result<(), Failure> {
        let columns = self.fixed.plan.names.len() + OTHER_COLUMNS;
        let vectors = self.slice_rows.min(rows) * memory::of_table(1, columns);
        let written = rows * columns as u64 * WRITTEN_BYTES;
        self.reserved = (vectors, written);
        self.memory.settle(BUILDING, vectors + written)
    }

    /// The next `size` rows as one batch.
    async fn partition(&mut self, examples: &mut ExampleSource, size: u64) -> Result<RecordBatch, Failure> {
        let mut batches: Vec<RecordBatch> = Vec::new();
        let mut missing = size;
        while missing > 0 {
            let rows = usize::try_from(missing.min(self.slice_rows)).unwrap_or(usize::MAX);
            let slice = examples.next(self.ctx, rows).await?;
            if slice.len() == 0 {
                return Err(Failure::invalid("spine", "it ends before its last example"));
            }
            missing -= slice.len() as u64;
            batches.push(self.join(slice).await?);
            // Texts may need more than was reserved, and while the slices are concatenated, all data is in memory twice.
            let (vectors, written) = self.reserved;
            let waiting: usize = batches.iter().map(RecordBatch::get_array_memory_size).sum();
            self.memory
                .settle(BUILDING, vectors + written.max(2 * waiting as u64))?;
        }
        let failed = |error| Failure::internal("laying out a dataset", error);
        match batches.as_slice() {
            [one] => Ok(one.clone()),
            [first, ..] => concat_batches(&first.schema(), &batches).map_err(failed),
            [] => Err(Failure::internal(
                "laying out a dataset",
                "a partition has no rows",
            )),
        }
    }

    /// Joins examples with their features.
    async fn join(&mut self, examples: Examples) -> Result<RecordBatch, Failure> {
        if self.layout.is_none() {
            let layout = Layout::new(&self.fixed.plan, &examples)?;
            self.layout = Some(layout.masked(&self.fixed.masked));
        }
        let rows = 0..examples.len();
        let moments = Moments {
            times: Times::Each(examples.at),
            cutoff: self.fixed.cutoff,
        };
        let (examples, features) = (examples.table, examples.features);
        let vectors = match features {
            Some(columns) => Vectors {
                columns,
                statuses: Vec::new(),
            },
            None => {
                retention::check(&self.fixed.plan, &moments, rows.clone(), self.ctx.clock.now())?;
                self.vectors(&examples, &moments, rows.clone()).await?
            }
        };
        let layout = self.layout.as_ref().expect("it was made above");
        layout.batch(&examples, &moments, rows, vectors)
    }

    /// The feature vectors of some examples, read like online features, but only up to the fixed log indexes.
    async fn vectors(
        &self,
        examples: &TableRows,
        moments: &Moments,
        range: Range<usize>,
    ) -> Result<Vectors, Failure> {
        let (ctx, fixed) = (self.ctx, self.fixed);
        // The memory that this step reserves for texts is released after it.
        let caller = &unhurried(self.caller);
        let mut vectors = Vectors::new(&fixed.plan, examples, range.clone())?;
        let reads = lookup::cut(&fixed.plan, examples, range.clone(), moments)?;
        let answers = try_join_all(reads.into_iter().map(async |reads| {
            let through = fixed.log_indexes.get(&reads.group).copied().unwrap_or(0);
            let bounds = Bounds::through(through);
            let (reply, _) =
                group::ask(ctx, caller, reads.group, bounds, Query::Vectors(reads.reads)).await?;
            Ok::<_, Failure>((reads.places, reply))
        }))
        .await?;
        for (places, reply) in answers {
            let Reply::Vectors(values) = reply else {
                return Err(Failure::internal(
                    "building a dataset",
                    "a group answered another question",
                ));
            };
            vectors.place(places, values);
        }
        transform::complete(ctx, caller, (&fixed.plan, moments, range.len()), vectors).await
    }
}
