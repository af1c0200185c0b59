//! Assembles a training set. Slice by slice, the examples are read and joined with their features; meanwhile the partitions that are
//! complete are written and passed on.
//!
//! Invariant: the slices only limit the memory. A partition is always written in one call, whatever slices it consists of,
//! because the bytes of a Parquet file depend on how its rows are passed to the writer.

use std::collections::VecDeque;
use std::sync::Arc;

use arrow_array::RecordBatch;
use arrow_select::concat::concat_batches;
use covey_files::encode::DatasetWriter;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::memory::{self, Lease, Purpose};
use covey_runtime::rows::TableRows;
use covey_state::dataset::{DatasetSpec, Spine};
use futures::future::{try_join, try_join_all};

use super::destination::Destination;
use super::examples::{ExampleSource, Examples};
use super::file_spine::FileSpine;
use super::layout::{Layout, partition_sizes};
use super::served_spine::ServedSpine;
use super::{BuildInputs, view_spine, with_step_deadline};
use crate::group::{self, Bounds, Query, Reply};
use crate::lookup::{self, ReadTimes, Times, Vectors};
use crate::{retention, transform};

/// The purpose of the reserved memory, for error messages.
pub(super) const BUILDING: Purpose = Purpose {
    what: "building this training set",
    hint: "build it from fewer examples at a time, or with fewer features",
};

/// The memory for the feature vectors of a slice, unless [`SLICE_ROWS_MIN`] rows need more.
const SLICE_BYTES: u64 = 128 << 20;
/// The smallest slice. The examples of an entity within a slice are read together, so smaller slices would be slower.
const SLICE_ROWS_MIN: u64 = 1_024;
/// The largest slice, so that there is something to write while the next one is joined.
const SLICE_ROWS_MAX: u64 = 65_536;
/// The copies of joined rows that may exist: before and after slices are concatenated, and while they are written.
const WRITTEN_COPIES: u64 = 3;
/// The memory per non-string value in each copy.
const WRITTEN_BYTES: u64 = 8;
/// The approximate number of columns besides the features: keys, time and label.
const OTHER_COLUMNS: usize = 4;

/// The content of a finished file.
pub(super) struct BuildSummary {
    pub(super) rows: u64,
    pub(super) columns: Vec<String>,
    pub(super) partitions: Vec<u64>,
    pub(super) warnings: Vec<String>,
}

/// Reads the examples, joins the features and writes the file to `destination`, all as of the fixed log indexes.
pub(super) async fn assemble(
    ctx: &Context,
    caller: &Caller,
    (spec, inputs): (&DatasetSpec, &BuildInputs),
    destination: &mut impl Destination,
    progress: &(impl Fn(u64, u64) + Sync),
) -> Result<BuildSummary, Failure> {
    let mut table = Table::new(ctx, caller, inputs).await?;
    let mut examples = match &spec.spine {
        Spine::View { .. } => ExampleSource::View(view_spine::read(ctx, caller, spec, inputs).await?),
        Spine::File { .. } => ExampleSource::File(FileSpine::open(ctx, caller, spec, &inputs.plan).await?),
        Spine::Served { .. } => {
            ExampleSource::Served(Box::new(ServedSpine::open(ctx, caller, spec, inputs).await?))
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
    table.reserve(total, partitions.iter().max().copied().unwrap_or(0))?;
    let mut file = File::default();
    let mut sizes: VecDeque<u64> = partitions.iter().copied().collect();
    let mut complete = Vec::new();
    while file.rows < total {
        let written = file.write(ctx, complete, destination, |rows| progress(rows, total));
        complete = if table.can_pipeline() {
            try_join(table.partitions(&mut examples, &mut sizes), written)
                .await?
                .0
        } else {
            written.await?;
            table.partitions(&mut examples, &mut sizes).await?
        };
    }
    if let Some(writer) = file.writer {
        destination.push(writer.finish()?).await?;
    }
    let warning = match &examples {
        ExampleSource::View(spine) => spine.warning(),
        ExampleSource::Served(spine) => spine.warning(),
        ExampleSource::File(_) => None,
    };
    Ok(BuildSummary {
        warnings: warning.into_iter().collect(),
        rows: total,
        columns: table.layout.map(|layout| layout.names()).unwrap_or_default(),
        partitions,
    })
}

/// The file that is being written.
#[derive(Default)]
struct File {
    /// `None` before the first partition, and while one is encoded.
    writer: Option<DatasetWriter>,
    rows: u64,
}

impl File {
    /// Writes partitions, and reports the row count after each.
    async fn write(
        &mut self,
        ctx: &Context,
        partitions: Vec<RecordBatch>,
        destination: &mut impl Destination,
        progress: impl Fn(u64),
    ) -> Result<(), Failure> {
        for batch in partitions {
            let mut open = match self.writer.take() {
                Some(writer) => writer,
                None => DatasetWriter::new(batch.schema())?,
            };
            self.rows += batch.num_rows() as u64;
            let write = move || open.write(&batch).map(|bytes| (open, bytes));
            let (open, bytes) = ctx.compute.run(write).await?;
            self.writer = Some(open);
            destination.push(bytes).await?;
            progress(self.rows);
        }
        Ok(())
    }
}

/// The table that is being built, of which a slice or a partition is in memory at a time.
struct Table<'a> {
    ctx: &'a Context,
    caller: &'a Caller,
    inputs: &'a BuildInputs,
    /// The columns of the file; known after the first examples.
    layout: Option<Layout>,
    /// Rows that are joined and in no partition yet.
    joined: VecDeque<RecordBatch>,
    /// The maximum rows per slice, ignoring strings.
    slice_rows: u64,
    /// The highest average row size of any slice so far, or `None` before the first.
    row_bytes: Option<u64>,
    /// The rows of the largest partition.
    partition_rows: u64,
    memory: Lease,
    /// The memory reserved for a slice and for joined rows, both excluding strings.
    reserved: (u64, u64),
}

impl<'a> Table<'a> {
    /// Waits for the memory of one slice. This is the first step, because a request that waits for memory must not hold any.
    async fn new(ctx: &'a Context, caller: &'a Caller, inputs: &'a BuildInputs) -> Result<Self, Failure> {
        let row_bytes = memory::estimate_table(1, inputs.plan.names.len() + OTHER_COLUMNS);
        let budget = &ctx.memory.requests;
        let reserved = SLICE_BYTES
            .min(budget.caller_limit() / 4)
            .clamp(SLICE_ROWS_MIN * row_bytes, SLICE_ROWS_MAX * row_bytes);
        let memory = budget
            .reserve_or_wait(caller.holder(), BUILDING, reserved, caller.deadline)
            .await?;
        Ok(Self {
            ctx,
            caller,
            inputs,
            layout: None,
            joined: VecDeque::new(),
            slice_rows: reserved / row_bytes,
            row_bytes: None,
            partition_rows: 0,
            memory,
            reserved: (reserved, 0),
        })
    }

    /// Adjusts the reserved memory to the number of all rows, and of those in the largest partition.
    fn reserve(&mut self, total: u64, partition: u64) -> Result<(), Failure> {
        self.partition_rows = partition;
        self.limit_slices(total);
        self.memory.resize(BUILDING, self.reserved.0 + self.reserved.1)
    }

    /// Caps the slice length at `rows`, and recomputes the reservation.
    fn limit_slices(&mut self, rows: u64) {
        let columns = self.inputs.plan.names.len() + OTHER_COLUMNS;
        self.slice_rows = self.slice_rows.min(rows);
        let waiting = self.partition_rows.max(self.slice_rows);
        self.reserved = (
            self.slice_rows * memory::estimate_table(1, columns),
            waiting * columns as u64 * WRITTEN_BYTES * WRITTEN_COPIES,
        );
    }

    /// Whether the rows so far are small enough to overlap joining and writing. Long strings are handled one partition at a time.
    fn can_pipeline(&self) -> bool {
        let (vectors, written) = self.reserved;
        self.row_bytes
            .is_some_and(|bytes| WRITTEN_COPIES * bytes * self.partition_rows <= vectors + written)
    }

    /// The next partitions, whose sizes it takes from the front: at least one, unless there is none left.
    async fn partitions(
        &mut self,
        examples: &mut ExampleSource,
        sizes: &mut VecDeque<u64>,
    ) -> Result<Vec<RecordBatch>, Failure> {
        let copies = WRITTEN_COPIES - u64::from(!self.can_pipeline());
        while let Some(missing) = sizes.front().map(|size| size.saturating_sub(self.pending_rows()))
            && missing > 0
        {
            let slice = examples.next(self.ctx, self.next_slice(missing)).await?;
            if slice.len() == 0 {
                return Err(Failure::invalid("spine", "it ends before its last example"));
            }
            let batch = self.join(slice).await?;
            let row_bytes = batch.get_array_memory_size().div_ceil(batch.num_rows());
            self.row_bytes = self.row_bytes.max(Some(row_bytes as u64));
            self.joined.push_back(batch);
            if !self.can_pipeline() {
                self.limit_slices(self.partition_rows);
            }
            // Strings may need more than was reserved.
            let (vectors, written) = self.reserved;
            let joined: usize = self.joined.iter().map(RecordBatch::get_array_memory_size).sum();
            self.memory
                .resize(BUILDING, vectors + written.max(copies * joined as u64))?;
        }
        let mut partitions = Vec::new();
        while let Some(size) = sizes.pop_front_if(|size| *size <= self.pending_rows()) {
            partitions.push(self.partition(size)?);
        }
        Ok(partitions)
    }

    fn pending_rows(&self) -> u64 {
        self.joined.iter().map(|batch| batch.num_rows() as u64).sum()
    }

    /// The size of the next slice when a partition lacks `missing` rows. It extends into later partitions if the rows so far are
    /// small enough, because an entity's examples are cheaper to read together.
    fn next_slice(&self, missing: u64) -> usize {
        let (vectors, _) = self.reserved;
        let fitting = self
            .row_bytes
            .filter(|_| self.can_pipeline())
            .map_or(0, |bytes| vectors / (WRITTEN_COPIES * bytes).max(1));
        usize::try_from(missing.max(fitting).min(self.slice_rows)).unwrap_or(usize::MAX)
    }

    /// Removes `size` joined rows as one batch.
    fn partition(&mut self, size: u64) -> Result<RecordBatch, Failure> {
        let (mut parts, mut missing) = (Vec::new(), usize::try_from(size).unwrap_or(usize::MAX));
        while missing > 0
            && let Some(batch) = self.joined.pop_front()
        {
            let taken = missing.min(batch.num_rows());
            if taken < batch.num_rows() {
                self.joined
                    .push_front(batch.slice(taken, batch.num_rows() - taken));
            }
            parts.push(batch.slice(0, taken));
            missing -= taken;
        }
        let failed = |error| Failure::internal("laying out a dataset", error);
        match parts.as_slice() {
            [one] => Ok(one.clone()),
            [first, ..] => concat_batches(&first.schema(), &parts).map_err(failed),
            [] => Err(Failure::internal(
                "laying out a dataset",
                "a partition has no rows",
            )),
        }
    }

    /// Joins examples with their features.
    async fn join(&mut self, examples: Examples) -> Result<RecordBatch, Failure> {
        let layout = match &self.layout {
            Some(layout) => layout.clone(),
            None => Layout::new(&self.inputs.plan, &examples)?.masked(&self.inputs.masked),
        };
        self.layout = Some(layout.clone());
        let rows = 0..examples.len();
        let timestamps = ReadTimes {
            times: Times::Each(examples.at),
            cutoff: self.inputs.cutoff,
        };
        let slice = Arc::new((examples.table, timestamps));
        let vectors = match examples.features {
            Some(columns) => Vectors {
                columns,
                statuses: Vec::new(),
            },
            None => {
                retention::check(&self.inputs.plan, &slice.1, rows.clone(), self.ctx.clock.now())?;
                self.vectors(&slice, rows.len()).await?
            }
        };
        let lay_out = move || layout.batch(&slice.0, &slice.1, rows, vectors);
        self.ctx.compute.run(lay_out).await
    }

    /// The feature vectors of `rows` examples, read like online features, but only up to the fixed log indexes.
    async fn vectors(&self, slice: &Arc<(TableRows, ReadTimes)>, rows: usize) -> Result<Vectors, Failure> {
        let (ctx, inputs) = (self.ctx, self.inputs);
        // The memory that this step reserves for strings is released after it.
        let caller = &with_step_deadline(self.caller);
        let (plan, shared) = (Arc::clone(&inputs.plan), Arc::clone(slice));
        let cut = move || {
            let (examples, timestamps) = &*shared;
            let vectors = Vectors::new(&plan, examples, 0..rows)?;
            Ok::<_, Failure>((
                vectors,
                lookup::split_by_group(&plan, examples, 0..rows, timestamps)?,
            ))
        };
        let (mut vectors, reads) = ctx.compute.run(cut).await?;
        let responses = try_join_all(reads.into_iter().map(async |reads| {
            let through = inputs.log_indexes.get(&reads.group).copied().unwrap_or(0);
            match group::run_query(
                ctx,
                caller,
                reads.group,
                Bounds::through(through),
                Query::Vectors(reads.reads),
            )
            .await?
            {
                (Reply::Vectors(values), _) => Ok((reads.destinations, values)),
                _ => Err(Failure::internal(
                    "building a dataset",
                    "unexpected response type from a group",
                )),
            }
        }))
        .await?;
        let place = move || {
            responses
                .into_iter()
                .for_each(|(positions, values)| vectors.fill(positions, values));
            vectors
        };
        let vectors = ctx.compute.run(place).await;
        transform::apply(ctx, caller, (&inputs.plan, &slice.1, rows), vectors).await
    }
}
